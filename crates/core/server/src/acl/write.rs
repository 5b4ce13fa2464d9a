//! Validation and completion of ACL changes on the leader, before they are written to the log.

use std::time::Duration;

use model::valid::is_uuid;
use model::{
    ANONYMOUS_ACCESSOR, AclLink, AclPolicy, AclRole, AclToken, Json, MANAGEMENT_POLICY_ID,
    MANAGEMENT_POLICY_NAME, NodeIdentity, READ_ONLY_POLICY_ID, READ_ONLY_POLICY_NAME,
    ServiceIdentity, Timestamp, Token, format_duration,
};
use state::{AclCommand, View};

use super::fields::{check_id, check_policy_name, fingerprint, is_identity, is_name};
use super::guard::Caller;
use super::query::{self, own_token};
use super::{denied, links, login, nothing_to_delete, object_not_found, templates};
use crate::limits::TOKEN_TTL_MIN;
use crate::request::acl::{AclQuery, AclResponse, AclWrite};
use crate::request::{ErrorKind, RequestError};

/// Prefix of the IDs of built-in objects.
const RESERVED: &str = "00000000-0000-0000-0000-0000000000";

/// External inputs: the time and random IDs.
pub struct Context<'a> {
    /// Current time.
    pub now: Timestamp,
    /// Generates a random UUID.
    pub new_id: &'a (dyn Fn() -> String + Sync),
    /// Index of a previous bootstrap that an operator has reset; 0 if there is none.
    pub reset_index: u64,
    /// Local datacenter.
    pub datacenter: &'a str,
}

/// Object of a change, for the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Token by accessor ID, with its secret.
    Token(String),
    /// Like [`Self::Token`], with the secret also as `ID`.
    Bootstrapped(String),
    /// Policy by ID.
    Policy(String),
    /// Role by ID.
    Role(String),
    /// Binding rule by ID.
    BindingRule(String),
    /// Auth method by name.
    AuthMethod(String),
    /// Legacy token, of which only the secret is returned.
    Secret(Token),
    /// Deleted object. The response is `true`.
    DeletedNames,
}

/// Command to propose, if any, and the object for the response.
pub type Prepared = (Option<AclCommand>, Subject);

/// Validates a change and returns the command to propose, if there is anything to change. The
/// caller must already be authorized.
///
/// # Errors
/// Returns an error if the change is invalid. Nothing is changed.
pub fn prepare(
    view: &View,
    caller: &Caller,
    write: &AclWrite,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    let (command, subject) = command_for(view, caller, write, context)?;
    command.iter().try_for_each(|it| crate::validity::check_acl(view, it))?;
    Ok((command, subject))
}

