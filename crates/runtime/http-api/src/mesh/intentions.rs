//! `/v1/connect/intentions` and `/v1/agent/connect/authorize`.

use std::time::SystemTime;

use http::{HeaderName, HeaderValue, StatusCode};
use model::{DEFAULT_NAMESPACE, Intention, IntentionSide, Json};
use serde::Deserialize;
use serde_json::json;
use server::request::{IntentionCheck, MeshQuery, MeshWrite};
use uuid::Uuid;

use super::{read_json, send_request};
use crate::decode::{Shape, Struct, decode_strictly, field, is_default_tenancy};
use crate::extract::Call;
use crate::reply::{Answer, Failure, Reply};

const BAD_ID: &str = "failed intention lookup: index error: UUID must be 36 characters";

static INTENTION: Struct = Struct {
    fields: &[
        field("ID", Shape::Text),
        field("Description", Shape::Text),
        field("SourceNS", Shape::Text),
        field("SourceName", Shape::Text),
        field("DestinationNS", Shape::Text),
        field("DestinationName", Shape::Text),
        field("SourceType", Shape::Text),
        field("Action", Shape::Text),
        field("Permissions", Shape::Any),
        field("JWT", Shape::Any),
        field("DryRun", Shape::Bool),
        field("SourcePeer", Shape::Text),
        field("SourcePartition", Shape::Text),
        field("SourceSamenessGroup", Shape::Text),
        field("DestinationPartition", Shape::Text),
        field("DefaultAddr", Shape::Text),
        field("DefaultPort", Shape::Int),
        field("Meta", Shape::TEXT_MAP),
        field("Precedence", Shape::Int),
        field("CreatedAt", Shape::Text),
        field("UpdatedAt", Shape::Text),
        field("Hash", Shape::Any),
        field("CreateIndex", Shape::Uint),
        field("ModifyIndex", Shape::Uint),
    ],
    finish: Some(|intention| {
        // Ignore the fields that the servers set.
        for created in ["Hash", "CreatedAt", "UpdatedAt", "Precedence", "CreateIndex", "ModifyIndex"] {
            intention.remove(created);
        }
    }),
};

async fn take(call: &mut Call<'_>) -> Result<Intention, Failure> {
    let body = call.take_body().await?;
    let wrong = |error: lenient::Error| Failure::internal(format!("Failed to decode request body: {error}"));
    let given: Json = decode_strictly(&body, &INTENTION).map_err(wrong)?;
    let is_other = |field: &&str| !is_default_tenancy(given[*field].as_str().unwrap_or_default());
    if let Some(field) = ["SourcePartition", "DestinationPartition"].into_iter().find(is_other) {
        return Err(Failure::bad_request(format!("{field}: partitions are a Consul Enterprise feature; leave it out")));
    }
    let mut intention: Intention =
        serde_json::from_value(given).map_err(|error| wrong(serde::de::Error::custom(error)))?;
    if !intention.permissions.is_null() {
        intention.permissions = read_permissions(&intention).map_err(Failure::bad_request)?;
    }
    intention.updated_at = humantime::format_rfc3339_nanos(SystemTime::now()).to_string();
    Ok(intention)
}

/// Converts permissions to the format of config entries.
fn read_permissions(intention: &Intention) -> Result<Json, String> {
    let source = json!({"Name": intention.source_name, "Permissions": intention.permissions});
    let entry = json!({"Kind": "service-intentions", "Name": intention.destination_name, "Sources": [source]});
    let parsed = ::config::read_entry(&entry).map_err(|error| error.to_string())?;
    if let Some(refusal) = parsed.refusal() {
        return Err(refusal);
    }
    Ok(parsed.entry.sources().into_iter().next().map(|source| source.permissions).unwrap_or_default())
}

/// Returns all intentions.
pub async fn list(call: &mut Call<'_>) -> Answer {
    let (meta, reply) = send_request(call, MeshQuery::Intentions).await.map_err(Failure::with_read_headers)?;
    let reply = reply.ok_or_else(|| Failure::internal("the server has no list of intentions"))?;
    Ok(reply.with_read(&meta))
}

/// Creates an intention. The ID is generated here, so that retrying the request does not create a duplicate.
pub async fn create(call: &mut Call<'_>) -> Answer {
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
pub async fn get(call: &mut Call<'_>) -> Answer {
    let id = id_of(call).ok_or_else(|| Failure::bad_request(format!("Bad request: {BAD_ID}")))?;
    let (_, reply) = send_request(call, MeshQuery::Intention { id }).await?;
    reply.ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, "Intention not found"))
}

/// Updates an intention.
pub async fn update(call: &mut Call<'_>) -> Answer {
    let mut intention = take(call).await?;
    let bad_id = || Failure::internal(format!("Intention lookup failed: {BAD_ID}"));
    intention.id = id_of(call).ok_or_else(bad_id)?;
    let id = intention.id.clone();
    call.write_in(call.query.text("dc"), MeshWrite::UpdateIntention(intention).into()).await?;
    Reply::json_of(&json!({"ID": id}))
}

/// Deletes an intention.
pub async fn delete(call: &mut Call<'_>) -> Answer {
    let bad_id = || Failure::internal(format!("Intention lookup failed: {BAD_ID}"));
    let id = id_of(call).ok_or_else(bad_id)?;
    call.write_in(call.query.text("dc"), MeshWrite::DeleteIntention { id }.into()).await?;
    Ok(Reply::boolean(true))
}

