//! Data that a query depends on. It determines the index of the result and what wakes blocking
//! queries.

use model::{Key, NodeName, ServiceName, SessionId};

/// Tables with their own index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Table {
    /// Nodes.
    Nodes,
    /// Service instances.
    Services,
    /// Health checks.
    Checks,
    /// Keys.
    Kv,
    /// Sessions.
    Sessions,
    /// Lock-delays, which prevent lost locks from being acquired immediately.
    LockDelays,
    /// Tokens.
    AclTokens,
    /// Policies.
    AclPolicies,
    /// Roles.
    AclRoles,
    /// Binding rules.
    AclBindingRules,
    /// Auth methods.
    AclAuthMethods,
    /// Names of services. This index changes when a service appears, disappears or changes its
    /// kind.
    ServiceNames,
    /// Config entries.
    ConfigEntries,
    /// Intentions.
    Intentions,
    /// Virtual addresses of services.
    VirtualIps,
    /// Connect CA.
    MeshCa,
    /// Network coordinates.
    Coordinates,
    /// Prepared queries.
    PreparedQueries,
    /// Peerings.
    Peerings,
    /// Services that other clusters export.
    ImportedServices,
}

impl Table {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Services => "services",
            Self::Checks => "checks",
            Self::Kv => "kvs",
            Self::Sessions => "sessions",
            Self::LockDelays => "lock_delays",
            Self::AclTokens => "acl-tokens",
            Self::AclPolicies => "acl-policies",
            Self::AclRoles => "acl-roles",
            Self::AclBindingRules => "acl-binding-rules",
            Self::AclAuthMethods => "acl-auth-methods",
            Self::ServiceNames => "service-names",
            Self::ConfigEntries => "config-entries",
            Self::Intentions => "connect-intentions",
            Self::VirtualIps => "service-virtual-ips",
            Self::MeshCa => "connect-ca-roots",
            Self::Coordinates => "coordinates",
            Self::PreparedQueries => "prepared-queries",
            Self::Peerings => "peerings",
            Self::ImportedServices => "imported-services",
        }
    }
}

/// Data that a result depends on. Its index must rise with each change of the result, including a
/// deletion, and must never fall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source<'a> {
    /// Single key: its `ModifyIndex`, or the index of all keys if it does not exist.
    Key(&'a Key),
    /// Keys under a prefix: the highest index of the existing and deleted ones, or the index of all
    /// keys if there are neither.
    Prefix(&'a Key),
    /// Tables: the highest of their indexes.
    Tables(&'a [Table]),
    /// Instances of a service with their nodes and checks: the index of the service, or the index
    /// at which a service last disappeared if there are no instances.
    Service(&'a ServiceName),
    /// Mesh endpoints of a service, with the same rule, and the terminating gateways that lead to
    /// it.
    Mesh(&'a ServiceName),
    /// Ingress gateways for a service.
    Ingress(&'a ServiceName),
    /// Services behind a gateway.
    Gateway(&'a ServiceName),
    /// Config entries with their statuses, which depend on instances if an API gateway exists.
    Entries,
    /// Exported services and further tables: the config entries, the names of services, and the
    /// instances if a wildcard chooses among them.
    Exports(&'a [Table]),
    /// Status of an API gateway: the config entries, and its instances with their checks.
    GatewayStatus(&'a str),
    /// Node with its instances: the higher index of both tables, or the index of all nodes if the
    /// node does not exist.
    Node(&'a NodeName),
    /// Single session: the index of all sessions.
    Session(&'a SessionId),
    /// Sessions of a node: the index of all sessions.
    NodeSessions(&'a NodeName),
    /// Service imported over a peering: its `ModifyIndex`, or the index of all imported services if
    /// it does not exist.
    Imported(&'a str, &'a ServiceName),
}