fn command_for(
    view: &View,
    caller: &Caller,
    write: &AclWrite,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    match write {
        AclWrite::CreateToken { token, ttl } => create_token(view, token, *ttl, context),
        AclWrite::UpdateToken { token, ttl } => update_token(view, token, *ttl),
        AclWrite::CloneToken { accessor, description } => {
            clone_token(view, accessor, description, context)
        }
        AclWrite::DeleteToken { accessor } => delete_token(view, caller, accessor),
        AclWrite::Policy(policy) => put_policy(view, policy, context),
        AclWrite::DeletePolicy { id } => delete_policy(view, id),
        AclWrite::Role(role) => put_role(view, role, context),
        AclWrite::DeleteRole { id } => {
            check_id("role", id)?;
            view.acl_role(id).ok_or_else(|| nothing_to_delete("role"))?;
            Ok((Some(AclCommand::DeleteRole(id.clone())), Subject::DeletedNames))
        }
        AclWrite::BindingRule(rule) => login::put_binding_rule(view, rule, context),
        AclWrite::DeleteBindingRule { id } => login::delete_binding_rule(view, id),
        AclWrite::AuthMethod(method) => login::put_auth_method(view, method),
        // Handled by `login::token` after the verification of the identity, and by
        // `dry_run::effect`.
        AclWrite::Login(_) | AclWrite::DryRun(_) => Err(denied()),
        AclWrite::DeleteAuthMethod { name } => {
            view.acl_auth_method(name).ok_or_else(|| nothing_to_delete("auth method"))?;
            Ok((Some(AclCommand::DeleteAuthMethod(name.clone())), Subject::DeletedNames))
        }
        AclWrite::Bootstrap { secret } => bootstrap(view, secret, context),
        AclWrite::Logout => {
            let token = own_token(caller)?;
            if token.auth_method.is_empty() {
                return Err(denied());
            }
            Ok((
                Some(AclCommand::DeleteTokens(vec![token.accessor_id.clone()])),
                Subject::DeletedNames,
            ))
        }
        AclWrite::LegacySet { secret, name, is_management, rules } => {
            legacy_set(view, secret, name, *is_management, rules, context)
        }
        AclWrite::LegacyClone { secret } => {
            let token = view.acl_token_by_secret(secret).ok_or_else(denied)?;
            let secret = Token::new((context.new_id)());
            let token = AclToken {
                accessor_id: (context.new_id)(),
                secret_id: secret.clone(),
                create_time: context.now,
                ..(**token).clone()
            };
            Ok((Some(AclCommand::PutToken(Box::new(token))), Subject::Secret(secret)))
        }
        AclWrite::LegacyDestroy { secret } => match view.acl_token_by_secret(secret) {
            None => Ok((None, Subject::DeletedNames)),
            Some(token) => delete_token(view, caller, &token.accessor_id),
        },
    }
}

/// Returns the response after a change.
///
/// # Errors
/// Returns an error if the object has already been deleted again.
pub fn finish(view: &View, subject: &Subject) -> Result<Json, RequestError> {
    let everything = Caller::everything();
    let query = match subject {
        Subject::Token(accessor) => AclQuery::Token { accessor: accessor.clone() },
        Subject::Bootstrapped(accessor) => {
            let AclResponse::Document(Some(token)) = query::evaluate(
                view,
                &everything,
                &AclQuery::Token { accessor: accessor.clone() },
            )?
            else {
                return Err(object_not_found());
            };
            let mut rendered = serde_json::Map::from_iter(
                token.get("SecretID").map(|id| ("ID".to_owned(), id.clone())),
            );
            rendered.extend(token.as_object().cloned().unwrap_or_default());
            return Ok(Json::Object(rendered));
        }
        Subject::Policy(id) => AclQuery::Policy { id: id.clone() },
        Subject::Role(id) => AclQuery::Role { id: id.clone() },
        Subject::BindingRule(id) => AclQuery::BindingRule { id: id.clone() },
        Subject::AuthMethod(name) => AclQuery::AuthMethod { name: name.clone() },
        Subject::Secret(secret) => return Ok(Json::from_iter([("ID", secret.secret())])),
        Subject::DeletedNames => return Ok(Json::Bool(true)),
    };
    match query::evaluate(view, &everything, &query)? {
        AclResponse::Document(Some(rendered)) => Ok(rendered),
        AclResponse::Document(None)
        | AclResponse::IsOrdinary(_)
        | AclResponse::CallerPermissions(_)
        | AclResponse::CallerLinks(_)
        | AclResponse::StoredToken(_) => Err(object_not_found()),
    }
}

pub(super) fn complete_token(view: &View, given: &AclToken) -> Result<AclToken, RequestError> {
    let mut token = given.clone();
    token.policies = links::policies_by_id(view, &given.policies)?;
    token.roles = links::roles_by_id(view, &given.roles)?;
    check_identities(&mut token.service_identities, &mut token.node_identities, "token")?;
    if token.local
        && let Some(service) = token.service_identities.iter().find(|it| !it.datacenters.is_empty())
    {
        let name = &service.service_name;
        return Err(RequestError::failed(format!(
            "Service identity {name:?} cannot specify a list of datacenters on a local token"
        )));
    }
    templates::check(&mut token.templated_policies, token.local)?;
    let identities = (&token.service_identities, &token.node_identities, &token.templated_policies);
    let permissions = (&token.policies, &token.roles, identities);
    token.hash = fingerprint(&(permissions, &token.description, token.local, &token.rules));
    Ok(token)
}

