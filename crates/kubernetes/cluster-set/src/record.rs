//! Exports as instances in the catalog, which a peering carries.
//!
//! A record is a JSON document in the metadata of one instance, so that properties and endpoints
//! change together. A large one has several parts, and counts only when they match its digest.

use std::collections::{BTreeMap, BTreeSet};

use model::{META_PAIRS_MAX, META_VALUE_MAX, NodeService, Registration, TextMap};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Key, digest, is_label, to_text};

/// Node of all records.
pub const NODE: &str = model::reserved::CLUSTER_SET_NODE;
/// End of the service names of records. Servers require `mesh:write` to change such services.
pub const SUFFIX: &str = model::reserved::CLUSTER_SET_SUFFIX;
/// Kind of the instances. Neither wildcards nor the ACL rule `registration` cover instances with a
/// kind.
const KIND: &str = "cluster-set";
/// Metadata key with the digest of the whole record.
const DIGEST: &str = "digest";
/// Prefix of the metadata keys with the text.
const TEXT: &str = "text-";

/// List of all exports to one peer. Only this record proves that an export has ended.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Index {
    /// Time in Unix seconds. The list says nothing about later exports, which matters after a
    /// restore.
    pub time: i64,
    /// Exported services.
    pub exports: BTreeSet<Key>,
    /// Other peers of the exporter with which it shares some of the same namespaces.
    pub peers: BTreeSet<String>,
}

/// Returns the service name for the record of an export. Names in Kubernetes have no dots, so it is
/// unique.
pub fn export_name(key: &Key) -> String {
    format!("{}.{}{SUFFIX}", key.name, key.namespace)
}

/// Returns the service name for the index of a peer.
pub fn index_name(peer: &str) -> String {
    format!("{peer}{SUFFIX}")
}

/// Reverses [`export_name`].
pub fn export_of(service: &str) -> Option<Key> {
    let (name, namespace) = service.strip_suffix(SUFFIX)?.split_once('.')?;
    (is_label(name) && is_label(namespace)).then(|| Key::new(namespace, name))
}

/// Reverses [`index_name`].
pub fn index_of(service: &str) -> Option<&str> {
    service.strip_suffix(SUFFIX).filter(|peer| is_label(peer))
}

/// Part of a record, which is one instance.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Part {
    /// Name of the service.
    pub service: String,
    /// ID of the instance. IDs sort in the order of the parts.
    pub id: String,
    digest: String,
    texts: Vec<String>,
}

impl Part {
    /// Returns the part in an instance, if it is one.
    pub fn of(instance: &NodeService) -> Option<Self> {
        let meta = instance.meta.as_ref().filter(|_| instance.kind.as_str() == KIND)?;
        let texts = (0..META_PAIRS_MAX).map_while(|at| meta.get(&format!("{TEXT}{at}")).cloned());
        Some(Self {
            service: instance.service.to_string(),
            id: instance.id.to_string(),
            digest: meta.get(DIGEST)?.clone(),
            texts: texts.collect(),
        })
    }

    /// Returns the request that registers the part.
    pub fn registration(&self) -> Registration {
        let texts =
            self.texts.iter().enumerate().map(|(at, it)| (format!("{TEXT}{at}"), it.clone()));
        let meta: TextMap = texts.chain([(DIGEST.to_owned(), self.digest.clone())]).collect();
        Registration {
            node: NODE.into(),
            // A node needs an address.
            address: "127.0.0.1".to_owned(),
            service: Some(NodeService {
                kind: KIND.into(),
                id: self.id.as_str().into(),
                service: self.service.as_str().into(),
                meta: Some(meta),
                ..NodeService::default()
            }),
            ..Registration::default()
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let all = self.texts.iter().chain([&self.service, &self.id, &self.digest]);
        all.map(|text| size_of::<String>() + text.len()).sum()
    }
}

/// Returns the parts of a record.
pub fn encode(service: &str, record: &impl Serialize) -> Vec<Part> {
    let text = to_text(record);
    let digest = digest(&text).to_string();
    let mut rest = text.as_str();
    let mut texts = Vec::new();
    while !rest.is_empty() {
        let (first, others) = rest.split_at(rest.floor_char_boundary(META_VALUE_MAX));
        texts.push(first.to_owned());
        rest = others;
    }
    let part = |(number, texts): (usize, &[String])| Part {
        service: service.to_owned(),
        id: format!("{service}-{number:03}"),
        digest: digest.clone(),
        texts: texts.to_vec(),
    };
    texts.chunks(META_PAIRS_MAX - 1).enumerate().map(part).collect()
}

/// Returns the record in some parts; `None` while they are incomplete.
pub(crate) fn decode<'a, T: DeserializeOwned>(
    parts: impl Iterator<Item = &'a Part>,
) -> serde_json::Result<Option<T>> {
    let parts: BTreeMap<&str, &Part> = parts.map(|part| (part.id.as_str(), part)).collect();
    let Some(first) = parts.values().next() else { return Ok(None) };
    let own = parts.values().filter(|part| part.digest == first.digest);
    let text: String = own.flat_map(|part| &part.texts).map(String::as_str).collect();
    (digest(&text).to_string() == first.digest).then(|| serde_json::from_str(&text)).transpose()
}
