//! `/v1/acl`: tokens, policies, roles, auth methods and binding rules. The servers validate and
//! complete the objects; this module only handles paths and bodies.

use std::collections::BTreeMap;

use http::StatusCode;
use model::{AclToken, ErrorReason};
use model::{Json, TemplatedPolicy, Token, parse_nanos};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use server::acl::{AclQuery, AclWrite, Login};
use server::operation;
use server::request::Query;

use super::authorize::acls_disabled;
use super::decode;
use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

/// Kind of ACL object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AclObject {
    /// Tokens.
    Token,
    /// Policies.
    Policy,
    /// Roles.
    Role,
    /// Binding rules.
    BindingRule,
    /// Auth methods.
    AuthMethod,
}

impl AclObject {
    /// Returns the name used in messages about bodies.
    fn in_bodies(self) -> &'static str {
        match self {
            Self::Token => "Token",
            Self::Policy => "Policy",
            Self::Role => "Role",
            Self::BindingRule => "BindingRule",
            Self::AuthMethod => "AuthMethod",
        }
    }

    /// Returns the name used in messages about missing objects.
    fn in_messages(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Policy => "policy",
            Self::Role => "role",
            Self::BindingRule => "binding rule",
            Self::AuthMethod => "auth method",
        }
    }

    /// Returns the error for a path without a name.
    fn missing(self) -> &'static str {
        match self {
            Self::Token => "Bad request: Missing token ID",
            Self::Policy => "Bad request: Missing policy ID",
            Self::Role => "Bad request: Missing role ID",
            Self::BindingRule => "Bad request: Missing binding rule ID",
            Self::AuthMethod => "Bad request: Missing auth method name",
        }
    }
}

/// Body of a legacy token.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct LegacyToken {
    #[serde(rename = "ID")]
    id: Token,
    name: String,
    #[serde(rename = "Type")]
    kind: String,
    rules: String,
    #[serde(rename = "CreateIndex")]
    _create_index: IgnoredAny,
    #[serde(rename = "ModifyIndex")]
    _modify_index: IgnoredAny,
}