fn check_identities(
    services: &mut Vec<ServiceIdentity>,
    nodes: &mut Vec<NodeIdentity>,
    owner: &str,
) -> Result<(), RequestError> {
    const WRONG: &str =
        "has an invalid name. Use lowercase letters and digits, with '-' and '_' between them";
    for service in services.iter() {
        let name = &service.service_name;
        if name.is_empty() {
            return Err(RequestError::failed(format!(
                "Service identity is missing the service name field on this {owner}"
            )));
        }
        if !is_identity(name) {
            return Err(RequestError::failed(format!("Service identity {name:?} {WRONG}")));
        }
    }
    for node in nodes.iter() {
        if node.node_name.is_empty() {
            return Err(RequestError::failed(format!(
                "Node identity is missing the node name field on this {owner}"
            )));
        }
        // Nodes are often named after their hosts, and `auto_config` gives each an identity.
        if !is_identity(&node.node_name.replace('.', "-")) {
            return Err(RequestError::failed(format!("Node identity {WRONG}")));
        }
        if node.datacenter.is_empty() {
            return Err(RequestError::failed(format!(
                "Node identity is missing the datacenter field on this {owner}"
            )));
        }
    }
    let mut seen = std::collections::BTreeSet::new();
    services.retain(|service| seen.insert(service.clone()));
    let mut seen = std::collections::BTreeSet::new();
    nodes.retain(|node| seen.insert(node.clone()));
    Ok(())
}

fn create_token(
    view: &View,
    given: &AclToken,
    ttl: i64,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    let mut token = complete_token(view, given)?;
    if !token.auth_method.is_empty() {
        return Err(RequestError::failed("AuthMethod field is disallowed outside of Login"));
    }
    for (id, what) in
        [(&given.accessor_id, "AccessorID"), (&given.secret_id.secret().to_owned(), "SecretID")]
    {
        if id.is_empty() {
            continue;
        }
        if !is_uuid(id) {
            return Err(RequestError::failed(format!("Invalid Token: {what} is not a valid UUID")));
        }
        if id.starts_with(RESERVED) {
            return Err(RequestError::failed(format!(
                "Invalid Token: UUIDs with the prefix {RESERVED:?} are reserved"
            )));
        }
        let is_used =
            view.acl_token(id).is_some() || view.acl_token_by_secret(&Token::new(id)).is_some();
        if is_used {
            return Err(RequestError::failed(format!("Invalid Token: {what} is already in use")));
        }
    }
    if token.accessor_id.is_empty() {
        token.accessor_id = (context.new_id)();
    }
    if token.secret_id.secret().is_empty() {
        token.secret_id = Token::new((context.new_id)());
    }
    token.create_time = context.now;
    token.expiration_time = expiration(given, ttl, context.now)?;
    let accessor = token.accessor_id.clone();
    Ok((Some(AclCommand::PutToken(Box::new(token))), Subject::Token(accessor)))
}

fn expiration(
    given: &AclToken,
    ttl: i64,
    now: Timestamp,
) -> Result<Option<Timestamp>, RequestError> {
    if ttl == 0 && given.expiration_time.is_none() {
        return Ok(None);
    }
    if ttl != 0 && given.expiration_time.is_some() {
        return Err(RequestError::failed(
            "Token Expiration TTL and Expiration Time cannot both be set",
        ));
    }
    if ttl < 0 {
        return Err(RequestError::failed(format!(
            "Token Expiration TTL '-{}' should be > 0",
            format_duration(nanos(ttl.unsigned_abs()))
        )));
    }
    let time = given.expiration_time.unwrap_or_else(|| now.plus(nanos(ttl.unsigned_abs())));
    let Some(life) = time.0.checked_sub(now.0) else {
        return Err(RequestError::failed("ExpirationTime cannot be before CreateTime"));
    };
    if nanos(life) < TOKEN_TTL_MIN {
        return Err(RequestError::failed(format!(
            "ExpirationTime cannot be less than {} in the future (was {})",
            format_duration(TOKEN_TTL_MIN),
            format_duration(nanos(life))
        )));
    }
    Ok(Some(time))
}

