//! Interaction with the primary datacenter: forwards changes of global data, resolves unknown
//! tokens, and reports the replication status.

use std::borrow::Cow;
use std::time::Duration;

use backend::tokens::now;
use model::{ANONYMOUS_SECRET, DataId, Key, Replication, ReplicationProgress, Token};
use raft::node::ProposeError;
use rpc::limits;
use rpc::message::Method;
use server::operation;
use server::replication::ReplicatedKind;
use server::request::{ErrorKind, ReadOptions, Request, RequestError, Response};
use server::{blocking, replication};
use state::{Command, PutDataId};
use tokio::time::timeout;

use crate::server::Server;

impl Server {
    /// Forwards a request to the primary datacenter if it must be handled there.
    pub(super) async fn at_primary(
        &self,
        request: &Request,
    ) -> Option<Result<Response, RequestError>> {
        let primary = self.replicator().primary.as_ref()?;
        let belongs_there = {
            let view = self.raft.reader().load();
            replication::belongs_to_primary(&view, primary, &request.token, &request.action)
        };
        match belongs_there {
            Ok(false) => None,
            Ok(true) => {
                let request = Request { datacenter: primary.datacenter.clone(), ..request.clone() };
                Some(self.datacenters().call(&request, Method::ToPrimary).await)
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// Prepares a request for another datacenter: removes a local token, which is not valid there.
    pub(super) fn for_remote_datacenter(&self, request: Request) -> Request {
        let view = self.raft.reader().load();
        let is_local = view.acl_token_by_secret(&request.token).is_some_and(|token| token.local);
        if is_local { Request { token: Token::default(), ..request } } else { request }
    }

    /// Returns whether only the primary datacenter knows a token.
    pub(super) fn is_remote_token(&self, token: &Token) -> bool {
        let primary = self.replicator().primary.as_ref();
        if !self.guard.settings().enabled || primary.is_none_or(|primary| primary.copies_tokens) {
            return false;
        }
        let view = self.raft.reader().load();
        let secret = or_anonymous(token);
        !secret.is_of_server() && view.acl_token_by_secret(&secret).is_none()
    }

    /// Returns the options of a blocking read, with a shorter wait for a token of the primary
    /// datacenter. Changes of such a token do not wake the read.
    pub(super) fn with_limited_wait<'a>(
        &self,
        token: &Token,
        options: &'a ReadOptions,
    ) -> Cow<'a, ReadOptions> {
        let longest = self.replicator().token_ttl.max(Duration::from_secs(1));
        if !self.is_remote_token(token) || blocking::wait_time(options.wait_ms, 0) <= longest {
            return Cow::Borrowed(options);
        }
        Cow::Owned(ReadOptions {
            wait_ms: u64::try_from(longest.as_millis()).unwrap_or(u64::MAX),
            ..options.clone()
        })
    }

    /// Resolves an unknown token in the primary datacenter and caches the result, if tokens are not
    /// replicated. Fails if that is busy: any caller can cause that, so it must not extend a token.
    pub(super) async fn resolve_in_primary(&self, token: &Token) -> Result<(), RequestError> {
        let Some(primary) = self.replicator().primary.as_ref() else { return Ok(()) };
        let secret = or_anonymous(token);
        if !self.is_remote_token(token) || self.guard.has_remote_token(&secret, now()) {
            return Ok(());
        }
        let (request, decoder) = operation::stored_token()
            .with(ReadOptions::default())
            .into_request(&primary.datacenter, token.clone());
        let asked =
            timeout(limits::VISITOR_WAIT, self.datacenters().call(&request, Method::ToPrimary))
                .await;
        let until = now().plus(self.replicator().token_ttl);
        match asked.map(|response| decoder.decode(response?)) {
            Ok(Ok((_, found))) => {
                self.guard.insert_remote_token(&secret, found, until);
            }
            Ok(Err(error)) if error.kind == ErrorKind::Denied => {
                self.guard.insert_remote_token(&secret, None, until);
            }
            Ok(Err(error)) if error.kind == ErrorKind::Busy => return Err(error),
            // Cached permissions stay valid while the primary datacenter is unreachable.
            _ if self.replicator().denies_when_down => {
                self.guard.insert_remote_token(&secret, None, until);
            }
            _ => self.guard.extend_remote_token(&secret, until),
        }
        Ok(())
    }

    /// Gives the data of this datacenter an identity, at the latest before another one replicates it
    /// for the first time, and before its first shared registration.
    pub(crate) async fn identify_data(&self) {
        let id = DataId(rand::random_range(1..=u64::MAX));
        if let Err(ProposeError::Failed(error)) = self.record_first_id(&self.datacenter, id).await {
            // The next request tries again. Replicas that know an identity accept no data without
            // it.
            tracing::debug!(target: "agent::replication", %error, "failed to record the identity of the data");
        }
    }

    /// Records an identity for a datacenter that has none.
    async fn record_first_id(&self, datacenter: &str, id: DataId) -> Result<(), ProposeError> {
        let known = self.raft.reader().load().data_id(datacenter);
        let is_first = known == DataId::default() && id != known;
        if is_first { self.replace_id(datacenter, known, id).await } else { Ok(()) }
    }

    async fn replace_id(
        &self,
        datacenter: &str,
        expected: DataId,
        id: DataId,
    ) -> Result<(), ProposeError> {
        let command =
            Command::PutDataId(PutDataId { datacenter: datacenter.to_owned(), id, expected });
        self.raft.propose(command.encode().into()).await.map(drop)
    }

    /// Checks that a source still has the data that was replicated before. The first identity is
    /// recorded.
    ///
    /// # Errors
    /// Returns an error if the source was rebuilt. What it lacks was not deleted, and may only
    /// exist here.
    pub(crate) async fn check_source(&self, source: &str, id: DataId) -> Result<(), ProposeError> {
        self.replicator().seen_ids.lock().insert(source.to_owned(), id);
        self.record_first_id(source, id).await?;
        let known = self.raft.reader().load().data_id(source);
        if known == id || known == DataId::default() {
            return Ok(());
        }
        let text = format!(
            "{source} was rebuilt without its data, so replication is paused: restore a snapshot there, or discard the \
             replicated data with `consul operator replication -accept-source={source}`"
        );
        Err(ProposeError::Failed(RequestError::failed(text)))
    }

    /// Accepts the identity that [`Server::check_source`] has last refused, and starts the paused
    /// replication from that source.
    pub(super) async fn accept_source(&self, source: &str) -> Result<(), ProposeError> {
        let replicator = self.replicator();
        let seen = replicator.seen_ids.lock().get(source).copied();
        let known = self.raft.reader().load().data_id(source);
        let rebuilt = seen.filter(|id| *id != known);
        let prefixes = replicator.all.iter().filter_map(|(of, from)| match of {
            ReplicatedKind::Keys(prefix) if from == source => Some(prefix),
            _ => None,
        });
        let global =
            replicator.is_primary(source).then(|| Key::from(crate::replication::GLOBAL_DATA));
        let prefixes = global.iter().chain(prefixes);
        let paused = Vec::from_iter(prefixes.filter(|it| replicator.paused.lock().contains(*it)));
        if rebuilt.is_none() && paused.is_empty() {
            let text = format!(
                "no replication from {source:?} is paused: see `consul operator replication`"
            );
            return Err(ProposeError::Failed(RequestError::failed(text)));
        }
        for prefix in paused {
            self.start_keys(source, prefix).await?;
        }
        match rebuilt {
            Some(id) => self.replace_id(source, known, id).await,
            None => Ok(()),
        }
    }

    /// Records that the keys with a prefix are copies from now on.
    pub(crate) async fn start_keys(&self, source: &str, prefix: &Key) -> Result<(), ProposeError> {
        let time = backend::tokens::now().whole_milliseconds();
        self.raft.propose(server::replication::start(source, prefix, time).encode().into()).await?;
        self.replicator().paused.lock().remove(prefix);
        Ok(())
    }

    /// Returns the replication status of this datacenter.
    pub(super) fn replication(&self, is_of_acls: bool) -> Replication {
        let is_wanted = |state: &ReplicationProgress| !is_of_acls || state.name.starts_with("acl-");
        let copies = self.replicator();
        let primary =
            copies.primary.as_ref().map_or(&self.datacenter, |primary| &primary.datacenter);
        Replication {
            primary_datacenter: primary.clone(),
            copies: copies.states().into_iter().filter(is_wanted).collect(),
        }
    }
}

fn or_anonymous(token: &Token) -> Token {
    if token.secret().is_empty() { Token::new(ANONYMOUS_SECRET) } else { token.clone() }
}
