//! Membership of instances in the subsets of resolvers. The proxy evaluates the filters itself, so
//! a subset needs no query, and a new split finds its instances at once.

use std::cell::OnceCell;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use filter::{Filter, HEALTH, JsonRow};
use model::{CheckServiceNode, Json, mesh_pod};
use parking_lot::Mutex;
use serde_json::json;

use crate::limits::{FILTER_STEPS_MAX, SUBSETS_CACHED_MAX};

/// An instance as filters see it.
#[derive(Debug)]
pub(crate) struct Description {
    /// JSON text, which needs far less memory than the row.
    row: Box<str>,
    /// Results by the digest of the filter.
    results: Mutex<Vec<(u64, bool)>>,
}

impl Description {
    /// Describes any instance.
    pub(crate) fn of(row: &CheckServiceNode) -> Self {
        Self::new(&json!(row))
    }

    /// Describes a pod by the fields that its owner can know.
    pub(crate) fn of_pod(CheckServiceNode { node, service, checks }: &CheckServiceNode) -> Self {
        let meta = service.meta.iter().flatten();
        let meta = meta.filter(|(key, _)| !key.starts_with(mesh_pod::SERVICE_ADDRESSES));
        Self::new(&json!({
            "Node": {"Node": node.node, "Datacenter": node.datacenter},
            "Service": {
                "ID": service.id, "Service": service.service, "Address": service.address, "Port": service.port,
                "Tags": service.tags, "Meta": Json::from_iter(meta.map(|(key, it)| (key.as_str(), it.as_str()))),
            },
            "Checks": Json::from_iter(checks.iter().map(|it| json!({"Status": it.status}))),
        }))
    }

    fn new(row: &Json) -> Self {
        Self { row: row.to_string().as_str().into(), results: Mutex::default() }
    }
}

/// The filter of a subset, which is only parsed if a result is missing.
pub(crate) struct SubsetFilter<'a> {
    text: &'a str,
    digest: u64,
    parsed: OnceCell<Option<Filter>>,
}

impl<'a> SubsetFilter<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        Self { text, digest: HASHER.hash_one(text), parsed: OnceCell::new() }
    }

    /// Returns whether an instance belongs to the subset. None does if the filter is invalid.
    pub(crate) fn matches(&self, instance: &Description) -> bool {
        if self.text.is_empty() {
            return true;
        }
        let mut results = instance.results.lock();
        if let Some((_, matches)) = results.iter().find(|(digest, _)| *digest == self.digest) {
            return *matches;
        }
        let parse =
            || Some(Filter::parse(self.text, &HEALTH).ok()?.with_steps_max(FILTER_STEPS_MAX));
        let matches = self.parsed.get_or_init(parse).as_ref().is_some_and(|filter| {
            let value: Json = serde_json::from_str(&instance.row).unwrap_or_default();
            filter.matches(&JsonRow { value: &value, schema: &HEALTH }) && !filter.is_exhausted()
        });
        results.truncate(SUBSETS_CACHED_MAX - 1);
        results.insert(0, (self.digest, matches));
        matches
    }
}