fn nanos(count: u64) -> Duration {
    Duration::from_nanos(count)
}

fn update_token(view: &View, given: &AclToken, ttl: i64) -> Result<Prepared, RequestError> {
    if !is_uuid(&given.accessor_id) {
        return Err(RequestError::failed(
            "failed acl token lookup: index error: UUID must be 36 characters",
        ));
    }
    let old = view.acl_token(&given.accessor_id);
    let old = old.ok_or_else(|| {
        RequestError::failed(format!("Cannot find token {:?}", given.accessor_id))
    })?;
    let secret = given.secret_id.secret();
    if !secret.is_empty() && given.secret_id != old.secret_id {
        return Err(RequestError::failed("Changing a tokens SecretID is not permitted"));
    }
    if given.local != old.local {
        return Err(RequestError::failed(format!(
            "cannot toggle local mode of {}",
            old.accessor_id
        )));
    }
    if !given.auth_method.is_empty() && given.auth_method != old.auth_method {
        return Err(RequestError::failed(format!(
            "Cannot change AuthMethod of {}",
            old.accessor_id
        )));
    }
    if ttl != 0 || given.expiration_time.is_some_and(|time| Some(time) != old.expiration_time) {
        return Err(RequestError::failed(format!(
            "Cannot change expiration time of {}",
            old.accessor_id
        )));
    }
    // A legacy token keeps its rules if the update repeats them, and is upgraded if it omits them.
    if !given.rules.is_empty() && given.rules != old.rules {
        return Err(RequestError::failed("Rules cannot be specified for this token"));
    }
    let token = AclToken {
        accessor_id: old.accessor_id.clone(),
        secret_id: old.secret_id.clone(),
        name: if given.name.is_empty() { old.name.clone() } else { given.name.clone() },
        auth_method: old.auth_method.clone(),
        expiration_time: old.expiration_time,
        create_time: old.create_time,
        ..given.clone()
    };
    let token = complete_token(view, &token)?;
    Ok((Some(AclCommand::PutToken(Box::new(token))), Subject::Token(old.accessor_id.clone())))
}

fn clone_token(
    view: &View,
    accessor: &str,
    description: &str,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    let old = view.acl_token(accessor).ok_or_else(object_not_found)?;
    if !old.rules.is_empty() {
        return Err(RequestError::failed("Cannot clone a legacy ACL with this endpoint"));
    }
    let mut description =
        if description.is_empty() { old.description.clone() } else { description.to_owned() };
    // Otherwise `auto_config` would delete the clone with the original.
    if description.starts_with(login::AgentName::TOKEN_DESCRIPTION) {
        description.insert_str(0, "Clone of ");
    }
    let accessor = (context.new_id)();
    let token = AclToken {
        accessor_id: accessor.clone(),
        secret_id: Token::new((context.new_id)()),
        description,
        auth_method: String::new(),
        create_time: context.now,
        ..(**old).clone()
    };
    let token = complete_token(view, &token)?;
    Ok((Some(AclCommand::PutToken(Box::new(token))), Subject::Token(accessor)))
}

fn delete_token(view: &View, caller: &Caller, accessor: &str) -> Result<Prepared, RequestError> {
    if !is_uuid(accessor) {
        return Err(RequestError::failed("Accessor ID is missing or an invalid UUID"));
    }
    if accessor == ANONYMOUS_ACCESSOR {
        return Err(RequestError::failed("Delete operation not permitted on the anonymous token"));
    }
    if caller.token().is_some_and(|token| token.accessor_id == accessor) {
        return Err(RequestError::failed(
            "Deletion of the request's authorization token is not permitted",
        ));
    }
    match view.acl_token(accessor) {
        Some(_) => {
            Ok((Some(AclCommand::DeleteTokens(vec![accessor.to_owned()])), Subject::DeletedNames))
        }
        None => Err(nothing_to_delete("token")),
    }
}

