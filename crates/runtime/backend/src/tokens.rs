//! Tokens of this agent, from the configuration or set over HTTP. The latter are persisted in the
//! data directory. Of the two, the token that was changed last is in force.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use config::AclTokens;
use model::{Timestamp, Token};
use parking_lot::{Mutex, RwLock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stored_file::{Batch, Spare};
use tokio::sync::watch;

/// Purpose of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Requests without a token.
    Default,
    /// The agent's internal requests.
    Agent,
    /// Access to this agent while no server is reachable.
    Recovery,
    /// Replication from the primary datacenter.
    Replication,
    /// Registration of the services and checks in configuration files.
    FileRegistration,
    /// DNS queries.
    Dns,
}

impl Kind {
    /// Parses the token type in `/v1/agent/token/:kind`, including legacy names.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "default" | "acl_token" => Some(Self::Default),
            "agent" | "acl_agent_token" => Some(Self::Agent),
            "agent_master" | "agent_recovery" | "acl_agent_master_token" => Some(Self::Recovery),
            "replication" | "acl_replication_token" => Some(Self::Replication),
            "config_file_service_registration" => Some(Self::FileRegistration),
            "dns" => Some(Self::Dns),
            _ => None,
        }
    }
}

/// Tokens that were set over HTTP, in Consul's file format. A missing token was not set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct StoredTokens {
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<Token>,
    /// Consul 1.16 writes `agent_recovery`, and also reads the name that Consul 1.8 uses.
    #[serde(rename = "agent_master", alias = "agent_recovery")]
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery: Option<Token>,
    #[serde(rename = "default", skip_serializing_if = "Option::is_none")]
    default: Option<Token>,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent: Option<Token>,
    #[serde(rename = "config_file_service_registration", skip_serializing_if = "Option::is_none")]
    file_registration: Option<Token>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns: Option<Token>,
    /// Digests of the configured tokens that these have replaced, by their names below
    /// `acl.tokens`. Consul ignores this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    superseded: BTreeMap<String, String>,
}

fn digest(token: &Token) -> String {
    model::hex(model::digest::sha256(token.secret()).as_ref())
}

impl StoredTokens {
    /// Drops each token whose setting has got a new value since the token was set. An empty setting
    /// is no new value. A token without a digest, as in Consul's files, gets the current one.
    fn yield_to(&mut self, configured: &AclTokens) {
        for (kind, name, token) in by_kind(configured) {
            if self.slot(kind).is_none() {
                continue;
            }
            // An empty digest waits for the first value, which `auto_config` can supply later.
            let known = self.superseded.entry(name.to_owned()).or_default();
            if token.secret().is_empty() {
                continue;
            }
            if known.is_empty() {
                *known = digest(token);
            } else if *known != digest(token) {
                tracing::info!(
                    target: "agent::acl",
                    "acl.tokens.{name} has changed, and replaces the token from `consul acl set-agent-token`"
                );
                *self.slot(kind) = None;
                self.superseded.remove(name);
            }
        }
    }

    fn slot(&mut self, kind: Kind) -> &mut Option<Token> {
        match kind {
            Kind::Default => &mut self.default,
            Kind::Agent => &mut self.agent,
            Kind::Recovery => &mut self.recovery,
            Kind::Replication => &mut self.replication,
            Kind::FileRegistration => &mut self.file_registration,
            Kind::Dns => &mut self.dns,
        }
    }
}

/// Error while persisting a token.
#[derive(Debug, thiserror::Error)]
#[error("failed to persist tokens - {path}: {cause}")]
pub struct PersistError {
    path: String,
    cause: std::io::Error,
}

#[derive(Debug, Default)]
struct Inner {
    configured: AclTokens,
    set: StoredTokens,
    /// A configured agent token, and the one that has replaced it.
    replaced: Option<(Token, Token)>,
}

/// All tokens of this agent.
#[derive(Debug, Default)]
pub struct Tokens {
    inner: RwLock<Inner>,
    /// Path of the token file. The lock is held during writes, which serializes them.
    file: Mutex<Option<PathBuf>>,
    changes: watch::Sender<()>,
}

impl Tokens {
    /// Loads the configured tokens and the tokens that were persisted in `dir`. A persisted token
    /// takes precedence, unless its setting has changed since it was set.
    ///
    /// # Errors
    /// Returns an error if the file can be neither read nor repaired. The configured tokens are no
    /// substitute, because they may have been replaced to revoke them.
    pub fn open(configured: AclTokens, dir: Option<&Path>) -> std::io::Result<Self> {
        Self::load(configured, dir, true)
    }

