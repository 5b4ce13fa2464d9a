//! Authorization of changes to local registrations, with the rules of the catalog.

use std::cell::Cell;

use budget::RequestContext;
use model::{NodeName, NodeService, ServiceId, ServiceName, Token, same_name};
use server::acl::Caller;
use server::acl::objects::{self, NodeContents, Object, WriteSet};
use server::acl::registration::{self, Registered, is_ordinary};
use server::request::RequestError;

use crate::build::BuiltCheck;
use crate::coverage::{Claim, is_own};
use crate::registry::Registry;
use crate::spec::Source;

/// Origin and permissions of a change.
#[derive(Clone, Debug)]
pub struct Author {
    pub(crate) source: Source,
    pub(crate) caller: Caller,
    /// Token of the caller.
    pub(crate) token: Token,
    /// Permissions for the sidecar of a registered service.
    pub(crate) sidecar: Caller,
    /// True if its checks are restricted, whichever permissions it has.
    pub(crate) is_restricted: bool,
}

impl Author {
    /// Returns the author of configuration files and of the agent's own changes. The servers still
    /// authorize these with the token of each registration.
    #[must_use]
    pub fn local() -> Self {
        Self { source: Source::Local, ..Self::remote(Caller::everything()) }
    }

    /// Returns a client of the HTTP API.
    #[must_use]
    pub fn remote(caller: Caller) -> Self {
        Self {
            source: Source::Remote,
            sidecar: caller.clone(),
            caller,
            token: Token::default(),
            is_restricted: false,
        }
    }

    /// Returns the context in which its changes are made, so that the history names it.
    #[must_use]
    pub fn context(&self) -> RequestContext {
        let mut context = RequestContext::current();
        context.reported_accessor = RequestContext::text(self.caller.accessor().as_bytes());
        if self.source == Source::Local {
            context.cause.get_or_insert_with(|| "configuration of the agent".into());
        }
        context
    }

    /// Restricts its checks to [`crate::LocalSettings::restricted_reach`].
    #[must_use]
    pub fn restricted(self) -> Self {
        Self { is_restricted: true, ..self }
    }

    /// Sets the token from which its permissions come.
    #[must_use]
    pub fn with_token(self, token: Token) -> Self {
        Self { token, ..self }
    }

    /// Sets the permissions of a sidecar that has its own token.
    #[must_use]
    pub fn with_sidecar(self, sidecar: Caller) -> Self {
        Self { sidecar, ..self }
    }
}

/// Permission by which a change is allowed, from weak to strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grant {
    /// Only the rule `registration`, which callers without a token can have.
    Registration,
    /// Write access to the services and the node.
    Objects,
}

/// Registrations of this agent, with the services that the same request adds.
pub(crate) struct LocalNode<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) registry: &'a Registry,
    pub(crate) added: &'a [&'a NodeService],
    /// Current default token.
    pub(crate) default: &'a Token,
    /// True once the change includes a check that runs a program, or replaces the gossip check.
    pub(crate) is_privileged: Cell<bool>,
    /// True if the change is a heartbeat that keeps the status of its check.
    pub(crate) is_renewal: Cell<bool>,
}

impl LocalNode<'_> {
    /// Authorizes the objects that `collect` adds to a write set, as far as this agent can. Also
    /// returns the claims that the servers must confirm, each with its error.
    pub(crate) fn authorize<'a>(
        &self,
        Author { caller, token, .. }: &'a Author,
        collect: impl FnOnce(&mut WriteSet, &Self),
    ) -> Result<(Grant, Vec<(Claim<'a>, RequestError)>), RequestError> {
        if caller.is_unrestricted() {
            return Ok((Grant::Objects, Vec::new()));
        }
        let mut written = WriteSet::default();
        collect(&mut written, self);
        let is_covered = !self.is_privileged.get() && self.added.iter().copied().all(is_ordinary);
        match objects::authorize(caller, &written) {
            Err(_) if is_covered => registration::authorize(caller, &written, self)?,
            result => return result.map(|()| (Grant::Objects, Vec::new())),
        }
        let claims =
            registration::dependent_names(caller, &written).into_iter().map(|(name, denial)| {
                let is_own = is_own(self.registry, &name, token, self.default);
                (Claim { name, token, is_renewal: self.is_renewal.get(), is_own }, denial)
            });
        Ok((Grant::Registration, claims.collect()))
    }

    /// Adds the effects of a check. An alias of a local check shows the output of that check; the
    /// servers authorize aliases of other nodes.
    pub(crate) fn put_check(
        &self,
        written: &mut WriteSet,
        BuiltCheck { check, spec }: &BuiltCheck,
    ) {
        written.put_check(self, check);
        let runs_program = spec.is_script() || !spec.os_service.is_empty();
        if runs_program || same_name(&check.check_id, model::SERF_CHECK_ID) {
            self.is_privileged.set(true);
        }
        if !spec.alias_node.is_empty() && !same_name(&spec.alias_node, self.node) {
            return;
        }
        if !spec.alias_service.is_empty() {
            let mut names = self.service_names(&spec.alias_service);
            if names.is_empty() {
                // The default name of a service that is registered later.
                names.push(spec.alias_service.as_str().into());
            }
            names.into_iter().for_each(|name| written.insert(Object::RevealedService(name)));
        } else if !spec.alias_node.is_empty() {
            written.insert(Object::RevealedNode(self.node.clone()));
        }
    }
}

impl Registered for LocalNode<'_> {
    fn is_ordinary_service(&self, name: &str) -> bool {
        let all = self.registry.services().values().map(|entry| &*entry.service);
        !all.filter(|service| !is_ordinary(service)).any(|service| {
            same_name(&service.service, name)
                || same_name(&service.proxy.destination_service_name, name)
        })
    }

    fn is_ordinary_node(&self, _: &str) -> bool {
        self.registry.services().values().all(|entry| is_ordinary(&entry.service))
    }
}

impl NodeContents for LocalNode<'_> {
    fn node(&self) -> &NodeName {
        self.node
    }

    fn service_names(&self, id: &str) -> Vec<ServiceName> {
        let all = self
            .registry
            .services()
            .values()
            .map(|entry| &*entry.service)
            .chain(self.added.iter().copied());
        all.filter(|service| same_name(&service.id, id))
            .map(|service| service.service.clone())
            .collect()
    }

    fn check_owners(&self, id: &str) -> Vec<ServiceId> {
        let found = self.registry.checks().iter().filter(|(other, _)| same_name(other, id));
        found.map(|(_, entry)| entry.check.service_id.clone()).collect()
    }
}

/// Returns a client of the HTTP API of an agent without ACLs.
#[cfg(test)]
pub(crate) fn anyone() -> Author {
    Author::remote(Caller::everything())
}
