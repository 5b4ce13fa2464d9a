//! The agent itself and its place in the cluster: self, members, join, leave, force-leave, reload.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use acl::{Level, Resource};
use gossip::Member;
use http::StatusCode;
use model::version::{BUILD_DATE, CONCORD_VERSION, CONSUL_API_VERSION};
use model::{AgentMember, Json, TextMap, multi_error};
use serde::Serialize;
use serde_json::json;
use serf::{Pool, join as joining, member_tags};

use super::checks::filter_of;
use super::context::{AgentContext, StatGroups};
use super::{done, tail_text};
use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

/// Number of usable processors. Finding it reads several files of the cgroup.
static CPUS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get));

/// `GET /v1/agent/self`. Clients read the names of the node and the datacenter here, so the rule
/// `registration` also grants it, without the configuration.
pub async fn self_view(call: &Call<'_>) -> HttpResult {
    let caller = call.caller().await?;
    let node = call.state.acl_resolver.node().as_str();
    let registers = server::acl::registration::is_granted(&caller)
        && caller.allows(Resource::Node, node, Level::Read);
    let shows_settings = match caller.require(Resource::Agent, node, Level::Read) {
        Ok(()) => true,
        Err(_) if registers => false,
        Err(error) => return Err(error.into()),
    };
    let context = &*call.state.agent;
    let identity = &context.identity;
    let (coord, member) = (serf::coordinates::own(&context.lan), context.lan.local());
    let (stats, own_node) = (stats(context), context.local.node());
    let (settings, none) = (context.debug_config.lock(), json!({}));
    Reply::json_of(&SelfView {
        config: json!({
            "Datacenter": identity.datacenter,
            "PrimaryDatacenter": settings["PrimaryDatacenter"],
            "NodeName": identity.node_name,
            "NodeID": identity.node_id,
            "Revision": "",
            "Server": identity.server,
            "Version": CONSUL_API_VERSION,
            "BuildDate": BUILD_DATE,
        }),
        debug_config: if shows_settings { &settings } else { &none },
        coord,
        member: member_tags::agent_member(&member),
        stats,
        meta: own_node.meta.as_ref(),
        xds: json!({
            "SupportedProxies": { "envoy": xds_server::SUPPORTED_VERSIONS },
            "Port": if identity.xds_tls_port > 0 { identity.xds_tls_port } else { identity.xds_port },
            "Ports": { "Plaintext": identity.xds_port, "TLS": identity.xds_tls_port },
        }),
    })
}

/// Response of [`self_view`].
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SelfView<'a, C> {
    config: Json,
    debug_config: &'a Json,
    coord: C,
    member: AgentMember,
    stats: StatGroups,
    meta: Option<&'a TextMap>,
    #[serde(rename = "xDS")]
    xds: Json,
}

fn stats(context: &AgentContext) -> StatGroups {
    let pairs = |pairs: &[(&str, String)]| -> TextMap {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
    };
    let (ttls, monitors) = context.local.running_checks();
    let (services, checks) = context
        .local
        .with_registry(|registry| (registry.services().len(), registry.checks().len()));
    let cpus = *CPUS;
    let mut groups: StatGroups = (context.more_stats)();
    let mut add = |name: &str, group: TextMap| groups.insert(name.to_owned(), group);
    add(
        "agent",
        pairs(&[
            ("check_monitors", monitors.to_string()),
            ("check_ttls", ttls.to_string()),
            ("checks", checks.to_string()),
            ("services", services.to_string()),
        ]),
    );
    add(
        "build",
        pairs(&[
            ("prerelease", String::new()),
            ("revision", String::new()),
            ("version", CONSUL_API_VERSION.to_owned()),
        ]),
    );
    add(
        "runtime",
        pairs(&[
            ("arch", go_architecture().to_owned()),
            ("cpu_count", cpus.to_string()),
            ("max_procs", cpus.to_string()),
            ("os", std::env::consts::OS.to_owned()),
            ("version", format!("concord {CONCORD_VERSION}")),
        ]),
    );
    add("serf_lan", context.lan.stats());
    if let Some(wan) = &context.wan {
        add("serf_wan", wan.stats());
    }
    groups
}

