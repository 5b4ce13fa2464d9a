//! Stored form of the service names of each team, and the states that follow. Pure functions.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use kubernetes_catalog::teams::{Team, owns};
use operator_api::teams::TeamState;

/// Annotation of a namespace that requests a rename. The role `admin` cannot set it.
pub(super) const ANNOTATION: &str = "concord.dev/service-names";
const QUALIFIED: &str = "qualified";
const ORDINARY: &str = "ordinary";

/// Form of the service names of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Qualified,
    /// The namespace with this UID keeps its names. A new one has none to keep.
    Ordinary(String),
}

/// Records by the name of the namespace.
pub(super) type Records = BTreeMap<String, Record>;

impl Record {
    /// Returns the record that the annotation of a namespace requests.
    pub(super) fn requested(namespace: &Namespace) -> Option<Self> {
        match namespace.annotations().get(ANNOTATION)?.as_str() {
            QUALIFIED => Some(Self::Qualified),
            ORDINARY => Some(Self::Ordinary(namespace.uid()?)),
            _ => None,
        }
    }

    /// Returns the first record of a namespace, which renames none of the services that it has.
    pub(super) fn first(namespace: &Namespace, used: &BTreeSet<String>) -> Self {
        if used.iter().any(|name| owns(&namespace.name_any(), name)) {
            Self::Qualified
        } else if used.is_empty() {
            Self::requested(namespace).unwrap_or(Self::Qualified)
        } else {
            Self::Ordinary(namespace.uid().unwrap_or_default())
        }
    }

    /// Returns the team in a namespace; `None` if the record belongs to an earlier namespace.
    pub(super) fn team(&self, namespace: &Namespace, is_selected: bool) -> Option<Team> {
        let state = match (self, is_selected) {
            (Self::Ordinary(uid), _) if namespace.metadata.uid.as_ref() != Some(uid) => {
                return None;
            }
            (Self::Qualified, true) => TeamState::Active,
            (Self::Qualified, false) => TeamState::Withdrawn,
            (Self::Ordinary(_), true) => TeamState::RenamePending,
            (Self::Ordinary(_), false) => TeamState::Former,
        };
        let uid = namespace.uid().filter(|_| namespace.metadata.deletion_timestamp.is_none());
        Some(Team { uid, state })
    }
}

/// Returns the records in the data of a ConfigMap.
pub(super) fn decode(data: BTreeMap<String, String>) -> Records {
    let record = |text: &str| match text.split_once(' ') {
        Some((ORDINARY, uid)) => Some(Record::Ordinary(uid.to_owned())),
        _ => (text == QUALIFIED).then_some(Record::Qualified),
    };
    data.into_iter().filter_map(|(name, text)| Some((name, record(&text)?))).collect()
}

/// Returns the data of that ConfigMap.
pub(super) fn encode(records: &Records) -> BTreeMap<String, String> {
    let text = |record: &Record| match record {
        Record::Qualified => QUALIFIED.to_owned(),
        Record::Ordinary(uid) => format!("{ORDINARY} {uid}"),
    };
    records.iter().map(|(name, record)| (name.clone(), text(record))).collect()
}

/// Returns the next step for a team whose rename is not in progress.
pub(super) fn advice(namespace: &Namespace, state: TeamState) -> Option<String> {
    let has_annotation = namespace.annotations().contains_key(ANNOTATION);
    let step = |form| {
        format!("its services keep their names until it has the annotation {ANNOTATION}={form}")
    };
    match state {
        _ if has_annotation && Record::requested(namespace).is_none() => {
            Some(format!("annotation {ANNOTATION} has no effect: use {QUALIFIED} or {ORDINARY}"))
        }
        TeamState::RenamePending => Some(step(QUALIFIED)),
        TeamState::Withdrawn => Some(step(ORDINARY)),
        TeamState::Active | TeamState::Former => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shop(uid: &str, request: &str) -> Namespace {
        let metadata = json!({"name": "shop", "uid": uid, "annotations": {ANNOTATION: request}});
        serde_json::from_value(json!({"metadata": metadata})).expect("a Namespace")
    }

    #[test]
    fn the_first_record_renames_nothing() {
        let first = |request, used: &[&str]| {
            Record::first(&shop("1", request), &used.iter().map(|&it| it.to_owned()).collect())
        };
        let ordinary = Record::Ordinary("1".to_owned());
        assert_eq!(first("", &[]), Record::Qualified);
        assert_eq!(first(ORDINARY, &[]), ordinary);
        assert_eq!(first(QUALIFIED, &["db"]), ordinary, "its denials are checked first");
        assert_eq!(first("", &["db", "team-shop--db"]), Record::Qualified, "its record was lost");
    }

    #[test]
    fn only_qualified_names_outlast_their_namespace() {
        let all = [("a", Record::Qualified), ("b", Record::Ordinary("1".to_owned()))];
        let records = decode(encode(&all.map(|(name, it)| (name.to_owned(), it)).into()));
        let state = |name: &str, uid| Some(records[name].team(&shop(uid, ""), true)?.state);
        assert_eq!(state("a", "2"), Some(TeamState::Active));
        assert_eq!([state("b", "1"), state("b", "2")], [Some(TeamState::RenamePending), None]);
    }
}
