//! Route table: each endpoint with its path, method, condition and handler. `dispatch` builds the
//! router from it.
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
use super::reply::HttpResult;
use super::tenancy::Scope;
use super::{
    acl, agent, autopilot, catalog, coordinate, diagnosis, event, health, history, internal,
    keyring, kv, mesh, metrics_proxy, migration, openapi, operator, peering, prepared_query,
    profile, session, snapshot, status, txn,
};

/// Handler of a request.
type Handler = for<'a, 'b> fn(&'a mut Call<'b>) -> BoxFuture<'a, HttpResult>;

/// Path with its endpoints, in the order of the methods in `Allow`.
pub struct Route {
    /// Path pattern.
    pub pattern: &'static str,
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
    /// Handler function.
    pub handler: Handler,
    /// Duration of the requests, created with the first one.
    pub timer: &'static OnceLock<Timer>,
}

/// Builds the table from rows `METHOD condition => handler`. Additional arguments of a handler
/// follow the request.
///
/// An endpoint refuses namespaces and partitions other than `default`. If Consul ignores them there,
/// the row names a wider [`Scope`]: `GET Servers in Cluster`.
macro_rules! routes {
    (@scope) => { Scope::Namespace };
    (@scope $scope:ident) => { Scope::$scope };
    ($(
        $pattern:literal => {$(
            $method:ident $access:ident $(($level:ident))? $(in $scope:ident)?
                => $($handler:ident)::+ $(($argument:expr))?
        ),+ $(,)?}
    )+) => {
        &[$(Route {
            pattern: $pattern,
            endpoints: &[$(Endpoint {
                method: Method::$method,
                access: Access::$access $((::acl::Level::$level))?,
                scope: routes!(@scope $($scope)?),
                handler: |call| Box::pin($($handler)::+(call $(, $argument)?)),
                timer: {
                    static TIMER: OnceLock<Timer> = OnceLock::new();
                    &TIMER
                },
            }),+],
        }),+]
    };
}