/// Body of a login, and of both steps of a login with OpenID Connect.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct LoginBody {
    auth_method: String,
    bearer_token: Token,
    meta: BTreeMap<String, String>,
    #[serde(rename = "RedirectURI")]
    redirect_uri: String,
    client_nonce: String,
    state: String,
    code: Token,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Bootstrap {
    bootstrap_secret: Token,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AgentToken {
    token: Token,
}

/// Returns the part of the path after the route.
fn suffix(call: &Call<'_>) -> String {
    String::from_utf8_lossy(call.path_suffix).into_owned()
}

/// `PUT /v1/acl/bootstrap`
pub async fn bootstrap(call: &mut Call<'_>) -> HttpResult {
    let secret = match call.take_body().await?.as_ref() {
        [] => Token::default(),
        body => {
            let wrong = |error| {
                Failure::bad_request(format!("Bad request: Bootstrap decoding failed: {error}"))
            };
            decode::read::<Bootstrap>(body).map_err(wrong)?.bootstrap_secret
        }
    };
    write(call, AclWrite::Bootstrap { secret }).await
}

/// `POST /v1/acl/logout`
pub async fn logout(call: &Call<'_>) -> HttpResult {
    if call.token() == Token::default() {
        return Err(Failure::new(StatusCode::UNAUTHORIZED, "Supplied token does not exist"));
    }
    write(call, AclWrite::Logout).await
}

/// `GET /v1/acl/explain`: the rule that decides about an access.
pub async fn explain(call: &Call<'_>) -> HttpResult {
    let text = |key: &str| call.query.text(key).to_owned();
    let resource = text("resource");
    let name = text("name");
    let level = text("access");
    query(call, AclQuery::Explain { resource, name, level }).await
}

/// `GET /v1/acl/templated-policies`
pub async fn templates(call: &Call<'_>) -> HttpResult {
    query(call, AclQuery::Templates).await
}

/// `GET /v1/acl/templated-policy/name/:name`
pub async fn template(call: &Call<'_>) -> HttpResult {
    let name = suffix(call);
    let unknown = Failure::bad_request(format!("Invalid templated policy Name: {name}"));
    let response = query(call, AclQuery::Template { name }).await;
    response.map_err(
        |failure| if failure.status() == StatusCode::NOT_FOUND { unknown } else { failure },
    )
}

/// `POST /v1/acl/templated-policy/preview/:name`
pub async fn preview_template(call: &mut Call<'_>) -> HttpResult {
    let variables = match call.take_body().await?.as_ref() {
        [] => None,
        body => Some(decode::read(body).map_err(|error| {
            Failure::bad_request(format!("Bad request: templated policy decoding failed: {error}"))
        })?),
    };
    let template_name = suffix(call);
    let datacenters = Vec::new();
    let policy = TemplatedPolicy { template_name, template_variables: variables, datacenters };
    query(call, AclQuery::TemplatePreview { policy }).await
}

/// `POST /v1/acl/rules/translate`: converts rules of the legacy ACL system to the current syntax.
pub async fn translate_rules(call: &mut Call<'_>) -> HttpResult {
    call.caller().await?.require(acl::Resource::Acl, "", acl::Level::Read)?;
    let rules = acl::translate(&decode::text(&call.take_body().await?)?);
    Ok(Reply::text(StatusCode::OK, rules.map_err(|error| Failure::bad_request(error.to_string()))?))
}

/// `GET /v1/acl/rules/translate/:accessor`
pub async fn translate_token(call: &Call<'_>) -> HttpResult {
    let (_, rules) =
        call.read(call.read_options()?, operation::translated_rules(suffix(call))).await?;
    Ok(Reply::text(StatusCode::OK, rules))
}

/// `GET /v1/acl/token/self`
pub async fn token_self(call: &Call<'_>) -> HttpResult {
    match query(call, AclQuery::TokenSelf).await {
        Err(failure) if failure.reason() == ErrorReason::UnknownToken => {
            let unknown = missing(AclObject::Token).with_reason(ErrorReason::UnknownToken);
            let is_deleted = matches!(call.send(operation::is_token_deleted()).await, Ok(true));
            Err(if is_deleted { unknown.with_deleted_token() } else { unknown })
        }
        response => response,
    }
}

/// `GET /v1/acl/info/:secret` of the legacy ACL system.
pub async fn legacy_info(call: &Call<'_>) -> HttpResult {
    query(call, AclQuery::LegacyInfo { secret: suffix(call) }).await
}

/// `GET /v1/acl/list` of the legacy ACL system.
pub async fn legacy_list(call: &Call<'_>) -> HttpResult {
    query(call, AclQuery::LegacyList).await
}

/// `PUT /v1/acl/clone/:secret` of the legacy ACL system.
pub async fn legacy_clone(call: &Call<'_>) -> HttpResult {
    write(call, AclWrite::LegacyClone { secret: Token::new(suffix(call)) }).await
}

/// `PUT /v1/acl/destroy/:secret` of the legacy ACL system.
pub async fn legacy_destroy(call: &Call<'_>) -> HttpResult {
    write(call, AclWrite::LegacyDestroy { secret: Token::new(suffix(call)) }).await
}

/// Reads an object by name.
pub async fn read_by_name(call: &Call<'_>, object: AclObject) -> HttpResult {
    // Consul's Go client escapes the name twice. No name can contain a percent sign.
    let name = call.name("Missing name")?.replace("%2F", "/");
    let asked = match object {
        AclObject::Role => AclQuery::RoleByName { name },
        _ => AclQuery::PolicyByName { name },
    };
    existing(call, object, asked).await
}

/// Creates an object.
pub async fn create(call: &mut Call<'_>, object: AclObject) -> HttpResult {
    put(call, object, None).await
}

/// Replaces an object. `PUT /v1/acl/token/:accessor/clone` copies a token.
pub async fn update(call: &mut Call<'_>, object: AclObject) -> HttpResult {
    let id = suffix(call);
    if object == AclObject::Token
        && let Some(accessor) = id.strip_suffix("/clone")
    {
        return clone(call, accessor).await;
    }
    named(object, &id)?;
    put(call, object, Some(id)).await
}

async fn read_login(call: &mut Call<'_>) -> Result<LoginBody, Failure> {
    decode::read(&call.take_body().await?).map_err(|error| {
        Failure::bad_request(format!("Bad request: Failed to decode request body: {error}"))
    })
}

/// `POST /v1/acl/login`
pub async fn login(call: &mut Call<'_>) -> HttpResult {
    let LoginBody { auth_method, bearer_token, meta, .. } = read_login(call).await?;
    write(call, AclWrite::Login(Login::Bearer { auth_method, bearer: bearer_token, meta })).await
}

/// `POST /v1/acl/oidc/auth-url`
pub async fn oidc_url(call: &mut Call<'_>) -> HttpResult {
    let LoginBody { auth_method, redirect_uri, client_nonce, meta, .. } = read_login(call).await?;
    write(call, AclWrite::Login(Login::OidcUrl { auth_method, redirect_uri, client_nonce, meta }))
        .await
}

/// `POST /v1/acl/oidc/callback`
pub async fn oidc_callback(call: &mut Call<'_>) -> HttpResult {
    let LoginBody { auth_method, state, code, client_nonce, .. } = read_login(call).await?;
    write(call, AclWrite::Login(Login::OidcCallback { auth_method, state, code, client_nonce }))
        .await
}

fn named(object: AclObject, id: &str) -> Result<(), Failure> {
    if id.is_empty() { Err(Failure::bad_request(object.missing())) } else { Ok(()) }
}

/// `GET /v1/acl/replication`
pub async fn replication(call: &Call<'_>) -> HttpResult {
    Reply::json_of(&call.send(operation::replication(true)).await?.acl_status())
}

async fn query(call: &Call<'_>, query: AclQuery) -> HttpResult {
    let options = call.read_options()?;
    let (meta, body) = call.read_json(options, Query::Acl(query)).await?;
    if !body.found {
        return Err(Failure::new(StatusCode::NOT_FOUND, ""));
    }
    Ok(Reply::json(body.json).with_read(&meta))
}

/// Returns an object, or an error if it does not exist.
async fn existing(call: &Call<'_>, object: AclObject, asked: AclQuery) -> HttpResult {
    query(call, asked).await.map_err(|failure| {
        if failure.status() == StatusCode::NOT_FOUND { missing(object) } else { failure }
    })
}

fn missing(object: AclObject) -> Failure {
    if object == AclObject::Token {
        return Failure::new(StatusCode::FORBIDDEN, "token does not exist: ACL not found")
            .with_reason(ErrorReason::UnknownAclObject);
    }
    let text = format!("Requested {} does not exist: ACL not found", object.in_messages());
    Failure::new(StatusCode::NOT_FOUND, text).with_reason(ErrorReason::UnknownAclObject)
}

/// Performs a write. With `?dry-run`, only returns its effect.
async fn write(call: &Call<'_>, write: AclWrite) -> HttpResult {
    let write = if call.query.has("dry-run") { AclWrite::DryRun(Box::new(write)) } else { write };
    Ok(Reply::json(call.send(operation::change_acl(write)).await?))
}

/// Lists the objects of a kind.
pub async fn list(call: &Call<'_>, object: AclObject) -> HttpResult {
    let text = |key: &str| call.query.text(key).to_owned();
    let request = match object {
        AclObject::Token => {
            let policy = text("policy");
            let role = text("role");
            AclQuery::Tokens {
                policy,
                role,
                auth_method: text("authmethod"),
                service_name: text("servicename"),
            }
        }
        AclObject::Policy => AclQuery::Policies,
        AclObject::Role => AclQuery::Roles { policy: text("policy") },
        AclObject::BindingRule => AclQuery::BindingRules { auth_method: text("authmethod") },
        AclObject::AuthMethod => AclQuery::AuthMethods,
    };
    query(call, request).await
}

/// Returns a token with the contents of its policies and roles, and with the default policy of this
/// agent.
async fn expanded_token(call: &Call<'_>, accessor: String) -> HttpResult {
    let (meta, token) =
        call.read(call.read_options()?, operation::expanded_token(accessor)).await?;
    let mut token = Json::Object(token.ok_or_else(|| missing(AclObject::Token))?);
    let settings = call.state.acl_resolver.settings();
    token["AgentACLDefaultPolicy"] =
        if settings.default == acl::Default::Allow { "allow" } else { "deny" }.into();
    token["AgentACLDownPolicy"] = settings.down_policy.as_str().into();
    token["ResolvedByAgent"] = call.state.node_name.as_str().into();
    Ok(Reply::json_of(&token)?.with_read(&meta))
}

/// Reads an object by ID; auth methods by name.
pub async fn read(call: &Call<'_>, object: AclObject) -> HttpResult {
    let id = suffix(call);
    named(object, &id)?;
    let request = match object {
        AclObject::Token if call.query.has("expanded") => return expanded_token(call, id).await,
        AclObject::Token => AclQuery::Token { accessor: id },
        AclObject::Policy => AclQuery::Policy { id },
        AclObject::Role => AclQuery::Role { id },
        AclObject::BindingRule => AclQuery::BindingRule { id },
        AclObject::AuthMethod => AclQuery::AuthMethod { name: id },
    };
    existing(call, object, request).await
}

/// Deletes an object.
pub async fn delete(call: &Call<'_>, object: AclObject) -> HttpResult {
    let id = suffix(call);
    named(object, &id)?;
    let change = match object {
        AclObject::Token => AclWrite::DeleteToken { accessor: id },
        AclObject::Policy => AclWrite::DeletePolicy { id },
        AclObject::Role => AclWrite::DeleteRole { id },
        AclObject::BindingRule => AclWrite::DeleteBindingRule { id },
        AclObject::AuthMethod => AclWrite::DeleteAuthMethod { name: id },
    };
    write(call, change).await
}

async fn clone(call: &mut Call<'_>, accessor: &str) -> HttpResult {
    let body = call.take_body().await?;
    let (given, ttl) = if body.is_empty() { Default::default() } else { read_token(&body, false)? };
    let description = given.description.clone();
    // Clients repeat the ID of the original in the body.
    let accessor_id =
        if given.accessor_id == accessor { accessor.to_owned() } else { String::new() };
    let unchanged =
        AclToken { accessor_id, description: description.clone(), ..AclToken::default() };
    if ttl != 0 || given != unchanged {
        return Err(decoding_failed(
            AclObject::Token,
            "a clone has the permissions and the lifetime of its original; set only Description",
        ));
    }
    write(call, AclWrite::CloneToken { accessor: accessor.to_owned(), description }).await
}

/// Fields set by the servers.
const DECIDED: [&str; 4] = ["CreateTime", "Hash", "CreateIndex", "ModifyIndex"];

/// Decodes an object without the fields that the servers set.
fn read_object<T: DeserializeOwned>(body: &[u8], object: AclObject) -> Result<T, Failure> {
    let read = decode::read_with(body, |given| {
        decode::discard(given, &DECIDED);
        decode::rest(given)
    });
    read.map_err(|error| decoding_failed(object, &error.to_string()))
}

/// Decodes a token and its lifetime in nanoseconds.
fn read_token(body: &[u8], is_new: bool) -> Result<(AclToken, i64), Failure> {
    let wrong = |reason: &str| decoding_failed(AclObject::Token, reason);
    let read = decode::read_with(body, |given| {
        decode::discard(given, &DECIDED);
        decode::discard(given, &["ID", "Legacy"]);
        let [ttl, rules, name] =
            ["ExpirationTTL", "Rules", "Name"].map(|name| decode::take::<Json>(given, name));
        Ok((decode::rest::<AclToken>(given)?, ttl?, rules?, name?))
    });
    let (mut token, ttl, rules, name) = read.map_err(|error| wrong(&error.to_string()))?;
    let ttl = match ttl {
        Json::String(text) => parse_nanos(&text).map_err(|error| wrong(&error.to_string()))?,
        Json::Null => 0,
        // A token whose lifetime is lost would never expire.
        other => {
            other.as_i64().ok_or_else(|| wrong("ExpirationTTL must be a duration such as 1h"))?
        }
    };
    if is_new && model::protection::is_set(&rules) {
        return Err(wrong("Rules cannot be specified for a token; put them in a policy"));
    }
    rules.as_str().unwrap_or_default().clone_into(&mut token.rules);
    // Old clients may send any type here.
    name.as_str().unwrap_or_default().clone_into(&mut token.name);
    Ok((token, ttl))
}

/// Gives an object the ID in the path, which the one in the body must not contradict.
fn identify(object: AclObject, own: &mut String, in_path: Option<String>) -> Result<(), Failure> {
    let is_given = !own.is_empty() && in_path.as_ref() != Some(own);
    let what = match (object, in_path.is_some()) {
        _ if !is_given => None,
        (AclObject::Token | AclObject::AuthMethod, false) => None,
        (AclObject::Policy, false) => {
            return Err(Failure::bad_request(
                "Bad request: Cannot specify the ID when creating a new policy",
            ));
        }
        (AclObject::Token, true) => Some("Token Accessor ID".to_owned()),
        (AclObject::AuthMethod, true) => Some("AuthMethod Name".to_owned()),
        (AclObject::Policy | AclObject::Role | AclObject::BindingRule, _) => {
            Some(format!("{} ID", object.in_bodies()))
        }
    };
    if let Some(what) = what {
        return Err(Failure::bad_request(format!(
            "Bad request: {what} in URL and payload do not match"
        )));
    }
    if let Some(id) = in_path {
        *own = id;
    }
    Ok(())
}

async fn put(call: &mut Call<'_>, object: AclObject, id: Option<String>) -> HttpResult {
    let body = call.take_body().await?;
    let mut change = match object {
        AclObject::Token => match read_token(&body, id.is_none())? {
            (token, ttl) if id.is_some() => AclWrite::UpdateToken { token, ttl },
            (token, ttl) => AclWrite::CreateToken { token, ttl },
        },
        AclObject::Policy => AclWrite::Policy(read_object(&body, object)?),
        AclObject::Role => AclWrite::Role(read_object(&body, object)?),
        AclObject::BindingRule => AclWrite::BindingRule(read_object(&body, object)?),
        AclObject::AuthMethod => AclWrite::AuthMethod(read_object(&body, object)?),
    };
    let own = match &mut change {
        AclWrite::UpdateToken { token, .. } | AclWrite::CreateToken { token, .. } => {
            &mut token.accessor_id
        }
        AclWrite::Policy(policy) => &mut policy.id,
        AclWrite::Role(role) => &mut role.id,
        AclWrite::BindingRule(rule) => &mut rule.id,
        AclWrite::AuthMethod(method) => {
            if !method.max_token_ttl.is_empty() {
                parse_nanos(&method.max_token_ttl)
                    .map_err(|error| decoding_failed(object, &error.to_string()))?;
            }
            &mut method.name
        }
        _ => return Err(Failure::internal("the change is not about an object")),
    };
    identify(object, own, id)?;
    write(call, change).await
}

fn decoding_failed(object: AclObject, reason: &str) -> Failure {
    Failure::bad_request(format!("Bad request: {} decoding failed: {reason}", object.in_bodies()))
}

/// `PUT /v1/acl/create` of the legacy ACL system.
pub async fn legacy_create(call: &mut Call<'_>) -> HttpResult {
    let given = decode::read(&call.take_body().await?)?;
    legacy_set(call, given).await
}

/// `PUT /v1/acl/update` of the legacy ACL system.
pub async fn legacy_update(call: &mut Call<'_>) -> HttpResult {
    let given: LegacyToken = decode::read(&call.take_body().await?)?;
    if given.id.secret().is_empty() {
        return Err(Failure::bad_request("ACL ID must be set"));
    }
    legacy_set(call, given).await
}

async fn legacy_set(call: &Call<'_>, given: LegacyToken) -> HttpResult {
    let LegacyToken { id: secret, name, kind, rules, .. } = given;
    let is_management = match kind.as_str() {
        "management" => true,
        "client" | "" => false,
        _ => return Err(Failure::internal("Invalid ACL Type")),
    };
    write(call, AclWrite::LegacySet { secret, name, is_management, rules }).await
}

/// `PUT /v1/agent/token/:kind`
pub async fn set_agent_token(call: &mut Call<'_>) -> HttpResult {
    if !call.state.acl_resolver.is_enabled() {
        return Err(acls_disabled());
    }
    let name = String::from_utf8_lossy(call.path_suffix).into_owned();
    let AgentToken { token } = call.json().await?;
    let Some(kind) = backend::tokens::Kind::parse(&name) else {
        return Err(Failure::new(StatusCode::NOT_FOUND, format!("Token {name:?} is unknown")));
    };
    let acl_resolver = call.state.acl_resolver.clone();
    let set = tokio::task::spawn_blocking(move || acl_resolver.tokens().set(kind, token)).await;
    set.map_err(|error| Failure::internal(error.to_string()))?
        .map_err(|error| Failure::internal(error.to_string()))?;
    tracing::info!(target: "agent::agent", kind = name, caller = call.account().flow().to_string(), "Updated agent's ACL token");
    Ok(Reply::empty(StatusCode::OK))
}
