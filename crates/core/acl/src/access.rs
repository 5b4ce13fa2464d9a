//! Access levels of rules and requests.

/// Access level of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// No access.
    Deny,
    /// Read access.
    Read,
    /// Read access, including listing the keys under a prefix.
    List,
    /// Full access.
    Write,
}

impl Access {
    /// Parses the access level in a rule. Returns `None` for an unknown word.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        match word.to_ascii_lowercase().as_str() {
            "deny" => Some(Self::Deny),
            "read" => Some(Self::Read),
            "list" => Some(Self::List),
            "write" => Some(Self::Write),
            _ => None,
        }
    }

    /// Returns the name of the level in a rule.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }

    /// Returns whether this access level includes the requested one.
    #[must_use]
    pub fn grants(self, level: Level) -> bool {
        match level {
            Level::Read => self != Self::Deny,
            Level::List => matches!(self, Self::List | Self::Write),
            Level::Write => self == Self::Write,
        }
    }

    /// Returns the rule that takes precedence for the same name: deny before write before list
    /// before read.
    #[must_use]
    pub fn stronger(self, other: Self) -> Self {
        let rank = |access| match access {
            Self::Deny => 3,
            Self::Write => 2,
            Self::List => 1,
            Self::Read => 0,
        };
        if rank(other) > rank(self) { other } else { self }
    }
}

/// Access level that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
    /// Read access.
    Read,
    /// Permission to list the keys under a prefix.
    List,
    /// Write access.
    Write,
}

impl Level {
    /// Returns the lowest access level of a rule that grants this one.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }
}

/// Protected resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Resource {
    /// Tokens, policies, roles, auth methods and binding rules, as well as whole snapshots.
    Acl,
    /// An agent, by node name.
    Agent,
    /// User events, by name.
    Event,
    /// Workload identities, by name.
    Identity,
    /// Intentions, by the name of the destination service.
    Intention,
    /// Keys.
    Key,
    /// Gossip encryption keys.
    Keyring,
    /// Service mesh as a whole. Falls back to the `operator` rule.
    Mesh,
    /// Catalog nodes, by name.
    Node,
    /// Cluster operation.
    Operator,
    /// Cluster peering. Falls back to the `operator` rule.
    Peering,
    /// Prepared queries, by name.
    Query,
    /// Registration of services, checks and nodes outside of the service mesh, without the other
    /// permissions of `service` and `node`. The default policy never grants it.
    Registration,
    /// Services, by name.
    Service,
    /// Sessions, by node name.
    Session,
}

impl Resource {
    /// All resources.
    pub const ALL: [Self; 15] = [
        Self::Acl,
        Self::Agent,
        Self::Event,
        Self::Identity,
        Self::Intention,
        Self::Key,
        Self::Keyring,
        Self::Mesh,
        Self::Node,
        Self::Operator,
        Self::Peering,
        Self::Query,
        Self::Registration,
        Self::Service,
        Self::Session,
    ];

    /// Returns whether rules for this resource apply to it as a whole and have no name, such as
    /// `operator = "read"`.
    #[must_use]
    pub fn is_unnamed(self) -> bool {
        matches!(
            self,
            Self::Acl
                | Self::Keyring
                | Self::Mesh
                | Self::Operator
                | Self::Peering
                | Self::Registration
        )
    }

    /// Returns whether rules for this resource match names in any case, as the catalog does.
    #[must_use]
    pub fn ignores_case(self) -> bool {
        use Resource::{
            Acl, Agent, Event, Identity, Intention, Key, Keyring, Mesh, Node, Operator, Peering,
            Query, Registration, Service, Session,
        };
        match self {
            Acl | Event | Key | Keyring | Mesh | Operator | Peering | Registration => false,
            Agent | Identity | Intention | Node | Query | Service | Session => true,
        }
    }

    /// Returns the name of the resource in rules and error messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Agent => "agent",
            Self::Event => "event",
            Self::Identity => "identity",
            Self::Intention => "intentions",
            Self::Key => "key",
            Self::Keyring => "keyring",
            Self::Mesh => "mesh",
            Self::Node => "node",
            Self::Operator => "operator",
            Self::Peering => "peering",
            Self::Query => "query",
            Self::Registration => "registration",
            Self::Service => "service",
            Self::Session => "session",
        }
    }
}

/// Policy for requests that no rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Default {
    /// Allows everything except the ACL system itself.
    Allow,
    /// Denies everything.
    Deny,
}