/// All routes.
pub static ROUTES: &[Route] = routes! {
    "/v1/kv/" => {
        GET Servers => kv::get,
        PUT Servers => kv::put,
        DELETE Servers => kv::delete,
    }

    "/v1/acl/bootstrap" => { PUT AclsEnabled in Cluster => acl::bootstrap }
    "/v1/acl/login" => { POST AclsEnabled => acl::login }
    "/v1/acl/logout" => { POST AclsEnabled in Cluster => acl::logout }
    "/v1/acl/oidc/auth-url" => { POST AclsEnabled => acl::oidc_url }
    "/v1/acl/oidc/callback" => { POST AclsEnabled => acl::oidc_callback }
    "/v1/acl/replication" => { GET AclsEnabled in Cluster => acl::replication }
    "/v1/acl/explain" => { GET AclsEnabled => acl::explain }
    "/v1/acl/templated-policies" => { GET AclsEnabled => acl::templates }
    "/v1/acl/templated-policy/name/" => { GET AclsEnabled => acl::template }
    "/v1/acl/templated-policy/preview/" => { POST AclsEnabled => acl::preview_template }
    "/v1/acl/rules/translate" => { POST AclsEnabled in Cluster => acl::translate_rules }
    "/v1/acl/rules/translate/" => { GET AclsEnabled in Cluster => acl::translate_token }
    "/v1/acl/tokens" => { GET AclsEnabled => acl::list(Token) }
    "/v1/acl/token" => { PUT AclsEnabled => acl::create(Token) }
    "/v1/acl/token/self" => { GET AclsEnabled in Cluster => acl::token_self }
    "/v1/acl/token/" => {
        GET AclsEnabled => acl::read(Token),
        PUT AclsEnabled => acl::update(Token),
        DELETE AclsEnabled => acl::delete(Token),
    }
    "/v1/acl/policies" => { GET AclsEnabled => acl::list(Policy) }
    "/v1/acl/policy" => { PUT AclsEnabled => acl::create(Policy) }
    "/v1/acl/policy/name/" => { GET AclsEnabled => acl::read_by_name(Policy) }
    "/v1/acl/policy/" => {
        GET AclsEnabled => acl::read(Policy),
        PUT AclsEnabled => acl::update(Policy),
        DELETE AclsEnabled => acl::delete(Policy),
    }
    "/v1/acl/roles" => { GET AclsEnabled => acl::list(Role) }
    "/v1/acl/role" => { PUT AclsEnabled => acl::create(Role) }
    "/v1/acl/role/name/" => { GET AclsEnabled => acl::read_by_name(Role) }
    "/v1/acl/role/" => {
        GET AclsEnabled => acl::read(Role),
        PUT AclsEnabled => acl::update(Role),
        DELETE AclsEnabled => acl::delete(Role),
    }
    "/v1/acl/binding-rules" => { GET AclsEnabled => acl::list(BindingRule) }
    "/v1/acl/binding-rule" => { PUT AclsEnabled => acl::create(BindingRule) }
    "/v1/acl/binding-rule/" => {
        GET AclsEnabled => acl::read(BindingRule),
        PUT AclsEnabled => acl::update(BindingRule),
        DELETE AclsEnabled => acl::delete(BindingRule),
    }
    "/v1/acl/auth-methods" => { GET AclsEnabled => acl::list(AuthMethod) }
    "/v1/acl/auth-method" => { PUT AclsEnabled => acl::create(AuthMethod) }
    "/v1/acl/auth-method/" => {
        GET AclsEnabled => acl::read(AuthMethod),
        PUT AclsEnabled => acl::update(AuthMethod),
        DELETE AclsEnabled => acl::delete(AuthMethod),
    }
    "/v1/acl/create" => { PUT AclsEnabled => acl::legacy_create }
    "/v1/acl/update" => { PUT AclsEnabled => acl::legacy_update }
    "/v1/acl/destroy/" => { PUT AclsEnabled => acl::legacy_destroy }
    "/v1/acl/info/" => { GET AclsEnabled => acl::legacy_info }
    "/v1/acl/clone/" => { PUT AclsEnabled => acl::legacy_clone }
    "/v1/acl/list" => { GET AclsEnabled => acl::legacy_list }

    "/debug/pprof/" => { GET Operator(Read) in Cluster => profile::handle }

    "/v1/peering/token" => { POST PeeringEnabled in Partition => peering::generate_token }
    "/v1/peering/establish" => { POST PeeringEnabled in Partition => peering::establish }
    "/v1/peering/" => {
        GET PeeringEnabled in Partition => peering::read,
        DELETE PeeringEnabled in Partition => peering::delete,
    }

    "/v1/peerings" => { GET PeeringEnabled in Partition => peering::list }
    "/v1/internal/peering-link/" => { GET PeeringEnabled => peering::link }

    "/v1/openapi.json" => { GET Nothing in Cluster => openapi::description }

    "/v1/txn" => { PUT Servers in Cluster => txn::put }

    "/v1/health/services" => { GET Servers => health::services }
    "/v1/health/service/" => { GET Servers => health::service }
    "/v1/health/connect/" => { GET Servers => health::connect }
    "/v1/health/ingress/" => { GET Servers => health::ingress }
    "/v1/health/node/" => { GET Servers => health::node }
    "/v1/health/checks/" => { GET Servers => health::checks }
    "/v1/health/runs" => { GET Servers => health::runs }
    "/v1/health/state/" => { GET Servers => health::state }

    "/v1/history" => { GET Servers => history::list }

    "/v1/catalog/register" => { PUT Servers => catalog::register }
    "/v1/catalog/deregister" => { PUT Servers => catalog::deregister }
    "/v1/catalog/datacenters" => { GET Servers in Cluster => catalog::datacenters }
    "/v1/catalog/nodes" => { GET Servers in Partition => catalog::nodes }
    "/v1/catalog/services" => { GET Servers => catalog::services }
    "/v1/catalog/service/" => { GET Servers => catalog::service }
    "/v1/catalog/connect/" => { GET Servers => catalog::connect }
    "/v1/catalog/gateway-services/" => { GET Servers => catalog::gateway_services }
    "/v1/catalog/node/" => { GET Servers => catalog::node }
    "/v1/catalog/node-services/" => { GET Servers => catalog::node_services }

    "/v1/session/create" => { PUT Servers => session::create }
    "/v1/session/destroy/" => { PUT Servers => session::destroy }
    "/v1/session/renew/" => { PUT Servers => session::renew }
    "/v1/session/info/" => { GET Servers => session::info }
    "/v1/session/node/" => { GET Servers => session::node }
    "/v1/session/list" => { GET Servers => session::list }

    "/v1/coordinate/datacenters" => { GET Servers in Cluster => coordinate::datacenters }
    "/v1/coordinate/nodes" => { GET Servers in Partition => coordinate::nodes }
    "/v1/coordinate/node/" => { GET Servers in Partition => coordinate::node }
    "/v1/coordinate/update" => { PUT Servers in Partition => coordinate::update }

    "/v1/query" => {
        GET Servers in Cluster => prepared_query::list,
        POST Servers in Cluster => prepared_query::create,
    }
    "/v1/query/" => {
        GET Servers in Cluster => prepared_query::get,
        PUT Servers in Cluster => prepared_query::update,
        DELETE Servers in Cluster => prepared_query::delete,
    }

    "/v1/status/leader" => { GET Servers in Cluster => status::leader }
    "/v1/status/peers" => { GET Servers in Cluster => status::peers }

    "/v1/event/fire/" => { PUT Objects in Cluster => event::fire }
    "/v1/event/list" => { GET Objects in Cluster => event::list }

    "/v1/operator/keyring" => {
        GET Keyring(Read) in Cluster => keyring::list,
        POST Keyring(Write) in Cluster => keyring::change(KeyOperation::Install),
        PUT Keyring(Write) in Cluster => keyring::change(KeyOperation::Use),
        DELETE Keyring(Write) in Cluster => keyring::change(KeyOperation::Remove),
    }
    "/v1/operator/raft/configuration" => { GET Servers in Cluster => operator::raft_configuration }
    "/v1/operator/raft/peer" => { DELETE Servers in Cluster => operator::remove_peer }
    "/v1/operator/autopilot/configuration" => {
        GET Servers in Cluster => autopilot::config,
        PUT Servers in Cluster => autopilot::set_config,
    }
    "/v1/operator/autopilot/health" => { GET Servers in Cluster => autopilot::health }
    "/v1/operator/autopilot/state" => { GET Servers in Cluster => autopilot::state }
    "/v1/operator/diagnosis" => { GET Operator(Read) in Cluster => diagnosis::cluster }
    "/v1/operator/top" => { GET Operator(Read) in Cluster => diagnosis::top }
    "/v1/operator/usage" => { GET Servers in Cluster => autopilot::usage }
    "/v1/operator/replication" => { GET Servers in Cluster => operator::replication }
    "/v1/operator/replication/accept" => { POST Servers in Cluster => operator::accept_source }
    "/v1/operator/server-secret/rotate" => { POST Servers in Cluster => operator::rotate_secret }
    "/v1/operator/migration" => { GET Servers in Cluster => migration::control(MigrationRequest::Status) }
    "/v1/operator/migration/follow" => { POST Servers in Cluster => migration::control(MigrationRequest::Follow) }
    "/v1/operator/migration/switch" => { POST Servers in Cluster => migration::switch }
    "/v1/operator/migration/abort" => { POST Servers in Cluster => migration::control(MigrationRequest::Abort) }
    "/v1/operator/raft/transfer-leader" => { POST Servers in Partition => operator::transfer_leader }

    "/v1/snapshot" => {
        GET Servers in Cluster => snapshot::save,
        PUT Servers in Cluster => snapshot::restore,
    }

    "/v1/config" => { PUT Servers => mesh::config::put }
    "/v1/config/" => {
        GET Servers => mesh::config::get,
        DELETE Servers => mesh::config::delete,
    }

    "/v1/connect/ca/configuration" => {
        GET Servers in Cluster => mesh::connect_ca::configuration,
        PUT Servers in Cluster => mesh::connect_ca::configure,
    }
    "/v1/connect/ca/roots" => { GET Servers in Cluster => mesh::connect_ca::roots }
    "/v1/connect/intentions" => {
        GET Servers => mesh::intentions::list,
        POST Servers => mesh::intentions::create,
    }
    "/v1/connect/intentions/match" => { GET Servers => mesh::intentions::matching }
    "/v1/connect/intentions/check" => { GET Servers => mesh::intentions::check }
    "/v1/connect/intentions/exact" => {
        GET Servers => mesh::intentions::get_exact,
        PUT Servers => mesh::intentions::put_exact,
        DELETE Servers => mesh::intentions::delete_exact,
    }
    "/v1/connect/intentions/" => {
        GET Servers => mesh::intentions::get,
        PUT Servers => mesh::intentions::update,
        DELETE Servers => mesh::intentions::delete,
    }

    "/v1/internal/service-virtual-ip" => { PUT Servers => mesh::exports::assign_virtual_ips }
    "/v1/internal/ui/services" => { GET Servers => internal::services }
    "/v1/internal/ui/nodes" => { GET Servers => internal::nodes }
    "/v1/internal/ui/node/" => { GET Servers => internal::node }
    "/v1/internal/ui/gateway-services-nodes/" => { GET Servers => internal::gateway }
    "/v1/internal/ui/service-health" => { GET Servers => internal::service_health }
    "/v1/internal/ui/node-health" => { GET Servers => internal::node_health }
    "/v1/internal/ui/overview" => { GET Servers => internal::overview }
    "/v1/internal/ui/search" => { GET Servers => internal::search }
    "/v1/internal/ui/topology/" => { GET Servers => internal::topology }
    "/v1/internal/ui/access" => { GET Servers => internal::access }
    "/v1/internal/ui/primary-datacenter" => { GET Servers => internal::primary_datacenter }
    "/v1/internal/ui/metrics-proxy/" => { GET Objects in Partition => metrics_proxy::handle }

    "/v1/exported-services" => { GET Servers in Partition => mesh::exports::list(MeshQuery::ExportedServices) }

    "/v1/imported-services" => { GET Servers in Partition => mesh::exports::list(MeshQuery::ImportedServices) }

    "/v1/discovery-chain/" => {
        GET Servers => mesh::chain::compile,
        POST Servers => mesh::chain::compile,
    }

    "/v1/agent/connect/authorize" => { POST Servers => mesh::intentions::authorize }
    "/v1/agent/connect/ca/leaf/" => { GET Servers => mesh::connect_ca::leaf }
    "/v1/agent/connect/ca/roots" => { GET Servers in Cluster => mesh::connect_ca::agent_roots }
    "/v1/agent/connect/proxies" => { GET Objects => mesh::proxies::list }
    "/v1/agent/connect/proxy/" => { GET Objects => mesh::proxies::configuration }
    "/v1/agent/dns/" => { GET Servers => diagnosis::dns }
    "/v1/agent/ready" => { GET Nothing in Cluster => status::ready }
    "/v1/agent/cut-off" => { PUT Agent(Write) => status::cut_off }
    "/v1/agent/self" => { GET Objects in Cluster => agent::self_view }
    "/v1/agent/version" => { GET Nothing in Cluster => agent::version }
    "/v1/agent/members" => { GET Objects in Partition => agent::members }
    "/v1/agent/token/" => { PUT Agent(Write) in Cluster => acl::set_agent_token }
    "/v1/agent/join/" => { PUT Agent(Write) in Partition => agent::join }
    "/v1/agent/leave" => { PUT Agent(Write) in Cluster => agent::leave }
    "/v1/agent/force-leave/" => { PUT Operator(Write) in Partition => agent::force_leave }
    "/v1/agent/reload" => { PUT Agent(Write) in Cluster => agent::reload }
    "/v1/agent/maintenance" => { PUT Node(Write) in Cluster => agent::maintenance }
    "/v1/agent/services" => { GET Objects => agent::services }
    "/v1/agent/service/" => { GET Objects => agent::service }
    "/v1/agent/service/register" => { PUT Objects => agent::register_service }
    "/v1/agent/service/deregister/" => { PUT Objects => agent::deregister_service }
    "/v1/agent/service/maintenance/" => { PUT Objects => agent::service_maintenance }
    "/v1/agent/service-owner" => { PUT Objects => agent::change_owner }
    "/v1/agent/health/service/id/" => { GET Objects => agent::service_health_by_id }
    "/v1/agent/health/service/name/" => { GET Objects => agent::service_health_by_name }
    "/v1/agent/checks" => { GET Objects => agent::checks }
    "/v1/agent/check/register" => { PUT Objects => agent::register_check }
    "/v1/agent/check/deregister/" => { PUT Objects => agent::deregister_check }
    "/v1/agent/check/pass/" => { PUT Objects => agent::set_check("passing") }
    "/v1/agent/check/warn/" => { PUT Objects => agent::set_check("warning") }
    "/v1/agent/check/fail/" => { PUT Objects => agent::set_check("critical") }
    "/v1/agent/check/update/" => { PUT Objects => agent::update_check }
    "/v1/agent/metrics" => { GET Agent(Read) in Cluster => agent::metrics }
    "/v1/agent/metrics/stream" => { GET Agent(Read) in Cluster => agent::metrics_stream }
    "/v1/agent/host" => { GET Operator(Read) in Cluster => agent::host }
    "/v1/agent/monitor" => { GET Agent(Read) in Cluster => agent::monitor }
    "/v1/agent/log-level" => {
        GET Agent(Read) in Cluster => agent::log_level,
        PUT Agent(Write) in Cluster => agent::set_log_level,
    }
};

/// Returns the methods and paths of the whole API, for tests that cover all of it.
pub fn table() -> impl Iterator<Item = (&'static Method, &'static str)> {
    ROUTES
        .iter()
        .flat_map(|route| route.endpoints.iter().map(|endpoint| (&endpoint.method, route.pattern)))
}
