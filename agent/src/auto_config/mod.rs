//! Client side of `auto_encrypt` and `auto_config`: requests a certificate from the servers and
//! renews it.

mod renewal;
mod stored;

pub use renewal::renew_certificate;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backend::ca_client::Signed;
use backend::{retry, tokens};
use budget::Backoff;
use config::{AutoConfigMethod, AutoConfigSettings, Config};
use connect_ca::{Identity, IssuedCertificate, new_request};
use model::{MemberStatus, Token};
use rand::seq::SliceRandom as _;
use rpc::auto_config::{
    AutoConfigCall, AutoConfigRequest, AutoConfigResponse, SharedSettings, TrustInfo,
};
use rpc::connection::Connection;
use rpc::directory::KnownServer;
use rpc::frame::{ConnectionKind, HandshakeRequest};
use rpc::limits::CALL_TIMEOUT;
use rpc::message::{self, Method};
use rpc::tls::{AgentTls, RuntimeCertificates};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use serf::Pool;
use serf::join::{Resolver, join_once};
use serf::member_tags::known_servers;
use server::request::RequestError;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// Backoff between two rounds of requests.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// Timeout for the question whether a server runs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a starting agent tries to update its stored settings.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a running agent compares its settings with the settings of the servers.
const COMPARE_INTERVAL: Duration = Duration::from_secs(60);
/// Time that each member adds to that interval, because each comparison costs a TLS handshake.
const COMPARE_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(100);
/// Common DNS name of all agents.
const LOCALHOST: &str = "localhost";

/// Result of automatic configuration.
#[derive(Clone, Serialize, Deserialize)]
pub struct AutoConfigResult {
    // Name in existing files.
    #[serde(rename = "place")]
    trust: TrustInfo,
    certificate: IssuedCertificate,
    /// Settings from the servers; `None` if the agent used a token instead of a JWT.
    pub settings: Option<SharedSettings>,
}

impl AutoConfigResult {
    /// Converts the result to TLS settings.
    ///
    /// # Errors
    /// Fails when the certificate or the key is invalid.
    pub fn given(&self) -> Result<RuntimeCertificates> {
        let chain = CertificateDer::pem_slice_iter(self.certificate.cert_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>();
        let key = PrivateKeyDer::from_pem_slice(self.certificate.private_key_pem.as_bytes());
        let identity = (
            chain.context("the certificate of the servers")?,
            key.context("the key of the certificate")?,
        );
        Ok(RuntimeCertificates { identity: Some(identity), ..RuntimeCertificates::default() })
    }

    /// Returns the token that the servers have created for this agent.
    fn token(&self) -> Option<Token> {
        self.settings.as_ref()?.acl.tokens.agent.clone()
    }

    fn signed(&self) -> Result<Signed, RequestError> {
        Signed::new(self.certificate.clone(), self.certificate.private_key_pem.clone())
    }
}

/// Client of `auto_encrypt` and `auto_config`.
struct AutoConfigClient<'a> {
    config: &'a Config,
    auto_config: &'a AutoConfigSettings,
    tls: &'a AgentTls,
    token: Token,
}