/// The architecture by the name that Consul's tools know.
fn go_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// `GET /v1/agent/version`
pub async fn version(_: &Call<'_>) -> HttpResult {
    let context = BTreeMap::from([
        ("SHA", ""),
        ("BuildDate", BUILD_DATE),
        ("HumanVersion", CONSUL_API_VERSION),
        ("FIPS", ""),
    ]);
    Reply::json_of(&context)
}

/// `GET /v1/agent/members`
pub async fn members(call: &Call<'_>) -> HttpResult {
    if !matches!(call.query.text("segment"), "" | "_all") {
        return Err(Failure::internal(
            "Network segments are not supported in this version of Consul",
        ));
    }
    let caller = call.caller().await?;
    let filter =
        filter_of(call, &filter::MEMBER, "Failed to create boolean expression evaluator: ")?;
    let members = pool_of(call).map(Pool::members).unwrap_or_default();
    let mut listed = Vec::new();
    let mut is_filtered = false;
    for member in members.iter() {
        tokio::task::coop::consume_budget().await;
        if !caller.allows(Resource::Node, member.name.as_bytes(), Level::Read) {
            is_filtered = !call.token().secret().is_empty();
        } else if filter.as_ref().is_none_or(|it| it.matches(&json!(ListedMember(member)))) {
            listed.push(ListedMember(member));
        }
    }
    Ok(Reply::json_of(&listed)?.with_hidden_rows(is_filtered))
}

/// Member that is converted while it is serialized. The converted form takes ten times the memory.
struct ListedMember<'a>(&'a Member);

impl serde::Serialize for ListedMember<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        AgentMember::serialize(&member_tags::agent_member(self.0), serializer)
    }
}

/// The pool that `?wan` chooses; `None` when this agent is not in it.
fn pool_of<'a>(call: &'a Call<'_>) -> Option<&'a Pool> {
    let context = &call.state.agent;
    if is_wan(call) { context.wan.as_ref() } else { Some(&context.lan) }
}

fn is_wan(call: &Call<'_>) -> bool {
    call.query.has("wan")
}

/// `PUT /v1/agent/join/:address`
pub async fn join(call: &Call<'_>) -> HttpResult {
    let address = tail_text(call);
    let Some(pool) = pool_of(call) else {
        return Err(Failure::internal(
            "this agent is not in the WAN pool: only servers are, when WAN gossip is on",
        ));
    };
    if address.is_empty() {
        let reason = multi_error(&["Failed to resolve : lookup : no such host"]);
        return Err(Failure::internal(reason));
    }
    let context = &call.state.agent;
    let resolver = if is_wan(call) { &context.wan_resolver } else { &context.resolver };
    let (contacted, failures) = joining::join_on_request(pool, resolver, &address).await;
    if contacted == 0 {
        return Err(Failure::internal(multi_error(&failures)));
    }
    call.state.agent.local.sync_now();
    done()
}

/// `PUT /v1/agent/leave`
pub async fn leave(call: &Call<'_>) -> HttpResult {
    call.state.agent.control.leave().await.map_err(|error| Failure::internal(error.to_string()))?;
    done()
}

/// `PUT /v1/agent/force-leave/:node`
pub async fn force_leave(call: &Call<'_>) -> HttpResult {
    let name = tail_text(call);
    let unknown = || Failure::internal(format!("agent: No node found with name '{name}'"));
    let pool = pool_of(call).ok_or_else(unknown)?;
    let is_known = |member: &Arc<Member>| *member.name == *name;
    if !pool.members().iter().any(is_known) {
        return Err(unknown());
    }
    tracing::info!(target: "agent::agent", node = %name, caller = call.account().flow().to_string(), "Force leaving node");
    match pool.force_leave(&name, call.query.has("prune")).await {
        Ok(()) => done(),
        Err(error) => Err(Failure::internal(error.to_string())),
    }
}

/// `PUT /v1/agent/reload`. As in Consul, the response has no body if all settings are in force.
pub async fn reload(call: &Call<'_>) -> HttpResult {
    match call.state.agent.control.reload().await {
        Ok(reloaded) if reloaded == model::Reloaded::default() => done(),
        Ok(reloaded) => Reply::json_of(&reloaded),
        Err(reason) => Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, reason.to_string())),
    }
}
