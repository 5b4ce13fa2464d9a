//! Objects in Consul by their names in a record: their marks, and whether they may be deleted
//! again.

use client::{Client, Error, Method, QueryOptions};
use model::entry::IntentionSource;
use model::restore::{allows, rules_grant};
use model::{EntryKind, Json};
use operator_api::object_record::{ObjectKind, ObjectName, ObjectVersion};
use operator_objects::objects::{self, Access, Body, LiveObject, ObjectLocation};
use operator_objects::records::Objects;

/// Object that exists in Consul.
pub(super) struct Stored {
    pub name: ObjectName,
    pub version: ObjectVersion,
    /// It grants access or routes calls.
    pub is_revocable: bool,
    live: LiveObject,
}

/// Returns the marks of an object.
fn version(kind: ObjectKind, live: &LiveObject) -> ObjectVersion {
    let document = match &live.body {
        Body::Document(document) => document,
        Body::Value(..) => &Json::Null,
    };
    let id = match kind {
        // The author of a token can choose its IDs.
        ObjectKind::Token => document["CreateTime"].as_str().unwrap_or_default(),
        ObjectKind::AuthMethod => "",
        _ => &live.id,
    };
    let create_index = document["CreateIndex"].as_u64().unwrap_or_default();
    ObjectVersion { id: id.to_owned(), create_index, modify_index: live.index }
}

/// Returns the names and marks of the object at a location. For a `service-intentions` entry, these
/// are the sources in `content`, because other resources can share the entry.
#[must_use]
pub fn parts(location: &ObjectLocation, content: &Body, live: &LiveObject) -> Objects {
    let scoped = |kind, name: &str, scope: &str| ObjectName {
        scope: scope.to_owned(),
        ..ObjectName::new(kind, name)
    };
    let name = match location {
        ObjectLocation::Entry { name, .. } if location.destination().is_some() => {
            let of_entry = version(ObjectKind::Intention, live);
            let part = |source: IntentionSource| {
                let name = source_name(name, &source);
                (name, ObjectVersion { id: source.legacy_id, ..of_entry.clone() })
            };
            return sources(content).into_iter().map(part).collect();
        }
        ObjectLocation::Entry { kind, name } => scoped(ObjectKind::ConfigEntry, name, kind),
        ObjectLocation::Intention { source, destination } => {
            scoped(ObjectKind::Intention, destination, source)
        }
        ObjectLocation::BindingRule { method, mark } => {
            scoped(ObjectKind::BindingRule, mark, method)
        }
        ObjectLocation::Access(Access::Policy, name) => ObjectName::new(ObjectKind::Policy, name),
        ObjectLocation::Access(Access::Role, name) => ObjectName::new(ObjectKind::Role, name),
        ObjectLocation::Access(Access::Token, id) => ObjectName::new(ObjectKind::Token, id),
        ObjectLocation::Access(Access::AuthMethod, name) => {
            ObjectName::new(ObjectKind::AuthMethod, name)
        }
        ObjectLocation::ExternalNode(node) => ObjectName::new(ObjectKind::ExternalNode, node),
        ObjectLocation::Key(key) => ObjectName::new(ObjectKind::Key, key),
    };
    let version = version(name.kind, live);
    vec![(name, version)]
}

fn sources(entry: &Body) -> Vec<IntentionSource> {
    let Body::Document(document) = entry else { return Vec::new() };
    config::read_entry(document).map(|it| it.entry.sources().to_vec()).unwrap_or_default()
}

fn source_name(destination: &str, source: &IntentionSource) -> ObjectName {
    ObjectName {
        scope: source.name.clone(),
        // At most one of the two is set.
        peer: format!("{}{}", source.peer, source.sameness_group),
        ..ObjectName::new(ObjectKind::Intention, destination)
    }
}

/// Returns the location that holds an object; `None` for a peering.
fn location(object: &ObjectName) -> Option<ObjectLocation> {
    let (name, scope) = (object.name.clone(), object.scope.clone());
    Some(match object.kind {
        ObjectKind::Token => ObjectLocation::Access(Access::Token, name),
        ObjectKind::BindingRule => ObjectLocation::BindingRule { method: scope, mark: name },
        ObjectKind::AuthMethod => ObjectLocation::Access(Access::AuthMethod, name),
        ObjectKind::Role => ObjectLocation::Access(Access::Role, name),
        ObjectKind::Policy => ObjectLocation::Access(Access::Policy, name),
        ObjectKind::Intention => {
            ObjectLocation::Entry { kind: EntryKind::ServiceIntentions.as_str().to_owned(), name }
        }
        ObjectKind::Peering => return None,
        ObjectKind::ConfigEntry => ObjectLocation::Entry { kind: scope, name },
        ObjectKind::ExternalNode => ObjectLocation::ExternalNode(name),
        ObjectKind::Key => ObjectLocation::Key(name),
    })
}

/// Reads an object. For an intention, the result has all intentions of its destination.
pub(super) async fn read(consul: &Client, name: &ObjectName) -> Result<Vec<Stored>, Error> {
    let Some(location) = location(name) else { return read_peering(consul, name).await };
    let Some(live) = objects::read(consul, &location).await? else { return Ok(Vec::new()) };
    let revocable = match name.kind {
        ObjectKind::Intention => sources(&live.body).iter().map(allows).collect(),
        _ => vec![is_revocable(name, &live.body)],
    };
    let all = parts(&location, &live.body, &live).into_iter().zip(revocable);
    let stored = |((name, version), is_revocable)| {
        // The content is not needed again, and an entry can have many sources.
        let live =
            LiveObject { id: live.id.clone(), index: live.index, body: Body::Document(Json::Null) };
        Stored { name, version, is_revocable, live }
    };
    Ok(all.map(stored).collect())
}

