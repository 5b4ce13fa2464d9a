//! Route table: each endpoint with its path, properties, method, condition and handler.
//! `dispatch` builds the router from it, and enforces the properties.
//!
//! A path that ends in `/` matches all paths below it; the rest of the path is
//! [`Call::path_suffix`]. The longest match applies.

use std::sync::OnceLock;

use futures::future::BoxFuture;
use http::Method;
use serf::keyring::KeyOperation;
use server::request::MeshQuery;
use server::request::migration::MigrationRequest;
use telemetry::Timer;

use super::acl::AclObject::{AuthMethod, BindingRule, Policy, Role, Token};
use super::authorize::Access;
use super::extract::Call;
use super::parameters::ANY;
use super::properties::Suffix::{Accessor, Capability, LocalName, Name, Path, Secret};
use super::properties::{ACL, DATA, DISCOVERY, OWN, Pattern, Priority};
use super::reply::HttpResult;
use super::tenancy::Scope;
use super::{
    acl, agent, autopilot, catalog, coordinate, diagnosis, event, health, history, internal,
    keyring, kv, mesh, metrics_proxy, migration, openapi, operator, peering, prepared_query,
    profile, session, snapshot, status, traffic, txn,
};

/// Handler of a request.
type Handler = for<'a, 'b> fn(&'a mut Call<'b>) -> BoxFuture<'a, HttpResult>;

/// Path with its endpoints, in the order of the methods in `Allow`.
pub struct Route {
    /// Path pattern with its properties.
    pub pattern: Pattern,
    /// One endpoint for each method.
    pub endpoints: &'static [Endpoint],
}

/// Endpoint of the API.
pub struct Endpoint {
    /// HTTP method.
    pub method: Method,
    /// Condition that a request must meet before it is handled.
    pub access: Access,
    /// Treatment of namespaces and partitions in a request.
    pub scope: Scope,
    /// Requests that are admitted first.
    pub priority: Priority,
    /// Groups of the query parameters that the handler uses; see [`super::parameters`].
    pub parameters: &'static [&'static str],
    /// Handler function.
    pub handler: Handler,
    /// Duration of the requests, created with the first one.
    pub timer: &'static OnceLock<Timer>,
}

/// Builds the table from rows `path: properties => { METHOD condition [parameters] => handler }`.
/// Additional arguments of a handler follow the request.
///
/// An endpoint refuses namespaces and partitions other than `default`. If Consul ignores them
/// there, the row names a wider [`Scope`]: `GET Servers in Cluster`. A [`Priority`] follows as in
/// `PUT Servers as System`.
macro_rules! routes {
    (@scope) => { Scope::Namespace };
    (@scope $scope:ident) => { Scope::$scope };
    (@priority) => { Priority::Normal };
    (@priority $priority:ident) => { Priority::$priority };
    ($(
        $path:literal: $properties:expr => {$(
            $method:ident $access:ident $(($level:ident))? $(in $scope:ident)? $(as $priority:ident)?
                [$($parameters:expr),*] => $($handler:ident)::+ $(($argument:expr))?
        ),+ $(,)?}
    )+) => {
        &[$(Route {
            pattern: Pattern { path: $path, properties: $properties },
            endpoints: &[$(Endpoint {
                method: Method::$method,
                access: Access::$access $((::acl::Level::$level))?,
                scope: routes!(@scope $($scope)?),
                priority: routes!(@priority $($priority)?),
                parameters: &[$($parameters),*],
                handler: |call| Box::pin($($handler)::+(call $(, $argument)?)),
                timer: {
                    static TIMER: OnceLock<Timer> = OnceLock::new();
                    &TIMER
                },
            }),+],
        }),+]
    };
}

const READ: &str = "dc index wait stale consistent";
const LIST: &str = "dc index wait stale consistent filter";
const PAGES: &str = "limit after";
const INSTANCES: &str = "dc index wait stale consistent filter cached tag* near node-meta* peer \
                         merge-central-config limit after";
const KEY_READS: &str =
    "recurse keys separator raw limit after depth times history at-index at-time locked stream";
const KEY_WRITES: &str = "dc flags cas acquire release ttl copy-from move-from overwrite";
const CHANGES: &str =
    "kind* name recurse service node search since until before after limit fold current";