/// Requests a certificate and, with a JWT, the configuration. Retries until a server responds.
/// Returns `None` if neither `auto_encrypt` nor `auto_config` is enabled.
///
/// # Errors
/// Fails when no servers are configured.
pub async fn request_auto_config(
    config: &Config,
    tls: &AgentTls,
    token: Token,
) -> Result<Option<AutoConfigResult>> {
    let Some(by) = &config.auto_config.by else { return Ok(None) };
    let dir = config.data_dir.as_deref().filter(|_| matches!(by, AutoConfigMethod::Jwt { .. }));
    let client = AutoConfigClient { config, auto_config: &config.auto_config, tls, token };
    let issued = match dir.and_then(stored::read) {
        Some(earlier) => match Box::pin(client.update(&earlier, by)).await {
            Some(updated) => updated,
            None => return Ok(Some(earlier)),
        },
        // During a migration, the agent must be back before gossip declares it failed, so it does
        // not wait for the settings of a server.
        None => match dir.and_then(stored::read_from_consul) {
            Some(taken_over) => taken_over,
            None => client.request_until_answered(by).await?,
        },
    };
    if let Some(path) = dir.map(stored::path) {
        tokens::write(&path, &issued)
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(Some(issued))
}

impl AutoConfigClient<'_> {
    /// Returns a stored result with the current settings of the servers; `None` if they are the
    /// same or unknown.
    async fn update(
        &self,
        earlier: &AutoConfigResult,
        by: &AutoConfigMethod,
    ) -> Option<AutoConfigResult> {
        let known = earlier.settings.as_ref()?;
        let ask = async {
            loop {
                match self.current_settings(known).await {
                    Some(found) => return found,
                    None => sleep(RETRY.first * 5).await,
                }
            }
        };
        let Ok((address, current)) = timeout(UPDATE_TIMEOUT, ask).await else {
            tracing::warn!(target: "agent::introduction", "no server in auto_config.server_addresses gave its settings, using the stored ones");
            return None;
        };
        if current.acl.enabled && current.acl.tokens.agent.is_none() {
            match Box::pin(self.request_from(address, by)).await {
                Ok(issued) => return Some(issued),
                Err(error) => {
                    tracing::error!(target: "agent::introduction", "the servers have ACLs, but this agent has no token: give it a new intro token, or set acl.tokens.agent: {error:#}");
                }
            }
        }
        (current != *known).then(|| AutoConfigResult { settings: Some(current), ..earlier.clone() })
    }

    /// Returns the first server that responds, and its settings with the known secrets and
    /// addresses.
    async fn current_settings(
        &self,
        known: &SharedSettings,
    ) -> Option<(SocketAddr, SharedSettings)> {
        let Some(AutoConfigMethod::Jwt { servers, .. }) = &self.auto_config.by else { return None };
        let resolver = Resolver::new(self.config.ports.server);
        let mut addresses = Vec::new();
        for entry in servers {
            addresses.extend(resolver.resolve(entry).await.unwrap_or_default());
        }
        addresses.shuffle(&mut rand::rng());
        for address in addresses {
            let ask = async {
                send_request(&self.connect(address).await?, AutoConfigRequest::settings()).await
            };
            if let Ok(Ok(mut current)) = timeout(UPDATE_TIMEOUT / 4, Box::pin(ask)).await {
                current.encrypt.clone_from(&known.encrypt);
                current.retry_join.clone_from(&known.retry_join);
                current.acl.tokens.clone_from(&known.acl.tokens);
                return Some((address, current));
            }
        }
        None
    }

    async fn connect(&self, address: SocketAddr) -> Result<Connection> {
        let dial = self.tls.dial_without_client_cert()?;
        let request = HandshakeRequest {
            connection_kind: ConnectionKind::AutoConfig,
            server: None,
            is_from_server: false,
        };
        // The first request precedes the agent's controller, and a connection has one reply at a
        // time.
        let admission =
            budget::AdmissionController::isolated(budget::SizeLimits::get().reply_bytes_max);
        Ok(Connection::open(Some(self.config.bind_addr), address, request, dial, &admission)
            .await?)
    }

    /// Returns the configured addresses of the servers.
    fn entries<'a>(&'a self, by: &'a AutoConfigMethod) -> &'a [String] {
        match by {
            AutoConfigMethod::Token => &self.config.retry_join,
            AutoConfigMethod::Jwt { servers, .. } => servers,
        }
    }

    async fn request_until_answered(&self, by: &AutoConfigMethod) -> Result<AutoConfigResult> {
        if self.entries(by).is_empty() {
            bail!("auto_encrypt.tls requires the addresses of servers: set retry_join");
        }
        let mut backoff = RETRY.with_jitter(0.8..1.2);
        let mut pool = None::<Pool>;
        loop {
            let members = pool.as_ref().map(Pool::members).unwrap_or_default();
            let known = known_servers(&members, &self.config.datacenter, &[], Instant::now());
            let Failures { causes, addresses } = match self.request_from_any(&known, by).await {
                Ok(issued) => {
                    if let Some(pool) = pool {
                        pool.shutdown().await;
                    }
                    return Ok(issued);
                }
                Err(failures) => failures,
            };
            let delay = backoff.advance();
            let retry_in_ms = delay.as_millis() as u64;
            tracing::warn!(target: "agent::introduction", error = causes.join("; "), retry_in_ms, "no server gave a certificate, will retry");
            if matches!(by, AutoConfigMethod::Token) && pool.is_none() {
                pool = self.rejoin().await;
            }
            retry::pause(delay, || are_closed(&addresses)).await;
        }
    }

    /// Asks each live one of the `known` servers once, and then the configured ones.
    async fn request_from_any(
        &self,
        known: &[KnownServer],
        by: &AutoConfigMethod,
    ) -> Result<AutoConfigResult, Failures> {
        let port = self.config.ports.server;
        let resolver = Resolver::new(port);
        let mut failures = Failures::default();
        let live = known.iter().filter(|server| server.status == MemberStatus::Alive);
        let mut known = Vec::from_iter(live.map(|server| server.address.to_string()));
        known.shuffle(&mut rand::rng());
        for entry in known.iter().chain(self.entries(by)) {
            let mut addresses = match resolver.resolve(entry).await {
                Ok(addresses) => addresses,
                Err(error) => {
                    failures.causes.push(error.to_string());
                    continue;
                }
            };
            addresses.shuffle(&mut rand::rng());
            for mut address in addresses {
                if matches!(by, AutoConfigMethod::Token) && !known.contains(entry) {
                    // The entry can contain the gossip port.
                    address.set_port(port);
                }
                if failures.addresses.contains(&address) {
                    continue;
                }
                match Box::pin(self.request_from(address, by)).await {
                    Ok(issued) => {
                        tracing::info!(target: "agent::introduction", %address, "a server gave a certificate");
                        return Ok(issued);
                    }
                    Err(error) => failures.causes.push(format!("{address}: {error:#}")),
                }
                failures.addresses.push(address);
            }
        }
        Err(failures)
    }

    /// Joins the gossip pool if this node was a member before, to find further servers. During a
    /// migration, `retry_join` may only name the servers of Consul.
    async fn rejoin(&self) -> Option<Pool> {
        let config = self.config;
        config.data_dir.as_ref().filter(|dir| dir.join("serf/local.snapshot").exists())?;
        let id = local::load_node_id(config.data_dir.as_deref(), config.node_id.as_deref()).ok()?;
        let pool = crate::serf_pools::start_lan(config, &id, None).await.ok()?;
        if join_once(&pool, &Resolver::new(config.ports.serf_lan), &config.retry_join).await.0 == 0
        {
            pool.shutdown().await;
            return None;
        }
        Some(pool)
    }

    async fn request_from(
        &self,
        address: SocketAddr,
        by: &AutoConfigMethod,
    ) -> Result<AutoConfigResult> {
        let connection = self.connect(address).await?;
        let trust = send_request(&connection, AutoConfigRequest::trust_info()).await?;
        let identity = identity(self.config, &trust.trust_domain);
        let (names, addresses) = answers_to(self.auto_config);
        let (key, request) = new_request(&identity, &names, &addresses)?;
        let (mut certificate, settings) = match by {
            AutoConfigMethod::Token => {
                let call = AutoConfigRequest::certificate(self.token.clone(), request);
                (send_request(&connection, call).await?, None)
            }
            AutoConfigMethod::Jwt { token, file, .. } => {
                let call = AutoConfigRequest::configuration(
                    self.config.datacenter.clone(),
                    self.config.node_name.clone(),
                    jwt(token, file.as_deref())?,
                    request,
                );
                let (issued, settings) = send_request(&connection, call).await?;
                (issued, Some(settings))
            }
        };
        certificate.private_key_pem = key;
        Ok(AutoConfigResult { trust, certificate, settings })
    }
}

