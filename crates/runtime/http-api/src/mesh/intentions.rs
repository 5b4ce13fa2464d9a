//! `/v1/connect/intentions` and `/v1/agent/connect/authorize`.

use std::time::SystemTime;

use http::{HeaderName, HeaderValue, StatusCode};
use lenient::Node;
use model::entry::Permission;
use model::{DEFAULT_NAMESPACE, EntryKind, Intention, IntentionSide, Json};
use serde::Deserialize;
use serde_json::json;
use server::mesh::IntentionVerdict;
use server::operation;
use server::request::acl::ProxyPermission;
use server::request::{IntentionCheck, MeshQuery, MeshWrite, Query, ReadOptions};
use uuid::Uuid;

use super::{allows_by_default, send_request};
use crate::decode;
use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

const BAD_ID: &str = "failed intention lookup: index error: UUID must be 36 characters";

async fn take(call: &mut Call<'_>) -> Result<Intention, Failure> {
    let body = call.take_body().await?;
    let wrong = |error: lenient::Error| {
        Failure::internal(format!("Failed to decode request body: {error}"))
    };
    let text = decode::text(&body).map_err(wrong)?;
    let mut given = Node::parse(text.as_bytes()).map_err(wrong)?;
    decode::discard(
        &mut given,
        &["Hash", "CreatedAt", "UpdatedAt", "Precedence", "CreateIndex", "ModifyIndex"],
    );
    for field in ["SourcePartition", "DestinationPartition"] {
        if !backend::is_default_tenancy(&decode::take::<String>(&mut given, field).map_err(wrong)?)
        {
            return Err(Failure::bad_request(format!(
                "{field}: partitions are a Consul Enterprise feature; leave it out"
            )));
        }
    }
    let permissions = decode::take(&mut given, "Permissions").map_err(wrong)?;
    let mut intention: Intention = decode::rest(&given).map_err(wrong)?;
    intention.permissions = read_permissions(permissions)?;
    intention.updated_at = humantime::format_rfc3339_nanos(SystemTime::now()).to_string();
    Ok(intention)
}

/// Reads permissions with the rules of config entries.
fn read_permissions(permissions: Json) -> Result<Vec<Permission>, Failure> {
    let source = Json::from_iter([("Permissions", permissions)]);
    let entry = json!({"Kind": EntryKind::ServiceIntentions, "Sources": [source]});
    let parsed =
        ::config::read_entry(&entry).map_err(|error| Failure::bad_request(error.to_string()))?;
    if let Some(refusal) = parsed.refusal() {
        return Err(Failure::bad_request(refusal));
    }
    Ok(parsed.entry.sources().iter().flat_map(|source| source.permissions.clone()).collect())
}

/// Returns all intentions.
pub async fn list(call: &mut Call<'_>) -> HttpResult {
    let (meta, reply) =
        send_request(call, MeshQuery::Intentions).await.map_err(Failure::with_read_headers)?;
    let reply = reply.ok_or_else(|| Failure::internal("the server has no list of intentions"))?;
    Ok(reply.with_read(&meta))
}

/// Creates an intention. The ID is generated here, so that retrying the request does not create a
/// duplicate.
pub async fn create(call: &mut Call<'_>) -> HttpResult {
    let mut intention = take(call).await?;
    if !intention.id.is_empty() {
        return Err(Failure::internal("ID must be empty when creating a new intention"));
    }
    intention.id = Uuid::new_v4().to_string();
    intention.created_at.clone_from(&intention.updated_at);
    let id = intention.id.clone();
    call.write_in(call.query.text("dc"), MeshWrite::CreateIntention(intention).into()).await?;
    Reply::json_of(&json!({"ID": id}))
}

/// Returns the ID in the path.
fn id_of(call: &Call<'_>) -> Option<String> {
    let id = String::from_utf8_lossy(call.path_suffix).into_owned();
    (id.len() == 36 && Uuid::parse_str(&id).is_ok()).then_some(id)
}

