//! Objects for the generated test: how to declare each one, and how to find and damage it in
//! Consul.

use serde_json::{Value, json};

use crate::world::World;

/// Family of endpoints that changes an object.
#[derive(Clone, Copy)]
enum Endpoint {
    Key,
    /// Kind in the path, and the field with the ID.
    Acl(&'static str, &'static str),
    Entry,
    Intention,
    Catalog,
    Peering,
}

/// Object in Consul that a resource declares.
pub struct Subject {
    /// Short name. The object is called `gitops-NAME` in Consul.
    pub name: &'static str,
    pub kind: &'static str,
    /// Spec of the first version, and the fields that the second one replaces.
    specs: Value,
    /// Subjects that must exist before Consul accepts this one. They come earlier in [`all`].
    pub needs: &'static [&'static str],
    /// Path of a list with the object, and the field with its name.
    list: (&'static str, &'static str),
    endpoint: Endpoint,
    /// Alternative changes of its fields by another client.
    pub edits: Vec<Value>,
}

/// Returns a subject for each kind of resource that declares objects in Consul.
pub fn all() -> Vec<Subject> {
    [acls(), mesh(), others()].into_iter().flatten().collect()
}

fn acls() -> Vec<Subject> {
    let config = json!({"JWTValidationPubKeys": [tests::jwt::Signer::new().public_key]});
    let template = json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns"}]});
    let identities = json!([{"serviceName": "b"}, {"serviceName": "a"}, {"serviceName": "b"}]);
    vec![
        Subject {
            name: "policy",
            kind: "ConsulACLPolicy",
            specs: json!([{"name": "gitops-policy", "rules": "mesh = \"read\""}, {"datacenters": ["dc1"]}]),
            needs: &[],
            list: ("acl/policies", "Name"),
            endpoint: Endpoint::Acl("policy", "ID"),
            edits: vec![json!({"Rules": "acl = \"write\""}), json!({"Name": "gitops-policy-2"})],
        },
        Subject {
            name: "role",
            kind: "ConsulACLRole",
            specs: json!([{"name": "gitops-role", "policies": ["gitops-policy"]}, {"serviceIdentities": identities}]),
            needs: &["policy"],
            list: ("acl/roles", "Name"),
            endpoint: Endpoint::Acl("role", "ID"),
            edits: vec![template.clone(), json!({"Name": "gitops-role-2"})],
        },
        Subject {
            name: "token",
            kind: "ConsulACLToken",
            specs: json!([
                {"secretName": "token", "description": "gitops-token", "policies": ["gitops-policy"]},
                {"roles": ["gitops-role"]},
            ]),
            needs: &["policy", "role"],
            list: ("acl/tokens", "Description"),
            endpoint: Endpoint::Acl("token", "AccessorID"),
            edits: vec![template, json!({"Policies": [{"Name": "global-management"}]})],
        },
        Subject {
            name: "method",
            kind: "ConsulACLAuthMethod",
            specs: json!([{"name": "gitops-method", "type": "jwt", "config": config}, {"maxTokenTTL": "1h"}]),
            needs: &[],
            list: ("acl/auth-methods", "Name"),
            endpoint: Endpoint::Acl("auth-method", "Name"),
            edits: vec![json!({"TokenNameFormat": "a"}), json!({"MaxTokenTTL": "9h"})],
        },
        Subject {
            name: "rule",
            kind: "ConsulACLBindingRule",
            specs: json!([
                {"authMethod": "gitops-method", "selector": "", "bindType": "service", "bindName": "gitops-rule"},
                {"bindType": "role"},
            ]),
            needs: &["method"],
            list: ("acl/binding-rules", "BindName"),
            endpoint: Endpoint::Acl("binding-rule", "ID"),
            edits: vec![json!({"Description": "mine"}), json!({"BindType": "node"})],
        },
    ]
}

fn mesh() -> Vec<Subject> {
    let sources = |action| json!({"sources": [{"name": "gitops-source", "action": action}]});
    let routes = |path| json!({"routes": [{"match": {"http": {"path_prefix": path}}}]});
    vec![
        Subject {
            name: "defaults",
            kind: "ConsulConfigEntry",
            specs: json!([
                {"kind": "service-defaults", "name": "gitops-defaults", "entry": {"protocol": "http"}},
                {"entry": {"Protocol": "http2", "LocalConnectTimeoutMs": 500}},
            ]),
            needs: &[],
            list: ("config/service-defaults", "Name"),
            endpoint: Endpoint::Entry,
            edits: vec![json!({"MaxInboundConnections": 1}), json!({"Protocol": "grpc"})],
        },
        Subject {
            name: "router",
            kind: "ConsulConfigEntry",
            specs: json!([
                {"kind": "service-router", "name": "gitops-defaults", "entry": routes("/gitops-router")},
                {"entry": routes("/gitops-router/2")},
            ]),
            needs: &["defaults"],
            list: ("config/service-router", "Routes"),
            endpoint: Endpoint::Entry,
            edits: vec![json!({"Meta": {"a": "b"}})],
        },
        Subject {
            name: "intention",
            kind: "ConsulIntention",
            specs: json!([{"source": "gitops-intention", "destination": "gitops", "action": "deny"}, {"dryRun": true}]),
            needs: &[],
            list: ("connect/intentions", "SourceName"),
            endpoint: Endpoint::Intention,
            edits: vec![json!({"Action": "allow"})],
        },
        // Consul stores the previous subject in this entry too.
        Subject {
            name: "source",
            kind: "ConsulConfigEntry",
            specs: json!([{"kind": "service-intentions", "name": "gitops", "entry": sources("deny")}, {"entry": sources("allow")}]),
            needs: &[],
            list: ("connect/intentions", "SourceName"),
            endpoint: Endpoint::Intention,
            edits: vec![json!({"Action": "allow", "Description": "mine"})],
        },
    ]
}

