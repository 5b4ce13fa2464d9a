//! ACL writes on the leader: prepares changes with data that only the leader has, proposes them and
//! returns the result.

use backend::tokens::now;
use model::{ANONYMOUS_ACCESSOR, ErrorReason, Json, Token};
use raft::node::ProposeError;
use server::acl::{self, AclWrite, Caller, Login, Subject, table};
use server::endpoint;
use server::request::{Consistency, ErrorKind, RequestError, Response};
use state::{AclCommand, Command, Level, Outcome, Quota, View};
use uuid::Uuid;

use crate::login::LoginResult;
use crate::metrics;
use crate::server::{Attempt, Server};

/// Validated request.
enum Ready {
    /// Proposes a command, if any, in its encoded form, and returns the object.
    Propose(Option<(AclCommand, Vec<u8>)>, Subject),
    /// Returns the response without a proposal.
    Respond(Json),
}

impl Ready {
    fn new(
        view: &View,
        caller: &Caller,
        command: Option<AclCommand>,
        subject: Subject,
        quota: Quota,
    ) -> Result<Self, RequestError> {
        let Some(command) = command else { return Ok(Self::Propose(None, subject)) };
        let encoded = server::cost::admit(view, caller, &Command::Acl(command.clone()), quota)?;
        Ok(Self::Propose(Some((command, encoded)), subject))
    }
}

fn encode(rendered: &Json) -> Result<Response, RequestError> {
    let wrong = |error| RequestError::failed(format!("failed to encode the response: {error}"));
    Ok(Response::Json(model::to_json(rendered).map_err(wrong)?.into()))
}

impl Server {
    pub(super) async fn try_acl_write(&self, token: &Token, write: &AclWrite) -> Attempt {
        if let Err(propose_error) = self.raft.ready_to_read(Consistency::Default).await {
            return propose_error.into();
        }
        if matches!(write, AclWrite::Bootstrap { .. })
            && self.raft.reader().load().acl_token(ANONYMOUS_ACCESSOR).is_none()
            && !self.has_initial_token
        {
            // The leader is still creating the built-in objects, of which this token is the last.
            return Attempt::Retry;
        }
        let started = std::time::Instant::now();
        let new_id = || Uuid::new_v4().to_string();
        let reset_index = self.reset_index(write);
        let datacenter = self.datacenter.as_str();
        let context = acl::Context { now: now(), new_id: &new_id, reset_index, datacenter };
        let prepared = match write {
            AclWrite::Login(login) => {
                // This verifies signatures and compiles selectors for callers without a token.
                self.pool
                    .admission()
                    .run_throttled("logins", Box::pin(self.prepare_login(login, &context)))
                    .await
            }
            AclWrite::DryRun(write) => self.rehearse(token, write, &context).await,
            _ => self.prepare_acl_write(token, write, &context).await,
        };
        let (command, subject) = match prepared {
            Ok(Ready::Propose(command, subject)) => (command, subject),
            Ok(Ready::Respond(rendered)) => return Attempt::Done(encode(&rendered)),
            Err(error) => return Attempt::Done(Err(error)),
        };
        if let Some((_, encoded)) = command {
            let proposed_at = std::time::Instant::now();
            // No steps: a revocation must not wait behind the slow writes of its token.
            let proposed = self.propose_counted(token, encoded, 0, 0, false).await;
            metrics::proposed(proposed_at);
            metrics::acl_written(write, started);
            let outcome = match proposed {
                Ok(Outcome::Outdated) => return Attempt::Retry,
                Ok(outcome) => outcome,
                Err(propose_error) => return propose_error.into(),
            };
            if let Err(error) = endpoint::finish_write(outcome) {
                return Attempt::Done(Err(error));
            }
        }
        if context.reset_index != 0 {
            self.forget_reset();
        }
        let rendered = acl::write::finish(&self.raft.reader().load(), &subject);
        Attempt::Done(rendered.and_then(|rendered| encode(&rendered)))
    }

    async fn prepare_acl_write(
        &self,
        token: &Token,
        write: &AclWrite,
        context: &acl::Context<'_>,
    ) -> Result<Ready, RequestError> {
        let prepare = |view: &View| {
            // The token of the request is ignored for a bootstrap.
            let nobody = Token::default();
            let token = if matches!(write, AclWrite::Bootstrap { .. }) { &nobody } else { token };
            let caller = self.guard.caller(view, token, context.now)?;
            table::check_acl_write(&caller, write)?;
            if matches!(write, AclWrite::Bootstrap { .. })
                && self.has_initial_token
                && view.acl_bootstrap_index() == 0
            {
                // A new leader answers requests before it has created that token.
                let text = "Permission denied: ACL bootstrap no longer allowed: use acl.tokens.initial_management";
                return Err(RequestError::new(ErrorKind::Denied, text));
            }
            let (command, subject) = acl::write::prepare(view, &caller, write, context)?;
            Ready::new(view, &caller, command, subject, self.quota())
        };
        let ready = prepare(&self.raft.reader().load())?;
        if let Ready::Propose(Some((AclCommand::PutAuthMethod(method), _)), _) = &ready {
            self.logins.check(method).await?;
        }
        Ok(ready)
    }

