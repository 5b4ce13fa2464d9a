//! Admission of HTTP requests: their sizes for the [`pipeline`](backend::pipeline), and the memory of
//! their connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::HttpBody as _;
use backend::acl_resolver::AclResolver;
use backend::pipeline::{Admission, Decoding, Lifetime, Work};
use budget::limits::{REQUEST_BYTES_MAX, REQUEST_OVERHEAD_BYTES};
use budget::{Account, Class, Flow, Reservation, Source, WriteGuard, meter};
use http::request::Parts;
use http::{Method, Version};
use model::Token;
use parking_lot::Mutex;
use server::request::Priority;

use crate::budgets::{decoded_bytes, waiting_bytes};
use crate::extract::Call;
use crate::limits::{IDENTIFY_DELAY, IDENTIFY_PART};
use crate::reply::Failure;
use crate::routes::Endpoint;

/// Memory of a TCP connection. It counts for its address until a request identifies the caller.
pub(crate) struct ConnectionMemory {
    pub reservation: Reservation,
    /// True if the connection came to the HTTPS port.
    pub has_tls: bool,
    is_assigned: AtomicBool,
    /// Last valid token on this connection, with its flow.
    last_caller: Mutex<Option<(Token, Flow)>>,
}

impl ConnectionMemory {
    pub fn new(reservation: Reservation, has_tls: bool) -> Arc<Self> {
        Arc::new(Self {
            reservation,
            has_tls,
            is_assigned: AtomicBool::new(false),
            last_caller: Mutex::new(None),
        })
    }

    /// Counts the connection of a request for its first verified caller. After the watch of a lock,
    /// the connection is shed last.
    fn assign(connection: Option<&Self>, watches_lock: bool, flow: impl FnOnce() -> Flow) {
        let Some(this) = connection else { return };
        if watches_lock || !this.is_assigned.load(Ordering::Relaxed) {
            let flow = flow();
            let class = if watches_lock { Class::LockWatch } else { Class::Connection };
            if flow.is_verified() && this.reservation.reassign(&flow, class) {
                this.is_assigned.store(true, Ordering::Relaxed);
            }
        }
    }
}

/// Memory of a request that is not a blocking `GET`.
#[derive(Default)]
pub(crate) struct RequestMemory {
    /// The head, and a small body with its decoded form.
    request: Admission,
    large_body: Reservation,
    write: Option<WriteGuard>,
}

/// Returns the flow under which the meter counts a request. A connection resolves its token only
/// once for this, so the result must never decide about access or admission.
pub(crate) fn metered_flow(call: &Call<'_>) -> Flow {
    let Some(connection) = call.connection.filter(|_| call.state.acl_resolver.is_enabled()) else {
        return call.account().flow().clone();
    };
    let token = call.token();
    if let Some((known, flow)) = &*connection.last_caller.lock()
        && *known == token
    {
        return flow.clone();
    }
    let flow = call.account().flow().clone();
    if flow.is_verified() {
        *connection.last_caller.lock() = Some((token, flow.clone()));
    }
    flow
}

/// Describes a request by its head.
pub(crate) fn work(call: &Call<'_>, endpoint: &'static Endpoint, head: &Parts) -> Work {
    let blocks = head.method == Method::GET
        && ["index", "hash"].iter().any(|name| !matches!(call.query.text(name), "" | "0"));
    Work {
        endpoint: meter::Endpoint(endpoint.method.as_str(), call.pattern.path),
        priority: if call.is_system { Priority::System } else { Priority::Normal },
        lifetime: Lifetime::of_call(blocks),
    }
}

/// Admitted blocking query.
pub(crate) struct Watch<'a> {
    memory: Reservation,
    connection: Option<&'a ConnectionMemory>,
    /// Set if this agent has not verified the token.
    unverified: Option<(&'a AclResolver, Token, Source)>,
}

