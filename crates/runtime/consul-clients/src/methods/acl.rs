//! Methods for tokens, policies, roles and auth methods.

use model::{AclAuthMethod, AclToken, Token, format_duration};
use serde::de::DeserializeOwned;
use server::acl::{AclQuery, AclWrite, Login};
use server::request::{Action, Form, Query, Write};
use state::consul_format::{AUTH_METHOD, POLICY, ROLE, TOKEN, Type};
use telemetry::audit::AuditedObject;

use super::{Task, document, read};
use crate::args::{Args, Read, invalid};
use crate::reply::Shape;
use crate::resolution::Resolution;
use crate::unknown::ZERO_TIME;

/// Fields that the servers set, or that are read separately because of their types.
const SKIPPED: &[&str] =
    &["CreateTime", "Hash", "CreateIndex", "ModifyIndex", "ExpirationTime", "MaxTokenTTL"];

pub(super) fn change(change: AclWrite, shape: Shape) -> Task {
    Task::Send(Action::Write(Write::Acl(Box::new(change))), shape)
}

/// Returns the deletion of the object whose ID is in a field.
pub(super) fn delete(
    args: &mut Args<'_>,
    kind: &'static str,
    field: &str,
    deletion: fn(String) -> AclWrite,
) -> Read<Task> {
    let id: String = args.required(field)?;
    args.audit(|| [AuditedObject::new(kind, "delete", &id, "")]);
    let deletion = deletion(id);
    let is_boolean =
        matches!(deletion, AclWrite::DeleteAuthMethod { .. } | AclWrite::DeleteBindingRule { .. });
    Ok(change(deletion, if is_boolean { Shape::True } else { Shape::Done }))
}

/// Returns the write of the object in a field.
pub(super) fn set<T: DeserializeOwned>(
    args: &mut Args<'_>,
    field: &str,
    write: fn(T) -> AclWrite,
    kind: Type,
) -> Read<Task> {
    let given = args.nested(field)?;
    let (id, name) = (given.text("ID")?, given.text("Name")?);
    args.audit(|| [AuditedObject::new("acl", "set", if id.is_empty() { name } else { id }, "")]);
    Ok(change(write(given.parse(SKIPPED)?), Shape::Object(kind)))
}

pub(super) fn set_auth_method(args: &mut Args<'_>) -> Read<Task> {
    let given = args.nested("AuthMethod")?;
    let mut method: AclAuthMethod = given.parse(SKIPPED)?;
    args.audit(|| [AuditedObject::new("acl", "set", &method.name, "")]);
    if given.number::<i64>("MaxTokenTTL")? < 0 {
        return Err(invalid("MaxTokenTTL must not be negative"));
    }
    method.max_token_ttl = given.duration("MaxTokenTTL")?.map(format_duration).unwrap_or_default();
    Ok(change(AclWrite::AuthMethod(method), Shape::Object(AUTH_METHOD)))
}

/// Returns the token of a write, and its lifetime in nanoseconds.
fn token_of(args: &mut Args<'_>, verb: &str) -> Read<(AclToken, i64)> {
    let given = args.nested("ACLToken")?;
    let mut token: AclToken = given.parse(SKIPPED)?;
    args.audit(|| [AuditedObject::new("token", verb, &token.accessor_id, "")]);
    token.expiration_time = given.0.get("ExpirationTime").time();
    // A token whose lifetime is lost would never expire.
    let stated = given.bytes("ExpirationTime")?;
    if token.expiration_time.is_none() && !stated.is_empty() && !stated.starts_with(ZERO_TIME) {
        return Err(invalid("ExpirationTime must be a time from 1970 on"));
    }
    Ok((token, given.number("ExpirationTTL")?))
}

pub(super) fn set_token(args: &mut Args<'_>) -> Read<Task> {
    let (token, ttl) = token_of(args, "set")?;
    let write = if !args.flag("Create")? && !token.accessor_id.is_empty() {
        AclWrite::UpdateToken { token, ttl }
    } else if token.rules.is_empty() {
        AclWrite::CreateToken { token, ttl }
    } else {
        return Err(invalid("Rules cannot be specified for a token; put them in a policy"));
    };
    Ok(change(write, Shape::Object(TOKEN)))
}

pub(super) fn clone_token(args: &mut Args<'_>) -> Read<Task> {
    let (mut token, ttl) = token_of(args, "clone")?;
    let (accessor, description) =
        (std::mem::take(&mut token.accessor_id), std::mem::take(&mut token.description));
    if ttl != 0 || token != AclToken::default() {
        let text =
            "a clone has the permissions and the lifetime of its original; set only Description";
        return Err(invalid(text));
    }
    Ok(change(AclWrite::CloneToken { accessor, description }, Shape::Object(TOKEN)))
}

pub(super) fn login(args: &mut Args<'_>) -> Read<Task> {
    let given = args.nested("Auth")?;
    let login = Login::Bearer {
        auth_method: given.name("AuthMethod")?,
        bearer: Token::new(given.text("BearerToken")?),
        meta: given.parsed("Meta")?,
    };
    Ok(change(AclWrite::Login(login), Shape::Object(TOKEN)))
}

pub(super) fn resolve(args: &Args<'_>, wanted: Resolution) -> Read<Task> {
    Ok(Task::Resolve(args.options(Form::Rows)?, wanted))
}

pub(super) fn read_token(args: &mut Args<'_>) -> Read<Task> {
    // After another error, the agent would apply its down policy.
    let id: String = args.name("TokenID").map_err(|_| server::acl::not_found())?;
    match args.text("TokenIDType")? {
        "secret" if id.is_empty() => Err(server::acl::not_found()),
        "secret" => resolve(args, Resolution::Token(Token::new(id))),
        "accessor" if args.flag("Expanded")? => {
            let query = Query::Acl(AclQuery::TokenExpanded { accessor: id });
            read(args, query, Form::Json, Shape::ExpandedToken)
        }
        "accessor" => document(args, AclQuery::Token { accessor: id }, "Token", TOKEN),
        other => Err(invalid(format_args!("unknown TokenIDType {other:?}"))),
    }
}

pub(super) fn list_tokens(args: &mut Args<'_>) -> Read<Task> {
    let query = AclQuery::Tokens {
        policy: args.name("Policy")?,
        role: args.name("Role")?,
        auth_method: args.name("AuthMethod")?,
        service_name: args.name("ServiceName")?,
    };
    document(args, query, "Tokens", Type::List(&TOKEN))
}

pub(super) fn read_policy(args: &mut Args<'_>) -> Read<Task> {
    let query = match args.text("PolicyID")? {
        "" => AclQuery::PolicyByName { name: args.required("PolicyName")? },
        id => AclQuery::Policy { id: id.to_owned() },
    };
    document(args, query, "Policy", POLICY)
}

pub(super) fn read_role(args: &mut Args<'_>) -> Read<Task> {
    let query = match args.text("RoleID")? {
        "" => AclQuery::RoleByName { name: args.required("RoleName")? },
        id => AclQuery::Role { id: id.to_owned() },
    };
    document(args, query, "Role", ROLE)
}