    /// Returns the effect of a change without applying it.
    async fn rehearse(
        &self,
        token: &Token,
        write: &AclWrite,
        context: &acl::Context<'_>,
    ) -> Result<Ready, RequestError> {
        if let AclWrite::Bootstrap { .. }
        | AclWrite::Login(_)
        | AclWrite::Logout
        | AclWrite::DryRun(_) = write
        {
            return Err(RequestError::new(
                ErrorKind::BadRequest,
                "a dry run is not supported for this request",
            ));
        }
        match self.prepare_acl_write(token, write, context).await? {
            Ready::Propose(Some((command, _)), _) => {
                let work = async {
                    acl::dry_run::effect(
                        &self.raft.reader().view(),
                        self.guard.settings(),
                        &command,
                    )
                };
                Box::pin(self.account(token).run_expensive(work)).await.map(Ready::Respond)
            }
            Ready::Propose(None, _) => Ok(Ready::Respond(Json::Array(Vec::new()))),
            response @ Ready::Respond(_) => Ok(response),
        }
    }

    /// Validates a login. The caller has no token yet, and any given one is ignored.
    async fn prepare_login(
        &self,
        login: &Login,
        context: &acl::Context<'_>,
    ) -> Result<Ready, RequestError> {
        let (method, secret) = {
            let view = self.raft.reader().load();
            let name = login.auth_method();
            let unknown = || {
                RequestError::new(
                    ErrorKind::Denied,
                    format!("ACL not found: auth method {name:?} not found"),
                )
                .with_reason(ErrorReason::UnknownAclObject)
            };
            let method = view.acl_auth_method(name).cloned().ok_or_else(unknown)?;
            (method, view.server_secret().cloned())
        };
        let secret = secret.ok_or_else(RequestError::no_leader)?;
        let seconds = i64::try_from(context.now.0 / 1_000_000_000).unwrap_or(i64::MAX);
        match self.logins.find(&method, login, &secret, seconds).await? {
            LoginResult::Respond(rendered) => Ok(Ready::Respond(rendered)),
            LoginResult::Identity(identity, meta) => {
                let view = self.raft.reader().load();
                let (command, subject) =
                    acl::login::token(&view, &method, &identity, &meta, context)?;
                // The auth method has authorized the login.
                Ready::new(&view, &Caller::everything(), command, subject, self.quota())
            }
        }
    }

    /// Returns the reset index that an operator wrote to the bootstrap reset file; 0 if there is
    /// none.
    fn reset_index(&self, write: &AclWrite) -> u64 {
        let (AclWrite::Bootstrap { .. }, Some(path)) = (write, &self.bootstrap_reset) else {
            return 0;
        };
        let text = match text_file::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return 0,
            Err(error) => {
                tracing::warn!(target: "agent::acl", path = %path.display(), %error, "cannot read the reset index");
                return 0;
            }
        };
        text.split_whitespace().next().unwrap_or_default().parse().unwrap_or_else(|_| {
            tracing::warn!(target: "agent::acl", path = %path.display(), "the file must start with the reset index");
            0
        })
    }

    /// Replaces the secret that the servers share.
    pub(super) async fn rotate_secret(&self) -> Result<Response, ProposeError> {
        if !self.raft.supports(Level::BASELINE).await {
            return Err(ProposeError::failed(
                "not all servers can replace their secret: upgrade them",
            ));
        }
        let command = acl::server_secret::replace(&Uuid::new_v4().to_string(), now());
        match self.raft.propose(Command::Acl(command).encode().into()).await? {
            Outcome::Bool(true) => Ok(Response::Done),
            _ => Err(ProposeError::failed("the secret was not replaced; try again")),
        }
    }

    fn forget_reset(&self) {
        if let Some(Err(error)) = self.bootstrap_reset.as_ref().map(std::fs::remove_file) {
            tracing::warn!(target: "agent::acl", %error, "failed to delete acl-bootstrap-reset; delete it manually");
        }
    }
}