async fn read_peering(consul: &Client, name: &ObjectName) -> Result<Vec<Stored>, Error> {
    let found = consul.read("/v1/peering", &name.name, &[], &QueryOptions::default()).await?;
    let deleting = model::PeeringState::Deleting.as_str();
    let stored = found.rows.filter(|it| it["State"] != deleting).map(|document| {
        let live = LiveObject {
            id: document["ID"].as_str().unwrap_or_default().to_owned(),
            index: document["ModifyIndex"].as_u64().unwrap_or_default(),
            body: Body::Document(document),
        };
        Stored { name: name.clone(), version: version(name.kind, &live), is_revocable: true, live }
    });
    Ok(Vec::from_iter(stored))
}

/// Returns whether an object other than an intention grants access or routes calls.
fn is_revocable(name: &ObjectName, body: &Body) -> bool {
    let Body::Document(document) = body else { return false };
    match name.kind {
        ObjectKind::Key | ObjectKind::ExternalNode => false,
        ObjectKind::Policy => rules_grant(document["Rules"].as_str().unwrap_or_default()),
        // The other kinds are settings, on which newer entries can depend.
        ObjectKind::ConfigEntry => [
            EntryKind::ServiceRouter,
            EntryKind::ServiceSplitter,
            EntryKind::ServiceResolver,
            EntryKind::ExportedServices,
            EntryKind::IngressGateway,
            EntryKind::TerminatingGateway,
            EntryKind::ApiGateway,
            EntryKind::HttpRoute,
            EntryKind::TcpRoute,
        ]
        .iter()
        .any(|kind| kind.as_str() == name.scope),
        _ => true,
    }
}

/// Deletes objects from one call of [`read`]. Returns false if they have changed since.
pub(super) async fn delete(consul: &Client, objects: &[&Stored]) -> Result<bool, Error> {
    let Some(first) = objects.first() else { return Ok(true) };
    match location(&first.name) {
        None => {
            let path = ["peering", first.name.name.as_str()];
            consul.write_document(Method::Delete, &path, &[], &Json::Null).await?;
        }
        Some(entry) if first.name.kind == ObjectKind::Intention => {
            return delete_sources(consul, &entry, objects).await;
        }
        Some(location) => objects::remove(consul, &location, &first.live).await?,
    }
    Ok(true)
}

/// Deletes intentions of one destination. Those without an ID go in one write, because each write
/// changes the index by which the others are recognized.
async fn delete_sources(
    consul: &Client,
    location: &ObjectLocation,
    objects: &[&Stored],
) -> Result<bool, Error> {
    let Some(first) = objects.first() else { return Ok(true) };
    if objects.iter().all(|it| !it.version.id.is_empty()) {
        // Consul refuses an entry that has IDs.
        for Stored { name, version, live, .. } in objects {
            let live = LiveObject { id: version.id.clone(), ..live.clone() };
            let (source, destination) = (name.scope.clone(), name.name.clone());
            let intention = ObjectLocation::Intention { source, destination };
            objects::remove(consul, &intention, &live).await?;
        }
        return Ok(true);
    }
    let Some(LiveObject { body: Body::Document(mut entry), .. }) =
        objects::read(consul, location).await?
    else {
        return Ok(true);
    };
    let is_deleted = |source: &Json| {
        let source = serde_json::from_value::<IntentionSource>(source.clone());
        source.is_ok_and(|it| {
            let name = source_name(&first.name.name, &it);
            objects.iter().any(|object| object.name.is(&name))
        })
    };
    let Some(sources) = entry.get_mut("Sources").and_then(Json::as_array_mut) else {
        return Ok(true);
    };
    sources.retain(|source| !is_deleted(source));
    let index = first.live.index.to_string();
    let unchanged = [("cas", index.as_str())];
    let done = if sources.is_empty() {
        let path = ["config", EntryKind::ServiceIntentions.as_str(), first.name.name.as_str()];
        consul.write_document(Method::Delete, &path, &unchanged, &Json::Null).await?
    } else {
        consul.write_document(Method::Put, &["config"], &unchanged, &entry).await?
    };
    Ok(done != false)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_grants_or_routes_is_revocable() {
        let rules = |text: &str| json!({"Rules": text});
        for (kind, scope, document, expected) in [
            (ObjectKind::Token, "", json!({}), true),
            (ObjectKind::Policy, "", rules(r#"key "a" { policy = "Write" }"#), true),
            (ObjectKind::Policy, "", rules(r#"key "a" { policy = "deny" }"#), false),
            (ObjectKind::ConfigEntry, "service-splitter", json!({}), true),
            (ObjectKind::ConfigEntry, "service-defaults", json!({}), false),
            (ObjectKind::ConfigEntry, "unknown-kind", json!({}), false),
            (ObjectKind::ExternalNode, "", json!({}), false),
        ] {
            let name = ObjectName { scope: scope.to_owned(), ..ObjectName::new(kind, "a") };
            assert_eq!(is_revocable(&name, &Body::Document(document)), expected, "{name}");
        }
        let permission = |action| json!({"Action": action, "HTTP": {"PathPrefix": "/"}});
        let entry = json!({"Kind": "service-intentions", "Name": "db", "Sources": [
            {"Name": "a", "Action": "allow"},
            {"Name": "b", "Action": "deny"},
            {"Name": "c", "Permissions": [permission("deny"), permission("allow")]},
            {"Name": "d", "Permissions": [permission("deny")]},
        ]});
        let all = sources(&Body::Document(entry));
        assert_eq!(Vec::from_iter(all.iter().map(allows)), [true, false, true, false]);
    }
}