/// Returns one intention.
pub async fn get(call: &mut Call<'_>) -> HttpResult {
    let id = id_of(call).ok_or_else(|| Failure::bad_request(format!("Bad request: {BAD_ID}")))?;
    let (_, reply) = send_request(call, MeshQuery::Intention { id }).await?;
    reply.ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, "Intention not found"))
}

/// Updates an intention.
pub async fn update(call: &mut Call<'_>) -> HttpResult {
    let mut intention = take(call).await?;
    let bad_id = || Failure::internal(format!("Intention lookup failed: {BAD_ID}"));
    intention.id = id_of(call).ok_or_else(bad_id)?;
    let id = intention.id.clone();
    call.write_in(call.query.text("dc"), MeshWrite::UpdateIntention(intention).into()).await?;
    Reply::json_of(&json!({"ID": id}))
}

/// Deletes an intention.
pub async fn delete(call: &mut Call<'_>) -> HttpResult {
    let bad_id = || Failure::internal(format!("Intention lookup failed: {BAD_ID}"));
    let id = id_of(call).ok_or_else(bad_id)?;
    call.write_in(call.query.text("dc"), MeshWrite::DeleteIntention { id }.into()).await?;
    Ok(Reply::boolean(true))
}

/// Returns the source and destination in the parameters of a request for an exact intention.
fn exact_ends(call: &Call<'_>) -> Result<(String, String), Failure> {
    let name = |parameter| {
        let missing =
            || Failure::bad_request(format!("required query parameter '{parameter}' not set"));
        let text = call.query.get(parameter).ok_or_else(missing)?;
        match split_name(text)? {
            (namespace, name) if namespace == DEFAULT_NAMESPACE => Ok(name),
            _ => Err(Failure::bad_request(format!(
                "Invalid {parameter} parameter \"{text}\": namespaces are a Consul Enterprise feature; use the name alone"
            ))),
        }
    };
    Ok((name("source")?, name("destination")?))
}

/// Returns the intention between two services.
pub async fn get_exact(call: &mut Call<'_>) -> HttpResult {
    let (source, destination) = exact_ends(call)?;
    let (meta, reply) =
        send_request(call, MeshQuery::ExactIntention { source, destination }).await?;
    let missing = || Reply::text(StatusCode::NOT_FOUND, "Intention not found");
    Ok(reply.unwrap_or_else(missing).with_read(&meta))
}

/// Creates or replaces the intention between two services.
pub async fn put_exact(call: &mut Call<'_>) -> HttpResult {
    let (source, destination) = exact_ends(call)?;
    let mut intention = take(call).await?;
    if !intention.id.is_empty() {
        return Err(Failure::bad_request("ID must not be specified"));
    }
    let differs = |given: &str, wanted: &str| !given.is_empty() && given != wanted;
    if differs(&intention.source_name, &source)
        || differs(&intention.destination_name, &destination)
    {
        return Err(Failure::bad_request(
            "the names in the body differ from source and destination",
        ));
    }
    (intention.source_name, intention.destination_name) = (source, destination);
    call.write_in(call.query.text("dc"), MeshWrite::PutIntention(intention).into()).await?;
    Ok(Reply::boolean(true))
}

/// Deletes the intention between two services.
pub async fn delete_exact(call: &mut Call<'_>) -> HttpResult {
    let (source, destination) = exact_ends(call)?;
    let write = MeshWrite::DeleteExactIntention { source, destination };
    call.write_in(call.query.text("dc"), write.into()).await?;
    Ok(Reply::boolean(true))
}

fn required<'c>(call: &'c Call<'_>, name: &'static str) -> Result<&'c str, Failure> {
    let missing = || Failure::internal(format!("required query parameter '{name}' not set"));
    call.query.get(name).ok_or_else(missing)
}

