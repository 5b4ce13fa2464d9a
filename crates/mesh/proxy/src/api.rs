//! Access of a proxy to the HTTP API: through its agent, or through the servers while that agent
//! does not work.
//!
//! Probes decide, not the errors of requests: a blocking query cannot distinguish a quiet cluster
//! from an agent that hangs or is cut off.

use std::time::Duration;

use client::{Client, Error, Method, QueryOptions, QueryResponse, Reply};
use hyper::body::Bytes;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::limits::{PROBE_INTERVAL, PROBE_TIMEOUT, PROBES_TO_SWITCH};

/// Client for the requests of a proxy. Clones use the same source.
#[derive(Clone)]
pub struct Api {
    agent: Client,
    fallback: Option<(Client, watch::Receiver<Source>)>,
}

/// Receiver of the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Agent,
    Servers,
}

impl From<Client> for Api {
    fn from(agent: Client) -> Self {
        Self { agent, fallback: None }
    }
}

impl Api {
    /// Uses `servers` while they are ready and `agent` is not. Starts a task, which ends with the
    /// last clone.
    #[must_use]
    pub fn with_fallback(agent: Client, servers: Client) -> Self {
        Self::probing(agent, servers, PROBE_INTERVAL)
    }

    fn probing(agent: Client, servers: Client, interval: Duration) -> Self {
        let (sender, source) = watch::channel(Source::Agent);
        tokio::spawn(choose(agent.clone(), servers.clone(), sender, interval));
        Self { agent, fallback: Some((servers, source)) }
    }

    /// Returns a copy that sends the current value of a token with every request.
    pub(crate) fn with_shared_token(&self, token: &client::SharedToken) -> Self {
        let with_token = |client: &Client| client.clone().with_shared_token(token);
        let fallback = self.fallback.as_ref().map(|(it, source)| (with_token(it), source.clone()));
        Self { agent: with_token(&self.agent), fallback }
    }

    /// Returns whether requests go to the servers, because the agent does not work.
    #[must_use]
    pub fn bypasses_agent(&self) -> bool {
        self.fallback.as_ref().is_some_and(|(_, source)| *source.borrow() == Source::Servers)
    }

    /// Runs a request with the current source. Cancels it and returns `None` if the source changes.
    pub async fn attempt<'a, F: Future>(
        &'a self,
        request: impl FnOnce(&'a Client) -> F,
    ) -> Option<F::Output> {
        let Some((servers, source)) = &self.fallback else {
            return Some(request(&self.agent).await);
        };
        let mut source = source.clone();
        let client = match *source.borrow_and_update() {
            Source::Agent => &self.agent,
            Source::Servers => servers,
        };
        tokio::select! {
            response = request(client) => Some(response),
            Ok(()) = source.changed() => None,
        }
    }

    /// Runs a request, and repeats it if the source changes first.
    pub(crate) async fn run<'a, F: Future>(
        &'a self,
        request: impl Fn(&'a Client) -> F,
    ) -> F::Output {
        loop {
            if let Some(response) = self.attempt(&request).await {
                return response;
            }
        }
    }

    /// Reads a resource like [`Client::read_text`].
    ///
    /// # Errors
    /// Returns the error of the current source.
    pub async fn read_text(
        &self,
        path: &str,
        name: &str,
        pairs: &[(&str, &str)],
        options: &QueryOptions,
    ) -> Result<QueryResponse<Bytes>, Error> {
        self.run(|client| Box::pin(client.read_text(path, name, pairs, options))).await
    }

    /// Sends a request like [`Client::send`]. It must be safe to repeat.
    ///
    /// # Errors
    /// Returns the error of the current source.
    pub async fn send(&self, method: Method, path: &str, body: String) -> Result<Reply, Error> {
        self.run(|client| Box::pin(client.send(method, path, body.clone()))).await
    }
}

/// Keeps the source current until nothing uses it. If neither is ready, it stays.
async fn choose(agent: Client, servers: Client, source: watch::Sender<Source>, interval: Duration) {
    // Probes in a row that favor the other source.
    let mut streak = 0;
    while !source.is_closed() {
        let current = *source.borrow();
        let failure = probe(&agent).await.err();
        let wanted = if failure.is_some() { Source::Servers } else { Source::Agent };
        streak = if wanted == current { 0 } else { PROBES_TO_SWITCH.min(streak + 1) };
        if streak == PROBES_TO_SWITCH && may_switch(failure, &servers).await {
            source.send_replace(wanted);
            streak = 0;
        }
        sleep(interval).await;
    }
}

