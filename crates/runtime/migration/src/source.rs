//! Requests to the HTTP API of Consul's servers. They go to one server, and to the next one if it
//! fails.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use budget::limits::MESSAGE_FREE_BYTES;
use budget::{Account, FairQueue, Overloaded, Queue, SizeLimits};
use bytes::Bytes;
use client::fetch::encoded;
use client::progress::stall_timeout;
use client::tls::TlsSettings;
use client::{AddressError, Client, Error, Method, Receiving, Reply};
use model::{ANONYMOUS_SECRET, Token};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use server::request::migration::{Forwarded, is_forwarded};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{Instant, sleep};
use tokio_util::io::{StreamReader, SyncIoBridge};

use crate::facts::{AgentSelf, Protection};
use crate::limits;

/// Header of all requests to the source. An agent of Concord does not forward such a request again.
pub const LOOP_HEADER: &str = "x-concord-migration";

/// Error for a server that was given up during a request.
#[derive(Debug, thiserror::Error)]
#[error("a server of Consul has stopped responding, or its leader has changed")]
pub struct Stalled;

/// Reason why the state of Consul cannot be copied. No message contains a token.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The request failed.
    #[error("cannot read from Consul: {0}")]
    Request(Error),
    /// The server was given up.
    #[error(transparent)]
    Stalled(#[from] Stalled),
    /// The token is missing or too weak.
    #[error("Consul refuses the token ({0}): it must be a management token")]
    Denied(String),
    /// The address does not belong to a Consul server.
    #[error("the address belongs to {0}: use the addresses of Consul's servers")]
    NoServer(&'static str),
    /// A harmless write got this status and text.
    #[error("a test write got the status {0}: {1}")]
    Probe(u16, String),
    /// A setting of Consul is missing on this server.
    #[error("the data of Consul needs this setting on the new servers: {0}")]
    Setting(String),
    /// The snapshot cannot be converted.
    #[error("cannot use the snapshot of Consul: {0}")]
    Snapshot(String),
    /// The data exceeds this size in memory, in bytes.
    #[error(
        "the data of Consul needs more than the {0} bytes that fit into limits.state_max_bytes and \
         a fifth of the memory: raise both on all servers"
    )]
    TooLarge(u64),
}

impl SourceError {
    /// Returns whether Consul has made a snapshot, whose contents were refused.
    #[must_use]
    pub fn is_about_data(&self) -> bool {
        matches!(self, Self::Snapshot(_) | Self::TooLarge(_))
    }
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        match error {
            Error::Status { status: 403, body, .. } => Self::Denied(body.trim().to_owned()),
            other => Self::Request(other),
        }
    }
}

/// Failure of a forwarded request.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// The request is invalid, and was not sent.
    #[error("this request cannot be forwarded to Consul")]
    Invalid,
    /// No server of Consul was reached, and nothing was changed.
    #[error("no server of Consul is reachable: {0}")]
    Unreachable(Error),
    /// The server was given up.
    #[error("{0}; the outcome of the request is unknown")]
    Stalled(#[from] Stalled),
    /// The response was lost.
    #[error("Consul did not respond: {0}; the outcome of the request is unknown")]
    Lost(Error),
    /// The response did not arrive in time.
    #[error("Consul did not respond in time; the outcome of the request is unknown")]
    TimedOut,
    /// Consul has handled the request, but its response exceeds this size, in bytes.
    #[error(
        "the response of Consul exceeds the limit of {0} bytes: ask for less, or add memory to the servers"
    )]
    TooLarge(usize),
    /// Consul has handled the request, but there is no memory for its response.
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
}

/// Servers of the Consul cluster whose state is copied.
pub struct Source {
    /// Clients without a token, one for each address. There is at least one.
    pub(crate) servers: Vec<Client>,
    /// Number of failovers, which selects the server.
    failovers: AtomicUsize,
    /// Notified when pending requests should be given up.
    stalled: Notify,
    token: Token,
    pub(crate) protection: Protection,
    watches: Semaphore,
    polls: Semaphore,
    requests: FairQueue,
}

