//! Likely mistakes in the registrations and lookups of services.
//!
//! A [`Hint`] states an observation, and keeps the guess in its remedy. It changes no verdict and
//! no exit code. Hints only use what the caller's token can read, and a failed read only omits
//! them.

mod addresses;
mod changes;
pub(crate) mod checks;
mod lookups;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use model::history::HistoryPage;
use model::reserved::{is_operator_node, is_service_name};
use model::{CheckServiceNode, Node, Timestamp};
pub use verdict::hint::{Hint, HintKind};
use verdict::{Health, ServiceHealth};

use self::addresses::Registrations;
use crate::command::{Api, encoded, read};
use crate::text::{count, list, with_label};

/// Maximum number of hints of one kind in a text.
const ALIKE_MAX: usize = 2;

/// Source of the hints for one command.
pub(crate) struct Adviser<'a, A> {
    pub api: &'a A,
    /// Query string that selects the datacenter and the consistency.
    pub options: &'a str,
    pub now: Timestamp,
}

impl<A: Api> Adviser<'_, A> {
    /// Returns the hints for services, whose instances and sidecars are in `rows`. With
    /// `is_detailed`, it also connects to instances, and includes what is often deliberate.
    pub async fn on_services(
        &self,
        verdicts: &[ServiceHealth<'_>],
        rows: &[CheckServiceNode],
        is_detailed: bool,
    ) -> Vec<Hint> {
        let mut by_name = HashMap::<String, Vec<&CheckServiceNode>>::new();
        for row in rows.iter().filter(|it| !is_operator_node(&it.node.node)) {
            by_name.entry(row.service.service.to_lowercase()).or_default().push(row);
        }
        let rows_of = |name: &str| by_name.get(&name.to_lowercase()).into_iter().flatten().copied();
        let has_several_machines =
            rows.iter().any(addresses::is_local) && self.has_several_machines().await;
        let mut hints = Vec::new();
        for verdict in verdicts {
            if verdict.is_sidecar || !verdict.peer.is_empty() || is_service_name(&verdict.name) {
                continue;
            }
            let registrations = Registrations {
                verdict,
                instances: rows_of(&verdict.name).collect(),
                sidecars: verdict.sidecars.iter().flat_map(|it| rows_of(it)).collect(),
                has_several_machines,
            };
            hints.extend(registrations.hints(is_detailed));
            if is_detailed {
                let untested = registrations.untested();
                let addresses = Vec::from_iter(untested.iter().map(|(_, address)| *address));
                let errors = self.api.connection_errors(&addresses).await;
                hints.extend(addresses::unreachable(&untested, &errors));
            }
        }
        hints
    }

    /// Returns whether agents advertise several addresses outside of loopback.
    async fn has_several_machines(&self) -> bool {
        let target = format!("/v1/catalog/nodes?{}", self.options);
        let nodes: Vec<Node> = read(self.api, &target).await.unwrap_or_default();
        let agents = nodes.iter().filter(|it| {
            it.meta.as_ref().is_some_and(|meta| meta.contains_key(Node::AGENT_META_KEY))
                && !addresses::is_loopback(&it.address)
        });
        BTreeSet::from_iter(agents.map(|it| &it.address)).len() > 1
    }

    /// Returns the hints from the history of a service, whose instances are in `rows`.
    pub async fn on_changes(
        &self,
        service: &str,
        verdicts: &[ServiceHealth<'_>],
        rows: &[CheckServiceNode],
    ) -> Vec<Hint> {
        let is_starting = verdicts.iter().any(|it| it.health == Health::Starting);
        let target =
            format!("/v1/history?kind=instance&service={}&{}", encoded(service), self.options);
        match read(self.api, &target).await {
            Ok(HistoryPage { entries, .. }) => {
                changes::hints(service, &entries, rows, is_starting, self.now)
            }
            Err(_) => Vec::new(),
        }
    }

    /// Returns the hints for a lookup of a service with a tag, which can be empty.
    /// `rows` has its instances.
    pub async fn on_lookup(
        &self,
        service: &str,
        tag: &str,
        rows: &[CheckServiceNode],
    ) -> Vec<Hint> {
        let has_instances = !rows.is_empty();
        if has_instances && tag.is_empty() {
            return Vec::new();
        }
        if let Some(hint) = self.on_withheld_tag(service, tag, rows).await {
            return vec![hint];
        }
        let Some(names) = self.names("").await else { return Vec::new() };
        let mut hints = Vec::from_iter(lookups::hint(service, tag, &names));
        if has_instances || service.is_empty() || !hints.is_empty() {
            return hints;
        }
        let owners = self.names(&format!("ServiceID == {service:?}")).await.unwrap_or_default();
        if let Some(owner) = owners.keys().next() {
            let cause = format!("{service} is the ID of an instance of the service {owner}.");
            return vec![Hint::new(HintKind::Lookup, service, cause, "Look up the name instead.")];
        }
        hints.extend(lookups::similar(service, &names));
        let datacenters: Vec<String> =
            read(self.api, "/v1/catalog/datacenters").await.unwrap_or_default();
        if datacenters.len() > 1 {
            let cause = format!("Only one of the datacenters {} was searched.", list(datacenters));
            let remedy = "For another one, use NAME.service.DATACENTER.consul, or -datacenter.";
            hints.push(Hint::new(HintKind::Lookup, service, cause, remedy));
        }
        hints
    }

    /// Returns a hint if checks withhold a tag. A sidecar follows the checks of its service.
    async fn on_withheld_tag(
        &self,
        service: &str,
        tag: &str,
        rows: &[CheckServiceNode],
    ) -> Option<Hint> {
        if let Some(hint) = lookups::withheld(service, tag, rows) {
            return Some(hint);
        }
        let behind = &rows.iter().find(|it| *it.service.service == *service)?.service.proxy;
        let behind = Some(&behind.destination_service_name).filter(|it| !it.is_empty())?;
        let target = format!("/v1/health/service/{}?{}", encoded(behind), self.options);
        let rows: Vec<CheckServiceNode> = read(self.api, &target).await.ok()?;
        lookups::withheld(service, tag, &rows)
    }

    /// Returns the names and tags of the services with an instance that matches a filter.
    async fn names(&self, filter: &str) -> Option<BTreeMap<String, Vec<String>>> {
        let target = format!("/v1/catalog/services?filter={}&{}", encoded(filter), self.options);
        read(self.api, &target).await.ok()
    }
}

/// Writes the first hints of each kind, each after an empty line.
pub(crate) fn write(out: &mut fmt::Formatter<'_>, hints: &[Hint]) -> fmt::Result {
    let mut kinds = BTreeMap::<HintKind, Vec<&Hint>>::new();
    for hint in hints {
        kinds.entry(hint.kind).or_default().push(hint);
    }
    for alike in kinds.values() {
        let (shown, others) = alike.split_at(alike.len().min(ALIKE_MAX));
        for Hint { cause, remedy, .. } in shown {
            writeln!(out, "\n{}\n{}", with_label("hint", cause), with_label("", remedy))?;
        }
        if !others.is_empty() {
            let services = list(others.iter().map(|it| &it.service));
            let note = format!("({}: {services})", count(others.len(), "similar hint"));
            writeln!(out, "{}", with_label("", &note))?;
        }
    }
    Ok(())
}