/// Returns whether the other source is ready, and logs the outcome. `failure` is the agent's.
async fn may_switch(failure: Option<String>, servers: &Client) -> bool {
    let Some(agent_error) = failure else {
        tracing::info!(target: "agent::proxy", "using the agent again");
        return true;
    };
    if let Err(server_error) = probe(servers).await {
        tracing::warn!(target: "agent::proxy", agent_error, server_error, "neither the agent nor the servers are ready");
        return false;
    }
    tracing::warn!(target: "agent::proxy", agent_error, "the agent is not ready, using the servers");
    true
}

/// Returns the reason why an agent cannot answer reads. One that only limits this caller is ready,
/// so that its load does not move to the servers.
async fn probe(client: &Client) -> Result<(), String> {
    let request = Box::pin(client.send(Method::Get, "/v1/agent/ready?stale", ""));
    match timeout(PROBE_TIMEOUT, request).await {
        Ok(Ok(reply)) if reply.status < 500 => Ok(()),
        Ok(Ok(reply)) => Err(reply.text()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("no response".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http_body_util::Full;
    use hyper::server::conn::http1::Builder;
    use hyper::{Request, Response};
    use hyper_util::rt::TokioIo;
    use parking_lot::Mutex;
    use tokio::net::TcpListener;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(1);

    /// Agent that answers `/NAME` with the caller's token, and blocks other reads.
    struct FakeAgent {
        /// Status of probes; `None` breaks their connections.
        status: Mutex<Option<u16>>,
        probes: watch::Sender<u32>,
        path: &'static str,
        client: Client,
    }

    impl FakeAgent {
        async fn start(path: &'static str) -> Arc<Self> {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let client = Client::new(&listener.local_addr().unwrap().to_string()).unwrap();
            let probes = watch::Sender::default();
            let agent = Arc::new(Self { status: Mutex::new(Some(200)), probes, path, client });
            let shared = Arc::clone(&agent);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let agent = Arc::clone(&shared);
                    let service =
                        hyper::service::service_fn(move |it| Arc::clone(&agent).reply(it));
                    tokio::spawn(Builder::new().serve_connection(TokioIo::new(stream), service));
                }
            });
            agent
        }

        async fn reply(
            self: Arc<Self>,
            request: Request<hyper::body::Incoming>,
        ) -> std::io::Result<Response<Full<Bytes>>> {
            if request.uri().path() == self.path {
                return Ok(Response::new(
                    request.headers()["x-consul-token"].as_bytes().to_vec().into(),
                ));
            }
            if request.uri().path() != "/v1/agent/ready" {
                return std::future::pending().await;
            }
            self.probes.send_modify(|count| *count += 1);
            let status = self.status.lock().ok_or(std::io::ErrorKind::BrokenPipe)?;
            Ok(Response::builder().status(status).body(Full::default()).unwrap())
        }
    }

    #[tokio::test]
    async fn waiting_queries_move_to_the_servers_and_back_with_their_token() {
        let (agent, servers) =
            tokio::join!(FakeAgent::start("/agent"), FakeAgent::start("/servers"));
        let token = client::SharedToken::default();
        token.replace(&model::Token::new("7")).unwrap();
        let api = Api::probing(agent.client.clone(), servers.client.clone(), INTERVAL)
            .with_shared_token(&token);
        let options = QueryOptions::default();
        for (status, source) in
            [(None, &servers), (Some(200), &agent), (Some(503), &servers), (Some(200), &agent)]
        {
            *agent.status.lock() = status;
            assert_eq!(api.read_text(source.path, "", &[], &options).await.unwrap().rows, "7");
        }
    }

    #[tokio::test]
    async fn the_agent_stays_in_use_if_the_servers_are_not_ready() {
        let (agent, servers) =
            tokio::join!(FakeAgent::start("/agent"), FakeAgent::start("/servers"));
        (*agent.status.lock(), *servers.status.lock()) = (Some(503), Some(503));
        let api = Api::probing(agent.client.clone(), servers.client.clone(), INTERVAL);
        agent.probes.subscribe().wait_for(|count| *count > 2 * PROBES_TO_SWITCH).await.unwrap();
        assert!(!api.bypasses_agent());
    }
}
