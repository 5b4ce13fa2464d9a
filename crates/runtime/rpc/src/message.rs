//! RPC methods and their payloads: MessagePack maps, except for those that the `raft` crate
//! encodes.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use budget::{RequestContext, SizeLimits, Source};
use bytes::Bytes;
pub use msgpack::Error as DecodeError;
use parking_lot::Mutex;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize as _, Serialize};
use server::limits::BRIEF_RESPONSE_BYTES;
use server::output::Output;
use server::request::migration::MigrationRequest;
use server::request::{Action, Availability, Cluster, ErrorKind, Request, RequestError, Response};
use telemetry::traces::{self, TraceContext};

pub use super::decoded_size::call_limit;
use super::limits;

/// Maximum and default duration of a blocking query. Consul limits `?wait` to ten minutes.
const WAIT_MAX: Duration = Duration::from_secs(600);
const WAIT_DEFAULT: Duration = Duration::from_secs(300);

/// Initial capacity for an encoded payload, in bytes. Most need no reallocation.
const ENCODED_USUAL: usize = 256;

/// RPC methods. Existing numbers never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Sends a `Request` and returns `Result<Response, RequestError>`.
    Request = 1,
    /// Sends an `Offer` to bootstrap a cluster and returns `Result<OfferAnswer, RequestError>`.
    Offer = 2,
    /// Like `Request`, but sent by a server to the presumed leader, which must not forward it
    /// again.
    Forwarded = 3,
    /// Like `Request`, but sent to a server of the destination datacenter, which must not forward
    /// it to another datacenter.
    Across = 4,
    /// Health check. Returns the `Availability` of the server, with padding if the argument is
    /// large.
    Ping = 5,
    /// Like `Across`, for requests that only the primary datacenter handles.
    ToPrimary = 6,
    /// Like `Request`, but sent by a server that cannot reach the leader to one that can.
    Relayed = 7,
    /// Raft `AppendEntries`.
    Append = 16,
    /// Raft `RequestVote`.
    Vote = 17,
    /// Raft pre-vote.
    PreVote = 18,
    /// Raft leadership transfer.
    TransferLeader = 19,
    /// Chunk of a Raft snapshot.
    SnapshotPiece = 20,
    /// Returns the feature level of a server and the digest of its state.
    Status = 21,
    /// Sends a `Pull` and returns the next chunk as `Result<Piece, RequestError>`.
    Pull = 32,
    /// Sends a chunk as a `Push` and returns `Result<(), RequestError>`.
    Push = 33,
    /// Sends an `AutoConfigRequest` and returns `Result<AutoConfigResponse, RequestError>`.
    AutoConfig = 48,
}

impl Method {
    /// Returns the method with this number.
    #[must_use]
    pub fn from_byte(byte: u8) -> Option<Self> {
        use Method::{
            Across, Append, AutoConfig, Forwarded, Offer, Ping, PreVote, Pull, Push, Request,
            SnapshotPiece, ToPrimary, TransferLeader, Vote,
        };
        [
            Request,
            Offer,
            Forwarded,
            Across,
            Ping,
            ToPrimary,
            Append,
            Vote,
            PreVote,
            TransferLeader,
            SnapshotPiece,
            Self::Status,
            Self::Relayed,
            Pull,
            Push,
            AutoConfig,
        ]
        .into_iter()
        .find(|method| *method as u8 == byte)
    }

    /// Returns whether only servers can call the method.
    #[must_use]
    pub fn is_for_servers(self) -> bool {
        match self {
            Self::Request
            | Self::Across
            | Self::ToPrimary
            | Self::Ping
            | Self::Pull
            | Self::Push
            | Self::AutoConfig => false,
            Self::Offer
            | Self::Forwarded
            | Self::Relayed
            | Self::Append
            | Self::Vote
            | Self::PreVote
            | Self::TransferLeader
            | Self::SnapshotPiece
            | Self::Status => true,
        }
    }
}

/// Encodes a payload.
///
/// # Panics
/// Never panics for the types of this project, because MessagePack can represent all of them.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = Vec::with_capacity(ENCODED_USUAL);
    rmp_serde::encode::write_named(&mut bytes, value)
        .expect("MessagePack can represent all message types");
    bytes.into()
}