/// Admits a request, or fails with 429. The caller must await [`shed`] with the result.
pub(crate) async fn admit<'a>(
    call: &mut Call<'a>,
    work: &Work,
    head: &Parts,
) -> Result<Option<Watch<'a>>, Failure> {
    let connection = call.connection;
    let is_read = head.method == Method::GET;
    let is_system = call.is_system;
    let body = call.small_body_bytes();
    let blocks = work.lifetime == Lifetime::Blocking;
    if is_read && !blocks && body == 0 && head.version != Version::HTTP_2 {
        // A client agent forwards reads without resolving their tokens. The connection would then
        // count toward the cap on unverified callers, although it has a valid token.
        if !is_system && connection.is_some_and(|it| !it.is_assigned.load(Ordering::Relaxed)) {
            drop(call.identified_account().await);
        }
        // The memory of the connection covers one such request.
        ConnectionMemory::assign(connection, false, || call.account().flow().clone());
        return Ok(None);
    }
    let account = call.identified_account().await;
    ConnectionMemory::assign(connection, is_system && blocks, || account.flow().clone());
    if !is_read && account.flow().is_verified() {
        call.memory.write = connection.map(|it| it.reservation.protect_write());
    }
    let bytes = call.head_bytes + body + if blocks { waiting_bytes(head) } else { 0 };
    let admission = Admission::new(&account, work, Decoding::unneeded(bytes)).await;
    let admission = admission.map_err(|it| Failure::from(it).closing())?;
    if !blocks {
        call.memory.request = admission;
        return Ok(None);
    }
    let resolver = &call.state.acl_resolver;
    let unverified =
        (!account.flow().is_verified()).then(|| (resolver, call.token(), call.source()));
    Ok(Some(Watch { memory: admission.memory, connection, unverified }))
}

/// Waits until a blocking query is shed. Never returns for other requests.
pub(crate) async fn shed(watch: Option<&Watch<'_>>, work: &Work) -> Failure {
    let Some(Watch { memory, connection, unverified }) = watch else {
        return std::future::pending().await;
    };
    // Unverified queries are shed first, so a lasting one is worth a request to the servers.
    let identify = async {
        if let Some((resolver, token, source)) = unverified {
            tokio::time::sleep(IDENTIFY_DELAY).await;
            Box::pin(resolver.identify(token)).await;
            let account = resolver.account(token, *source);
            memory.reassign(account.flow(), work.class(account.flow()));
            let watches_lock = work.priority == Priority::System;
            ConnectionMemory::assign(*connection, watches_lock, || account.flow().clone());
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        error = memory.shed() => Failure::from(error).closing(),
        never = identify => never,
    }
}

impl Call<'_> {
    pub(crate) fn source(&self) -> Source {
        Source::direct(self.client)
    }

    /// Returns the account of the caller, as far as this agent knows its token.
    pub(crate) fn account(&self) -> Account {
        self.state.acl_resolver.account(&self.token(), self.source())
    }

    /// Like [`Self::account`], but a busy agent first asks the servers about an unknown token.
    async fn identified_account(&self) -> Account {
        let account = self.account();
        let is_idle = || {
            let usage = account.controller().usage();
            usage.by_class.iter().sum::<usize>() < usage.limit / IDENTIFY_PART
        };
        if account.flow().is_verified() || is_idle() {
            return account;
        }
        Box::pin(self.state.acl_resolver.identify(&self.token())).await;
        self.account()
    }

    /// Returns the size of the body, up to the size from which [`Self::admit_large_body`] counts
    /// it.
    fn small_body_bytes(&self) -> usize {
        if self.body.lock().is_end_stream() {
            return 0;
        }
        let length = self.headers.get(http::header::CONTENT_LENGTH);
        let length = length.and_then(|it| it.to_str().ok()?.parse::<usize>().ok());
        length.unwrap_or(usize::MAX).min(REQUEST_BYTES_MAX)
    }

    /// Reserves the memory of a stream, with `bytes` in addition to its head, or fails with 429.
    pub(crate) async fn admit_stream(
        &self,
        bytes: usize,
    ) -> Result<(Reservation, Account), Failure> {
        // A stream keeps its account, and can grow far beyond the cap for unverified callers.
        Box::pin(self.state.acl_resolver.identify(&self.token())).await;
        let account = self.account();
        let bytes = REQUEST_OVERHEAD_BYTES + self.head_bytes + bytes;
        Ok((account.reserve(Class::Stream, bytes).await?, account))
    }

    /// Waits for the memory to receive a large body, or fails with 429.
    pub(crate) async fn admit_large_body(&mut self, bytes: usize) -> Result<(), Failure> {
        let reserved = self.account().reserve(Class::Request, bytes).await;
        self.memory.large_body = reserved.map_err(|error| Failure::from(error).closing())?;
        Ok(())
    }

    /// Waits until the received body may be decoded, or fails with 429.
    pub(crate) async fn admit_decoding(&mut self) -> Result<(), Failure> {
        let bytes = decoded_bytes(&self.forwarding.body);
        if self.blocking().is_ok_and(|(index, _)| index > 0) {
            // Others wait for a permit, so a blocking query must not keep one.
            self.memory.request.memory = Box::pin(self.admit_stream(bytes)).await?.0;
            return Ok(());
        }
        let mut admission = std::mem::take(&mut self.memory.request);
        let added = admission.add_body(|| self.account(), self.head_bytes, bytes).await;
        self.memory.request = admission;
        Ok(added?)
    }
}