impl Source {
    /// Returns the source of a configuration; `None` if it has none.
    ///
    /// # Errors
    /// Returns an error if an address or a TLS file is invalid.
    pub fn of(config: &config::Config) -> Result<Option<Self>, AddressError> {
        let Some(config::MigrationSource {
            addresses,
            token,
            ca_file,
            cert_file,
            key_file,
            tls_server_name,
        }) = config.migration.clone()
        else {
            return Ok(None);
        };
        let tls = TlsSettings {
            ca_file,
            cert_file,
            key_file,
            server_name: tls_server_name,
            ..TlsSettings::default()
        };
        let connect = |address: &String| {
            Client::with_tls(address, &tls)?
                .with_unchecked_additions()
                .with_stall_timeout(limits::REQUEST_TIMEOUT)
                .with_header(LOOP_HEADER, "1")
        };
        Ok(Some(Self {
            servers: addresses.iter().map(connect).collect::<Result<_, _>>()?,
            failovers: AtomicUsize::new(0),
            stalled: Notify::new(),
            token,
            protection: Protection::of(config),
            watches: Semaphore::new(limits::WATCHES_MAX),
            polls: Semaphore::new(limits::POLLS_MAX),
            requests: FairQueue::new(limits::REQUESTS_MAX),
        }))
    }

    /// Checks the selected server regularly. Pending requests are given up if it has stalled, or if
    /// it has a new leader, because they may be waiting for the old one. Never returns.
    pub async fn watch_server(&self) {
        // Giving up early only helps if another server can take over.
        let timeout =
            if self.servers.len() > 1 { limits::PROBE_TIMEOUT } else { limits::REQUEST_TIMEOUT };
        let mut leader = None;
        loop {
            let number = self.failovers.load(Ordering::Relaxed);
            let server = self.servers[number % self.servers.len()].clone().with_timeout(timeout);
            let has_stalled = match server.leader().await {
                Ok(current) => {
                    !current.is_empty()
                        && leader.replace(current.clone()).is_some_and(|old| old != current)
                }
                Err(Error::TimedOut { .. }) => {
                    self.failovers.fetch_max(number + 1, Ordering::Relaxed) == number
                }
                Err(_) => false,
            };
            if has_stalled {
                self.stalled.notify_waiters();
            }
            sleep(limits::PROBE_INTERVAL).await;
        }
    }