/// Encodes the response to a call, or an error if it is too large for the memory of this server.
#[must_use]
pub fn encode_response(is_read: bool, response: &Result<Response, RequestError>) -> Bytes {
    // The largest JSON must fit with its metadata.
    let max = SizeLimits::get().response_bytes_max + limits::HEAD_BYTES;
    Output::collect(max, |output| rmp_serde::encode::write_named(output, response)).unwrap_or_else(
        |error| encode(&Err::<(), _>(if is_read { error } else { RequestError::lost_response() })),
    )
}

/// Like [`encode_response`], on a thread that serves other requests. Returns `None` for a response
/// that is too large for that.
#[must_use]
pub fn encode_brief(response: &Result<Response, RequestError>) -> Option<Bytes> {
    let max = SizeLimits::get().response_bytes_max.min(BRIEF_RESPONSE_BYTES);
    Output::collect(max, |output| rmp_serde::encode::write_named(output, response)).ok()
}

/// Returns the response to [`Method::Ping`]. It is static, so that unread ones need no memory.
#[must_use]
pub fn pong(availability: Availability, argument: &[u8]) -> Bytes {
    static PADDED: Mutex<BTreeMap<Availability, Bytes>> = Mutex::new(BTreeMap::new());
    if argument.len() < limits::LARGE_PROBE_BYTES {
        return encode(&availability);
    }
    let pad = || [&encode(&availability)[..], &[0; limits::LARGE_PROBE_BYTES]].concat().into();
    let mut padded = PADDED.lock();
    padded.entry(availability).or_insert_with(pad).clone()
}

/// Estimates the memory of a request with this payload, without decoding it.
#[must_use]
pub fn decoded_bytes(payload: &[u8]) -> usize {
    crate::decoded_size::estimate(payload)
}

/// Returns whether a call has so few elements and fields that it needs no credentials.
#[must_use]
pub fn is_small(payload: &[u8]) -> bool {
    crate::decoded_size::of_call(payload).is_some()
}

/// Returns the part of the limits of [`decode_bounded`] that a row takes, in millionths.
#[must_use]
pub fn share(row: &model::CheckServiceNode) -> u64 {
    crate::decoded_size::share(&encode(row))
}

/// Decodes a payload.
///
/// # Errors
/// Returns an error if the payload is not a valid message of this type.
pub fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, msgpack::Error> {
    msgpack::decode(payload, limits::NESTING_MAX)
}

/// Like [`decode`], for a payload of a client or a peer.
///
/// # Errors
/// Also returns an error if a text exceeds [`call_limit`], or if the decoded value would be far
/// larger than the payload.
pub fn decode_bounded<T: DeserializeOwned>(payload: &[u8]) -> Result<T, msgpack::Error> {
    crate::decoded_size::check(payload).map_err(|error| msgpack::Error::new(&error.to_string()))?;
    decode(payload)
}

/// Decodes one field from the start of a payload, which may be incomplete. Returns `None` if the
/// field is not within [`limits::HEAD_BYTES`].
#[must_use]
pub fn leading_field<T: DeserializeOwned>(payload: &[u8], name: &str) -> Option<T> {
    let (&marker, fields) = payload[..payload.len().min(limits::HEAD_BYTES)].split_first()?;
    // A map with up to 15 fields has their number in its first byte.
    let count = marker.checked_sub(0x80).filter(|count| *count < 16)?;
    let mut deserializer = msgpack::Decoder::new(fields, limits::NESTING_MAX);
    for _ in 0..count {
        if <&str>::deserialize(&mut deserializer).ok()? == name {
            return T::deserialize(&mut deserializer).ok();
        }
        IgnoredAny::deserialize(&mut deserializer).ok()?;
    }
    None
}

/// Marker at the end of a request with a trace context. The trace ID and the span ID precede it.
const TRACED: [u8; 8] = *b"\0traced\0";

/// Marker after a [`RequestContext`]: the addresses of the agent and the caller, and one byte of
/// flags.
const CONTEXT: [u8; 4] = *b"\0ctx";
/// Flag of a request for which no caller waits.
const IS_BACKGROUND: u8 = 1;
/// Flag for a cause and a reported accessor ID before the addresses, each followed by its length.
const HAS_TEXTS: u8 = 2;

/// Encodes a request, followed by its contexts. The decoder ignores the trailing bytes.
#[must_use]
pub fn encode_request(request: &Request) -> Bytes {
    with_context(&encode(request))
}