/// Result of a round of requests without a certificate.
#[derive(Default)]
struct Failures {
    causes: Vec<String>,
    /// Servers that were asked.
    addresses: Vec<SocketAddr>,
}

/// Returns whether no server accepts connections at these addresses.
async fn are_closed(addresses: &[SocketAddr]) -> bool {
    let attempts = addresses.iter().map(|it| timeout(PROBE_TIMEOUT, TcpStream::connect(*it)));
    let attempts = Vec::from_iter(attempts);
    !futures::future::join_all(attempts).await.iter().any(|it| matches!(it, Ok(Ok(_))))
}

/// Returns the JWT, from the configuration or its file.
fn jwt(token: &Token, file: Option<&Path>) -> Result<Token> {
    match file {
        Some(path) if token.secret().is_empty() => {
            let token = text_file::read_token(path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            Ok(Token::new(token))
        }
        _ => Ok(token.clone()),
    }
}

async fn send_request<T>(connection: &Connection, call: AutoConfigCall<T>) -> Result<T> {
    let sent =
        connection.call(Method::AutoConfig as u8, message::encode(&call.request), CALL_TIMEOUT);
    let response = sent.await.context("it did not answer in time")??;
    let response = message::decode::<Result<AutoConfigResponse, RequestError>>(&response)
        .context("its answer cannot be read")??;
    Ok(call.decode(response)?)
}

fn identity(config: &Config, trust_domain: &str) -> Identity {
    Identity::Agent {
        trust_domain: trust_domain.to_owned(),
        datacenter: config.datacenter.clone(),
        name: config.node_name.clone(),
    }
}

fn answers_to(auto_config: &AutoConfigSettings) -> (Vec<String>, Vec<std::net::IpAddr>) {
    let names = std::iter::once(LOCALHOST.to_owned()).chain(auto_config.names.iter().cloned());
    let own = [std::net::Ipv4Addr::LOCALHOST.into(), std::net::Ipv6Addr::LOCALHOST.into()];
    (names.collect(), own.into_iter().chain(auto_config.addresses.iter().copied()).collect())
}

/// Logs an error regularly while the servers have other settings than this agent has started with.
pub async fn compare_settings(
    config: Arc<Config>,
    tls: Arc<AgentTls>,
    used: SharedSettings,
    lan: Pool,
) {
    let auto_config = &config.auto_config;
    let token = Token::default();
    let client = AutoConfigClient { config: &config, auto_config, tls: &tls, token };
    loop {
        let interval = COMPARE_INTERVAL + COMPARE_INTERVAL_PER_MEMBER * lan.member_count() as u32;
        sleep(interval.mul_f64(rand::random_range(0.5..1.5))).await;
        if let Some((server, current)) = client.current_settings(&used).await
            && current != used
        {
            tracing::error!(target: "agent::introduction", %server, "the server has other ACL, TLS or gossip settings than this agent has received: restart this agent to apply them");
        }
    }
}
