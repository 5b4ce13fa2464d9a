//! Renewal of the certificate of a running client agent.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backend::Backend;
use backend::ca_client::{self, WAIT};
use backend::renewal::{self, Renewal};
use backend::tokens::{self, Tokens};
use config::{AutoConfigMethod, Config};
use model::Token;
use rpc::directory::Directory;
use rpc::tls::AgentTls;
use server::request::RequestError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{AutoConfigClient, AutoConfigResult, RETRY, answers_to, identity, stored};

/// Time over which all agents spread the renewal of their certificates after a change of the root
/// CA.
const ROTATION_SPREAD: Duration = Duration::from_secs(5);

/// Certificate of the agent, and the parts that replace it.
struct Renewer {
    config: Arc<Config>,
    tls: Arc<AgentTls>,
    backend: Backend,
    directory: Directory,
    tokens: Arc<Tokens>,
    /// Token with which the agent has started.
    first_token: Option<Token>,
    issued: AutoConfigResult,
    renewal: Renewal,
}

/// Renews the certificate when it is due, and when the servers' root CA changes. If the servers
/// refuse it, because it has expired, is not valid yet or comes from another authority, the agent
/// requests a new one as at the start.
pub async fn renew_certificate(
    config: Arc<Config>,
    tls: Arc<AgentTls>,
    (backend, directory): (Backend, Directory),
    tokens: Arc<Tokens>,
    issued: AutoConfigResult,
) {
    let renewal = Renewal::new(&validity(&issued), None, SystemTime::now());
    let first_token = issued.token();
    Renewer { config, tls, backend, directory, tokens, first_token, issued, renewal }.run().await;
}

/// Returns the validity of a certificate, which is empty if it cannot be read.
fn validity(issued: &AutoConfigResult) -> Range<SystemTime> {
    issued.signed().map_or(SystemTime::UNIX_EPOCH..SystemTime::UNIX_EPOCH, |it| it.validity)
}

impl Renewer {
    async fn run(mut self) {
        let mut index = 0;
        let mut backoff = RETRY.with_jitter(0.5..1.0);
        // Requests without a certificate cost a handshake each, and with a JWT also a new token.
        let (mut direct_backoff, mut direct_at) = (renewal::RETRY, Instant::now());
        loop {
            let result = Box::pin(self.step(&mut index)).await;
            let is_refused = self.tls.take_refusal();
            let Err(error) = result else {
                (backoff.failures, direct_backoff.failures) = (0, 0);
                continue;
            };
            // Before the agent has joined, no server is reachable, and the renewal is not urgent.
            if is_refused || self.renewal.is_due(SystemTime::now()) {
                tracing::warn!(target: "agent::introduction", %error, "failed to renew the certificate of this agent, will retry");
            }
            // The next success must not wait for a change of the roots.
            index = 0;
            let has_ended = validity(&self.issued).end <= SystemTime::now();
            // The certificate and the token of a cluster without the data would be useless.
            if (is_refused || has_ended)
                && Instant::now() >= direct_at
                && self.directory.obstacle().is_none()
            {
                Box::pin(self.request_directly()).await;
                direct_at = Instant::now() + direct_backoff.advance();
                // Earlier refusals do not apply to the new certificate.
                self.tls.take_refusal();
            }
            self.backend.outage().pause(backoff.advance()).await;
        }
    }

    /// Waits until the certificate is due or the root CAs change, and then replaces it.
    async fn step(&mut self, index: &mut u64) -> Result<(), RequestError> {
        let (mut trust, token) = (self.issued.trust.clone(), self.tokens.agent());
        let is_first = *index == 0;
        let due = async {
            // The first request returns immediately.
            if is_first {
                sleep(WAIT).await;
            } else {
                self.renewal.due(SystemTime::now, &Notify::new()).await;
            }
        };
        let known = tokio::select! {
            known = ca_client::roots(&self.backend, &token, *index) => Some(known?),
            () = due => None,
        };
        if let Some(known) = known {
            *index = known.index;
            (trust.root, trust.trust_domain) = (known.roots.active, known.roots.trust_domain);
            if trust != self.issued.trust {
                sleep(ROTATION_SPREAD.mul_f64(rand::random())).await;
            } else if !self.renewal.is_due(SystemTime::now()) {
                return Ok(());
            }
        }
        let identity = identity(&self.config, &trust.trust_domain);
        let (names, addresses) = answers_to(&self.config.auto_config);
        let signed = ca_client::sign(&self.backend, &token, &identity, &names, &addresses).await?;
        if trust != self.issued.trust || !self.renewal.outlasts(&signed.validity, SystemTime::now())
        {
            let settings = self.issued.settings.clone();
            self.take(AutoConfigResult { trust, certificate: signed.issued, settings });
        }
        Ok(())
    }

    /// Requests a certificate without presenting one.
    async fn request_directly(&mut self) {
        let auto_config = &self.config.auto_config;
        let Some(by) = &auto_config.by else { return };
        let token = self.tokens.agent();
        let client = AutoConfigClient { config: &self.config, auto_config, tls: &self.tls, token };
        let result = client.request_from_any(&self.directory.own_servers(), by).await;
        match result {
            Ok(issued) => {
                // The servers have deleted the previous token.
                if let Some((first, new)) = self.first_token.clone().zip(issued.token()) {
                    self.tokens.replace_agent(first, new);
                }
                self.take(issued);
            }
            Err(failures) => {
                tracing::warn!(target: "agent::introduction", error = failures.causes.join("; "), "no server gave a certificate, will retry");
            }
        }
    }

    fn take(&mut self, issued: AutoConfigResult) {
        match issued.given().and_then(|given| Ok(self.tls.give(given)?)) {
            Ok(()) => {
                tracing::info!(target: "agent::introduction", "updated the certificate of this agent");
            }
            Err(error) => {
                tracing::error!(target: "agent::introduction", "the new certificate is invalid: {error:#}");
            }
        }
        let is_persistent =
            matches!(self.config.auto_config.by, Some(AutoConfigMethod::Jwt { .. }));
        if let Some(path) =
            self.config.data_dir.as_deref().filter(|_| is_persistent).map(stored::path)
            && let Err(error) = tokens::write(&path, &issued)
        {
            tracing::warn!(
                target: "agent::introduction",
                %error,
                "cannot write {}: the next start requires the intro token again",
                path.display()
            );
        }
        self.renewal = Renewal::new(&validity(&issued), Some(&self.renewal), SystemTime::now());
        self.issued = issued;
    }
}