/// Appends the current request context, and the trace context if there is one, to an encoded
/// request. The former is never omitted, because a caller could otherwise forge it with the end of
/// a value.
#[must_use]
pub fn with_context(payload: &[u8]) -> Bytes {
    let RequestContext { source, is_background, cause, reported_accessor, .. } =
        RequestContext::current();
    let mut flags = if is_background { IS_BACKGROUND } else { 0 };
    let mut texts = Vec::new();
    if cause.is_some() || reported_accessor.is_some() {
        flags |= HAS_TEXTS;
        for text in [cause, reported_accessor].map(Option::unwrap_or_default) {
            let length = text.len().min(RequestContext::TEXT_BYTES_MAX);
            texts.extend(text.bytes().take(length).chain([length as u8]));
        }
    }
    let [agent, address] = [source.agent, source.address].map(|address| match address {
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped().octets(),
        Some(IpAddr::V6(address)) => address.octets(),
        None => [0; 16],
    });
    let trace = traces::current().map_or_else(Vec::new, |TraceContext { trace, span }| {
        [&trace.to_le_bytes()[..], &span.to_le_bytes(), &TRACED].concat()
    });
    [payload, &texts, &agent, &address, &[flags], &CONTEXT, &trace].concat().into()
}

/// Returns the request context that the sender of a payload claims; `None` if it has none.
pub(crate) fn claimed_context(payload: &[u8]) -> Option<RequestContext> {
    let untraced = match payload.strip_suffix(&TRACED) {
        Some(rest) => rest.split_last_chunk::<24>()?.0,
        None => payload,
    };
    let (flags, rest) = untraced.strip_suffix(&CONTEXT)?.split_last()?;
    let (rest, address) = rest.split_last_chunk::<16>()?;
    let (mut rest, agent) = rest.split_last_chunk::<16>()?;
    let [agent, address] = [agent, address].map(|octets| {
        Some(Ipv6Addr::from(*octets).to_canonical()).filter(|it| !it.is_unspecified())
    });
    let mut context = RequestContext {
        source: Source { agent, address },
        is_background: flags & IS_BACKGROUND != 0,
        ..RequestContext::default()
    };
    if flags & HAS_TEXTS != 0 {
        for text in [&mut context.reported_accessor, &mut context.cause] {
            let length = usize::from(*rest.split_off_last()?);
            let start = rest.len().checked_sub(length)?;
            *text = RequestContext::text(rest.split_off(start..)?);
        }
    }
    Some(context)
}

/// Decodes a request and its trace context. A request that ends with the marker by chance is at
/// worst assigned to a trace that does not exist.
///
/// # Errors
/// Returns an error if the payload is not a valid request.
pub fn decode_request(payload: &[u8]) -> Result<(Request, Option<TraceContext>), msgpack::Error> {
    let trace = || {
        let (rest, span) = payload.strip_suffix(&TRACED)?.split_last_chunk()?;
        let (_, trace) = rest.split_last_chunk()?;
        Some(TraceContext { trace: u128::from_le_bytes(*trace), span: u64::from_le_bytes(*span) })
    };
    Ok((decode_bounded(payload)?, trace()))
}

/// Decodes the response to [`Method::Request`]. Errors get the prefix of an RPC hop.
///
/// # Errors
/// Returns the server's error, or an error if the response cannot be decoded.
pub fn decode_response(payload: &[u8]) -> Result<Response, RequestError> {
    match decode::<Result<Response, RequestError>>(payload) {
        Ok(response) => response.map_err(RequestError::over_rpc),
        Err(error) => Err(RequestError::new(
            ErrorKind::Unknown,
            format!("failed to decode the server's response: {error}"),
        )
        .over_rpc()),
    }
}

/// Returns the duration of a blocking query without its jitter.
fn wait_time(wait_ms: u64) -> Duration {
    match wait_ms {
        0 => WAIT_DEFAULT,
        wait => Duration::from_millis(wait).min(WAIT_MAX),
    }
}

/// Subtracts the time for which a blocking query has waited on another server.
pub(crate) fn shorten_wait(request: &mut Request, waited: Duration) {
    let wait_ms = match &mut request.action {
        Action::Read(options, _) => &mut options.wait_ms,
        Action::Cluster(Cluster::Migration(request)) => match &mut **request {
            MigrationRequest::Forward(forwarded) => &mut forwarded.wait_ms,
            _ => return,
        },
        Action::Cluster(_) | Action::Write(_) => return,
    };
    // Zero would select the default.
    *wait_ms = (wait_time(*wait_ms).saturating_sub(waited).as_millis() as u64).max(1);
}