/// Parses the namespace and name in `[namespace/]name`.
fn split_name(text: &str) -> Result<(String, String), Failure> {
    let (namespace, name) =
        model::split_name(text).map_err(|error| Failure::internal(error.to_string()))?;
    Ok((namespace.to_owned(), name.to_owned()))
}

/// Returns the intentions that match services as source or destination.
pub async fn matching(call: &mut Call<'_>) -> HttpResult {
    let side = match required(call, "by")? {
        "source" => IntentionSide::Source,
        "destination" => IntentionSide::Destination,
        _ => {
            return Err(Failure::internal(
                "'by' parameter must be one of 'source' or 'destination'",
            ));
        }
    };
    required(call, "name")?;
    let names: Vec<String> = call.query.all("name").map(str::to_owned).collect();
    for name in &names {
        split_name(name)?;
    }
    let mut options = call.read_options()?;
    if let Some(enforced) =
        call.headers.get(crate::reply::DEFAULT_INTENTION).filter(|_| options.min_index > 0)
    {
        Box::pin(wait_for_default(call, enforced == "allow", &mut options)).await;
    }
    let query = Query::Mesh(MeshQuery::IntentionMatch { side, names });
    let (meta, body) = call.read_json(options, query).await?;
    if !body.found {
        return Err(Failure::internal("the server has no list of intentions"));
    }
    Ok(Reply::json(body.json).with_read(&meta).with_consistency(&meta))
}

/// Makes a blocking query also return once the default differs from the one that a proxy enforces.
async fn wait_for_default(call: &Call<'_>, enforced: bool, options: &mut ReadOptions) {
    let ReadOptions { consistency, max_stale_ms, .. } = *options;
    let read = ReadOptions { consistency, max_stale_ms, ..ReadOptions::default() };
    let read = operation::caller_permissions().with(read);
    match call.state.backend.send(call.query.text("dc"), call.token(), read).await {
        Ok((meta, _)) if allows_by_default(call, &meta).is_none_or(|it| it == enforced) => {
            options.permissions = meta.permissions;
        }
        // After an error, the query reports the cause.
        Ok(_) | Err(_) => options.min_index = 0,
    }
}

/// Adds to the refusal of a proxy the default, and whether the leader confirms that its token has lost the
/// permission. Servers of an earlier version cannot say.
async fn explain_refusal(call: &Call<'_>, failure: Failure, service: String) -> Failure {
    if failure.missing_permission().is_none() {
        return failure;
    }
    let read = operation::caller_permissions().with(ReadOptions::default());
    let read = call.state.backend.send("", call.token(), read).await;
    let default = read.ok().and_then(|(meta, _)| allows_by_default(call, &meta));
    let failure = failure.with_default_intention(default);
    let asked = operation::has_lost_permission(ProxyPermission::Service(service));
    match call.state.backend.send("", call.token(), asked).await {
        Ok(is_lost) => failure.with_lost_permission(is_lost),
        Err(error) if error.is_outage() => failure.with_lost_permission(false),
        Err(_) => failure,
    }
}

/// Returns whether an intention allows a connection between two services.
pub async fn check(call: &mut Call<'_>) -> HttpResult {
    let source = required(call, "source")?;
    let destination = required(call, "destination")?;
    let kind = call.query.text("source-type");
    if !matches!(kind, "" | "consul") {
        return Err(Failure::internal(format!("unsupported SourceType: \"{kind}\"")));
    }
    let check = IntentionCheck {
        source: split_name(source)?,
        destination: split_name(destination)?,
        is_for_admission: false,
    };
    let verdict = verdict(call, check).await?;
    Reply::json_of(&json!({"Allowed": verdict.allowed}))
}

/// Returns the action of the decisive intention, or else the default.
async fn verdict(call: &Call<'_>, check: IntentionCheck) -> Result<IntentionVerdict, Failure> {
    let (meta, IntentionVerdict { allowed, decisive }) =
        call.read(call.read_options()?, operation::check_intentions(check)).await?;
    let allowed = allows_by_default(call, &meta).filter(|_| decisive.is_none()).unwrap_or(allowed);
    Ok(IntentionVerdict { allowed, decisive })
}