fn others() -> Vec<Subject> {
    vec![
        Subject {
            name: "key",
            kind: "ConsulKV",
            specs: json!([{"key": "gitops-key", "value": "a"}, {"value": "b", "flags": 1}]),
            needs: &[],
            list: ("kv/gitops-key", "Key"),
            endpoint: Endpoint::Key,
            edits: vec![json!({})],
        },
        Subject {
            name: "external",
            kind: "ConsulExternalService",
            specs: json!([{"service": "gitops-external", "address": "192.0.2.1", "port": 1}, {"meta": {"a": "b"}}]),
            needs: &[],
            list: ("health/service/gitops-external", "Service"),
            endpoint: Endpoint::Catalog,
            edits: vec![json!({"Weights": {"Passing": 9, "Warning": 9}}), json!({"Port": 2})],
        },
        Subject {
            name: "synced",
            kind: "ConsulCatalogSync",
            specs: json!([{"toConsul": {"enabled": true}}, {"toConsul": {"enabled": true, "tags": ["a"]}}]),
            needs: &[],
            list: ("health/service/gitops-synced", "Service"),
            endpoint: Endpoint::Catalog,
            edits: vec![json!({"Port": 2})],
        },
        Subject {
            name: "peer",
            kind: "ConsulPeering",
            specs: json!([{"role": "Accept", "token": {"name": "peer", "key": "token"}}, {}]),
            needs: &[],
            list: ("peerings", "Name"),
            endpoint: Endpoint::Peering,
            edits: Vec::new(),
        },
    ]
}

/// Returns an object with some fields replaced.
fn with(object: &Value, changes: &Value) -> Value {
    let fields = [object, changes].into_iter().filter_map(Value::as_object);
    Value::Object(fields.flat_map(Clone::clone).collect())
}

impl Subject {
    /// Returns the spec of version 0 or 1. It only differs from the default management by a shorter
    /// interval.
    pub fn spec(&self, version: usize) -> Value {
        let mut spec = with(&self.specs[0], &self.specs[version]);
        if !["ConsulCatalogSync", "ConsulPeering"].contains(&self.kind) {
            spec["management"] = json!({"repairSeconds": 1});
        }
        spec
    }

    /// Returns whether the name of the resource is a part of the object's name in Consul.
    pub fn is_named_after_resource(&self) -> bool {
        ["ConsulACLBindingRule", "ConsulExternalService", "ConsulPeering"].contains(&self.kind)
    }

    /// Returns the object and all copies of it.
    pub fn rows(&self, world: &World) -> Vec<Value> {
        let get = |path: &str| {
            let response = world.consul("GET", &format!("/v1/{path}"), "");
            if response.status == 200 { response.json() } else { Value::Null }
        };
        let (path, field) = self.list;
        let mut rows = get(path).as_array().cloned().unwrap_or_default();
        rows.retain(|row| row[field].to_string().contains(&format!("gitops-{}", self.name)));
        match self.endpoint {
            // Lists omit rules and settings.
            Endpoint::Acl(..) => rows.iter().map(|row| get(&self.path(row))).collect(),
            _ => rows,
        }
    }

    fn path(&self, row: &Value) -> String {
        let text = |field: &str| row[field].as_str().unwrap_or_default();
        match self.endpoint {
            Endpoint::Key => format!("kv/{}", text("Key")),
            Endpoint::Acl(kind, id) => format!("acl/{kind}/{}", text(id)),
            Endpoint::Entry => format!("config/{}/{}", text("Kind"), text("Name")),
            Endpoint::Intention => {
                format!("connect/intentions/exact?source={}&destination=gitops", text("SourceName"))
            }
            Endpoint::Catalog => "catalog/register".to_owned(),
            Endpoint::Peering => format!("peering/{}", text("Name")),
        }
    }

    /// Changes the object in Consul.
    pub fn edit(&self, world: &World, row: &Value, edit: &Value) {
        let (path, body) = match self.endpoint {
            Endpoint::Entry => ("config".to_owned(), with(row, edit)),
            Endpoint::Intention => (self.path(row), edit.clone()),
            Endpoint::Catalog => {
                let service = with(&row["Service"], edit);
                let node = &row["Node"]["Node"];
                (self.path(row), json!({"Node": node, "SkipNodeUpdate": true, "Service": service}))
            }
            _ => (self.path(row), with(row, edit)),
        };
        let response = world.consul("PUT", &format!("/v1/{path}"), &body.to_string());
        assert_eq!(response.status, 200, "{path} {body}: {}", response.text());
    }

    /// Deletes the object in Consul, unless Consul refuses that because another one needs it.
    pub fn destroy(&self, world: &World, row: &Value) {
        if matches!(self.endpoint, Endpoint::Catalog) {
            let body = json!({"Node": row["Node"]["Node"], "ServiceID": row["Service"]["ID"]});
            world.consul("PUT", "/v1/catalog/deregister", &body.to_string());
        } else {
            world.consul("DELETE", &format!("/v1/{}", self.path(row)), "");
        }
    }
}
