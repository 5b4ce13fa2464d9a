//! Policies, roles, auth methods, binding rules, and tokens whose secrets are stored in Kubernetes.

use kube::ResourceExt;
use kubernetes_catalog::node_access::METHOD;
use kubernetes_catalog::teams::access::{self, TeamPolicy};
use operator_api::acl::ConsulACLTokenSpec;
use operator_api::{
    ConsulACLAuthMethod, ConsulACLBindingRule, ConsulACLPolicy, ConsulACLRole, ConsulACLToken,
    NodeIdentity, ServiceIdentity,
};
use operator_objects::objects::qualify::TeamScope;
use operator_objects::objects::{Access, DesiredState, ObjectLocation};
use serde_json::{Value, json};

use super::desired::{DesiredObject, SpecError, common_parts};
use super::secrets::{Input, Prerequisite};

/// Returns the common fields of roles and tokens in Consul's API.
fn acl_fields(
    description: &str,
    policies: &[String],
    services: &[ServiceIdentity],
    nodes: &[NodeIdentity],
) -> Value {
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

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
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

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        let spec = &self.spec;
        let name = spec.name.clone().unwrap_or_else(|| self.name_any());
        let mut body = acl_fields(
            &spec.description,
            &spec.policies,
            &spec.service_identities,
            &spec.node_identities,
        );
        body["Name"] = json!(name);
        Ok(DesiredState::document(ObjectLocation::Access(Access::Role, name), body))
    }
}

impl DesiredObject for ConsulACLToken {
    common_parts!();

    fn cluster_namespace(&self) -> Option<&str> {
        self.spec.cluster.namespace.as_deref()
    }

    fn need(&self) -> Prerequisite {
        Prerequisite::Pair(self.spec.secret_name.clone().unwrap_or_else(|| self.name_any()))
    }

    fn desired(&self, input: &Input) -> Result<DesiredState, SpecError> {
        token(&self.spec, input, None)
    }

    fn for_team(&self, input: &Input, team: TeamScope<'_>) -> Result<DesiredState, SpecError> {
        let mut own = self.clone();
        // The pattern names all fields, so that each new one is checked for teams.
        let ConsulACLTokenSpec {
            description,
            policies,
            roles,
            service_identities,
            node_identities,
            local,
            cluster: _,
            secret_name: _,
            sync_options: _,
        } = &mut own.spec;
        if !roles.is_empty() || !node_identities.is_empty() {
            return Err(SpecError::NotForTeams("spec.roles or spec.nodeIdentities".to_owned()));
        }
        policies.push(TeamPolicy::Discovery.as_str().to_owned());
        for name in policies {
            let Some(policy) = TeamPolicy::ALL.into_iter().find(|it| it.as_str() == name) else {
                let all = TeamPolicy::ALL.map(TeamPolicy::as_str).join(", ");
                return Err(SpecError::NotForTeams(format!("the policy {name:?}; it has {all}")));
            };
            *name = policy.name(team.datacenter, team.namespace);
        }
        for ServiceIdentity { service_name, datacenters } in service_identities {
            if datacenters.iter().any(|it| it != team.datacenter) {
                return Err(SpecError::NotForTeams("identities in other datacenters".to_owned()));
            }
            *service_name = team.own_service(service_name).ok_or_else(|| {
                SpecError::NotForTeams(format!("the foreign or shared service {service_name:?}"))
            })?;
            *datacenters = Vec::from_iter((!*local).then(|| team.datacenter.to_owned()));
        }
        let text = format!("{} {description}", access::owner_mark(team.datacenter, team.uid()));
        text.trim_end().clone_into(description);
        token(&own.spec, input, Some(access::token_name(team.namespace)))
    }
}

fn token(
    spec: &ConsulACLTokenSpec,
    input: &Input,
    name: Option<String>,
) -> Result<DesiredState, SpecError> {
    let Input::Pair { accessor, secret } = input else {
        return Err(SpecError::MissingTokenIds);
    };
    let mut body = acl_fields(
        &spec.description,
        &spec.policies,
        &spec.service_identities,
        &spec.node_identities,
    );
    body["AccessorID"] = json!(accessor);
    body["SecretID"] = json!(secret);
    body["Roles"] = links(&spec.roles);
    if let Some(name) = name {
        body["Name"] = json!(name);
    }
    body["Local"] = json!(spec.local);
    Ok(DesiredState::document(ObjectLocation::Access(Access::Token, accessor.clone()), body))
}

/// Refuses the auth methods that the operator keeps for the node proxies and the teams.
fn check_method(name: &str) -> Result<(), SpecError> {
    if name.eq_ignore_ascii_case(access::METHOD) {
        return Err(SpecError::MethodOfTeams);
    }
    if name.eq_ignore_ascii_case(METHOD) { Err(SpecError::ReservedMethod) } else { Ok(()) }
}

impl DesiredObject for ConsulACLAuthMethod {
    common_parts!();

    fn need(&self) -> Prerequisite {
        self.spec.value_from.clone().map_or(Prerequisite::Nothing, Prerequisite::Value)
    }

    fn desired(&self, input: &Input) -> Result<DesiredState, SpecError> {
        let spec = &self.spec;
        let name = spec.name.clone().unwrap_or_else(|| self.name_any());
        check_method(&name)?;
        let mut config = spec.config.0.clone();
        if let Input::Value(bytes) = input {
            let field = spec.kind.credential().ok_or(SpecError::UnexpectedCredential)?;
            let text = text_file::decode(bytes).map_err(|_| SpecError::BinaryCredential)?;
            if config.keys().any(|key| key.eq_ignore_ascii_case(field)) {
                return Err(SpecError::RepeatedCredential(field));
            }
            config.insert(field.to_owned(), text.trim().into());
        }
        let body = json!({
            "Name": name,
            "Type": spec.kind,
            "DisplayName": spec.display_name,
            "Description": spec.description,
            "MaxTokenTTL": spec.max_token_ttl,
            "TokenLocality": spec.token_locality,
            "Config": config,
        });
        Ok(DesiredState::document(ObjectLocation::Access(Access::AuthMethod, name), body))
    }
}

impl DesiredObject for ConsulACLBindingRule {
    common_parts!();

    fn desired(&self, _: &Input) -> Result<DesiredState, SpecError> {
        let spec = &self.spec;
        check_method(&spec.auth_method)?;
        let mark = format!(
            "[ConsulACLBindingRule {}/{}]",
            self.namespace().unwrap_or_default(),
            self.name_any()
        );
        let body = json!({
            "AuthMethod": spec.auth_method,
            "Description": format!("{} {mark}", spec.description).trim_start(),
            "Selector": spec.selector,
            "BindType": spec.bind_type,
            "BindName": spec.bind_name,
        });
        Ok(DesiredState::document(
            ObjectLocation::BindingRule { method: spec.auth_method.clone(), mark },
            body,
        ))
    }
}
