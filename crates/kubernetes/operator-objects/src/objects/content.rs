//! Comparison of declared and stored content. Pure functions.
//!
//! An unchanged index does not prove unchanged content: a token loses a deleted policy without a
//! write. Both sides are therefore reduced to a canonical form, without the fields that Consul
//! computes, and must be equal. A field that was added in Consul is a difference too.

use model::entry::{EntryBody, EntryStatus, IntentionSource, Permission, Protocol};
use model::{
    AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, Json, NodeService, Weights,
};
use serde_json::{Map, json};

use super::{Access, Body, DesiredState, LiveObject, ObjectLocation};

/// Fields of an object in canonical form.
type Fields = Map<String, Json>;

/// Returns the compared fields of a document, which are listed with their names in JSON. A field of
/// the type that is in neither list is a compile error.
macro_rules! compared {
    ($document:expr, $type:ident { $($field:ident: $name:literal),+ } except $($other:ident),+) => {{
        let _ = |$type { $($field: _,)+ $($other: _,)+ create_index: _, modify_index: _ }| ();
        select($document, &[$($name),+])
    }};
}

impl DesiredState {
    /// Returns the name of a field that is not as declared; `None` if the content is equal.
    pub fn difference(&self, live: &LiveObject) -> Option<String> {
        let (Body::Document(declared), Body::Document(stored)) = (&self.body, &live.body) else {
            return (self.body != live.body).then(|| "Value".to_owned());
        };
        let declared = canonical(&self.location, declared);
        let stored = canonical(&self.location, stored);
        declared
            .keys()
            .chain(stored.keys())
            .find(|it| declared.get(*it) != stored.get(*it))
            .cloned()
    }

    /// Returns a digest of the declared and the stored content of a config entry; `None` for other
    /// objects. It recognizes an entry that a version of Consul stores with defaults unknown to us.
    pub fn stored_form(&self, live: &LiveObject) -> Option<String> {
        let (ObjectLocation::Entry { .. }, Body::Document(declared), Body::Document(stored)) =
            (&self.location, &self.body, &live.body)
        else {
            return None;
        };
        let mut both = json!([entry(declared), entry(stored)]);
        both.sort_all_objects();
        Some(model::hex(model::digest::sha256(both.to_string()).as_ref()))
    }
}

fn canonical(location: &ObjectLocation, document: &Json) -> Fields {
    match location {
        ObjectLocation::Access(Access::AuthMethod, _) => auth_method(document),
        ObjectLocation::Access(Access::Policy, _) => with_sets(compared!(document, AclPolicy {
            description: "Description", rules: "Rules", datacenters: "Datacenters", name: "Name"
        } except id, hash)),
        ObjectLocation::Access(Access::Role, _) => with_sets(compared!(document, AclRole {
            description: "Description", name: "Name", policies: "Policies",
            service_identities: "ServiceIdentities", node_identities: "NodeIdentities",
            templated_policies: "TemplatedPolicies"
        } except id, hash)),
        ObjectLocation::Access(Access::Token, _) => with_sets(compared!(document, AclToken {
            description: "Description", rules: "Rules", secret_id: "SecretID", local: "Local",
            policies: "Policies", roles: "Roles", service_identities: "ServiceIdentities",
            node_identities: "NodeIdentities", templated_policies: "TemplatedPolicies"
        } except accessor_id, name, auth_method, expiration_time, create_time, hash)),
        ObjectLocation::BindingRule { .. } => compared!(document, AclBindingRule {
            description: "Description", selector: "Selector", bind_type: "BindType",
            bind_name: "BindName", bind_vars: "BindVars"
        } except id, auth_method),
        ObjectLocation::Entry { .. } => entry(document),
        ObjectLocation::Intention { .. } => intention(document),
        ObjectLocation::ExternalNode(_) => external_node(document),
        ObjectLocation::Key(_) => Fields::new(),
    }
}

/// Returns the fields with these names, except for empty ones, which Consul may omit.
fn select(document: &Json, names: &[&str]) -> Fields {
    let empty = [json!(null), json!(""), json!([]), json!({}), json!(false)];
    let set = names.iter().filter(|name| !empty.contains(&document[**name]));
    set.map(|name| ((*name).to_owned(), document[*name].clone())).collect()
}

fn with_sets(mut fields: Fields) -> Fields {
    fields.values_mut().for_each(reduce_to_set);
    fields
}

/// Sorts a list in an ACL object and removes repetitions. Links count by their names in any case.
fn reduce_to_set(value: &mut Json) {
    let Json::Array(items) = value else { return };
    for item in items.iter_mut() {
        if let Some(name) = item["Name"].as_str() {
            *item = name.to_lowercase().into();
        } else if let Some(datacenters) = item.get_mut("Datacenters") {
            reduce_to_set(datacenters);
        }
        item.sort_all_objects();
    }
    items.sort_by_cached_key(Json::to_string);
    items.dedup();
}

