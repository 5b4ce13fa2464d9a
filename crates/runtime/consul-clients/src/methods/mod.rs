//! The table of methods. Each row translates arguments into a [`Task`], without any IO.

mod acl;
mod catalog;
pub(crate) mod fields;
mod keys;
mod queries;

use model::{Deregistration, Token};
use server::acl::{AclQuery, AclWrite};
use server::request::{Action, Cluster, Form, MeshQuery, Query, RequestError, Write};
use state::consul_format::Type::List;
use state::consul_format::{
    AUTH_METHOD, BINDING_RULE, CA_ROOTS, ISSUED_CERTIFICATE, POLICY, ROLE, TOKEN, Type, Value,
};
use telemetry::audit::AuditedObject;

use crate::Settings;
use crate::args::{self, Args, Fields, Read, invalid};
use crate::bootstrap::{self, ConfigRequest};
use crate::keyring::KeyringCall;
use crate::reply::Shape;
use crate::resolution::Resolution;
use crate::unknown::UnknownFields;

/// Work that answers a call.
pub(crate) enum Task {
    /// One request, whose response gets this shape.
    Send(Action, Shape),
    /// Nothing; the response is empty.
    Ping,
    /// A deregistration, which can take two requests.
    Deregister(Deregistration),
    /// Data with which an agent authorizes its own endpoints.
    Resolve(server::request::ReadOptions, Resolution),
    /// An operation on the gossip keys of several pools.
    Keyring(KeyringCall),
    /// The certificate for this signing request.
    AutoEncrypt(String),
    /// A certificate, a token and settings.
    AutoConfig(ConfigRequest),
}

