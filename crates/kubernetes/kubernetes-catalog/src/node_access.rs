//! ACL objects that limit the node proxy of each Kubernetes node to the services of its pods. Pure
//! functions.
//!
//! A node proxy logs in with the token of its ServiceAccount, in which Kubernetes names the node.
//! Each node has a policy, and a binding rule that gives it to the proxy there. A changed policy
//! applies to tokens that exist already.

use std::collections::{BTreeMap, BTreeSet};

use model::digest::sha256;
use model::{Json, hex, mesh_pod};
use serde_json::json;

use crate::Instances;

/// Name of the auth method.
pub const METHOD: &str = "concord-mesh";
/// Prefix of the names of the policies.
const POLICY_PREFIX: &str = "concord-mesh-";
/// Lifetime of a node proxy's token. It only matters if the proxy cannot log out.
const TOKEN_TTL: &str = "24h";
/// Bytes of a digest in names and descriptions.
const DIGEST_BYTES: usize = 10;

/// Names of the services with pods on each Kubernetes node. Nodes without such pods can be
/// included.
pub type NodeServices = BTreeMap<String, BTreeSet<String>>;

/// Adds the services of proxies to those of their nodes. Pods that start have only a proxy.
pub fn add_services(all: &mut NodeServices, instances: &Instances) {
    for instance in instances.values() {
        let node = [mesh_pod::KUBERNETES_NODE, mesh_pod::ENVOY_NODE]
            .iter()
            .find_map(|key| instance.meta.get(*key));
        let node = node.filter(|node| !node.is_empty());
        if let (Some(node), Some(proxied)) = (node, &instance.proxy_for) {
            all.entry(node.clone()).or_default().insert(proxied.service.clone());
        }
    }
}

/// Identity of the node proxies for logins.
#[derive(Clone, Debug)]
pub struct ProxyAccount {
    /// Namespace of the ServiceAccount.
    pub namespace: String,
    /// Name of the ServiceAccount.
    pub name: String,
    /// Audience of its tokens.
    pub audience: String,
}

/// Returns the auth method for tokens of a Kubernetes API server with this issuer and these public
/// keys in PEM format.
#[must_use]
pub fn auth_method(account: &ProxyAccount, issuer: &str, keys: &[String]) -> Json {
    json!({
        "Name": METHOD,
        "Type": "jwt",
        "Description": "Node proxies of the service mesh on Kubernetes",
        "MaxTokenTTL": TOKEN_TTL,
        "Config": {
            "JWTValidationPubKeys": keys,
            "BoundIssuer": issuer,
            "BoundAudiences": [account.audience],
            "ClaimMappings": {"sub": "account", "/kubernetes.io/node/name": "node"},
        },
    })
}

/// Policies, or binding rules, by name. The name of a binding rule is that of its policy.
pub type AclObjects = BTreeMap<String, Json>;

/// Returns the policies for the nodes of a datacenter, and the binding rules.
#[must_use]
pub fn desired(
    account: &ProxyAccount,
    datacenter: &str,
    services: &NodeServices,
) -> (AclObjects, AclObjects) {
    let (mut policies, mut rules) = (AclObjects::new(), AclObjects::new());
    let subject = format!("system:serviceaccount:{}:{}", account.namespace, account.name);
    for (node, services) in services {
        // A node can have a longer name than a policy, with other characters.
        let name = format!("{POLICY_PREFIX}{}", digest(&format!("{datacenter}/{node}")));
        let rule = json!({
            "AuthMethod": METHOD,
            "Description": format!("Node proxy of the Kubernetes node {node}"),
            "BindType": "policy",
            "BindName": name,
            "Selector": format!("value.node == {node:?} and value.account == {subject:?}"),
        });
        rules.insert(name.clone(), rule);
        policies.insert(name.clone(), policy(&name, datacenter, node, services));
    }
    (policies, rules)
}

fn policy(name: &str, datacenter: &str, node: &str, services: &BTreeSet<String>) -> Json {
    let write = json!({"policy": "write"});
    let own: BTreeMap<&String, &Json> = services.iter().map(|service| (service, &write)).collect();
    let all = json!({"": {"policy": "read"}});
    let rules = format!("{:#}", json!({"node_prefix": all, "service_prefix": all, "service": own}));
    json!({
        "Name": name,
        // Lists of policies do not contain the rules, so changes must be visible here.
        "Description": format!("Services with pods on the Kubernetes node {node}; digest {}", digest(&rules)),
        "Rules": rules,
        "Datacenters": [datacenter],
    })
}

fn digest(text: &str) -> String {
    hex(&sha256(text).as_ref()[..DIGEST_BYTES])
}

/// Returns the policies of this module for a datacenter, from a list of all policies.
#[must_use]
pub fn present_policies(list: &Json, datacenter: &str) -> AclObjects {
    let is_ours = |name: &str, policy: &Json| {
        name.starts_with(POLICY_PREFIX) && policy["Datacenters"] == json!([datacenter])
    };
    by_name(list, "Name", is_ours)
}

/// Returns the binding rules in a list of those of the auth method.
#[must_use]
pub fn present_rules(list: &Json) -> AclObjects {
    by_name(list, "BindName", |_, _| true)
}

