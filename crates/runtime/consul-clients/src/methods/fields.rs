//! Fields that Concord knows in the arguments of the methods. Any other field that is set gets
//! reported (see [`crate::unknown`]).

use state::consul_format::Type::{Any, Bytes, Flag, Int, List, Record, Text, Uint};
use state::consul_format::{
    AUTH_METHOD, BINDING_RULE, CHECK, LOCALITY, POLICY, QUERY, ROLE, SERVICE, SESSION, TOKEN, Type,
    of,
};

pub const NONE: Type = Record(&[]);

const SOURCE: Type =
    Record(&[of(Text, "Datacenter Node Ip Segment NodePartition"), of(Flag, "DisableNode")]);
const ENTRY: Type = Record(&[
    of(Bytes, "Key Value"),
    of(Text, "Session"),
    of(Uint, "Flags LockIndex CreateIndex ModifyIndex"),
]);
const CATALOG_NODE: Type = Record(&[
    of(Text, "ID Node Address Datacenter"),
    of(Any, "TaggedAddresses Meta"),
    of(LOCALITY, "Locality"),
    of(Uint, "CreateIndex ModifyIndex"),
]);

pub const NODE: Type = Record(&[of(Text, "Node")]);
pub const NODES: Type = Record(&[of(SOURCE, "Source"), of(Any, "NodeMetaFilters")]);
pub const CHECKS: Type =
    Record(&[of(Text, "State ServiceName"), of(SOURCE, "Source"), of(Any, "NodeMetaFilters")]);
pub const INSTANCES: Type = Record(&[
    of(Text, "ServiceName ServiceAddress"),
    of(SOURCE, "Source"),
    of(Flag, "TagFilter Connect"),
    of(Any, "ServiceTags NodeMetaFilters"),
]);
pub const HEALTH: Type = Record(&[
    of(Text, "ServiceName"),
    of(Int, "HealthFilterType"),
    of(SOURCE, "Source"),
    of(Flag, "TagFilter Connect Ingress"),
    of(Any, "ServiceTags NodeMetaFilters"),
]);
pub const REGISTER: Type = Record(&[
    of(Text, "ID Node Address"),
    of(Any, "TaggedAddresses NodeMeta"),
    of(SERVICE, "Service"),
    of(CHECK, "Check"),
    of(List(&CHECK), "Checks"),
    of(Flag, "SkipNodeUpdate"),
    of(LOCALITY, "Locality"),
    of(Uint, "CreateIndex ModifyIndex"),
]);
pub const DEREGISTER: Type = Record(&[of(Text, "Node ServiceID CheckID")]);
pub const COORDINATE: Type = Record(&[
    of(Text, "Node Segment"),
    of(Record(&[of(Any, "Vec Error Adjustment Height")]), "Coord"),
]);

pub const KEY: Type = Record(&[of(Bytes, "Key")]);
pub const KEYS: Type = Record(&[of(Bytes, "Prefix Seperator")]);
pub const KEY_WRITE: Type = Record(&[of(Text, "Op"), of(ENTRY, "DirEnt")]);
pub const TRANSACTION: Type = Record(&[of(List(&OPERATION), "Ops")]);
const OPERATION: Type = Record(&[
    of(Record(&[of(Text, "Verb"), of(ENTRY, "DirEnt")]), "KV"),
    of(Record(&[of(Text, "Verb"), of(CATALOG_NODE, "Node")]), "Node"),
    of(Record(&[of(Text, "Verb Node"), of(SERVICE, "Service")]), "Service"),
    of(Record(&[of(Text, "Verb"), of(CHECK, "Check")]), "Check"),
]);

/// `Session` repeats the ID for servers before Consul 1.7.
pub const SESSION_ID: Type = Record(&[of(Text, "SessionID Session")]);
pub const SESSION_WRITE: Type = Record(&[of(Text, "Op"), of(SESSION, "Session")]);

pub const QUERY_ID: Type = Record(&[of(Text, "QueryID")]);
pub const QUERY_WRITE: Type = Record(&[of(Text, "Op"), of(QUERY, "Query")]);
pub const EXECUTION: Type = Record(&[
    of(Text, "QueryIDOrName"),
    of(SOURCE, "Source Agent"),
    of(Int, "Limit"),
    of(Flag, "Connect"),
]);

pub const EVENT: Type = Record(&[of(Text, "Name"), of(Bytes, "Payload")]);
pub const KEYRING: Type =
    Record(&[of(Text, "Operation Key"), of(Uint, "RelayFactor"), of(Flag, "LocalOnly")]);
pub const SIGNING: Type = Record(&[of(Text, "CSR")]);
pub const SNAPSHOT: Type = Record(&[of(Uint, "Op")]);

pub const BOOTSTRAP: Type = Record(&[of(Text, "BootstrapSecret")]);
pub const LOGIN: Type =
    Record(&[of(Record(&[of(Text, "AuthMethod BearerToken"), of(Any, "Meta")]), "Auth")]);
pub const METHOD_NAME: Type = Record(&[of(Text, "AuthMethodName")]);
pub const METHOD_WRITE: Type = Record(&[of(AUTH_METHOD, "AuthMethod")]);
pub const RULE_ID: Type = Record(&[of(Text, "BindingRuleID")]);
pub const RULES: Type = Record(&[of(Text, "AuthMethod")]);
pub const RULE_WRITE: Type = Record(&[of(BINDING_RULE, "BindingRule")]);
pub const POLICY_ID: Type = Record(&[of(Text, "PolicyID PolicyName"), of(Any, "PolicyIDs")]);
pub const POLICY_WRITE: Type = Record(&[of(POLICY, "Policy")]);
pub const ROLE_ID: Type = Record(&[of(Text, "RoleID RoleName"), of(Any, "RoleIDs")]);
pub const ROLES: Type = Record(&[of(Text, "Policy")]);
pub const ROLE_WRITE: Type = Record(&[of(ROLE, "Role")]);
pub const TOKEN_ID: Type = Record(&[of(Text, "TokenID TokenIDType"), of(Flag, "Expanded")]);
/// Client agents always include both the local and the global tokens.
pub const TOKENS: Type = Record(&[
    of(Text, "Policy Role AuthMethod ServiceName"),
    of(Flag, "IncludeLocal IncludeGlobal"),
]);
pub const TOKEN_WRITE: Type = Record(&[of(TOKEN, "ACLToken"), of(Flag, "Create")]);

/// Returns whether the arguments of any method can have this field.
pub fn is_common(name: &str) -> bool {
    matches!(
        name,
        "Datacenter" | "Token" | "Filter" | "MergeCentralConfig"
        | "AllowStale" | "RequireConsistent" | "MaxStaleDuration" | "MinQueryIndex" | "MaxQueryTime"
        // These are for the cache of the agent.
        | "UseCache" | "MaxAge" | "MustRevalidate" | "StaleIfError" | "AllowNotModifiedResponse"
    )
}

/// Returns whether an object can have this field, although Consul's records lack it. `object` is
/// the name of the field with the object.
pub fn is_unstored(object: &str, name: &str) -> bool {
    matches!(
        (object, name),
        // These are checked or converted.
        (_, "Namespace" | "Partition" | "PeerName")
        | ("ACLToken", "ExpirationTTL")
        | ("Upstreams", "DestinationPartition" | "DestinationPort")
        | ("Proxy", "LocalServicePorts")
        // An agent derives these.
        | ("Service", "LocallyRegisteredAsSidecar")
        | ("Proxy", "MutualTLSMode")
        | ("Policy", "Syntax")
        | ("ACLToken", "Type")
        | ("TemplatedPolicies", "TemplateID")
    )
}
