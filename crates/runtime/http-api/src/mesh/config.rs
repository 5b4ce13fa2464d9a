//! `/v1/config`.

use bytes::Bytes;
use http::StatusCode;
use model::EntryKind;
use server::request::{EntryScope, MeshQuery, MeshWrite, Query};

use super::send_request;
use crate::decode;
use crate::extract::{Call, parse_u64};
use crate::reply::{Failure, HttpResult, Reply};

/// Writes a config entry.
pub async fn put(call: &mut Call<'_>) -> HttpResult {
    let wrong = |error: String| {
        Failure::bad_request(format!("Bad request: Request decoding failed: {error}"))
    };
    let text = decode::text(&call.take_body().await?).map_err(|error| wrong(error.to_string()))?;
    let parsed =
        ::config::read_entry_text(text.as_bytes()).map_err(|error| wrong(error.to_string()))?;
    if let Some(refusal) = parsed.refusal() {
        return Err(wrong(refusal));
    }
    // The servers do not know the messages of Envoy.
    if let Some(refusal) = xds::patch_refusal(parsed.entry.envoy_extensions()) {
        return Err(wrong(refusal));
    }
    if let Some(warning) = parsed.warning() {
        tracing::warn!("{warning}");
    }
    let write = MeshWrite::PutEntry { entry: parsed.entry, cas: cas_of(call)? };
    Ok(Reply::boolean(call.write_in(call.query.text("dc"), write.into()).await?))
}

/// Returns the index of a compare-and-set operation.
fn cas_of(call: &Call<'_>) -> Result<Option<u64>, Failure> {
    Ok(call.query.get("cas").map(parse_u64).transpose()?)
}

/// Returns one config entry, all of a kind, or all.
pub async fn get(call: &mut Call<'_>) -> HttpResult {
    let path = String::from_utf8_lossy(call.path_suffix).into_owned();
    let kind_of = |text: &str| {
        text.parse::<EntryKind>().map_err(|error| Failure::internal(error.to_string()))
    };
    let Some((kind, name)) = path.split_once('/') else {
        let kind = if path.is_empty() { None } else { Some(kind_of(&path)?) };
        let is_bounded = kind.is_some() && call.query.has("bounded");
        let scope = if is_bounded { EntryScope::Bounded } else { EntryScope::All };
        let (meta, reply) = send_request(call, MeshQuery::ConfigEntries { kind, scope }).await?;
        return Ok(reply
            .unwrap_or_else(|| Reply::json(Bytes::from_static(b"[]")))
            .with_read(&meta));
    };
    let query = MeshQuery::ConfigEntry { kind: kind_of(kind)?, name: name.to_owned() };
    let text = format!("Config entry not found for \"{kind}\" / \"{name}\"");
    if call.query.has("cached") {
        let reply = call.cached_read(call.read_options()?, Query::Mesh(query)).await?;
        return Ok(reply.or_not_found(text));
    }
    let (meta, reply) = send_request(call, query).await?;
    let missing = || Reply::text(StatusCode::NOT_FOUND, text);
    Ok(reply.unwrap_or_else(missing).with_read(&meta))
}

/// Deletes a config entry.
pub async fn delete(call: &mut Call<'_>) -> HttpResult {
    let path = String::from_utf8_lossy(call.path_suffix).into_owned();
    let Some((kind, name)) = path.split_once('/') else {
        return Err(Failure::new(
            StatusCode::NOT_FOUND,
            "Must provide both a kind and name to delete",
        ));
    };
    let kind =
        kind.parse::<EntryKind>().map_err(|error| Failure::bad_request(error.to_string()))?;
    let cas = cas_of(call)?;
    let write = MeshWrite::DeleteEntry { kind, name: name.to_owned(), cas };
    let is_done = call.write_in(call.query.text("dc"), write.into()).await?;
    Ok(if cas.is_some() { Reply::boolean(is_done) } else { Reply::json(Bytes::from_static(b"{}")) })
}