/// Caller that wants to connect to a service.
#[derive(Default, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Authorize {
    /// Name of the called service.
    target: String,
    /// SPIFFE URI in the certificate of the caller.
    #[serde(rename = "ClientCertURI")]
    client_cert_uri: String,
    /// Serial number of that certificate; accepted, but not used.
    #[serde(rename = "ClientCertSerial")]
    _serial: String,
}

/// Returns whether the owner of a certificate can connect to a local service.
pub async fn authorize(call: &mut Call<'_>) -> HttpResult {
    let body = call.take_body().await?;
    let wrong = |text: String| Failure::bad_request(format!("Bad request: {text}"));
    let given: Authorize =
        decode::read(&body).map_err(|error| wrong(format!("Request decode failed: {error}")))?;
    if given.target.is_empty() {
        return Err(wrong("Target service must be specified".to_owned()));
    }
    let source = match identity(&given.client_cert_uri) {
        Identity::Service(service) => (DEFAULT_NAMESPACE.to_owned(), service),
        Identity::Other => {
            return Err(wrong("ClientCertURI not a valid Service identifier".to_owned()));
        }
        Identity::None => {
            return Err(wrong("ClientCertURI not a valid Connect identifier".to_owned()));
        }
    };
    let destination = (DEFAULT_NAMESPACE.to_owned(), given.target.clone());
    let check = IntentionCheck { source, destination, is_for_admission: true };
    let verdict = match verdict(call, check).await {
        Err(failure) if call.query.has("explain") => {
            return Err(Box::pin(explain_refusal(call, failure, given.target)).await);
        }
        verdict => verdict?,
    };
    let decisive = verdict.decisive.as_ref();
    let reason = match decisive {
        Some(intention) => format!("Matched intention: {intention}"),
        None => "Default behavior configured by ACLs".to_owned(),
    };
    let is_default = call.query.has("explain").then_some(decisive.is_none());
    let authorized = verdict.allowed;
    let reply = Reply::json_of(&model::ConnectVerdict { authorized, reason, is_default })?;
    // This agent does not cache intentions, so the result is always a cache miss.
    Ok(reply.with_header(HeaderName::from_static("x-cache"), HeaderValue::from_static("MISS")))
}

/// Identity of a certificate.
#[derive(Debug, PartialEq, Eq)]
enum Identity {
    /// Service with its name.
    Service(String),
    /// Certificate authority, agent, or service of another namespace.
    Other,
    /// Unknown identity.
    None,
}

/// Parses `spiffe://DOMAIN/ns/NAMESPACE/dc/DATACENTER/svc/NAME` and the identities of agents and
/// certificate authorities.
fn identity(uri: &str) -> Identity {
    let Some(rest) = uri.strip_prefix("spiffe://") else { return Identity::None };
    if let Ok(connect_ca::Identity::Service { name, .. }) = connect_ca::Identity::parse(uri) {
        return Identity::Service(name);
    }
    let parts: Vec<&str> = rest.split('/').collect();
    match parts.as_slice() {
        [_, "ns", _, "dc", _, "svc", _]
        | [_, "agent", "client", "dc", _, "id", _]
        | [_]
        | [_, ""] => Identity::Other,
        _ => Identity::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_are_read() {
        let service = identity("spiffe://x.consul/ns/default/dc/dc1/svc/web%20api");
        assert_eq!(service, Identity::Service("web api".into()));
        assert_eq!(identity("spiffe://x.consul/ns/other/dc/dc1/svc/web"), Identity::Other);
        assert_eq!(identity("spiffe://x.consul/agent/client/dc/dc1/id/x"), Identity::Other);
        assert_eq!(identity("spiffe://x.consul"), Identity::Other);
        assert_eq!(identity("http://foo"), Identity::None);
        assert_eq!(identity(""), Identity::None);
    }
}