/// Row of the table.
pub struct Method {
    /// Name in calls.
    pub name: &'static str,
    /// True if it is for agents without a certificate, and only for them.
    pub(crate) is_bootstrap: bool,
    /// Fields that its arguments can have.
    fields: Type,
    translate: fn(&mut Args<'_>) -> Read<Task>,
}

const fn method(
    name: &'static str,
    fields: Type,
    translate: fn(&mut Args<'_>) -> Read<Task>,
) -> Method {
    Method { name, is_bootstrap: false, fields, translate }
}

const fn bootstrap(
    name: &'static str,
    fields: Type,
    translate: fn(&mut Args<'_>) -> Read<Task>,
) -> Method {
    Method { name, is_bootstrap: true, fields, translate }
}

/// All methods that are served, sorted by name.
#[rustfmt::skip]
pub static METHODS: &[Method] = &[
    method("ACL.AuthMethodDelete", fields::METHOD_NAME, |a| acl::delete(a, "auth-method", "AuthMethodName", |name| AclWrite::DeleteAuthMethod { name })),
    method("ACL.AuthMethodList", fields::NONE, |a| document(a, AclQuery::AuthMethods, "AuthMethods", List(&AUTH_METHOD))),
    method("ACL.AuthMethodRead", fields::METHOD_NAME, |a| document(a, AclQuery::AuthMethod { name: a.required("AuthMethodName")? }, "AuthMethod", AUTH_METHOD)),
    method("ACL.AuthMethodSet", fields::METHOD_WRITE, acl::set_auth_method),
    method("ACL.BindingRuleDelete", fields::RULE_ID, |a| acl::delete(a, "binding-rule", "BindingRuleID", |id| AclWrite::DeleteBindingRule { id })),
    method("ACL.BindingRuleList", fields::RULES, |a| document(a, AclQuery::BindingRules { auth_method: a.name("AuthMethod")? }, "BindingRules", List(&BINDING_RULE))),
    method("ACL.BindingRuleRead", fields::RULE_ID, |a| document(a, AclQuery::BindingRule { id: a.required("BindingRuleID")? }, "BindingRule", BINDING_RULE)),
    method("ACL.BindingRuleSet", fields::RULE_WRITE, |a| acl::set(a, "BindingRule", AclWrite::BindingRule, BINDING_RULE)),
    method("ACL.BootstrapTokens", fields::BOOTSTRAP, |a| Ok(acl::change(AclWrite::Bootstrap { secret: Token::new(a.text("BootstrapSecret")?) }, Shape::Object(TOKEN)))),
    method("ACL.Login", fields::LOGIN, acl::login),
    method("ACL.Logout", fields::NONE, |_| Ok(acl::change(AclWrite::Logout, Shape::True))),
    method("ACL.PolicyDelete", fields::POLICY_ID, |a| acl::delete(a, "policy", "PolicyID", |id| AclWrite::DeletePolicy { id })),
    method("ACL.PolicyList", fields::NONE, |a| document(a, AclQuery::Policies, "Policies", List(&POLICY))),
    method("ACL.PolicyRead", fields::POLICY_ID, acl::read_policy),
    method("ACL.PolicyResolve", fields::POLICY_ID, |a| acl::resolve(a, Resolution::Policies(a.parsed("PolicyIDs")?))),
    method("ACL.PolicySet", fields::POLICY_WRITE, |a| acl::set(a, "Policy", AclWrite::Policy, POLICY)),
    method("ACL.ReplicationStatus", fields::NODES, |_| cluster(Cluster::Replication { is_of_acls: true }, Shape::Plain)),
    method("ACL.RoleDelete", fields::ROLE_ID, |a| acl::delete(a, "role", "RoleID", |id| AclWrite::DeleteRole { id })),
    method("ACL.RoleList", fields::ROLES, |a| document(a, AclQuery::Roles { policy: a.name("Policy")? }, "Roles", List(&ROLE))),
    method("ACL.RoleRead", fields::ROLE_ID, acl::read_role),
    method("ACL.RoleResolve", fields::ROLE_ID, |a| acl::resolve(a, Resolution::Roles(a.parsed("RoleIDs")?))),
    method("ACL.RoleSet", fields::ROLE_WRITE, |a| acl::set(a, "Role", AclWrite::Role, ROLE)),
    method("ACL.TokenClone", fields::TOKEN_WRITE, acl::clone_token),
    method("ACL.TokenDelete", fields::TOKEN_ID, |a| acl::delete(a, "token", "TokenID", |accessor| AclWrite::DeleteToken { accessor })),
    method("ACL.TokenList", fields::TOKENS, acl::list_tokens),
    method("ACL.TokenRead", fields::TOKEN_ID, acl::read_token),
    method("ACL.TokenSet", fields::TOKEN_WRITE, acl::set_token),
    bootstrap("AutoConfig.InitialConfiguration", fields::NONE, |a| bootstrap::config_request(a).map(Task::AutoConfig)),
    bootstrap("AutoEncrypt.Sign", fields::SIGNING, |a| a.required("CSR").map(Task::AutoEncrypt)),
    method("Catalog.Deregister", fields::DEREGISTER, catalog::deregister),
    method("Catalog.ListDatacenters", fields::NONE, |_| cluster(Cluster::Datacenters, Shape::Plain)),
    method("Catalog.ListNodes", fields::NODES, |a| rows(a, Query::Nodes { near: a.near()?, meta: a.meta()? }, "Nodes")),
    method("Catalog.ListServices", fields::NODES, |a| rows(a, Query::Services { meta: a.meta()? }, "Services")),
    method("Catalog.NodeServiceList", fields::NODE, |a| read(a, Query::NodeServices { node: a.required("Node")? }, Form::Rows, Shape::ServiceList)),
    method("Catalog.NodeServices", fields::NODE, |a| rows(a, Query::NodeServices { node: a.required("Node")? }, "NodeServices")),
    method("Catalog.Register", fields::REGISTER, catalog::register),
    method("Catalog.ServiceNodes", fields::INSTANCES, catalog::instances),
    method("ConnectCA.Roots", fields::NODES, |a| read(a, Query::Mesh(MeshQuery::CaRoots), Form::Json, Shape::Object(CA_ROOTS))),
    method("ConnectCA.Sign", fields::SIGNING, |a| cluster(Cluster::SignCertificate { request: a.required("CSR")? }, Shape::Object(ISSUED_CERTIFICATE))),
    method("Coordinate.ListDatacenters", fields::NONE, |_| cluster(Cluster::DatacenterCoordinates, Shape::Plain)),
    method("Coordinate.ListNodes", fields::NODES, |a| rows(a, Query::Coordinates { segment: None }, "Coordinates")),
    method("Coordinate.Node", fields::NODE, |a| rows(a, Query::NodeCoordinates { node: a.name("Node")?, segment: None }, "Coordinates")),
    method("Coordinate.Update", fields::COORDINATE, catalog::update_coordinate),
    method("Health.ChecksInState", fields::CHECKS, |a| rows(a, Query::ChecksInState { state: a.required("State")?, near: a.near()?, meta: a.meta()? }, "HealthChecks")),
    method("Health.NodeChecks", fields::NODE, |a| rows(a, Query::NodeChecks { node: a.required("Node")? }, "HealthChecks")),
    method("Health.ServiceChecks", fields::CHECKS, |a| rows(a, Query::ServiceChecks { service: a.required("ServiceName")?, near: a.near()?, meta: a.meta()? }, "HealthChecks")),
    method("Health.ServiceNodes", fields::HEALTH, catalog::health),
    method("Internal.EventFire", fields::EVENT, |a| cluster(Cluster::FireEvent { name: a.required("Name")?, event: a.bytes("Payload")?.to_vec().into() }, Shape::Done)),
    method("Internal.KeyringOperation", fields::KEYRING, |a| KeyringCall::of(a.fields).map(Task::Keyring)),
    method("KVS.Apply", fields::KEY_WRITE, keys::apply),
    method("KVS.Get", fields::KEY, |a| keys::read(a, "Key", |key| Query::KvGet { key, times: false }, "Entries")),
    method("KVS.List", fields::KEY, |a| keys::read(a, "Key", |prefix| Query::KvList { prefix, times: false }, "Entries")),
    method("KVS.ListKeys", fields::KEYS, keys::list_keys),
    method("PreparedQuery.Apply", fields::QUERY_WRITE, queries::apply),
    method("PreparedQuery.Execute", fields::EXECUTION, queries::execute),
    method("PreparedQuery.Explain", fields::EXECUTION, |a| read(a, Query::ExplainQuery { id_or_name: a.name("QueryIDOrName")? }, Form::Rows, Shape::Explanation)),
    method("PreparedQuery.Get", fields::QUERY_ID, |a| rows(a, Query::PreparedQuery { id: a.name("QueryID")? }, "Queries")),
    method("PreparedQuery.List", fields::NODES, |a| rows(a, Query::PreparedQueries, "Queries")),
    method("Session.Apply", fields::SESSION_WRITE, keys::apply_session),
    method("Session.Get", fields::SESSION_ID, |a| rows(a, Query::Session { id: a.required("SessionID")? }, "Sessions")),
    method("Session.List", fields::NONE, |a| rows(a, Query::Sessions, "Sessions")),
    method("Session.NodeSessions", fields::NODE, |a| rows(a, Query::NodeSessions { node: a.required("Node")? }, "Sessions")),
    method("Session.Renew", fields::SESSION_ID, |a| cluster(Cluster::RenewSession { id: a.required("SessionID")? }, Shape::Plain)),
    method("Status.Leader", fields::NODES, |_| cluster(Cluster::Leader, Shape::Plain)),
    method("Status.Peers", fields::NODES, |_| cluster(Cluster::Peers, Shape::Plain)),
    method("Status.Ping", fields::NONE, |_| Ok(Task::Ping)),
    method("Txn.Apply", fields::TRANSACTION, keys::transaction),
    method("Txn.Read", fields::TRANSACTION, keys::read_transaction),
];

/// Call in the terms of a server.
pub(crate) struct Translated {
    pub datacenter: String,
    pub task: Task,
    pub audited: Vec<AuditedObject>,
    pub unknown: UnknownFields,
}

impl Method {
    /// Returns the method with this name; `None` if it is not served.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        METHODS.binary_search_by_key(&name, |it| it.name).ok().map(|at| &METHODS[at])
    }

    /// Checks encoded arguments like a server would, and executes nothing.
    ///
    /// # Errors
    /// Returns the error that the agent would get for invalid arguments.
    pub fn check(&self, arguments: &[u8], settings: &Settings) -> Result<(), RequestError> {
        self.translate(arguments, settings, true).map(drop)
    }

    pub(crate) fn translate(
        &self,
        arguments: &[u8],
        settings: &Settings,
        is_audited: bool,
    ) -> Read<Translated> {
        let value = args::decode(arguments)?;
        // With defaults for all fields, a call would list or delete everything.
        if !matches!(value, Value::Map(_)) && !self.is_bootstrap {
            return Err(invalid("the arguments are no map"));
        }
        let unknown = UnknownFields::of(&value, self.fields);
        let mut args =
            Args { fields: Fields(&value), settings, audited: is_audited.then(Vec::new), unknown };
        args.check_tenancy()?;
        let task = (self.translate)(&mut args)?;
        let datacenter = args.name("Datacenter")?;
        let audited = args.audited.unwrap_or_default();
        Ok(Translated { datacenter, task, audited, unknown: args.unknown })
    }
}

fn read(args: &Args<'_>, query: Query, form: Form, shape: Shape) -> Read<Task> {
    let query = match args.text("PeerName")? {
        "" => query,
        peer => Query::Imported { peer: peer.to_owned(), query: Box::new(query) },
    };
    Ok(Task::Send(Action::Read(args.options(form)?, query), shape))
}

/// Returns a read whose rows are in this field of the response.
fn rows(args: &Args<'_>, query: Query, field: &'static str) -> Read<Task> {
    read(args, query, Form::Rows, Shape::Rows(field))
}

/// Returns a read of ACL objects, which have this field and type in the response.
fn document(args: &Args<'_>, query: AclQuery, field: &'static str, kind: Type) -> Read<Task> {
    read(args, Query::Acl(query), Form::Json, Shape::Document(field, kind))
}

fn write(write: Write, shape: Shape) -> Read<Task> {
    Ok(Task::Send(Action::Write(write), shape))
}

fn cluster(request: Cluster, shape: Shape) -> Read<Task> {
    Ok(Task::Send(Action::Cluster(request), shape))
}

#[cfg(test)]
mod tests;