    /// Runs `attempt` with one server after the other while it fails and `may_repeat` permits that.
    async fn with_failover<T, E: From<Stalled>, F: Future<Output = Result<T, E>>>(
        &self,
        attempt: impl Fn(Client) -> F,
        may_repeat: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        let first = self.failovers.load(Ordering::Relaxed);
        let mut number = first;
        loop {
            let result = tokio::select! {
                result = attempt(self.servers[number % self.servers.len()].clone()) => result,
                () = self.stalled.notified() => Err(Stalled.into()),
            };
            let error = match result {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            number += 1;
            self.failovers.fetch_max(number, Ordering::Relaxed);
            if number == first + self.servers.len() || !may_repeat(&error) {
                return Err(error);
            }
        }
    }

    /// Returns the current state of Consul, converted and verified. `size_max` limits its size in
    /// memory.
    ///
    /// # Errors
    /// See [`SourceError`].
    pub async fn snapshot(&self, size_max: u64) -> Result<archive::Opened, SourceError> {
        let download = |server: Client| async move {
            let server = self.authorized(server)?;
            let agent = describe(&server).await?;
            if !agent.config.server {
                return Err(SourceError::NoServer("a client agent"));
            }
            match self.protection.lacks(&agent.protection()) {
                Some(setting) => Err(SourceError::Setting(setting)),
                None => download(&server, size_max).await,
            }
        };
        self.with_failover(download, |error| !error.is_about_data()).await
    }

    /// Returns the index of the last change of a key or a session.
    ///
    /// # Errors
    /// See [`SourceError`].
    pub async fn last_write(&self) -> Result<u64, SourceError> {
        let ask = |server: Client| async move {
            let server = self.authorized(server)?;
            let mut last = 0;
            // The response for a missing key has the index of all keys.
            for path in
                ["/v1/kv/concord-migration/no-such-key?consistent", "/v1/session/list?consistent"]
            {
                let reply = server.send(Method::Get, path, Bytes::new()).await?;
                last = last.max(index_of(&if reply.status == 404 { reply } else { reply.ok()? }));
            }
            Ok(last)
        };
        self.with_failover(ask, |_| true).await
    }

    pub(crate) fn authorized(&self, server: Client) -> Result<Client, SourceError> {
        server.with_token(&self.token).map_err(|error| SourceError::Denied(error.to_string()))
    }

    /// Sends the request of a client with its token, and returns Consul's response with any status.
    ///
    /// # Errors
    /// See [`ForwardError`].
    pub async fn forward(
        &self,
        account: &Account,
        token: &Token,
        request: &Forwarded,
    ) -> Result<Reply, ForwardError> {
        // Without a token, Consul would use the default token of its server.
        let token =
            &if token.secret().is_empty() { Token::new(ANONYMOUS_SECRET) } else { token.clone() };
        if request.min_index == 0 || !request.is_read() {
            let _slot = self.requests.acquire(account.flow(), 1).await;
            return self.send(account, token, request, None).await;
        }
        let end = Instant::now() + server::blocking::wait_time(request.wait_ms, 0);
        loop {
            let remaining = end.saturating_duration_since(Instant::now());
            if let Ok(_permit) = self.watches.try_acquire() {
                return self.send(account, token, request, Some(remaining)).await;
            }
            let reply = {
                let _permit = self.polls.acquire().await;
                self.send(account, token, request, None).await?
            };
            if remaining.is_zero()
                || !matches!(reply.status, 200 | 404)
                || index_of(&reply) > request.min_index
            {
                return Ok(reply);
            }
            sleep(limits::POLL_INTERVAL.mul_f64(1.0 + rand::random::<f64>()).min(remaining)).await;
        }
    }

    async fn send(
        &self,
        account: &Account,
        token: &Token,
        request: &Forwarded,
        wait: Option<Duration>,
    ) -> Result<Reply, ForwardError> {
        let method = match request.method.as_str() {
            "GET" => Method::Get,
            "PUT" => Method::Put,
            "POST" => Method::Post,
            "DELETE" => Method::Delete,
            _ => return Err(ForwardError::Invalid),
        };
        let target = &target(request, wait).ok_or(ForwardError::Invalid)?;
        if !token.fits_header() {
            let body = server::acl::not_found().message.into();
            return Ok(Reply { status: 403, headers: Default::default(), body });
        }
        let wait = wait.unwrap_or_default();
        let attempt = |server: Client| async move {
            let server = server.with_token(token).map_err(|_| ForwardError::Invalid)?;
            let exchange = async {
                receive(server.start(method, target, request.body.clone()).await?, account).await
            };
            match stall_timeout(limits::REQUEST_TIMEOUT + wait + wait / 16, Box::pin(exchange))
                .await
            {
                Ok(Ok(received)) => Ok(received),
                Ok(Err(error @ Error::Connect { .. })) => Err(ForwardError::Unreachable(error)),
                Ok(Err(error)) => Err(ForwardError::Lost(error)),
                Err(_) => Err(ForwardError::TimedOut),
            }
        };
        let may_repeat = |error: &ForwardError| {
            request.is_read() || matches!(error, ForwardError::Unreachable(_))
        };
        match self.with_failover(&attempt, may_repeat).await {
            // Consul closes a new connection that stays unused for five seconds.
            Err(ForwardError::Lost(_)) if request.is_read() => {
                self.with_failover(&attempt, may_repeat).await?
            }
            result => result?,
        }
    }
}

/// Reads a response into memory that is counted. The inner error is no fault of Consul's server.
async fn receive(
    mut response: Receiving<'_>,
    account: &Account,
) -> Result<Result<Reply, ForwardError>, Error> {
    let size_max = SizeLimits::get().response_bytes_max;
    let mut body = Vec::new();
    let mut permit = None;
    while let Some(chunk) = response.chunk().await? {
        let size = body.len() + chunk.len();
        if size > size_max {
            return Ok(Err(ForwardError::TooLarge(size_max)));
        }
        if size > MESSAGE_FREE_BYTES && permit.is_none() {
            // Consul does not announce the size.
            match account.enqueue_within(limits::MEMORY_WAIT, Queue::Imports, size_max).await {
                Ok(granted) => permit = Some(granted),
                Err(error) => return Ok(Err(error.into())),
            }
        }
        body.extend_from_slice(&chunk);
    }
    body.shrink_to_fit();
    let body = account.pin_response(body.into());
    Ok(body.map(|body| Reply { body, ..response.head }).map_err(ForwardError::from))
}

/// Returns the path with the query; `None` if the request must not reach Consul.
fn target(request: &Forwarded, wait: Option<Duration>) -> Option<String> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'?').add(b'#');
    let path = utf8_percent_encode(&request.path, ESCAPED).to_string();
    let given = request
        .query
        .iter()
        .filter(|(name, _)| !["token", "index", "wait"].contains(&name.as_str()));
    let mut pairs: Vec<String> =
        given.map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
    if let Some(wait) = wait {
        pairs.push(format!("index={}&wait={}ms", request.min_index, wait.as_millis().max(1)));
    }
    // A proxy in front of Consul may resolve it to an endpoint that is not forwarded.
    let decoded = path.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/");
    let is_relative = decoded.split('/').any(|segment| segment == "..");
    (is_forwarded(&path) && !is_relative)
        .then(|| if pairs.is_empty() { path } else { format!("{path}?{}", pairs.join("&")) })
}