fn delete_policy(view: &View, id: &str) -> Result<Prepared, RequestError> {
    check_id("policy", id)?;
    if let Some(policy) = builtin_policy(id) {
        return Err(RequestError::failed(format!(
            "Delete operation not permitted on the builtin {} policy",
            policy.name
        )));
    }
    view.acl_policy(id).ok_or_else(|| nothing_to_delete("policy"))?;
    Ok((Some(AclCommand::DeletePolicy(id.to_owned())), Subject::DeletedNames))
}

fn put_policy(
    view: &View,
    given: &AclPolicy,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    if given.name.is_empty() {
        return Err(RequestError::failed("Invalid Policy: no Name is set"));
    }
    let builtin = builtin_policy(&given.id);
    if builtin.as_ref().is_none_or(|builtin| builtin.name != given.name) {
        check_policy_name(&given.name)?;
    }
    let mut policy = given.clone();
    let same_name = view.acl_policy_by_name(&given.name);
    if given.id.is_empty() {
        policy.id = (context.new_id)();
    } else {
        if !is_uuid(&given.id) {
            return Err(RequestError::failed("Policy ID invalid UUID"));
        }
        let old = view.acl_policy(&given.id);
        let old =
            old.ok_or_else(|| RequestError::failed(format!("cannot find policy {}", given.id)))?;
        if let Some(builtin) =
            builtin.filter(|_| given.rules != old.rules || !given.datacenters.is_empty())
        {
            let what = if given.rules == old.rules { "Datacenters" } else { "Rules" };
            let name = builtin.name;
            return Err(RequestError::failed(format!(
                "Changing the {what} for the builtin {name} policy is not permitted"
            )));
        }
    }
    if same_name.is_some_and(|other| other.id != policy.id) {
        return Err(RequestError::failed(format!(
            "Invalid Policy: A Policy with Name {:?} already exists",
            given.name
        )));
    }
    acl::Rules::parse(&policy.rules, acl::Syntax::Current)
        .map_err(|error| RequestError::failed(error.to_string()))?;
    policy.hash =
        fingerprint(&(&policy.name, &policy.description, &policy.rules, &policy.datacenters));
    let id = policy.id.clone();
    Ok((Some(AclCommand::PutPolicy(Box::new(policy))), Subject::Policy(id)))
}

fn put_role(view: &View, given: &AclRole, context: &Context<'_>) -> Result<Prepared, RequestError> {
    if given.name.is_empty() {
        return Err(RequestError::failed("Invalid Role: no Name is set"));
    }
    if !is_name(&given.name, 256) {
        return Err(RequestError::failed(
            "Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed",
        ));
    }
    let same_name = view.acl_role_by_name(&given.name);
    let mut role = given.clone();
    if given.id.is_empty() {
        if same_name.is_some() {
            return Err(RequestError::failed(format!(
                "Invalid Role: A Role with Name {:?} already exists",
                given.name
            )));
        }
        role.id = (context.new_id)();
    } else {
        if !is_uuid(&given.id) {
            return Err(RequestError::failed("Role ID invalid UUID"));
        }
        if view.acl_role(&given.id).is_none() {
            return Err(RequestError::failed(format!("cannot find role {}", given.id)));
        }
        if same_name.is_some_and(|other| other.id != given.id) {
            return Err(RequestError::failed(format!(
                "Invalid Role: A role with name {:?} already exists",
                given.name
            )));
        }
    }
    role.policies = links::policies_by_id(view, &given.policies)?;
    check_identities(&mut role.service_identities, &mut role.node_identities, "role")?;
    templates::check(&mut role.templated_policies, false)?;
    let permissions =
        (&role.policies, &role.service_identities, &role.node_identities, &role.templated_policies);
    role.hash = fingerprint(&(&role.name, &role.description, permissions));
    let id = role.id.clone();
    Ok((Some(AclCommand::PutRole(Box::new(role))), Subject::Role(id)))
}