    /// Like [`Self::open`], but ignores the tokens without a digest. They are from a time when
    /// persistence had to be enabled, and may have been out of use since it was turned off.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn open_current(configured: AclTokens, dir: Option<&Path>) -> std::io::Result<Self> {
        Self::load(configured, dir, false)
    }

    fn load(configured: AclTokens, dir: Option<&Path>, keeps_all: bool) -> std::io::Result<Self> {
        let file = dir.map(|dir| dir.join("acl-tokens.json"));
        let mut set: StoredTokens = file.as_deref().map_or(Ok(None), read)?.unwrap_or_default();
        for (kind, name, _) in by_kind(&configured) {
            if !keeps_all && !set.superseded.contains_key(name) {
                *set.slot(kind) = None;
            }
        }
        let found = set.clone();
        set.yield_to(&configured);
        if set != found
            && let Err(error) = persist(file.as_deref(), &set)
        {
            // The next start compares the same digests, and has the same result.
            tracing::warn!(target: "agent::acl", %error, "cannot update the persisted tokens");
        }
        let inner = RwLock::new(Inner { configured, set, replaced: None });
        Ok(Self { inner, file: Mutex::new(file), changes: watch::Sender::default() })
    }

    fn get(&self, kind: Kind) -> Token {
        let inner = self.inner.read();
        let (set, configured) = match kind {
            Kind::Default => (&inner.set.default, &inner.configured.default),
            Kind::Agent => match &inner.replaced {
                Some((old, new)) if *old == inner.configured.agent => (&inner.set.agent, new),
                _ => (&inner.set.agent, &inner.configured.agent),
            },
            Kind::Recovery => (&inner.set.recovery, &inner.configured.agent_recovery),
            Kind::Replication => (&inner.set.replication, &inner.configured.replication),
            Kind::FileRegistration => {
                (&inner.set.file_registration, &inner.configured.file_registration)
            }
            Kind::Dns => (&inner.set.dns, &inner.configured.dns),
        };
        set.as_ref().unwrap_or(configured).clone()
    }

    /// Returns the token for requests without a token.
    #[must_use]
    pub fn default_token(&self) -> Token {
        self.get(Kind::Default)
    }

    /// Returns whether a token is the default token, or a configured one that the API has replaced.
    #[must_use]
    pub fn was_default(&self, token: &Token) -> bool {
        let inner = self.inner.read();
        !token.secret().is_empty()
            && (inner.set.default.as_ref() == Some(token)
                || inner.configured.default == *token
                || inner.set.superseded.get("default") == Some(&digest(token)))
    }

    /// Returns a receiver that is notified when a token was set, or has changed with a reload.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Waits until `used` is no longer the default token. A stream that took the default token must
    /// end then. Never returns for `None`.
    pub async fn default_replaced(&self, used: Option<Token>) {
        let Some(used) = used else { return std::future::pending().await };
        // The sender lives as long as `self`.
        drop(self.changes().wait_for(|()| self.default_token() != used).await);
    }

    /// Returns the token for the agent's internal requests.
    #[must_use]
    pub fn agent(&self) -> Token {
        let agent = self.get(Kind::Agent);
        if agent == Token::default() { self.default_token() } else { agent }
    }

    /// Returns the token for the services and checks in configuration files; empty if there is
    /// none.
    #[must_use]
    pub fn file_registration(&self) -> Token {
        self.get(Kind::FileRegistration)
    }

    /// Returns the secret of the management token that the leader creates; empty if there is none.
    #[must_use]
    pub fn initial_management(&self) -> Token {
        self.inner.read().configured.initial_management.clone()
    }

    /// Returns the token for DNS queries.
    #[must_use]
    pub fn dns(&self) -> Token {
        let dns = self.get(Kind::Dns);
        if dns == Token::default() { self.default_token() } else { dns }
    }

    /// Returns the token for replication from other datacenters.
    #[must_use]
    pub fn replication(&self) -> Token {
        self.get(Kind::Replication)
    }

    /// Returns whether this token can access the agent while no server is reachable.
    #[must_use]
    pub fn is_recovery(&self, token: &Token) -> bool {
        *token != Token::default() && self.get(Kind::Recovery) == *token
    }

    /// Sets a token, which takes precedence over the configured one, and persists it if enabled.
    /// This blocks on disk I/O and must not run on an async task.
    ///
    /// # Errors
    /// Returns an error if the token cannot be persisted. In this case it is not set either.
    pub fn set(&self, kind: Kind, token: Token) -> Result<(), PersistError> {
        let file = self.file.lock();
        let mut set = self.inner.read().set.clone();
        *set.slot(kind) = Some(token);
        for (_, name, old) in
            by_kind(&self.inner.read().configured).iter().filter(|it| it.0 == kind)
        {
            set.superseded.insert((*name).to_owned(), digest(old));
        }
        persist(file.as_deref(), &set)?;
        self.inner.write().set = set;
        self.changes.send_replace(());
        Ok(())
    }

    /// Uses `new` as long as the configured agent token is `old`, also after a reload.
    pub fn replace_agent(&self, old: Token, new: Token) {
        self.inner.write().replaced = Some((old, new));
        self.changes.send_replace(());
    }

    /// Applies the tokens of a new configuration. A changed one replaces the token that was set
    /// over HTTP, and only then does this block on disk I/O.
    ///
    /// # Errors
    /// Returns an error if the replaced token cannot be removed from the file, because it could
    /// return with a restart. No token has changed then.
    pub fn configure(&self, configured: AclTokens) -> Result<(), PersistError> {
        let file = self.file.lock();
        let mut set = self.inner.read().set.clone();
        set.yield_to(&configured);
        if set != self.inner.read().set {
            persist(file.as_deref(), &set)?;
        }
        let mut inner = self.inner.write();
        let is_changed = by_kind(&inner.configured) != by_kind(&configured);
        (inner.configured, inner.set) = (configured, set);
        drop(inner);
        if is_changed {
            self.changes.send_replace(());
        }
        Ok(())
    }
}

