//! Tokens with which the agent acts for a registration.
//!
//! A registration only keeps a token that its author has given. The agent's tokens are looked up at
//! each use, and a registration from the API only ever gets the default token, which its caller
//! could use anyway.
//!
//! Consul and earlier versions store the default token as if the caller had sent it. Such a token
//! cannot be told from one that was sent, so it stays in use, and the current default token only
//! takes its place when the servers deny it.

use model::Token;
use model::entry::ApiGateway;
use server::request::{ErrorKind, RequestError};

use crate::{CheckEntry, LocalAgent, Registry, ServiceEntry, Source};

/// Rule that selects the token of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credential {
    /// The author has given this token.
    Own(Token),
    /// This stored token may be a copy of a default token.
    OwnOrDefault(Token),
    /// A caller of the API has given no token.
    #[default]
    Default,
    /// A configuration file has no token.
    OfFiles {
        /// Token of the service of a check; empty if it has none.
        of_service: Token,
    },
}

impl Credential {
    fn of_own(token: &Token, may_be_default: bool) -> Option<Self> {
        let kind = if may_be_default { Self::OwnOrDefault } else { Self::Own };
        (!token.secret().is_empty()).then(|| kind(token.clone()))
    }
}

/// Tokens of the agent at one moment.
#[derive(Clone, Debug, Default)]
pub struct Fallbacks {
    pub(crate) default: Token,
    pub(crate) of_files: Token,
    pub(crate) agent: Token,
}

impl Fallbacks {
    /// Returns the tokens to try, in order. There is at least one.
    #[must_use]
    pub fn candidates(&self, credential: &Credential) -> Vec<Token> {
        self.ending_with(credential, &self.default)
    }

    /// Like [`Self::candidates`], for the reads of an alias check. Only the checks of files may
    /// read with the agent's token.
    pub(crate) fn readers(&self, credential: &Credential) -> Vec<Token> {
        self.ending_with(credential, &self.agent)
    }

    fn ending_with(&self, credential: &Credential, last_of_files: &Token) -> Vec<Token> {
        match credential {
            Credential::OwnOrDefault(token) if *token != self.default => {
                vec![token.clone(), self.default.clone()]
            }
            Credential::Own(token) | Credential::OwnOrDefault(token) => vec![token.clone()],
            Credential::Default => vec![self.default.clone()],
            Credential::OfFiles { of_service } => {
                let set =
                    [&self.of_files, of_service].into_iter().find(|it| !it.secret().is_empty());
                vec![set.unwrap_or(last_of_files).clone()]
            }
        }
    }
}

/// Sends a request with one token after the other, until the servers do not deny it.
pub(crate) async fn with_tokens<T, F: Future<Output = Result<T, RequestError>>>(
    tokens: Vec<Token>,
    mut send: impl FnMut(Token) -> F,
) -> Result<T, RequestError> {
    let mut denial = None;
    for token in tokens {
        match send(token).await {
            Err(error) if error.kind == ErrorKind::Denied => denial = Some(error),
            result => return result,
        }
    }
    Err(denial.unwrap_or_else(|| RequestError::failed("the request has no token")))
}

impl ServiceEntry {
    /// Returns the rule for its token.
    #[must_use]
    pub fn credential(&self) -> Credential {
        Credential::of_own(&self.token, self.may_be_default).unwrap_or(match self.source {
            Source::Local => Credential::OfFiles { of_service: Token::default() },
            Source::Remote => Credential::Default,
        })
    }
}

impl Registry {
    /// Returns the rule for the token of a check.
    pub(crate) fn credential_of(&self, entry: &CheckEntry) -> Credential {
        let service = self.services.get(&entry.check.service_id);
        Credential::of_own(&entry.token, entry.may_be_default).unwrap_or_else(|| {
            match (&entry.spec, entry.source) {
                (None, _) if entry.check.kind == ApiGateway::REJECTION_CHECK => {
                    service.map(ServiceEntry::credential).unwrap_or_default()
                }
                (Some(_), Source::Local) => Credential::OfFiles {
                    of_service: service.map(|it| it.token.clone()).unwrap_or_default(),
                },
                // Maintenance has no definition and counts as local, but comes from the API.
                (None, _) | (Some(_), Source::Remote) => Credential::Default,
            }
        })
    }

    /// Lets the registrations that may have copied a deleted token use the default token alone,
    /// which saves a denied request for each write.
    pub(crate) fn forget_copies(&mut self, deleted: &Token) {
        let services = self.services.values_mut().map(|it| (&mut it.token, it.may_be_default));
        let checks = self.checks.values_mut().map(|it| (&mut it.token, it.may_be_default));
        for (token, may_be_default) in services.chain(checks) {
            if may_be_default && token == deleted {
                *token = Token::default();
            }
        }
    }
}

impl LocalAgent {
    /// Returns the current tokens for registrations without their own.
    #[must_use]
    pub fn fallbacks(&self) -> Fallbacks {
        let tokens = &self.settings.tokens;
        Fallbacks {
            default: tokens.default_token(),
            of_files: tokens.file_registration(),
            agent: tokens.agent(),
        }
    }
}