fn bootstrap(view: &View, secret: &Token, context: &Context<'_>) -> Result<Prepared, RequestError> {
    if !secret.secret().is_empty() && !is_uuid(secret.secret()) {
        return Err(RequestError::new(
            ErrorKind::BadRequest,
            "Bad request: BootstrapSecret must be a UUID",
        ));
    }
    let done_at = view.acl_bootstrap_index();
    // Repeating a bootstrap with the same secret returns the existing token, because the caller
    // already knows the secret.
    if let Some(token) = view.acl_token_by_secret(secret)
        && !secret.secret().is_empty()
        && done_at != 0
        && token.policies.iter().any(|link| link.id == MANAGEMENT_POLICY_ID)
    {
        return Ok((None, Subject::Bootstrapped(token.accessor_id.clone())));
    }
    if done_at != 0 && done_at != context.reset_index {
        let text = match context.reset_index {
            0 => format!(
                "Permission denied: ACL bootstrap no longer allowed (reset index: {done_at})"
            ),
            given => {
                format!(
                    "Permission denied: Invalid bootstrap reset index (specified {given}, reset index: {done_at})"
                )
            }
        };
        return Err(RequestError::new(ErrorKind::Denied, text));
    }
    let mut token = management_token(view, "Bootstrap Token (Global Management)", context)?;
    if !secret.secret().is_empty() {
        token.secret_id = secret.clone();
    }
    let accessor = token.accessor_id.clone();
    let command =
        AclCommand::Bootstrap { token: Box::new(token), reset_index: context.reset_index };
    Ok((Some(command), Subject::Bootstrapped(accessor)))
}

/// Creates a token with the global management policy.
fn management_token(
    view: &View,
    description: &str,
    context: &Context<'_>,
) -> Result<AclToken, RequestError> {
    let link = AclLink { id: MANAGEMENT_POLICY_ID.to_owned(), name: String::new() };
    let token = AclToken {
        accessor_id: (context.new_id)(),
        secret_id: Token::new((context.new_id)()),
        description: description.to_owned(),
        policies: vec![link],
        create_time: context.now,
        ..AclToken::default()
    };
    complete_token(view, &token)
}

fn legacy_set(
    view: &View,
    secret: &Token,
    name: &str,
    is_management: bool,
    rules: &str,
    context: &Context<'_>,
) -> Result<Prepared, RequestError> {
    acl::Rules::parse(rules, acl::Syntax::Legacy)
        .map_err(|error| RequestError::failed(format!("ACL rule compilation failed: {error}")))?;
    let old = if secret.secret().is_empty() { None } else { view.acl_token_by_secret(secret) };
    let secret =
        if secret.secret().is_empty() { Token::new((context.new_id)()) } else { secret.clone() };
    let link = AclLink { id: MANAGEMENT_POLICY_ID.to_owned(), name: String::new() };
    let token = AclToken {
        accessor_id: old.map_or_else(context.new_id, |old| old.accessor_id.clone()),
        secret_id: secret.clone(),
        description: name.to_owned(),
        policies: if is_management { vec![link] } else { Vec::new() },
        rules: if is_management { String::new() } else { rules.to_owned() },
        create_time: old.map_or(context.now, |old| old.create_time),
        ..AclToken::default()
    };
    let token = complete_token(view, &token)?;
    Ok((Some(AclCommand::PutToken(Box::new(token))), Subject::Secret(secret)))
}

