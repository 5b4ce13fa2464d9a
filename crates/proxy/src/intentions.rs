//! Decisions of the agent about callers, cached until an intention changes. Open connections of callers that are no longer
//! allowed are closed.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::{Client, Method};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::certificates::Peer;
use crate::follow::{Resource, follow, pause};
use crate::limits::CALLERS_MAX;

/// Decisions about the callers of one service.
pub(crate) struct Intentions {
    client: Client,
    service: String,
    callers: Mutex<HashMap<String, Caller>>,
    /// Counts changes of intentions: a decision from before a change must not be kept.
    changes: AtomicU64,
    changed: Notify,
}

struct Caller {
    is_allowed: bool,
    /// Cancelled when the caller is no longer allowed.
    denied: CancellationToken,
    open: usize,
}

/// An admitted connection.
pub(crate) struct Admission {
    intentions: Arc<Intentions>,
    uri: String,
    /// Cancelled when the connection must be closed.
    pub denied: CancellationToken,
}

impl Drop for Admission {
    fn drop(&mut self) {
        if let Some(caller) = self.intentions.lock().get_mut(&self.uri) {
            caller.open = caller.open.saturating_sub(1);
        }
    }
}

impl Intentions {
    /// Creates an empty cache of decisions.
    pub(crate) fn new(client: Client, service: String) -> Arc<Self> {
        let (callers, changes, changed) = (Mutex::default(), AtomicU64::new(0), Notify::new());
        Arc::new(Self { client, service, callers, changes, changed })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Caller>> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection; `None` if an intention denies it.
    ///
    /// # Errors
    /// Fails when the caller is unknown and the agent is unreachable, so that no caller is admitted unchecked.
    pub(crate) async fn admit(self: &Arc<Self>, peer: &Peer) -> Result<Option<Admission>, client::Error> {
        loop {
            if let Some(caller) = self.lock().get_mut(&peer.uri) {
                caller.open += usize::from(caller.is_allowed);
                let denied = caller.denied.clone();
                let admission = || Admission { intentions: Arc::clone(self), uri: peer.uri.clone(), denied };
                return Ok(caller.is_allowed.then(admission));
            }
            let before = self.changes.load(Ordering::SeqCst);
            let is_allowed = self.check_with_agent(&peer.uri).await?;
            let mut callers = self.lock();
            if self.changes.load(Ordering::SeqCst) != before {
                continue;
            }
            if callers.len() >= CALLERS_MAX {
                callers.retain(|_, caller| caller.open > 0);
            }
            // Another connection of the caller may have been admitted meanwhile. Its token must stay.
            let caller = Caller { is_allowed, denied: CancellationToken::new(), open: 0 };
            callers.entry(peer.uri.clone()).or_insert(caller);
        }
    }

    /// Asks the agent, which knows the intentions and the default.
    async fn check_with_agent(&self, uri: &str) -> Result<bool, client::Error> {
        let body = json!({"Target": self.service, "ClientCertURI": uri, "ClientCertSerial": ""}).to_string();
        let reply = self.client.send(Method::Post, "/v1/agent/connect/authorize", body).await?.ok()?;
        let verdict: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        Ok(verdict["Authorized"] == true)
    }

    /// Decides again when intentions change. Never ends.
    pub(crate) async fn follow(self: Arc<Self>) {
        let name = model::qualified_name(&self.service);
        let parameters = [("by", "destination"), ("name", name.as_str())];
        let path = "/v1/connect/intentions/match";
        let resource = Resource { path, name: "", parameters: &parameters, datacenter: "" };
        let changes = follow(&self.client, resource, |_| {
            self.changes.fetch_add(1, Ordering::SeqCst);
            self.changed.notify_one();
        });
        let decisions = async {
            loop {
                self.changed.notified().await;
                self.decide_again().await;
            }
        };
        tokio::join!(changes, decisions);
    }

    async fn decide_again(&self) {
        let known: Vec<String> = self.lock().keys().cloned().collect();
        for uri in known {
            let mut failures = 0;
            let is_allowed = loop {
                match self.check_with_agent(&uri).await {
                    Ok(is_allowed) => break is_allowed,
                    Err(error) => {
                        failures += 1;
                        tracing::warn!(target: "agent::proxy", caller = uri, %error, "cannot check a caller again, will retry");
                        tokio::time::sleep(pause(failures)).await;
                    }
                }
            };
            let mut callers = self.lock();
            let Some(caller) = callers.get_mut(&uri) else { continue };
            if caller.is_allowed && !is_allowed {
                if caller.open > 0 {
                    tracing::info!(target: "agent::proxy", caller = uri, open = caller.open, "closing connections: an intention denies them");
                }
                caller.denied.cancel();
                caller.denied = CancellationToken::new();
            }
            caller.is_allowed = is_allowed;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::AtomicBool;

    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::net::TcpListener;

    use super::*;

    /// Starts an agent that gives the same decision about every caller.
    async fn agent(allows: &'static AtomicBool) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&listener.local_addr().unwrap().to_string()).unwrap();
        let decide = move |request: hyper::Request<hyper::body::Incoming>| async move {
            http_body_util::BodyExt::collect(request).await.unwrap();
            Ok::<_, Infallible>(hyper::Response::new(json!({"Authorized": allows.load(Ordering::SeqCst)}).to_string()))
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(decide)));
            }
        });
        client
    }

    #[tokio::test]
    async fn a_deny_closes_first_connections_that_arrived_together() {
        static ALLOWS: AtomicBool = AtomicBool::new(true);
        let intentions = Intentions::new(agent(&ALLOWS).await, "api".to_owned());
        let peer = Peer { uri: "web".to_owned(), trust_domain: String::new(), service: "web".to_owned() };
        let (first, second) = tokio::join!(intentions.admit(&peer), intentions.admit(&peer));
        let admissions = [first, second].map(|admission| admission.unwrap().unwrap());
        ALLOWS.store(false, Ordering::SeqCst);
        intentions.decide_again().await;
        assert_eq!(admissions.map(|admission| admission.denied.is_cancelled()), [true, true]);
    }
}