/// Returns the source and destination in the parameters of a request for an exact intention.
fn exact_ends(call: &Call<'_>) -> Result<(String, String), Failure> {
    let name = |parameter| {
        let missing = || Failure::bad_request(format!("required query parameter '{parameter}' not set"));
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
pub async fn get_exact(call: &mut Call<'_>) -> Answer {
    let (source, destination) = exact_ends(call)?;
    let (meta, reply) = send_request(call, MeshQuery::ExactIntention { source, destination }).await?;
    let missing = || Reply::text(StatusCode::NOT_FOUND, "Intention not found");
    Ok(reply.unwrap_or_else(missing).with_read(&meta))
}

/// Creates or replaces the intention between two services.
pub async fn put_exact(call: &mut Call<'_>) -> Answer {
    let (source, destination) = exact_ends(call)?;
    let mut intention = take(call).await?;
    if !intention.id.is_empty() {
        return Err(Failure::bad_request("ID must not be specified"));
    }
    let differs = |given: &str, wanted: &str| !given.is_empty() && given != wanted;
    if differs(&intention.source_name, &source) || differs(&intention.destination_name, &destination) {
        return Err(Failure::bad_request("the names in the body are others than those of source and destination"));
    }
    (intention.source_name, intention.destination_name) = (source, destination);
    call.write_in(call.query.text("dc"), MeshWrite::PutIntention(intention).into()).await?;
    Ok(Reply::boolean(true))
}

/// Deletes the intention between two services.
pub async fn delete_exact(call: &mut Call<'_>) -> Answer {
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
    let (namespace, name) = model::split_name(text).map_err(Failure::internal)?;
    Ok((namespace.to_owned(), name.to_owned()))
}

/// Returns the intentions that match services as source or destination.
pub async fn matching(call: &mut Call<'_>) -> Answer {
    let side = match required(call, "by")? {
        "source" => IntentionSide::Source,
        "destination" => IntentionSide::Destination,
        _ => return Err(Failure::internal("'by' parameter must be one of 'source' or 'destination'")),
    };
    required(call, "name")?;
    let names: Vec<String> = call.query.all("name").map(str::to_owned).collect();
    for name in &names {
        split_name(name)?;
    }
    let (meta, reply) = send_request(call, MeshQuery::IntentionMatch { side, names }).await?;
    Ok(reply.ok_or_else(|| Failure::internal("the server has no list of intentions"))?.with_read(&meta))
}

/// Returns whether an intention allows a connection between two services.
pub async fn check(call: &mut Call<'_>) -> Answer {
    let (source, destination) = (required(call, "source")?, required(call, "destination")?);
    let kind = call.query.text("source-type");
    if !matches!(kind, "" | "consul") {
        return Err(Failure::internal(format!("unsupported SourceType: \"{kind}\"")));
    }
    let check =
        IntentionCheck { source: split_name(source)?, destination: split_name(destination)?, is_for_admission: false };
    let verdict = read_json(call, MeshQuery::IntentionCheck(check)).await?;
    Reply::json_of(&json!({"Allowed": is_allowed(call, verdict.as_ref())}))
}

/// Returns the action of the decisive intention, or else the default.
fn is_allowed(call: &Call<'_>, verdict: Option<&Json>) -> bool {
    let get = |name| verdict.and_then(|verdict| verdict.get(name));
    let default = call.state.default_intention_allow.filter(|_| get("Decisive").is_none());
    default.unwrap_or_else(|| get("Allowed") == Some(&Json::Bool(true)))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Authorize {
    target: String,
    #[serde(rename = "ClientCertURI")]
    client_cert_uri: String,
    #[serde(rename = "ClientCertSerial")]
    _serial: String,
}

/// Returns whether the owner of a certificate can connect to a local service.
pub async fn authorize(call: &mut Call<'_>) -> Answer {
    let body = call.take_body().await?;
    let wrong = |text: String| Failure::bad_request(format!("Bad request: {text}"));
    let given: Authorize =
        crate::decode::read(&body).map_err(|error| wrong(format!("Request decode failed: {error}")))?;
    if given.target.is_empty() {
        return Err(wrong("Target service must be specified".to_owned()));
    }
    let source = match identity(&given.client_cert_uri) {
        Identity::Service(service) => (DEFAULT_NAMESPACE.to_owned(), service),
        Identity::Other => return Err(wrong("ClientCertURI not a valid Service identifier".to_owned())),
        Identity::None => return Err(wrong("ClientCertURI not a valid Connect identifier".to_owned())),
    };
    let destination = (DEFAULT_NAMESPACE.to_owned(), given.target);
    let check = IntentionCheck { source, destination, is_for_admission: true };
    let verdict = read_json(call, MeshQuery::IntentionCheck(check)).await?;
    let decisive = verdict.as_ref().and_then(|verdict| verdict.get("Decisive")).and_then(Json::as_str);
    let reason = match decisive {
        Some(intention) => format!("Matched intention: {intention}"),
        None => "Default behavior configured by ACLs".to_owned(),
    };
    let is_default = (call.query.text("explain") == "true").then_some(decisive.is_none());
    let authorized = is_allowed(call, verdict.as_ref());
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

/// Parses `spiffe://DOMAIN/ns/NAMESPACE/dc/DATACENTER/svc/NAME` and the identities of agents and certificate
/// authorities.
fn identity(uri: &str) -> Identity {
    let Some(rest) = uri.strip_prefix("spiffe://") else { return Identity::None };
    if let Ok(connect_ca::Identity::Service { name, .. }) = connect_ca::Identity::parse(uri) {
        return Identity::Service(name);
    }
    let parts: Vec<&str> = rest.split('/').collect();
    match parts.as_slice() {
        [_, "ns", _, "dc", _, "svc", _] | [_, "agent", "client", "dc", _, "id", _] | [_] | [_, ""] => Identity::Other,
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
