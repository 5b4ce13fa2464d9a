//! Validation of auth methods and binding rules.

use std::time::Duration;

use filter::{Filter, JsonRow};
use model::valid::is_uuid;
use model::{AclAuthMethod, AclBindingRule, format_duration, parse_nanos};
use state::{AclCommand, View};

use super::super::fields::{check_id, is_identity, is_name, is_policy_name};
use super::super::nothing_to_delete;
use super::super::write::{Context, Prepared, Subject};
use super::bind_name::interpolate;
use super::{Identity, Method};
use crate::limits::{SELECTOR_STEPS_MAX, TOKEN_TTL_MIN};
use crate::request::RequestError;

/// Bind type for templated policies.
pub(super) const TEMPLATED: &str = "templated-policy";
/// Maximum length of a role name.
const ROLE_NAME_MAX: usize = 256;

/// Returns whether a rule matches an identity.
pub(super) fn selects(
    method: &Method,
    selector: &str,
    identity: &Identity,
) -> Result<bool, RequestError> {
    if selector.is_empty() {
        return Ok(true);
    }
    let schema = method.schema();
    let filter = Filter::parse(selector, schema).map_err(|error| {
        RequestError::failed(format!("invalid Binding Rule: Selector is invalid: {error}"))
    })?;
    let filter = filter.with_steps_max(SELECTOR_STEPS_MAX);
    let is_selected = filter.matches_certainly(&JsonRow { value: &identity.fields, schema });
    // The rule may bind a policy that denies access, so it cannot be skipped.
    if filter.is_exhausted() {
        return Err(RequestError::failed(format!(
            "the selector of a binding rule needs more than {SELECTOR_STEPS_MAX} steps for these claims: simplify it"
        )));
    }
    Ok(is_selected)
}

/// Returns whether a name is valid for this bind type.
pub(super) fn is_bind_name(bind_type: &str, name: &str) -> bool {
    match bind_type {
        "role" => is_name(name, ROLE_NAME_MAX),
        "policy" => is_policy_name(name),
        // The variables of the template are validated with the token.
        TEMPLATED => true,
        _ => is_identity(name),
    }
}

pub(in super::super) fn put_binding_rule(
    view: &View,
    given: &AclBindingRule,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    let mut rule = given.clone();
    if given.id.is_empty() {
        rule.id = (context.new_id)();
    } else {
        if !is_uuid(&given.id) {
            return Err(RequestError::failed("Binding Rule ID invalid UUID"));
        }
        let old = view.acl_binding_rule(&given.id);
        let old = old.ok_or_else(|| {
            RequestError::failed(format!("cannot find binding rule {}", given.id))
        })?;
        if rule.auth_method.is_empty() {
            rule.auth_method.clone_from(&old.auth_method);
        } else if rule.auth_method != old.auth_method {
            return Err(RequestError::failed(
                "the AuthMethod field of an Binding Rule is immutable",
            ));
        }
    }
    if rule.auth_method.is_empty() {
        return Err(RequestError::failed("Invalid Binding Rule: no AuthMethod is set"));
    }
    let method = view.acl_auth_method(&rule.auth_method);
    let method = method.ok_or_else(|| {
        RequestError::failed(format!("cannot find auth method with name {:?}", rule.auth_method))
    })?;
    check_rule(&Method::parse(method)?, &rule)?;
    let id = rule.id.clone();
    Ok((Some(AclCommand::PutBindingRule(Box::new(rule))), Subject::BindingRule(id)))
}

