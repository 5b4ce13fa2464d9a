//! Templated policies: their representation in the API, and validation when they are assigned to
//! tokens and roles.

use std::collections::BTreeMap;

use acl::{NAME_VARIABLE, Template};
use model::PolicyTemplate;
use model::{
    AclPolicy, Json, NodeIdentity, ServiceIdentity, TemplateVariables, TemplatedPolicy, hex,
};

use super::fields::{fingerprint, is_identity};
use crate::request::RequestError;

/// Returns the name of a templated policy for explanations of decisions.
pub(super) fn title(policy: &TemplatedPolicy) -> String {
    match policy.variable() {
        "" => format!("templated policy {}", policy.template_name),
        name => format!("templated policy {} for {name}", policy.template_name),
    }
}

/// Returns the rules of a validated templated policy; `None` if the template is unknown.
pub(super) fn rules(policy: &TemplatedPolicy) -> Option<String> {
    Template::find(&policy.template_name).map(|template| template.rules(policy.variable()))
}

/// Validates templated policies and removes duplicates.
pub(super) fn check(
    policies: &mut Vec<TemplatedPolicy>,
    is_local: bool,
) -> Result<(), RequestError> {
    for policy in policies.iter_mut() {
        let name = &policy.template_name;
        let variable = policy.variable();
        let wrong = |reason: &str| {
            RequestError::failed(format!(
                "validation error for templated policy {name:?}: {reason}"
            ))
        };
        let template = Template::find(name);
        let template = template.ok_or_else(|| {
            RequestError::failed(format!("no such ACL templated policy with Name {name:?}"))
        })?;
        if template.needs_name() && variable.is_empty() {
            return Err(wrong("it needs the variable name"));
        }
        if template.needs_name() && !is_identity(variable) {
            return Err(wrong(
                "the name has signs other than lower case letters, digits, '-' and '_'",
            ));
        }
        if is_local && !policy.datacenters.is_empty() {
            return Err(wrong("it cannot specify a list of datacenters on a local token"));
        }
        if !template.needs_name() {
            policy.template_variables = None;
        }
    }
    policies.sort();
    policies.dedup();
    Ok(())
}

/// Returns a template in the format of the API.
fn to_api(template: Template) -> Json {
    model::to_value(&PolicyTemplate {
        template_name: template.name().to_owned(),
        schema: template.schema().to_owned(),
        template: template.rules(NAME_VARIABLE),
        description: template.description().to_owned(),
    })
}

/// Converts the names of template variables in tokens, roles and binding rules to lower case, as in
/// Consul's responses.
pub(super) fn show_variables(rendered: &mut Json) {
    let Some(fields) = rendered.as_object_mut() else { return };
    let lower = |variables: &mut Json| {
        if let Some(fields) = variables.as_object_mut() {
            *fields = std::mem::take(fields)
                .into_iter()
                .map(|(name, value)| (name.to_lowercase(), value))
                .collect();
        }
    };
    if let Some(variables) = fields.get_mut("BindVars") {
        lower(variables);
    }
    for policy in
        fields.get_mut("TemplatedPolicies").and_then(Json::as_array_mut).into_iter().flatten()
    {
        if let Some(variables) = policy.get_mut("TemplateVariables") {
            lower(variables);
        }
    }
}

/// Returns all templates by name.
pub(super) fn list() -> Json {
    let all: BTreeMap<&str, Json> =
        Template::ALL.into_iter().map(|template| (template.name(), to_api(template))).collect();
    model::to_value(&all)
}

/// Returns the template with this name; `None` if it does not exist.
pub(super) fn read(name: &str) -> Option<Json> {
    Template::find(name).map(to_api)
}

/// Returns the policy that a templated policy generates.
pub(super) fn preview(policy: &TemplatedPolicy) -> Result<AclPolicy, RequestError> {
    let mut checked = vec![policy.clone()];
    check(&mut checked, false)?;
    Ok(synthetic(policy))
}

/// Returns the templated policies that grant the same as service and node identities.
pub(super) fn of_identities<'a>(
    services: &'a [ServiceIdentity],
    nodes: &'a [NodeIdentity],
) -> impl Iterator<Item = TemplatedPolicy> {
    let services =
        services.iter().map(|it| (Template::Service, &it.service_name, it.datacenters.to_vec()));
    let nodes = nodes.iter().map(|it| (Template::Node, &it.node_name, vec![it.datacenter.clone()]));
    services.chain(nodes).map(|(template, name, datacenters)| TemplatedPolicy {
        template_name: template.name().to_owned(),
        template_variables: Some(TemplateVariables { name: name.clone() }),
        datacenters,
    })
}

/// Returns the policy that a valid templated policy stands for.
pub(super) fn synthetic(policy: &TemplatedPolicy) -> AclPolicy {
    let rules = rules(policy).unwrap_or_default();
    let hash = fingerprint(&(&policy.template_name, &rules, &policy.datacenters));
    let short = hex(&hash.0[..16]);
    AclPolicy {
        name: format!("synthetic-policy-{short}"),
        description: format!(
            "synthetic policy generated from templated policy: {}",
            policy.template_name
        ),
        rules,
        datacenters: policy.datacenters.clone(),
        hash,
        ..AclPolicy::default()
    }
}