/// All routes.
pub static ROUTES: &[Route] = routes! {
    "/v1/kv/": DATA.suffix(Name) => {
        GET Servers as LockWatch [READ, KEY_READS] => kv::get,
        PUT Servers as LockChange [KEY_WRITES, "(raw) (recurse) (keys)"] => kv::put,
        DELETE Servers ["dc recurse cas", "(raw)"] => kv::delete,
    }

    "/v1/acl/bootstrap": ACL => { PUT AclsEnabled in Cluster [] => acl::bootstrap }
    "/v1/acl/login": ACL => { POST AclsEnabled ["dc"] => acl::login }
    "/v1/acl/logout": ACL => { POST AclsEnabled in Cluster ["dc"] => acl::logout }
    "/v1/acl/oidc/auth-url": ACL => { POST AclsEnabled ["dc"] => acl::oidc_url }
    "/v1/acl/oidc/callback": ACL => { POST AclsEnabled ["dc"] => acl::oidc_callback }
    "/v1/acl/replication": ACL => { GET AclsEnabled in Cluster ["dc"] => acl::replication }
    "/v1/acl/explain": ACL.not_in_consul() => {
        GET AclsEnabled ["dc resource name access"] => acl::explain,
    }
    "/v1/acl/templated-policies": ACL => { GET AclsEnabled ["dc"] => acl::templates }
    "/v1/acl/templated-policy/name/": ACL.suffix(Name) => {
        GET AclsEnabled ["dc"] => acl::template,
    }
    "/v1/acl/templated-policy/preview/": ACL.suffix(Name) => {
        POST AclsEnabled ["dc"] => acl::preview_template,
    }
    "/v1/acl/rules/translate": ACL => { POST AclsEnabled in Cluster [] => acl::translate_rules }
    "/v1/acl/rules/translate/": ACL.suffix(Accessor) => {
        GET AclsEnabled in Cluster ["dc"] => acl::translate_token,
    }
    "/v1/acl/tokens": ACL => {
        GET AclsEnabled [READ, "policy role authmethod servicename limit after"]
            => acl::list(Token),
    }
    "/v1/acl/token": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::create(Token) }
    "/v1/acl/token/self": ACL => {
        GET AclsEnabled in Cluster as QuickRead [READ] => acl::token_self,
    }
    "/v1/acl/token/": ACL.suffix(Accessor) => {
        GET AclsEnabled as PlainRead [READ, "expanded"] => acl::read(Token),
        PUT AclsEnabled ["dc dry-run"] => acl::update(Token),
        DELETE AclsEnabled as System ["dc dry-run"] => acl::delete(Token),
    }
    "/v1/acl/policies": ACL => { GET AclsEnabled [READ] => acl::list(Policy) }
    "/v1/acl/policy": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::create(Policy) }
    "/v1/acl/policy/name/": ACL.suffix(Name) => {
        GET AclsEnabled [READ] => acl::read_by_name(Policy),
    }
    "/v1/acl/policy/": ACL.suffix(Name) => {
        GET AclsEnabled [READ] => acl::read(Policy),
        PUT AclsEnabled ["dc dry-run"] => acl::update(Policy),
        DELETE AclsEnabled ["dc dry-run"] => acl::delete(Policy),
    }
    "/v1/acl/roles": ACL => { GET AclsEnabled [READ, "policy"] => acl::list(Role) }
    "/v1/acl/role": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::create(Role) }
    "/v1/acl/role/name/": ACL.suffix(Name) => { GET AclsEnabled [READ] => acl::read_by_name(Role) }
    "/v1/acl/role/": ACL.suffix(Name) => {
        GET AclsEnabled [READ] => acl::read(Role),
        PUT AclsEnabled ["dc dry-run"] => acl::update(Role),
        DELETE AclsEnabled ["dc dry-run"] => acl::delete(Role),
    }
    "/v1/acl/binding-rules": ACL => {
        GET AclsEnabled [READ, "authmethod"] => acl::list(BindingRule),
    }
    "/v1/acl/binding-rule": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::create(BindingRule) }
    "/v1/acl/binding-rule/": ACL.suffix(Name) => {
        GET AclsEnabled [READ] => acl::read(BindingRule),
        PUT AclsEnabled ["dc dry-run"] => acl::update(BindingRule),
        DELETE AclsEnabled ["dc dry-run"] => acl::delete(BindingRule),
    }
    "/v1/acl/auth-methods": ACL => { GET AclsEnabled [READ] => acl::list(AuthMethod) }
    "/v1/acl/auth-method": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::create(AuthMethod) }
    "/v1/acl/auth-method/": ACL.suffix(Name) => {
        GET AclsEnabled [READ] => acl::read(AuthMethod),
        PUT AclsEnabled ["dc dry-run"] => acl::update(AuthMethod),
        DELETE AclsEnabled ["dc dry-run"] => acl::delete(AuthMethod),
    }
    "/v1/acl/create": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::legacy_create }
    "/v1/acl/update": ACL => { PUT AclsEnabled ["dc dry-run"] => acl::legacy_update }
    "/v1/acl/destroy/": ACL.suffix(Secret) => {
        PUT AclsEnabled ["dc dry-run"] => acl::legacy_destroy,
    }
    "/v1/acl/info/": ACL.suffix(Secret) => { GET AclsEnabled [READ] => acl::legacy_info }
    "/v1/acl/clone/": ACL.suffix(Secret) => { PUT AclsEnabled ["dc dry-run"] => acl::legacy_clone }
    "/v1/acl/list": ACL => { GET AclsEnabled [READ] => acl::legacy_list }

    "/debug/pprof/": OWN.suffix(Name) => {
        GET Operator(Read) in Cluster ["seconds"] => profile::handle,
    }

    "/v1/peering/token": DATA => { POST PeeringEnabled in Partition [] => peering::generate_token }
    "/v1/peering/establish": DATA => { POST PeeringEnabled in Partition [] => peering::establish }
    "/v1/peering/": DATA.suffix(Name) => {
        GET PeeringEnabled in Partition [READ] => peering::read,
        DELETE PeeringEnabled in Partition [] => peering::delete,
    }

    "/v1/peerings": DATA => { GET PeeringEnabled in Partition [READ] => peering::list }
    "/v1/internal/peering-link/": DATA.suffix(Name).not_in_consul() => {
        GET PeeringEnabled [] => peering::link,
    }

    "/v1/openapi.json": OWN => { GET Nothing in Cluster [] => openapi::description }

    "/v1/txn": DATA => { PUT Servers ["dc stale consistent"] => txn::put }

    "/v1/health/services": DISCOVERY.not_in_consul() => {
        GET Servers [LIST, PAGES, "tag* passing node-meta* stream peer merge-central-config"]
            => health::services,
    }
    "/v1/health/prometheus": DISCOVERY.not_in_consul() => {
        GET Servers [LIST, "service* tag* passing node-meta* separator"] => health::prometheus,
    }
    "/v1/health/service/": DISCOVERY.suffix(Name) => {
        GET Servers [INSTANCES, "passing stream"] => health::service,
    }
    "/v1/health/connect/": DISCOVERY.suffix(Name) => {
        GET Servers [INSTANCES, "passing"] => health::connect,
    }
    "/v1/health/ingress/": DISCOVERY.suffix(Name) => {
        GET Servers [INSTANCES, "passing"] => health::ingress,
    }
    "/v1/health/node/": DISCOVERY.suffix(Name) => {
        GET Servers [LIST, PAGES, "peer"] => health::node,
    }
    "/v1/health/checks/": DISCOVERY.suffix(Name) => {
        GET Servers [LIST, PAGES, "near node-meta* peer"] => health::checks,
    }
    "/v1/health/runs": DISCOVERY.not_in_consul() => {
        GET Servers ["dc service node"] => health::runs,
    }
    "/v1/health/state/": DISCOVERY.suffix(Name) => {
        GET Servers [LIST, PAGES, "near node-meta* peer"] => health::state,
    }

    "/v1/history": OWN => {
        GET Servers [READ, CHANGES] => history::list,
    }

    "/v1/catalog/register": DISCOVERY.counter("catalog_register") => {
        PUT Servers ["dc node-meta*"] => catalog::register,
    }
    "/v1/catalog/deregister": DISCOVERY.counter("catalog_deregister") => {
        PUT Servers ["dc"] => catalog::deregister,
    }
    "/v1/catalog/datacenters": DISCOVERY.counter("catalog_datacenters") => {
        GET Servers in Cluster [] => catalog::datacenters,
    }
    "/v1/catalog/nodes": DISCOVERY.counter("catalog_nodes") => {
        GET Servers in Partition [LIST, PAGES, "near node-meta* peer"] => catalog::nodes,
    }
    "/v1/catalog/services": DISCOVERY.counter("catalog_services") => {
        GET Servers [LIST, PAGES, "node-meta* peer cached"] => catalog::services,
    }
    "/v1/catalog/service/": DISCOVERY.suffix(Name).counter("catalog_service_nodes") => {
        GET Servers [INSTANCES] => catalog::service,
    }
    "/v1/catalog/connect/": DISCOVERY.suffix(Name) => {
        GET Servers [INSTANCES] => catalog::connect,
    }
    "/v1/catalog/gateway-services/": DISCOVERY.suffix(Name).counter("catalog_gateway_services") => {
        GET Servers [READ] => catalog::gateway_services,
    }
    "/v1/catalog/node/": DISCOVERY.suffix(Name).counter("catalog_node_services") => {
        GET Servers [LIST, "peer merge-central-config"] => catalog::node,
    }
    "/v1/catalog/node-services/": DISCOVERY.suffix(Name).counter("catalog_node_service_list") => {
        GET Servers [LIST, "peer merge-central-config"] => catalog::node_services,
    }

    "/v1/session/create": DATA.defaults_to_own_node() => {
        PUT Servers as System ["dc"] => session::create,
    }
    "/v1/session/destroy/": DATA.suffix(Name) => {
        PUT Servers as System ["dc"] => session::destroy,
    }
    "/v1/session/renew/": DATA.suffix(Name) => { PUT Servers as System ["dc"] => session::renew }
    "/v1/session/info/": DATA.suffix(Name) => { GET Servers [READ] => session::info }
    "/v1/session/node/": DATA.suffix(Name) => { GET Servers [READ] => session::node }
    "/v1/session/list": DATA => { GET Servers [READ] => session::list }

    "/v1/coordinate/datacenters": DATA => {
        GET Servers in Cluster [] => coordinate::datacenters,
    }
    "/v1/coordinate/nodes": DATA => {
        GET Servers in Partition [READ, "segment"] => coordinate::nodes,
    }
    "/v1/coordinate/node/": DATA.suffix(Name) => {
        GET Servers in Partition [READ, "segment"] => coordinate::node,
    }
    "/v1/coordinate/update": DATA => { PUT Servers in Partition ["dc"] => coordinate::update }

    "/v1/query": DATA => {
        GET Servers in Cluster [READ] => prepared_query::list,
        POST Servers in Cluster ["dc"] => prepared_query::create,
    }
    "/v1/query/": DATA.suffix(Capability).consul_knows_limit() => {
        GET Servers in Cluster [READ, "near limit connect cached"] => prepared_query::get,
        PUT Servers in Cluster ["dc"] => prepared_query::update,
        DELETE Servers in Cluster ["dc"] => prepared_query::delete,
    }

    "/v1/status/leader": OWN => {
        GET Servers in Cluster as QuickRead ["dc"] => status::leader,
    }
    "/v1/status/peers": OWN => {
        GET Servers in Cluster as QuickRead ["dc"] => status::peers,
    }

    "/v1/event/fire/": OWN.suffix(Name) => {
        PUT Objects in Cluster ["dc node service tag"] => event::fire,
    }
    "/v1/event/list": OWN => { GET Objects in Cluster ["index wait name"] => event::list }

    "/v1/operator/keyring": OWN => {
        GET Keyring(Read) in Cluster ["relay-factor local-only"] => keyring::list,
        POST Keyring(Write) in Cluster ["relay-factor"] => keyring::change(KeyOperation::Install),
        PUT Keyring(Write) in Cluster ["relay-factor"] => keyring::change(KeyOperation::Use),
        DELETE Keyring(Write) in Cluster ["relay-factor"] => keyring::change(KeyOperation::Remove),
    }
    "/v1/operator/raft/configuration": OWN => {
        GET Servers in Cluster ["dc stale"] => operator::raft_configuration,
    }
    "/v1/operator/raft/peer": OWN => {
        DELETE Servers in Cluster ["dc id address"] => operator::remove_peer,
    }
    "/v1/operator/autopilot/configuration": DATA => {
        GET Servers in Cluster ["dc stale"] => autopilot::config,
        PUT Servers in Cluster ["dc cas"] => autopilot::set_config,
    }
    "/v1/operator/autopilot/health": OWN => {
        GET Servers in Cluster ["dc"] => autopilot::health,
    }
    "/v1/operator/autopilot/state": OWN => {
        GET Servers in Cluster ["dc"] => autopilot::state,
    }
    "/v1/operator/diagnosis": OWN => {
        GET Operator(Read) in Cluster as QuickRead [] => diagnosis::cluster,
    }
    "/v1/operator/top": OWN => {
        GET Operator(Read) in Cluster as QuickRead ["limit sort"] => diagnosis::top,
    }
    "/v1/operator/usage": OWN => { GET Servers in Cluster [READ, "global"] => autopilot::usage }
    "/v1/operator/replication": OWN => { GET Servers in Cluster ["dc"] => operator::replication }
    "/v1/operator/replication/accept": OWN => {
        POST Servers in Cluster ["dc source"] => operator::accept_source,
    }
    "/v1/operator/server-secret/rotate": OWN => {
        POST Servers in Cluster ["dc"] => operator::rotate_secret,
    }
    "/v1/operator/takeover": OWN => { POST Servers in Cluster ["dc"] => snapshot::take_over }
    "/v1/operator/migration": OWN => {
        GET Servers in Cluster ["dc"] => migration::control(MigrationRequest::Status),
    }
    "/v1/operator/migration/follow": OWN => {
        POST Servers in Cluster ["dc"] => migration::control(MigrationRequest::Follow),
    }
    "/v1/operator/migration/switch": OWN => {
        POST Servers in Cluster ["dc max-pause partial"] => migration::switch,
    }
    "/v1/operator/migration/abort": OWN => {
        POST Servers in Cluster ["dc"] => migration::control(MigrationRequest::Abort),
    }
    "/v1/operator/raft/transfer-leader": OWN => {
        POST Servers in Partition ["dc id"] => operator::transfer_leader,
    }

    "/v1/snapshot": OWN => {
        GET Servers in Cluster ["dc stale"] => snapshot::save,
        PUT Servers in Cluster ["dc revive revive-only* keep-agent-tokens force dry-run"] => snapshot::restore,
    }

    "/v1/config": DATA => { PUT Servers ["dc cas"] => mesh::config::put }
    "/v1/config/": DATA.suffix(Name) => {
        GET Servers [LIST, "bounded cached"] => mesh::config::get,
        DELETE Servers ["dc cas"] => mesh::config::delete,
    }

    "/v1/connect/ca/configuration": DATA => {
        GET Servers in Cluster ["dc"] => mesh::connect_ca::configuration,
        PUT Servers in Cluster ["dc"] => mesh::connect_ca::configure,
    }
    "/v1/connect/ca/roots": DATA => {
        GET Servers in Cluster [READ, "pem"] => mesh::connect_ca::roots,
    }
    "/v1/connect/intentions": DATA => {
        GET Servers [LIST] => mesh::intentions::list,
        POST Servers ["dc"] => mesh::intentions::create,
    }
    "/v1/connect/intentions/match": DATA => {
        GET Servers [READ, "by name*"] => mesh::intentions::matching,
    }
    "/v1/connect/intentions/check": DATA => {
        GET Servers ["dc source destination source-type"] => mesh::intentions::check,
    }
    "/v1/connect/intentions/exact": DATA => {
        GET Servers [READ, "source destination"] => mesh::intentions::get_exact,
        PUT Servers ["dc source destination"] => mesh::intentions::put_exact,
        DELETE Servers ["dc source destination"] => mesh::intentions::delete_exact,
    }
    "/v1/connect/intentions/": DATA.suffix(Name) => {
        GET Servers [READ] => mesh::intentions::get,
        PUT Servers ["dc"] => mesh::intentions::update,
        DELETE Servers ["dc"] => mesh::intentions::delete,
    }

    "/v1/internal/service-routing": DATA.not_in_consul() => {
        GET Servers [READ] => mesh::exports::list(MeshQuery::RoutingIndex),
    }
    "/v1/internal/service-virtual-ip": DATA => {
        PUT Servers ["dc"] => mesh::exports::assign_virtual_ips,
    }
    "/v1/internal/service-virtual-ips": DATA.not_in_consul() => {
        GET Servers [READ] => mesh::exports::list(MeshQuery::VirtualIps),
    }
    "/v1/internal/ui/services": DATA => { GET Servers [LIST] => internal::services }
    "/v1/internal/ui/nodes": DATA => { GET Servers [LIST] => internal::nodes }
    "/v1/internal/ui/node/": DATA.suffix(Name) => { GET Servers [READ] => internal::node }
    "/v1/internal/ui/gateway-services-nodes/": DATA.suffix(Name) => {
        GET Servers [READ] => internal::gateway,
    }
    "/v1/internal/ui/service-health": DATA.not_in_consul() => {
        GET Servers [READ, "name"] => internal::service_health,
    }
    "/v1/internal/ui/node-health": DATA.not_in_consul() => {
        GET Servers [READ, "name"] => internal::node_health,
    }
    "/v1/internal/ui/overview": DATA.not_in_consul() => { GET Servers [READ] => internal::overview }
    "/v1/internal/ui/search": DATA.not_in_consul() => {
        GET Servers ["dc stale consistent text"] => internal::search,
    }
    "/v1/internal/ui/topology/": DATA.suffix(Name).not_in_consul() => {
        GET Servers [READ] => internal::topology,
    }
    "/v1/internal/ui/access": DATA.not_in_consul() => {
        GET Servers [READ, "source destination"] => internal::access,
    }
    "/v1/internal/ui/primary-datacenter": DATA.not_in_consul() => {
        GET Servers ["dc"] => internal::primary_datacenter,
    }
    "/v1/internal/ui/traffic": DATA.not_in_consul() => {
        GET Objects in Partition ["window"] => traffic::handle,
    }
    "/v1/internal/ui/metrics-proxy/": DATA.suffix(Path) => {
        GET Objects in Partition [ANY] => metrics_proxy::handle,
    }

    "/v1/exported-services": DATA => {
        GET Servers in Partition [LIST] => mesh::exports::list(MeshQuery::ExportedServices),
    }

    "/v1/imported-services": OWN => {
        GET Servers in Partition [LIST] => mesh::exports::list(MeshQuery::ImportedServices),
    }

    "/v1/discovery-chain/": DATA.suffix(Name) => {
        GET Servers [READ, "compile-dc cached"] => mesh::chain::compile,
        POST Servers [READ, "compile-dc cached"] => mesh::chain::compile,
    }

    "/v1/agent/connect/authorize": OWN => {
        POST Servers ["explain"] => mesh::intentions::authorize,
    }
    "/v1/agent/connect/ca/leaf/": OWN.suffix(LocalName) => {
        GET Servers ["index wait"] => mesh::connect_ca::leaf,
    }
    "/v1/agent/connect/ca/roots": OWN => {
        GET Servers in Cluster ["index wait"] => mesh::connect_ca::agent_roots,
    }
    "/v1/agent/connect/call": OWN => {
        GET Servers ["source destination port method path header*"] => mesh::call::explain,
    }
    "/v1/agent/connect/proxies": OWN => { GET Objects [] => mesh::proxies::list }
    "/v1/agent/connect/proxy/": OWN.suffix(LocalName) => {
        GET Objects [] => mesh::proxies::configuration,
    }
    "/v1/agent/dns/": OWN.suffix(LocalName) => { GET Servers ["type"] => diagnosis::dns }
    "/v1/agent/ready": OWN => { GET Nothing in Cluster as QuickRead ["stale"] => status::ready }
    "/v1/agent/cut-off": OWN => { PUT Agent(Write) [] => status::cut_off }
    "/v1/agent/self": OWN => { GET Objects in Cluster [] => agent::self_view }
    "/v1/agent/version": OWN => { GET Nothing in Cluster [] => agent::version }
    "/v1/agent/members": OWN => {
        GET Objects in Partition ["wan filter segment"] => agent::members,
    }
    "/v1/agent/token/": OWN.suffix(LocalName) => {
        PUT Agent(Write) in Cluster [] => acl::set_agent_token,
    }
    "/v1/agent/join/": OWN.suffix(LocalName) => {
        PUT Agent(Write) in Partition ["wan"] => agent::join,
    }
    "/v1/agent/leave": OWN => { PUT Agent(Write) in Cluster [] => agent::leave }
    "/v1/agent/force-leave/": OWN.suffix(LocalName) => {
        PUT Operator(Write) in Partition ["wan prune"] => agent::force_leave,
    }
    "/v1/agent/reload": OWN => { PUT Agent(Write) in Cluster [] => agent::reload }
    "/v1/agent/maintenance": OWN => {
        PUT Node(Write) in Cluster ["enable reason node"] => agent::maintenance,
    }
    "/v1/agent/services": OWN => { GET Objects ["filter address"] => agent::services }
    "/v1/agent/service/": OWN.suffix(LocalName) => {
        GET Objects ["hash wait registered address"] => agent::service,
    }
    "/v1/agent/service/register": OWN => {
        PUT Objects ["replace-existing-checks address"] => agent::register_service,
    }
    "/v1/agent/service/deregister/": OWN.suffix(LocalName) => {
        PUT Objects ["address node"] => agent::deregister_service,
    }
    "/v1/agent/service/maintenance/": OWN.suffix(LocalName) => {
        PUT Objects ["enable reason address node"] => agent::service_maintenance,
    }
    "/v1/agent/service-owner": OWN => { PUT Objects ["address"] => agent::change_owner }
    "/v1/agent/health/service/id/": OWN.suffix(LocalName) => {
        GET Objects ["format address"] => agent::service_health_by_id,
    }
    "/v1/agent/health/service/name/": OWN.suffix(LocalName) => {
        GET Objects ["format address"] => agent::service_health_by_name,
    }
    "/v1/agent/checks": OWN => { GET Objects ["filter address"] => agent::checks }
    "/v1/agent/check/register": OWN => { PUT Objects ["address"] => agent::register_check }
    "/v1/agent/check/deregister/": OWN.suffix(LocalName) => {
        PUT Objects ["address"] => agent::deregister_check,
    }
    "/v1/agent/check/pass/": OWN.suffix(LocalName) => {
        PUT Objects as System ["note address"] => agent::set_check("passing"),
    }
    "/v1/agent/check/warn/": OWN.suffix(LocalName) => {
        PUT Objects as System ["note address"] => agent::set_check("warning"),
    }
    "/v1/agent/check/fail/": OWN.suffix(LocalName) => {
        PUT Objects as System ["note address"] => agent::set_check("critical"),
    }
    "/v1/agent/check/update/": OWN.suffix(LocalName) => {
        PUT Objects as System ["address"] => agent::update_check,
    }
    "/v1/agent/metrics": OWN => {
        GET Agent(Read) in Cluster as QuickRead ["format"] => agent::metrics,
    }
    "/v1/agent/metrics/stream": OWN => {
        GET Agent(Read) in Cluster as QuickRead [] => agent::metrics_stream,
    }
    "/v1/agent/host": OWN => { GET Operator(Read) in Cluster [] => agent::host }
    "/v1/agent/monitor": OWN => {
        GET Agent(Read) in Cluster ["loglevel logjson"] => agent::monitor,
    }
    "/v1/agent/log-level": OWN => {
        GET Agent(Read) in Cluster [] => agent::log_level,
        PUT Agent(Write) in Cluster ["level"] => agent::set_log_level,
    }
};

/// Returns the methods and paths of the whole API, for tests that cover all of it.
pub fn table() -> impl Iterator<Item = (&'static Method, &'static str)> {
    ROUTES.iter().flat_map(|route| {
        route.endpoints.iter().map(|endpoint| (&endpoint.method, route.pattern.path))
    })
}

/// Returns the names of the query parameters that an endpoint of [`table`] uses.
pub fn parameters_of(method: &Method, pattern: &str) -> Vec<&'static str> {
    let endpoints =
        ROUTES.iter().filter(|it| it.pattern.path == pattern).flat_map(|it| it.endpoints);
    endpoints.filter(|it| it.method == method).flat_map(super::parameters::names).collect()
}

/// Returns the endpoints of a route.
pub(crate) fn endpoints_of(pattern: &Pattern) -> &'static [Endpoint] {
    ROUTES.iter().find(|it| it.pattern.path == pattern.path).map_or(&[], |it| it.endpoints)
}