fn index_of(reply: &Reply) -> u64 {
    reply.header("x-consul-index").parse().unwrap_or(u64::MAX)
}

/// Returns the description of an agent of Consul.
pub(crate) async fn describe(agent: &Client) -> Result<AgentSelf, SourceError> {
    let reply = agent.send(Method::Get, "/v1/agent/self", Bytes::new()).await?.ok()?;
    let agent: AgentSelf = serde_json::from_slice(&reply.body)
        .map_err(|_| SourceError::NoServer("another program"))?;
    if agent.is_concord() { Err(SourceError::NoServer("an agent of Concord")) } else { Ok(agent) }
}

/// Converts a new snapshot while it arrives. `size_max` limits its size in memory.
pub(crate) async fn download(
    agent: &Client,
    size_max: u64,
) -> Result<archive::Opened, SourceError> {
    let (chunks, mut arrived) = mpsc::channel::<Bytes>(1);
    let stream = futures::stream::poll_fn(move |context| {
        arrived.poll_recv(context).map(|chunk| chunk.map(std::io::Result::Ok))
    });
    let input = SyncIoBridge::new(StreamReader::new(stream));
    let memory_bytes = size_max.saturating_add(limits::SNAPSHOT_DECODING_BYTES);
    let within = state::ReadLimits { data_bytes: size_max, memory_bytes };
    let opened = tokio::task::spawn_blocking(move || archive::read_within(input, within));
    let receive = async move {
        let mut response =
            agent.start(Method::Get, "/v1/snapshot", Bytes::new()).await?.ok().await?;
        // The conversion stops reading at its first error.
        while let Some(chunk) = response.chunk().await?
            && chunks.send(chunk).await.is_ok()
        {}
        Ok::<(), SourceError>(())
    };
    stall_timeout(limits::SNAPSHOT_TIMEOUT, Box::pin(receive)).await.map_err(|_| Stalled)??;
    match opened.await.map_err(|error| SourceError::Snapshot(error.to_string()))? {
        Err(archive::ArchiveError::State(state::SnapshotError::TooLarge(max))) => {
            Err(SourceError::TooLarge(max))
        }
        opened => opened.map_err(|error| SourceError::Snapshot(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_cannot_choose_other_endpoints_or_add_parameters_through_the_path() {
        let request = |path: &str| Forwarded {
            path: path.to_owned(),
            query: vec![("token".into(), "secret".into()), ("filter".into(), "a&b".into())],
            min_index: 7,
            ..Forwarded::default()
        };
        let waiting = target(&request("/v1/kv/a?token=x y"), Some(Duration::from_secs(1)));
        assert_eq!(
            waiting.as_deref(),
            Some("/v1/kv/a%3Ftoken=x%20y?filter=a%26b&index=7&wait=1000ms")
        );
        for path in ["/v1/agent/leave", "/v1/kv/../agent/leave", "/v1/kv/%2E.%2fagent/leave"] {
            assert_eq!(target(&request(path), None), None);
        }
    }
}