fn auth_method(document: &Json) -> Fields {
    let mut fields = compared!(document, AclAuthMethod {
        kind: "Type", display_name: "DisplayName", description: "Description",
        token_locality: "TokenLocality", token_name_format: "TokenNameFormat", config: "Config"
    } except name, max_token_ttl);
    let ttl = document["MaxTokenTTL"].as_str().filter(|it| !it.is_empty()).unwrap_or("0s");
    let ttl = model::parse_nanos(ttl).map_or_else(|_| json!(ttl), Json::from);
    fields.insert("MaxTokenTTL".to_owned(), ttl);
    fields
}

fn intention(document: &Json) -> Fields {
    let mut fields = select(document, &["Action", "Permissions", "DryRun", "Description"]);
    // An intention without an ID shows the metadata of its config entry.
    if document["ID"].as_str().is_some_and(|id| !id.is_empty()) {
        fields.extend(select(document, &["Meta"]));
    }
    if let Some(permissions) = fields.get_mut("Permissions")
        && let Ok(typed) = serde_json::from_value::<Vec<Permission>>(permissions.clone())
    {
        *permissions = json!(typed);
    }
    fields
}

fn external_node(document: &Json) -> Fields {
    let service = &document["Service"];
    let mut instance = compared!(service, NodeService {
        kind: "Kind", service: "Service", address: "Address", port: "Port", ports: "Ports",
        tags: "Tags", meta: "Meta", enable_tag_override: "EnableTagOverride",
        tagged_addresses: "TaggedAddresses", socket_path: "SocketPath", locality: "Locality"
    } except id, proxy, peer_name, connect, weights);
    instance.extend(select(&service["Connect"], &["Native"]));
    let weights = service.get("Weights").cloned().unwrap_or_else(|| json!(Weights::default()));
    instance.insert("Weights".to_owned(), weights);
    let mut fields = select(document, &["Address", "NodeMeta", "Definition"]);
    fields.insert("Service".to_owned(), instance.into());
    fields
}

fn entry(document: &Json) -> Fields {
    let parsed = config::read_entry(document).ok().filter(|it| it.unknown_keys.is_empty());
    let Some(mut entry) = parsed.map(|it| it.entry) else {
        // A newer Consul may know these fields, so none is dropped.
        let computed = ["CreateIndex", "ModifyIndex", "Hash", "Status"];
        let mut fields = document.as_object().cloned().unwrap_or_default();
        fields.retain(|name, _| !computed.contains(&name.as_str()));
        return fields;
    };
    if let Some(status) = entry.body.status_mut() {
        *status = EntryStatus::default();
    }
    if let EntryBody::IngressGateway(gateway) = &mut entry.body {
        for listener in gateway.listeners.iter_mut().filter(|it| it.protocol.is_empty()) {
            listener.protocol = Protocol::Tcp.into();
        }
    }
    let declared = |source: IntentionSource| IntentionSource {
        kind: String::new(),
        legacy_id: String::new(),
        legacy_meta: model::TextMap::new(),
        legacy_create_time: String::new(),
        legacy_update_time: String::new(),
        ..source
    };
    let mut sources = Vec::from_iter(entry.sources().iter().cloned().map(declared));
    sources.sort_by_cached_key(|it| (it.name.clone(), it.peer.clone(), it.sameness_group.clone()));
    entry.set_sources(sources);
    entry.fields()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(location: &ObjectLocation, declared: &Json, stored: Json) -> Option<String> {
        let live = LiveObject { id: String::new(), index: 1, body: Body::Document(stored) };
        DesiredState::document(location.clone(), declared.clone()).difference(&live)
    }

    #[test]
    fn lost_and_added_permissions_are_differences_and_their_order_is_not() {
        let role = ObjectLocation::Access(Access::Role, "r".to_owned());
        let declared =
            json!({"Description": "", "Policies": [{"Name": "Q"}, {"Name": "p"}, {"Name": "p"}]});
        let links = json!([{"ID": "1", "Name": "p"}, {"ID": "2", "Name": "q"}]);
        for (stored, expected) in [
            (json!({"ID": "3", "Policies": links}), None),
            (json!({"Policies": [links[0]]}), Some("Policies")),
            (json!({"Policies": links, "TemplatedPolicies": [{}]}), Some("TemplatedPolicies")),
        ] {
            assert_eq!(difference(&role, &declared, stored).as_deref(), expected);
        }
    }

    #[test]
    fn an_added_field_of_an_entry_is_a_difference_and_its_spelling_is_not() {
        let kind = "service-resolver";
        let location = ObjectLocation::Entry { kind: kind.to_owned(), name: "web".to_owned() };
        let declared = json!({"Kind": kind, "connect_timeout": "60s"});
        let mut stored = json!({"Kind": kind, "ConnectTimeout": "1m0s", "ModifyIndex": 7});
        assert_eq!(difference(&location, &declared, stored.clone()), None);
        stored["Redirect"] = json!({"Service": "other"});
        assert_eq!(difference(&location, &declared, stored).as_deref(), Some("Redirect"));
    }
}
