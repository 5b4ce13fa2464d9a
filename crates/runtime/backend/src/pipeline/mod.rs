//! The steps that a request passes at every entrance of an agent, so that a protocol only decodes,
//! calls and encodes.
//!
//! | step | function | |
//! |---|---|---|
//! | 1 | [`AuditRecord::begin`] | names the caller in the audit log |
//! | 2 | [`authenticate_large`], [`Decoding::admit`] | before a large request is decoded |
//! | 3 | [`Observation::begin`], [`Observation::run`] | counts and traces the request |
//! | 4 | [`Admission::new`], [`Admission::unless_shed`] | reserves its memory |
//! | 5 | [`rules`], then the [`Backend`](crate::Backend) | executes it |
//! | 6 | [`Observation::end`] | records its result in all places |
//!
//! HTTP knows its [`Work`] from the head, so it reads a body after step 4. The steps are plain
//! functions, because layers of `tower` would cost a fifth of a read.
//!
//! The first agent audits a request, and the first server counts it again. A server that passes it
//! on to the leader is not counted there.

mod admit;
mod audit;
mod observe;
pub mod rules;

use budget::meter::Endpoint;
use budget::{Class, Flow};
use server::request::{Action, Description, Priority};

pub use admit::{Admission, Decoding, authenticate_large, busy};
pub use audit::{AuditEntry, AuditRecord};
pub use observe::{Entrance, Observation, Outcome};

/// Duration of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// It ends as soon as possible.
    Brief,
    /// It waits for a change.
    Blocking,
    /// It sends changes until the caller ends it.
    Stream,
}

impl Lifetime {
    /// Returns the lifetime of a request with one response.
    #[must_use]
    pub fn of_call(blocks: bool) -> Self {
        if blocks { Self::Blocking } else { Self::Brief }
    }
}

/// Properties of a request that do not depend on its protocol.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// Name in request rates, traces and logs.
    pub endpoint: Endpoint,
    /// Priority on an overloaded agent.
    pub priority: Priority,
    /// Duration.
    pub lifetime: Lifetime,
}

impl Work {
    /// Describes a request of normal priority.
    #[must_use]
    pub fn new(endpoint: Endpoint, lifetime: Lifetime) -> Self {
        Self { endpoint, priority: Priority::Normal, lifetime }
    }

    /// Describes a request to the servers.
    #[must_use]
    pub fn of(action: &Action) -> Self {
        let Description { label: (verb, route), priority, .. } = action.describe();
        Self {
            endpoint: Endpoint(verb, route),
            priority,
            lifetime: Lifetime::of_call(action.blocks()),
        }
    }

    /// Returns the class of the request's memory.
    #[must_use]
    pub fn class(&self, caller: &Flow) -> Class {
        match (self.priority, self.lifetime) {
            (_, Lifetime::Stream) => Class::Stream,
            (Priority::Background, _) => Class::Background,
            (priority, lifetime) => Class::of_request(
                caller,
                priority == Priority::System,
                lifetime == Lifetime::Blocking,
            ),
        }
    }
}