/// Returns each configured token that the API can replace, with its name below `acl.tokens`.
fn by_kind(tokens: &AclTokens) -> [(Kind, &'static str, &Token); 6] {
    [
        (Kind::Default, "default", &tokens.default),
        (Kind::Agent, "agent", &tokens.agent),
        (Kind::Recovery, "agent_recovery", &tokens.agent_recovery),
        (Kind::Replication, "replication", &tokens.replication),
        (Kind::FileRegistration, "config_file_service_registration", &tokens.file_registration),
        (Kind::Dns, "dns", &tokens.dns),
    ]
}

fn persist(file: Option<&Path>, set: &StoredTokens) -> Result<(), PersistError> {
    let Some(file) = file else { return Ok(()) };
    write(file, set).map_err(|cause| PersistError { path: file.display().to_string(), cause })
}

/// Replaces a file in the root of the data directory, which only the owner can read. A full disk
/// does not prevent that while spare files are left.
pub fn write(file: &Path, stored: &impl Serialize) -> std::io::Result<()> {
    let mut batch = Batch::default().with_spare(Spare::of(file.parent().unwrap_or(file)));
    batch.write(file.to_owned(), serde_json::to_vec(stored)?);
    Ok(batch.commit()?)
}

/// Reads a file of [`write`], and repairs it first. Returns `None` if it does not exist.
pub fn read<T: DeserializeOwned>(file: &Path) -> std::io::Result<Option<T>> {
    let is_valid = |content: &[u8]| serde_json::from_slice::<T>(content).is_ok();
    if let Some(finding) = stored_file::verify(file, stored_file::Policy::Protected, is_valid)? {
        tracing::warn!(target: "agent::acl", "{finding}");
    }
    match std::fs::read(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        content => Ok(Some(serde_json::from_slice(&content?)?)),
    }
}

/// Returns the current time for the expiration of tokens.
#[must_use]
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_agent_token_does_not_return_with_a_reload() {
        let with = |agent: &str| AclTokens { agent: Token::new(agent), ..AclTokens::default() };
        let tokens = Tokens::default();
        tokens.replace_agent(Token::new("old"), Token::new("new"));
        for (configured, used) in [("old", "new"), ("own", "own")] {
            tokens.configure(with(configured)).expect("no file");
            assert_eq!(tokens.agent(), Token::new(used));
        }
    }

    #[test]
    fn tokens_set_over_http_are_persisted_and_take_precedence() {
        let dir = tempfile::tempdir().expect("a folder");
        let configured = AclTokens { default: Token::new("d"), ..AclTokens::default() };
        let tokens = Tokens::open(configured.clone(), Some(dir.path())).expect("readable");
        assert_eq!((tokens.default_token(), tokens.agent()), (Token::new("d"), Token::new("d")));
        tokens.set(Kind::Agent, Token::new("a")).expect("kept");
        tokens.set(Kind::Recovery, Token::new("r")).expect("kept");
        let again = Tokens::open(configured, Some(dir.path())).expect("readable");
        assert_eq!((again.default_token(), again.agent()), (Token::new("d"), Token::new("a")));
        assert_eq!(again.dns(), Token::new("d"));
        again.set(Kind::Dns, Token::new("n")).expect("kept");
        assert_eq!(again.dns(), Token::new("n"));
        assert!(again.is_recovery(&Token::new("r")) && !again.is_recovery(&Token::default()));
        again
            .configure(AclTokens {
                agent: Token::new("x"),
                default: Token::new("y"),
                ..AclTokens::default()
            })
            .expect("kept");
        assert_eq!((again.default_token(), again.agent()), (Token::new("y"), Token::new("x")));
        assert!(!Tokens::default().is_recovery(&Token::default()));
    }

    #[test]
    fn the_token_that_changed_last_is_in_force_after_a_restart() {
        let dir = tempfile::tempdir().expect("a folder");
        let start = |agent: &str| {
            let configured = AclTokens { agent: Token::new(agent), ..AclTokens::default() };
            Tokens::open(configured, Some(dir.path())).expect("readable")
        };
        start("first").set(Kind::Agent, Token::new("set")).expect("kept");
        for (configured, used) in
            [("first", "set"), ("", "set"), ("second", "second"), ("first", "first")]
        {
            assert_eq!(start(configured).agent(), Token::new(used), "{configured}");
        }
    }

    #[test]
    fn a_recovery_token_that_consul_has_replaced_does_not_return() {
        for key in ["agent_master", "agent_recovery"] {
            let dir = tempfile::tempdir().expect("a folder");
            let content = format!(r#"{{"{key}":"new"}}"#);
            std::fs::write(dir.path().join("acl-tokens.json"), content).expect("written");
            let configured =
                AclTokens { agent_recovery: Token::new("old"), ..AclTokens::default() };
            let tokens = Tokens::open(configured, Some(dir.path())).expect("readable");
            let works = ["old", "new"].map(|it| tokens.is_recovery(&Token::new(it)));
            assert_eq!(works, [false, true], "{key}");
        }
    }

    #[test]
    fn a_file_without_digests_needs_the_setting_once() {
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::write(dir.path().join("acl-tokens.json"), r#"{"default":"old"}"#)
            .expect("written");
        let by_default = || Tokens::open_current(AclTokens::default(), Some(dir.path()));
        assert_eq!(by_default().expect("readable").default_token(), Token::default());
        Tokens::open(AclTokens::default(), Some(dir.path())).expect("readable");
        assert_eq!(by_default().expect("readable").default_token(), Token::new("old"));
    }

    #[test]
    fn a_damaged_file_does_not_bring_the_configured_tokens_back() {
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::write(dir.path().join("acl-tokens.json"), "{").expect("written");
        assert!(Tokens::open(AclTokens::default(), Some(dir.path())).is_err());
    }

    #[test]
    fn a_reload_that_cannot_drop_a_stored_token_changes_nothing() {
        let dir = tempfile::tempdir().expect("a folder");
        let with = |it: &str| AclTokens { default: Token::new(it), ..AclTokens::default() };
        let tokens = Tokens::open(with("first"), Some(dir.path())).expect("readable");
        tokens.set(Kind::Default, Token::new("set")).expect("kept");
        let (changes, obstacle) = (tokens.changes(), dir.path().join("acl-tokens.json.tmp"));
        std::fs::create_dir(&obstacle).expect("created");
        tokens.configure(with("first")).expect("nothing to write");
        tokens.configure(with("second")).expect_err("the file cannot be replaced");
        assert_eq!(tokens.default_token(), Token::new("set"));
        assert!(!changes.has_changed().expect("a sender"));
        std::fs::remove_dir(&obstacle).expect("removed");
        tokens.configure(with("second")).expect("written");
        assert!(changes.has_changed().expect("a sender"));
        let again = Tokens::open(with(""), Some(dir.path())).expect("readable");
        assert_eq!(again.default_token(), Token::default());
    }
}