/// Returns the timeout for a response. For blocking queries, it includes their duration and a
/// jitter of a sixteenth.
#[must_use]
pub fn time_limit(request: &Request) -> Duration {
    let blocking = |wait_ms| {
        let wait = wait_time(wait_ms);
        wait + wait / 16 + limits::BLOCKING_CALL_EXTRA
    };
    match &request.action {
        Action::Read(options, _) if options.min_index > 0 => blocking(options.wait_ms),
        Action::Cluster(Cluster::Subscribe(poll)) if poll.waits => blocking(0),
        Action::Cluster(Cluster::Migration(request)) => match &**request {
            MigrationRequest::Forward(it) if it.min_index > 0 => blocking(it.wait_ms),
            MigrationRequest::Switch { .. } => WAIT_MAX,
            _ => limits::CALL_TIMEOUT,
        },
        _ => limits::CALL_TIMEOUT,
    }
}

/// Returns whether an encoded call must not be repeated once it has started.
pub(crate) fn is_write(method: u8, payload: &[u8]) -> bool {
    Method::from_byte(method).is_some_and(|method| match method {
        Method::Request
        | Method::Forwarded
        | Method::Relayed
        | Method::Across
        | Method::ToPrimary => decode_bounded(payload).is_ok_and(|request| !is_read(&request)),
        Method::Offer | Method::Pull | Method::Push => true,
        Method::Ping
        | Method::AutoConfig
        | Method::Append
        | Method::Vote
        | Method::PreVote
        | Method::TransferLeader
        | Method::SnapshotPiece
        | Method::Status => false,
    })
}

/// Returns whether a request is a read, which can be retried if the response was lost.
#[must_use]
pub fn is_read(request: &Request) -> bool {
    request.action.describe().can_repeat
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_not_repeated_whichever_way_it_arrives() {
        let action = Action::Write(server::request::Write::Txn(Vec::new()));
        let payload =
            encode(&Request { datacenter: String::new(), token: model::Token::default(), action });
        for method in [Method::Request, Method::Forwarded, Method::Relayed, Method::Across] {
            assert!(is_write(method as u8, &payload), "{method:?}");
        }
    }

    #[test]
    fn the_token_is_read_from_an_incomplete_request() {
        let action =
            Action::Write(server::request::Write::RegisterAll(vec![Default::default(); 100]));
        let payload = encode(&Request {
            datacenter: "dc2".to_owned(),
            token: model::Token::new("secret"),
            action,
        });
        assert_eq!(leading_field(&payload[..40], "token"), Some(model::Token::new("secret")));
        assert_eq!(leading_field(&payload, "datacenter"), Some("dc2".to_owned()));
        for length in 0..20 {
            assert_eq!(leading_field::<model::Token>(&payload[..length], "token"), None);
        }
    }

    #[test]
    fn an_error_keeps_its_reason_whatever_its_message_is() {
        let reworded =
            RequestError { message: "other words".to_owned(), ..server::acl::not_found() };
        for error in [
            reworded,
            RequestError::new(ErrorKind::Denied, "ACL not found"),
            RequestError::failed("No cluster leader"),
            RequestError::not_registered("service", "web"),
        ] {
            assert_eq!(decode::<RequestError>(&encode(&error)).unwrap(), error);
        }
    }

    #[test]
    fn a_newer_reason_is_accepted() {
        let fields =
            BTreeMap::from([("kind", "Denied"), ("message", "ACL not found"), ("reason", "new")]);
        let error: RequestError = decode(&encode(&fields)).unwrap();
        assert_eq!(error.reason, model::ErrorReason::Other);
    }

    #[test]
    fn a_denial_of_consul_keeps_its_missing_permission() {
        let text = "Permission denied: token with AccessorID 'a' lacks permission 'key:read'";
        let message = format!("rpc error making call: {text} on \"k\"");
        let denial = RequestError::foreign(ErrorKind::Denied, message);
        let missing = decode::<RequestError>(&encode(&denial)).unwrap().missing_permission.unwrap();
        assert_eq!([missing.accessor, missing.permission], ["a", "key:read"]);
    }

    #[test]
    fn a_newer_request_differs_from_a_damaged_one() {
        assert!(decode::<Cluster>(&encode(&"New")).unwrap_err().is_unknown_variant());
        assert!(!decode::<Cluster>(&[]).unwrap_err().is_unknown_variant());
    }
}
