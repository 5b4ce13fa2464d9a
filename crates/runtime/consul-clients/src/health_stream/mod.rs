//! The gRPC method `Subscribe`, with which an agent keeps its own copy of a service's health.
//!
//! An agent that returns always gets all instances again.

mod events;
mod known;

use std::io;
use std::sync::Arc;

use backend::instances::InstanceReader;
use backend::pipeline::{Lifetime, Outcome, Work};
use budget::limits::REQUEST_BYTES_MAX;
use budget::meter::Endpoint;
use budget::{Account, Class, Reservation};
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use model::{NodeName, TextMap, Token};
use rpc::limits::HANDSHAKE_TIMEOUT;
use rpc::wire::Wire;
use server::operation;
use server::request::{Consistency, ErrorKind, ReadOptions, RequestError};
use telemetry::audit::AuditedObject;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;
use xds_server::grpc::{self, Limited, Requests, Responses, exhausted};
use xds_server::inbox::Inbox;

use self::events::Event;
use self::known::Known;
use crate::limits::{SUBSCRIPTION_BYTES, SUBSCRIPTIONS_MAX};
use crate::unknown::WithUnknown;
use crate::{Agent, errors};

const PATH: &str = "/subscribe.StateChangeSubscription/Subscribe";

/// Topics for the instances of a service, and for its endpoints in the mesh.
const HEALTH: i32 = 1;
const MESH_HEALTH: i32 = 2;

#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
struct Subscription {
    #[prost(int32, tag = "1")]
    topic: i32,
    /// Service, from agents before Consul 1.13.
    #[prost(string, tag = "2")]
    service: String,
    #[prost(string, tag = "3")]
    token: String,
    /// Index of the agent's copy; 0 if it has none.
    #[prost(uint64, tag = "4")]
    index: u64,
    #[prost(string, tag = "5")]
    datacenter: String,
    #[prost(message, optional, tag = "10")]
    subject: Option<WithUnknown<Subject, 4>>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Subject {
    #[prost(string, tag = "1")]
    service: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(string, tag = "3")]
    partition: String,
    #[prost(string, tag = "4")]
    peer: String,
}

impl Limited for WithUnknown<Subscription, 10> {
    const BYTES_MAX: usize = REQUEST_BYTES_MAX / 8;
    const FIELDS_MAX: usize = 32;
}

/// Serves the streams of a connection until it ends.
pub async fn serve(agent: &Arc<Agent>, Wire { reader, writer }: Wire) -> io::Result<()> {
    use xds::limits::{HEADER_BYTES_MAX, QUEUED_STREAM_BYTES};
    let account = agent.account(&Token::default());
    let guard = http2_guard::Guard {
        head_bytes_max: HEADER_BYTES_MAX as usize,
        memory: account.open(Class::Request),
        is_escaped: |_| false,
        // The inbox of its stream takes each frame at once.
        admit_data: Box::new(|| true),
    };
    let queued = account.open(Class::Request);
    let admit_queued = move |streams| queued.resize(streams * QUEUED_STREAM_BYTES).is_ok();
    let stream = guard.wrap(tokio::io::join(reader, writer), &[], Box::new(admit_queued));
    let mut builder = h2::server::Builder::new();
    builder.max_concurrent_streams(SUBSCRIPTIONS_MAX).max_header_list_size(HEADER_BYTES_MAX);
    let mut connection =
        timeout(HANDSHAKE_TIMEOUT, builder.handshake(stream)).await?.map_err(io::Error::other)?;
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            accepted = connection.accept() => {
                let Some((request, respond)) = accepted.transpose().map_err(io::Error::other)? else { return Ok(()) };
                match account.try_reserve(Class::Request, SUBSCRIPTION_BYTES) {
                    Ok(_) if request.uri().path() != PATH => {
                        let refusal = agent.refuse_method(request.uri().path());
                        grpc::refuse(respond, Status::unimplemented(errors::text(&refusal)));
                    }
                    Ok(memory) => drop(streams.spawn(subscribe(Arc::clone(agent), request.into_body(), respond, memory))),
                    Err(error) => grpc::refuse(respond, exhausted(error)),
                }
            }
            // Ended tasks hold their memory until they are joined.
            Some(_) = streams.join_next() => {}
            // The agent then connects to another server.
            () = agent.draining.cancelled() => return Ok(()),
        }
    }
}

