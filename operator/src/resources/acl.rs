//! `ConsulACLPolicy`, `ConsulACLRole` and `ConsulACLToken`: ACL objects, and tokens whose secrets are stored in
//! Kubernetes.

use kube::ResourceExt;
use operator_api::{ConsulACLPolicy, ConsulACLRole, ConsulACLToken, NodeIdentity, ServiceIdentity};
use serde_json::{Value, json};

use super::desired::{DesiredObject, common_parts};
use super::objects::{Access, DesiredState, ObjectLocation};
use super::secrets::{Input, Prerequisite};

/// Returns the common fields of roles and tokens in Consul's API.
fn acl_fields(description: &str, policies: &[String], services: &[ServiceIdentity], nodes: &[NodeIdentity]) -> Value {
    let service = |it: &ServiceIdentity| match it.datacenters.as_slice() {
        [] => json!({"ServiceName": it.service_name}),
        some => json!({"ServiceName": it.service_name, "Datacenters": some}),
    };
    let node = |it: &NodeIdentity| json!({"NodeName": it.node_name, "Datacenter": it.datacenter});
    json!({
        "Description": description,
        "Policies": links(policies),
        "ServiceIdentities": services.iter().map(service).collect::<Vec<_>>(),
        "NodeIdentities": nodes.iter().map(node).collect::<Vec<_>>(),
    })
}

fn links(names: &[String]) -> Value {
    names.iter().map(|name| json!({"Name": name})).collect()
}

impl DesiredObject for ConsulACLPolicy {
    common_parts!();

    fn desired(&self, _: &Input) -> Result<DesiredState, String> {
        let spec = &self.spec;
        let name = spec.name.clone().unwrap_or_else(|| self.name_any());
        let body = json!({
            "Name": name,
            "Description": spec.description,
            "Rules": spec.rules,
            "Datacenters": spec.datacenters,
        });
        Ok(DesiredState::document(ObjectLocation::Access(Access::Policy, name), body))
    }
}

impl DesiredObject for ConsulACLRole {
    common_parts!();

    fn desired(&self, _: &Input) -> Result<DesiredState, String> {
        let spec = &self.spec;
        let name = spec.name.clone().unwrap_or_else(|| self.name_any());
        let mut body = acl_fields(&spec.description, &spec.policies, &spec.service_identities, &spec.node_identities);
        body["Name"] = json!(name);
        Ok(DesiredState::document(ObjectLocation::Access(Access::Role, name), body))
    }
}

impl DesiredObject for ConsulACLToken {
    common_parts!();

    fn need(&self) -> Prerequisite {
        Prerequisite::Pair(self.spec.secret_name.clone().unwrap_or_else(|| self.name_any()))
    }

    fn desired(&self, input: &Input) -> Result<DesiredState, String> {
        let spec = &self.spec;
        let Input::Pair { accessor, secret } = input else {
            return Err("the IDs of the token are missing".to_owned());
        };
        let mut body = acl_fields(&spec.description, &spec.policies, &spec.service_identities, &spec.node_identities);
        body["AccessorID"] = json!(accessor);
        body["SecretID"] = json!(secret);
        body["Roles"] = links(&spec.roles);
        body["Local"] = json!(spec.local);
        Ok(DesiredState::document(ObjectLocation::Access(Access::Token, accessor.clone()), body))
    }
}