fn check_rule(method: &Method, rule: &AclBindingRule) -> Result<(), RequestError> {
    selects(method, &rule.selector, &Identity::default())?;
    if rule.bind_type.is_empty() {
        return Err(RequestError::failed("Invalid Binding Rule: no BindType is set"));
    }
    if !matches!(rule.bind_type.as_str(), "service" | "role" | "node" | "policy" | TEMPLATED) {
        return Err(RequestError::failed(format!(
            "Invalid Binding Rule: unknown BindType {:?}",
            rule.bind_type
        )));
    }
    if rule.bind_name.is_empty() {
        return Err(RequestError::failed("Invalid Binding Rule: no BindName is set"));
    }
    if rule.bind_type == TEMPLATED && ::acl::Template::find(&rule.bind_name).is_none() {
        return Err(RequestError::failed(format!(
            "Invalid Binding Rule: unknown templated policy {:?}",
            rule.bind_name
        )));
    }
    if rule.bind_type != TEMPLATED && rule.bind_vars.is_some() {
        return Err(RequestError::failed(
            "Invalid Binding Rule: BindVars can only be set for the BindType \"templated-policy\"",
        ));
    }
    let any = |name: &str| method.has_variable(name).then(|| "any".to_owned());
    let text = rule.bind_vars.as_ref().map_or(&rule.bind_name, |variables| &variables.name);
    let name = interpolate(text, &any).map_err(|error| {
        RequestError::failed(format!("Invalid Binding Rule: invalid BindName: {error}"))
    })?;
    if is_bind_name(&rule.bind_type, &name) {
        Ok(())
    } else {
        Err(RequestError::failed("Invalid Binding Rule: invalid BindName"))
    }
}

pub(in super::super) fn delete_binding_rule(
    view: &View,
    id: &str,
) -> Result<Prepared, RequestError> {
    check_id("binding rule", id)?;
    view.acl_binding_rule(id).ok_or_else(|| nothing_to_delete("binding rule"))?;
    Ok((Some(AclCommand::DeleteBindingRule(id.to_owned())), Subject::DeletedNames))
}

pub(in super::super) fn put_auth_method(
    view: &View,
    given: &AclAuthMethod,
) -> Result<Prepared, RequestError> {
    if given.name.is_empty() {
        return Err(RequestError::failed("Invalid Auth Method: no Name is set"));
    }
    if !is_name(&given.name, 128) {
        let text = "Invalid Auth Method: invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
        return Err(RequestError::failed(text));
    }
    if view.acl_auth_method(&given.name).is_some_and(|old| old.kind != given.kind) {
        return Err(RequestError::failed("the Type field of an Auth Method is immutable"));
    }
    if !matches!(given.token_locality.as_str(), "" | "local" | "global") {
        let text = "Invalid Auth Method: TokenLocality should be one of 'local' or 'global'";
        return Err(RequestError::failed(text));
    }
    let mut method = given.clone();
    method.max_token_ttl = token_ttl(&given.max_token_ttl)?;
    let kind = Method::parse(&method)?;
    let known = |name: &str| {
        (matches!(name, "auth_method_name" | "auth_method_type") || kind.has_variable(name))
            .then(String::new)
    };
    interpolate(&method.token_name_format, &known).map_err(|error| {
        RequestError::failed(format!("Invalid Auth Method: invalid TokenNameFormat: {error}"))
    })?;
    let name = method.name.clone();
    Ok((Some(AclCommand::PutAuthMethod(Box::new(method))), Subject::AuthMethod(name)))
}

/// Validates a duration and returns it in Go's format; empty for no limit.
fn token_ttl(text: &str) -> Result<String, RequestError> {
    let nanos = if text.is_empty() {
        0
    } else {
        parse_nanos(text).map_err(|error| RequestError::failed(error.to_string()))?
    };
    let ttl = Duration::from_nanos(nanos.unsigned_abs());
    let rendered = format!("{}{}", if nanos < 0 { "-" } else { "" }, format_duration(ttl));
    match nanos {
        0 => Ok(String::new()),
        _ if nanos < 0 || ttl < TOKEN_TTL_MIN => Err(RequestError::failed(format!(
            "MaxTokenTTL {rendered} cannot be less than {}",
            format_duration(TOKEN_TTL_MIN)
        ))),
        _ => Ok(rendered),
    }
}