fn by_name(list: &Json, field: &str, is_ours: impl Fn(&str, &Json) -> bool) -> AclObjects {
    let named = |object: &Json| Some((object[field].as_str()?.to_owned(), object.clone()));
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(named)
        .filter(|(name, object)| is_ours(name, object))
        .collect()
}

/// A change of a policy or binding rule.
#[derive(Clone, Debug, PartialEq)]
pub enum AclChange {
    /// Create the object.
    Create(Json),
    /// Replace the object with this ID.
    Update(String, Json),
    /// Delete the object with this ID.
    Delete(String),
}

/// Returns the changes from the present to the wanted objects. Objects are the same if all fields
/// of the wanted one are, except for rules, which lists do not contain.
#[must_use]
pub fn changes(desired: &AclObjects, present: &AclObjects) -> Vec<AclChange> {
    let id = |object: &Json| object["ID"].as_str().unwrap_or_default().to_owned();
    let is_same = |desired: &Json, present: &Json| {
        desired
            .as_object()
            .into_iter()
            .flatten()
            .all(|(field, value)| field == "Rules" || present[field] == *value)
    };
    let mut changes = Vec::new();
    for (name, object) in desired {
        match present.get(name) {
            None => changes.push(AclChange::Create(object.clone())),
            Some(old) if !is_same(object, old) => {
                let mut new = object.clone();
                new["ID"] = old["ID"].clone();
                changes.push(AclChange::Update(id(old), new));
            }
            Some(_) => {}
        }
    }
    let gone = present.iter().filter(|(name, _)| !desired.contains_key(*name));
    changes.extend(gone.map(|(_, object)| AclChange::Delete(id(object))));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account() -> ProxyAccount {
        ProxyAccount {
            namespace: "default".into(),
            name: "consul-mesh".into(),
            audience: "a".into(),
        }
    }

    fn services(all: &[(&str, &[&str])]) -> NodeServices {
        all.iter()
            .map(|(node, services)| {
                ((*node).into(), services.iter().map(|it| (*it).into()).collect())
            })
            .collect()
    }

    /// Returns objects as the servers list them.
    fn listed(objects: &AclObjects) -> Json {
        let list = objects.values().enumerate().map(|(id, object)| {
            let mut object = object.clone();
            object.as_object_mut().expect("an object").remove("Rules");
            object["ID"] = id.to_string().into();
            object
        });
        list.collect()
    }

    #[test]
    fn a_node_may_write_the_services_of_its_pods() {
        let (policies, rules) =
            desired(&account(), "dc1", &services(&[("n1.example", &["api", "a\"b"]), ("n2", &[])]));
        let rule = rules
            .values()
            .find(|rule| rule["Selector"].to_string().contains("n1.example"))
            .expect("a rule");
        let selector = r#"value.node == "n1.example" and value.account == "system:serviceaccount:default:consul-mesh""#;
        assert_eq!(rule["Selector"], selector);
        let policy = &policies[rule["BindName"].as_str().expect("a name")];
        let allowed: Json =
            serde_json::from_str(policy["Rules"].as_str().expect("rules")).expect("JSON");
        assert_eq!(
            allowed["service"],
            json!({"api": {"policy": "write"}, "a\"b": {"policy": "write"}})
        );
        assert_eq!(allowed["service_prefix"], json!({"": {"policy": "read"}}));
    }

    #[test]
    fn only_differences_are_written() {
        let before = desired(&account(), "dc1", &services(&[("n1", &["api"]), ("n2", &["web"])]));
        let after = desired(&account(), "dc1", &services(&[("n1", &["api", "web"]), ("n3", &[])]));
        let present = present_policies(&listed(&before.0), "dc1");
        assert_eq!(present.len(), 2);
        assert_eq!(changes(&before.0, &present), []);
        assert_eq!(changes(&before.1, &present_rules(&listed(&before.1))), []);
        let changed = changes(&after.0, &present);
        let counts = [
            changed.iter().filter(|change| matches!(change, AclChange::Create(_))).count(),
            changed
                .iter()
                .filter(|change| matches!(change, AclChange::Update(id, new) if new["ID"] == **id))
                .count(),
            changed.iter().filter(|change| matches!(change, AclChange::Delete(_))).count(),
        ];
        assert_eq!(counts, [1, 1, 1], "{changed:?}");
        assert!(
            present_policies(&listed(&before.0), "dc2").is_empty(),
            "those of another datacenter"
        );
    }

    #[test]
    fn services_belong_to_the_nodes_of_their_pods() {
        let instance = |name: &str, node: &str| crate::Instance {
            name: format!("{name}-sidecar-proxy"),
            address: String::new(),
            port: 0,
            tags: Vec::new(),
            meta: [(mesh_pod::KUBERNETES_NODE.to_owned(), node.to_owned())].into(),
            ready: true,
            proxy_for: Some(crate::ProxyFor {
                service: name.to_owned(),
                id: String::new(),
                address: String::new(),
                port: 0,
                upstreams: Vec::new(),
            }),
        };
        let pods = [("a", "api", "n1"), ("b", "api", "n1"), ("c", "web", "n2"), ("d", "new", "")];
        let pods = pods.map(|(id, name, node)| (id.to_owned(), instance(name, node)));
        let mut all = services(&[("n1", &["old"]), ("n3", &[])]);
        add_services(&mut all, &pods.into());
        assert_eq!(all, services(&[("n1", &["api", "old"]), ("n2", &["web"]), ("n3", &[])]));
    }
}