async fn subscribe(
    agent: Arc<Agent>,
    body: RecvStream,
    respond: SendResponse<Bytes>,
    memory: Reservation,
) {
    let wanted = match Box::pin(read_request(&agent, body)).await {
        Ok(wanted) => wanted,
        Err(status) => return grpc::refuse(respond, status),
    };
    let Some(mut responses) = grpc::accept(respond) else { return };
    let token = Token::new(&wanted.token);
    let account = agent.account(&token);
    drop(memory);
    let audit = agent.audit(PATH, &token).await;
    let observation =
        agent.observe(&account, &Work::new(Endpoint("gRPC", PATH), Lifetime::Stream), audit);
    let reader = wanted.reader(&agent, token);
    let mut stream = Stream { reader, account: &account, has_copy: wanted.index > 0 };
    let ended = observation
        .run(agent.request_context(), std::pin::pin!(stream.follow(&mut responses)))
        .await;
    let error = if let Err(End::Failed(error)) = &ended { Some(error) } else { None };
    observation
        .end(Outcome::of(error), &[AuditedObject::new("service", "get", wanted.service(), "")]);
    let status = match ended {
        Ok(()) => return,
        Err(End::Failed(error)) if error.kind == ErrorKind::Denied => {
            // After any other status, the agent would keep answering from its copy.
            if stream.has_copy { restart() } else { Status::unknown(errors::text(&error)) }
        }
        Err(End::Failed(error)) if error.kind == ErrorKind::Busy => {
            Status::resource_exhausted(errors::text(&error))
        }
        Err(End::Failed(error)) => Status::unknown(errors::text(&error)),
        Err(End::Status(status)) => status,
    };
    responses.end(&status);
}

/// Returns the status that makes an agent drop its copy and subscribe again.
fn restart() -> Status {
    Status::aborted("the permissions or the data were replaced")
}

async fn read_request(agent: &Agent, body: RecvStream) -> Result<Subscription, Status> {
    let account = agent.account(&Token::default());
    let for_inbox = account.clone();
    let mut requests = Requests::new(Inbox::open(body, move || for_inbox.clone()), &account);
    let request = timeout(HANDSHAKE_TIMEOUT, requests.next()).await.unwrap_or(Ok(None))?;
    let WithUnknown::<Subscription, 10> { message: request, unknown } =
        request.ok_or_else(|| Status::invalid_argument("the call has no complete request"))?;
    agent.report_unknown(PATH, &unknown);
    request.subject.iter().for_each(|it| agent.report_unknown(PATH, &it.unknown));
    if ![HEALTH, MESH_HEALTH].contains(&request.topic) {
        let refusal = agent.refuse_method(&format!("the topic {} of Subscribe", request.topic));
        return Err(Status::unimplemented(errors::text(&refusal)));
    }
    let is_default = |it: &Subject| {
        [&it.namespace, &it.partition].iter().all(|name| backend::is_default_tenancy(name))
    };
    if !request.subject.as_deref().is_none_or(is_default) {
        return Err(Status::invalid_argument(
            "namespaces and partitions are a Consul Enterprise feature",
        ));
    }
    if request.service().is_empty() {
        return Err(Status::invalid_argument("the request names no service"));
    }
    Ok(request)
}

impl Subscription {
    fn service(&self) -> &str {
        self.subject.as_ref().map_or(&self.service, |subject| &subject.service)
    }

    fn reader(&self, agent: &Agent, token: Token) -> InstanceReader {
        let service = self.service().into();
        let query = if self.topic == HEALTH {
            operation::service_health(
                service,
                Vec::new(),
                false,
                NodeName::default(),
                TextMap::new(),
            )
        } else {
            operation::mesh_health(service, false)
        };
        let peer = self.subject.as_ref().map(|it| &it.peer).filter(|it| !it.is_empty());
        InstanceReader {
            backend: agent.context.backend.clone(),
            datacenter: self.datacenter.clone(),
            token,
            options: ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() },
            query: if let Some(peer) = peer { query.imported(peer) } else { query },
        }
    }
}

/// Reason why a stream ends.
enum End {
    Failed(RequestError),
    Status(Status),
}

impl From<RequestError> for End {
    fn from(error: RequestError) -> Self {
        Self::Failed(error)
    }
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

struct Stream<'a> {
    reader: InstanceReader,
    account: &'a Account,
    /// True if the agent has instances from this stream or an earlier one.
    has_copy: bool,
}

impl Stream<'_> {
    /// Sends events until the agent cancels the stream.
    async fn follow(&mut self, responses: &mut Responses) -> Result<(), End> {
        let memory = self.account.open(Class::Stream);
        let count =
            |known: &Known| memory.resize(SUBSCRIPTION_BYTES + known.bytes()).map_err(exhausted);
        let mut known = Known::default();
        count(&known)?;
        let (mut index, update) = self.reader.next(&known.view, 0).await?;
        let all = known.apply(index, update)?;
        count(&known)?;
        if self.has_copy {
            responses
                .send(&Event { index, replaces_copy: true, ..Event::default() }, self.account)?;
        }
        self.has_copy = true;
        for batch in events::batches(index, all) {
            responses.send(&batch, self.account)?;
        }
        responses.send(&Event { index, ends_copy: true, ..Event::default() }, self.account)?;
        loop {
            let (next, update) = tokio::select! {
                read = self.reader.next(&known.view, index) => read?,
                () = responses.canceled() => return Ok(()),
            };
            let mut batches = events::batches(next, known.apply(next, update)?);
            // An agent only wakes its queries for a higher index, and shows each batch at once.
            match (batches.next(), batches.next()) {
                (None, _) if next >= index => {}
                (Some(batch), None) if next > index => responses.send(&batch, self.account)?,
                _ => return Err(restart().into()),
            }
            count(&known)?;
            index = next;
        }
    }
}