/// Returns the built-in policies.
fn builtin_policies() -> [AclPolicy; 2] {
    let policy = |id: &str, name: &str, description: &str, access| AclPolicy {
        id: id.to_owned(),
        name: name.to_owned(),
        description: description.to_owned(),
        rules: acl::global_rules(access),
        ..AclPolicy::default()
    };
    let all = "Builtin Policy that grants unlimited access";
    let read = "Builtin Policy that grants unlimited read-only access to all components";
    [
        policy(MANAGEMENT_POLICY_ID, MANAGEMENT_POLICY_NAME, all, acl::Access::Write),
        policy(READ_ONLY_POLICY_ID, READ_ONLY_POLICY_NAME, read, acl::Access::Read),
    ]
}

fn builtin_policy(id: &str) -> Option<AclPolicy> {
    builtin_policies().into_iter().find(|policy| policy.id == id)
}

/// Returns the commands that initialize the ACL system: built-in policies, the anonymous token, the
/// configured management token, and the secret of the servers. Empty if everything exists. A
/// management token that was deleted is not created again.
#[must_use]
pub fn initialize(
    view: &View,
    initial_management: &Token,
    context: &Context<'_>,
) -> Vec<AclCommand> {
    let mut commands: Vec<AclCommand> =
        super::server_secret::renew(view, &context.new_id, context.now).into_iter().collect();
    for mut policy in builtin_policies() {
        let old = view.acl_policy(&policy.id);
        if old.is_some_and(|old| old.rules == policy.rules) {
            continue;
        }
        if let Some(old) = old {
            policy.name.clone_from(&old.name);
        }
        policy.hash =
            fingerprint(&(&policy.name, &policy.description, &policy.rules, &policy.datacenters));
        commands.push(AclCommand::PutPolicy(Box::new(policy)));
    }
    let link = AclLink { id: MANAGEMENT_POLICY_ID.to_owned(), name: String::new() };
    if !initial_management.secret().is_empty() && !view.is_acl_secret_used(initial_management) {
        let mut token = AclToken {
            accessor_id: (context.new_id)(),
            secret_id: initial_management.clone(),
            description: state::INITIAL_TOKEN_DESCRIPTION.to_owned(),
            policies: vec![link],
            create_time: context.now,
            ..AclToken::default()
        };
        token.hash = fingerprint(&(&token.policies, &token.description));
        let is_bootstrapped = view.acl_bootstrap_index() != 0;
        commands.push(if is_bootstrapped {
            AclCommand::PutToken(Box::new(token))
        } else {
            AclCommand::Bootstrap { token: Box::new(token), reset_index: 0 }
        });
    } else if !initial_management.secret().is_empty()
        && view.acl_bootstrap_index() == 0
        && view.acl_token_by_secret(initial_management).is_none()
    {
        // The secret is revoked, and a restore has opened the bootstrap to anybody. A token without
        // permissions closes it.
        let accessor = (context.new_id)();
        let token = AclToken {
            accessor_id: accessor.clone(),
            secret_id: Token::new((context.new_id)()),
            create_time: context.now,
            ..AclToken::default()
        };
        commands.push(AclCommand::Bootstrap { token: Box::new(token), reset_index: 0 });
        commands.push(AclCommand::DeleteTokens(vec![accessor]));
    }
    if view.acl_token(ANONYMOUS_ACCESSOR).is_none() {
        let mut token = AclToken {
            accessor_id: ANONYMOUS_ACCESSOR.to_owned(),
            secret_id: Token::new(model::ANONYMOUS_SECRET),
            description: "Anonymous Token".to_owned(),
            create_time: context.now,
            ..AclToken::default()
        };
        token.hash = fingerprint(&(&token.policies, &token.description));
        commands.push(AclCommand::PutToken(Box::new(token)));
    }
    commands
}

/// Deletes expired tokens. Returns `None` if there are none.
#[must_use]
pub fn reap(view: &View, now: Timestamp) -> Option<AclCommand> {
    let expired = view.expired_tokens(now).take(crate::limits::REAPED_TOKENS_MAX);
    let accessors: Vec<String> = expired.map(|token| token.accessor_id.clone()).collect();
    (!accessors.is_empty()).then_some(AclCommand::DeleteTokens(accessors))
}
