//! Stored form of intentions: one `service-intentions` config entry per destination, with one source per intention.

use serde::{Deserialize, Serialize};
use serde_json::Map;

use crate::service::null_as_default;
use crate::{ConfigEntry, DEFAULT_NAMESPACE, EntryKind, Intention, Json, TextMap, WILDCARD};

/// Name of the field with the sources.
const SOURCES: &str = "Sources";
/// Zero time of Go, used for entries without a creation time.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// Source of a `service-intentions` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionSource {
    /// Name of the service, or `*`.
    pub name: String,
    /// Cluster peer of the service; empty for this cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// Sameness group of the service; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sameness_group: String,
    /// `allow` or `deny`; empty if there are permissions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub action: String,
    /// Permissions for single requests; `null` for none.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub permissions: Json,
    /// Proxies only count and log what it would change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Precedence of the intention.
    pub precedence: i64,
    /// Type of the source; always `consul`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Human-readable description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// UUID, for intentions that were created with an ID.
    #[serde(rename = "LegacyID", skip_serializing_if = "String::is_empty")]
    pub legacy_id: String,
    /// Metadata pairs of an intention with an ID.
    #[serde(skip_serializing_if = "TextMap::is_empty", deserialize_with = "null_as_default")]
    pub legacy_meta: TextMap,
    /// Creation time of an intention with an ID, RFC 3339.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub legacy_create_time: String,
    /// Time of the last change of an intention with an ID, RFC 3339.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub legacy_update_time: String,
}

impl IntentionSource {
    /// Returns whether both sources refer to the same service.
    #[must_use]
    pub fn is_same_service(&self, other: &Self) -> bool {
        self.name.eq_ignore_ascii_case(&other.name)
            && self.peer == other.peer
            && self.sameness_group == other.sameness_group
    }
}

impl ConfigEntry {
    /// Returns the sources of a `service-intentions` entry; empty for other kinds.
    #[must_use]
    pub fn sources(&self) -> Vec<IntentionSource> {
        let sources = self.fields.get(SOURCES).and_then(Json::as_array).into_iter().flatten();
        let is_stored_here = self.kind == EntryKind::ServiceIntentions;
        sources.filter(|_| is_stored_here).filter_map(|source| IntentionSource::deserialize(source).ok()).collect()
    }

    /// Replaces the sources, sorted by descending precedence.
    pub fn set_sources(&mut self, mut sources: Vec<IntentionSource>) {
        for source in &mut sources {
            source.precedence = precedence(&source.name, &self.name);
        }
        sources.sort_by_key(|source| -source.precedence);
        let sources = sources.iter().map(|source| serde_json::to_value(source).unwrap_or_default()).collect();
        self.fields.insert(SOURCES.to_owned(), sources);
    }

    /// Returns the intentions in a `service-intentions` entry.
    #[must_use]
    pub fn intentions(&self) -> Vec<Intention> {
        let meta = self.fields.get("Meta").and_then(|meta| TextMap::deserialize(meta).ok()).unwrap_or_default();
        let time = |text: String| if text.is_empty() { NO_TIME.to_owned() } else { text };
        let jwt = self.fields.get("JWT").filter(|jwt| crate::protection::is_set(jwt)).cloned().unwrap_or_default();
        let intention = |source: IntentionSource| Intention {
            jwt: jwt.clone(),
            meta: if source.legacy_id.is_empty() { meta.clone() } else { source.legacy_meta },
            id: source.legacy_id,
            description: source.description,
            source_ns: DEFAULT_NAMESPACE.to_owned(),
            source_name: source.name,
            source_peer: source.peer,
            source_sameness_group: source.sameness_group,
            destination_ns: DEFAULT_NAMESPACE.to_owned(),
            destination_name: self.name.clone(),
            source_type: source.kind,
            action: source.action,
            permissions: source.permissions,
            dry_run: source.dry_run && jwt.is_null(),
            precedence: source.precedence,
            created_at: time(source.legacy_create_time),
            updated_at: time(source.legacy_update_time),
            create_index: self.create_index,
            modify_index: self.modify_index,
            ..Intention::default()
        };
        self.sources().into_iter().map(intention).collect()
    }
}

/// Returns the precedence of an intention between two services.
fn precedence(source: &str, destination: &str) -> i64 {
    let exactness = |name: &str| if name == WILDCARD { 2 } else { 3 };
    (exactness(destination) - 1) * 3 + exactness(source)
}

impl Intention {
    /// Converts the intention to a source for its destination's config entry.
    #[must_use]
    pub fn source(&self) -> IntentionSource {
        let is_legacy = !self.id.is_empty();
        let legacy = |text: &String| if is_legacy && text != NO_TIME { text.clone() } else { String::new() };
        IntentionSource {
            name: self.source_name.clone(),
            peer: self.source_peer.clone(),
            sameness_group: self.source_sameness_group.clone(),
            action: self.action.clone(),
            permissions: self.permissions.clone(),
            dry_run: self.dry_run,
            precedence: self.precedence,
            kind: "consul".to_owned(),
            description: self.description.clone(),
            legacy_id: self.id.clone(),
            legacy_meta: if is_legacy { self.meta.clone() } else { TextMap::new() },
            legacy_create_time: legacy(&self.created_at),
            legacy_update_time: legacy(&self.updated_at),
        }
    }

    /// Returns a config entry for the destination, without sources.
    #[must_use]
    pub fn new_entry(&self) -> ConfigEntry {
        let (kind, name) = (EntryKind::ServiceIntentions, self.destination_name.clone());
        ConfigEntry { kind, name, fields: Map::new(), create_index: 0, modify_index: 0 }
    }

    /// Returns whether source and destination are in the default namespace, or in the wildcard for all namespaces,
    /// which is equivalent.
    #[must_use]
    pub fn is_in_default_namespace(&self) -> bool {
        [&self.source_ns, &self.destination_ns]
            .into_iter()
            .all(|namespace| matches!(namespace.as_str(), "" | DEFAULT_NAMESPACE | WILDCARD))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_and_its_intentions_are_equivalent() {
        let intention = |id: &str, source: &str| Intention {
            id: id.to_owned(),
            source_name: source.to_owned(),
            destination_name: "db".to_owned(),
            action: "allow".to_owned(),
            created_at: "2020-01-02T03:04:05Z".to_owned(),
            ..Intention::default()
        };
        let (any, web) = (intention("", "*"), intention("55555555-2222-3333-4444-555555555555", "web"));
        let mut entry = web.new_entry();
        entry.set_sources(vec![any.source(), web.source()]);
        let json = serde_json::to_string(&entry.fields).expect("JSON");
        let expected = concat!(
            r#"{"Sources":[{"Name":"web","Action":"allow","Precedence":9,"Type":"consul","#,
            r#""LegacyID":"55555555-2222-3333-4444-555555555555","LegacyCreateTime":"2020-01-02T03:04:05Z"},"#,
            r#"{"Name":"*","Action":"allow","Precedence":8,"Type":"consul"}]}"#
        );
        assert_eq!(json, expected);
        let found = entry.intentions();
        assert_eq!(
            found.iter().map(|it| (it.id.as_str(), it.precedence)).collect::<Vec<_>>(),
            [(&*web.id, 9), ("", 8)]
        );
        assert_eq!(found[0].source(), entry.sources()[0]);
        assert_eq!(found[1].created_at, NO_TIME);
    }
}
