//! `/v1/snapshot`: saves and restores the whole state as a streamed archive.

use archive::CONTENT_TYPE;
use axum::body::Body;
use backend::transfer::{PIECE_BYTES, Piece, Pull, Push, RemoteTarget};
use bytes::{Bytes, BytesMut};
use futures::stream;
use http::{HeaderValue, StatusCode};
use model::ServerId;
use model::restore::{AgentTokens, RestoreOptions, RestoreReport, RestoreSelection};
use server::operation::{self, Transfer};
use server::request::RequestError;

use super::extract::{Call, next_frame};
use super::reply::{Failure, HttpResult, Reply};

/// `GET`: saves a snapshot.
pub async fn save(call: &mut Call<'_>) -> HttpResult {
    // `?consistent` is ignored, as in Consul: without `?stale` every snapshot is consistent.
    let request = operation::save_snapshot(call.query.has("stale"));
    let Transfer { server, transfer, meta } = call.send(request).await?;
    let backend = call.state.backend.clone();
    let pull = Pull { transfer, token: call.token(), elsewhere: remote_target(call, &server) };
    let first = backend.pull(&server, pull.clone()).await?;
    let pieces = stream::unfold(Some(first), move |piece| {
        let backend = backend.clone();
        let server = server.clone();
        let pull = pull.clone();
        async move {
            let Some(Piece::Bytes(bytes)) = piece else { return None };
            // If an error ends the body without its last chunk, the client detects that it is
            // incomplete.
            Some(match backend.pull(&server, pull).await {
                Ok(next) => (vec![Ok(bytes)], Some(next)),
                Err(error) => (vec![Ok(bytes), Err(error)], None),
            })
        }
    });
    let pieces = futures::StreamExt::flat_map(pieces, |few: Vec<Result<Bytes, RequestError>>| {
        stream::iter(few)
    });
    let reply = Reply::stream(HeaderValue::from_static(CONTENT_TYPE), Body::from_stream(pieces));
    Ok(reply.with_read(&meta))
}

/// `PUT`: restores a snapshot.
pub async fn restore(call: &mut Call<'_>) -> HttpResult {
    if call.query.has("stale") {
        return Err(Failure::internal("stale not allowed for restore"));
    }
    let agent_tokens = match (call.query.has("keep-agent-tokens"), call.query.has("force")) {
        (false, false) => AgentTokens::Require,
        (true, false) => AgentTokens::Keep,
        (false, true) => AgentTokens::Drop,
        (true, true) => return Err(Failure::bad_request("pass either keep-agent-tokens or force")),
    };
    let options = RestoreOptions { revives: call.query.has("revive"), agent_tokens };
    let is_dry_run = call.query.has("dry-run");
    let revived = Vec::from_iter(call.query.all("revive-only").map(str::to_owned));
    if options.revives && !revived.is_empty() {
        return Err(Failure::bad_request("pass either revive or revive-only"));
    }
    let begin = operation::restore_snapshot(options, RestoreSelection { revived, is_dry_run });
    let Transfer { server, transfer, .. } = call.send(begin).await?;
    let backend = call.state.backend.clone();
    let token = call.token();
    let remote_target = remote_target(call, &server);
    let push =
        |piece| Push { transfer, token: token.clone(), elsewhere: remote_target.clone(), piece };
    let mut body = call.take_stream();
    let mut gathered = BytesMut::new();
    while let Some(frame) = next_frame(&mut body).await? {
        gathered.extend_from_slice(&frame);
        if gathered.len() >= PIECE_BYTES {
            let piece = Piece::Bytes(gathered.split().freeze());
            // An error may be returned before the whole body was sent. The rest is not needed.
            backend
                .push(&server, push(piece))
                .await
                .map_err(|error| Failure::from(error).closing())?;
        }
    }
    if !gathered.is_empty() {
        backend.push(&server, push(Piece::Bytes(gathered.freeze()))).await?;
    }
    backend.push(&server, push(Piece::End)).await?;
    // The restore has succeeded, even if an older or another leader has no report.
    match call.send(operation::restore_report(transfer)).await {
        Ok(Some(report)) if *report != RestoreReport::default() => Reply::json_of(&report),
        _ if is_dry_run => Err(Failure::internal("the result of the dry run was lost; repeat it")),
        _ => Ok(Reply::empty(StatusCode::OK)),
    }
}

/// `POST /v1/operator/takeover`: ends the standby of a restored cluster.
pub async fn take_over(call: &mut Call<'_>) -> HttpResult {
    Ok(Reply::boolean(call.send(operation::take_over()).await?))
}

/// Returns the target of a transfer to another datacenter, if applicable.
fn remote_target(call: &Call<'_>, server: &ServerId) -> Option<RemoteTarget> {
    let datacenter = || call.query.text("dc").to_owned();
    call.is_elsewhere().then(|| RemoteTarget { datacenter: datacenter(), server: server.clone() })
}
