//! Server side of `auto_encrypt` and `auto_config`: the settings for agents, and the trusted roots.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backend::{Backend, ca_client};
use config::{Config, DownPolicy};
use model::{AclAuthMethod, Token, format_duration};
use rpc::auto_config::{JoinAddress, SharedAcl, SharedSettings, SharedTokens};
use rpc::tls::{AgentTls, RuntimeCertificates};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use serf::keyring_file;
use server::acl::login::{Assertions, Method};
use server::request::RequestError;

/// Delay before retrying a failed request for the CA roots.
const RETRY: Duration = Duration::from_secs(1);

/// Server part of `auto_encrypt` and `auto_config`.
pub struct AutoConfigServer {
    pub(super) gives_certificates: bool,
    /// Validation of JWTs.
    pub(super) authorizer: Option<(AclAuthMethod, Assertions)>,
    /// Settings for all agents.
    pub(super) settings: SharedSettings,
    /// Gossip port, which agents use to join.
    pub(super) gossip_port: u16,
    /// File with the gossip keys, which may be newer than the one in the configuration.
    pub(super) keyring: Option<PathBuf>,
    pub(super) has_acls: bool,
}

impl AutoConfigServer {
    /// Creates the handler from the configuration. Returns `None` if this server does not accept
    /// such requests.
    ///
    /// # Errors
    /// Returns an error if the authorization settings are invalid.
    pub fn new(config: &Config) -> Result<Option<Self>> {
        let auto_config = &config.auto_config;
        if !auto_config.is_offered() {
            return Ok(None);
        }
        let authorizer = auto_config.authorizer.as_ref().map(|given| {
            let method = AclAuthMethod {
                name: "Auto Config Authorizer".to_owned(),
                kind: "jwt".to_owned(),
                config: given.method.clone(),
                ..AclAuthMethod::default()
            };
            Method::parse(&method).context("auto_config.authorization.static")?;
            let assertions = Assertions::new(given.assertions.clone());
            anyhow::Ok((method, assertions.context("auto_config.authorization.static")?))
        });
        let keyring =
            config.data_dir.as_ref().filter(|_| !config.gossip_encryption.disable_keyring_file);
        Ok(Some(Self {
            gives_certificates: auto_config.gives_certificates,
            authorizer: authorizer.transpose()?,
            settings: settings(config),
            gossip_port: config.ports.serf_lan_advertised,
            keyring: keyring.map(|dir| dir.join("serf/local.keyring")),
            has_acls: config.acl.enabled,
        }))
    }

    /// Returns the settings for an agent, with its token and the addresses to join.
    pub(super) fn settings_for(
        &self,
        token: &Token,
        servers: Vec<JoinAddress>,
    ) -> Result<SharedSettings, RequestError> {
        let mut settings = SharedSettings { retry_join: servers, ..self.settings.clone() };
        settings.acl.tokens.agent = Some(token.clone()).filter(|token| !token.secret().is_empty());
        let keys =
            self.keyring.as_deref().map_or(Ok(None), keyring_file::read).map_err(|error| {
                RequestError::failed(format!("the server cannot read its gossip keys: {error}"))
            })?;
        if let Some(key) = keys.as_ref().and_then(|keys| keys.first()) {
            settings.encrypt = Some(model::encode_base64(key));
        }
        Ok(settings)
    }
}

/// Returns the settings of this server that its agents must share.
fn settings(config: &Config) -> SharedSettings {
    let acl = &config.acl;
    let gossip = &config.gossip_encryption;
    SharedSettings {
        datacenter: config.datacenter.clone(),
        primary_datacenter: config.primary_datacenter.clone(),
        verify_server_hostname: config.tls.verify_server_hostname,
        tls_min_version: if config.tls.internal_rpc.only_tls13 { "tls13" } else { "tls12" }
            .to_owned(),
        encrypt: gossip.key.as_ref().map(|key| model::encode_base64(key)),
        encrypt_verify_incoming: gossip.verify_incoming,
        encrypt_verify_outgoing: gossip.verify_outgoing,
        acl: SharedAcl {
            enabled: acl.enabled,
            default_policy: if acl.default_allow { "allow" } else { "deny" }.to_owned(),
            down_policy: (acl.down_policy != DownPolicy::ExtendCache)
                .then(|| acl.down_policy.as_str().to_owned()),
            token_ttl: format_duration(acl.token_ttl),
            tokens: SharedTokens::default(),
        },
        retry_join: Vec::new(),
    }
}

/// Keeps the CA roots up to date among the authorities that this server trusts. Never returns.
pub async fn follow_roots(tls: Arc<AgentTls>, backend: Backend) {
    let mut index = 0;
    loop {
        match ca_client::roots(&backend, &Token::default(), index).await {
            Ok(known) if known.index == index => {}
            Ok(known) => {
                index = known.index;
                let read = |pem: &String| CertificateDer::from_pem_slice(pem.as_bytes()).ok();
                let given = RuntimeCertificates {
                    of_agents: known.certificates.iter().filter_map(read).collect(),
                    ..RuntimeCertificates::default()
                };
                if let Err(error) = tls.give(given) {
                    tracing::error!(
                        target: "agent::tls", %error,
                        "failed to trust the CA roots; agents with Connect certificates cannot connect"
                    );
                }
            }
            // There are no roots until the first leader has created them.
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}
