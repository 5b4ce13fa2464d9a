//! Parts of a server for services without an agent: shared registrations, and the runner of the
//! checks that the leader assigns.

use std::sync::Arc;

use config::Config;
use local::cluster_runner::{self, RunnerSettings};
use local::{LocalAgent, ServerCall, Sharing};
use model::NodeName;
use model::agentless::TargetRules;
use server_runtime::schedule::Schedule;
use server_runtime::server::Server;

use crate::tasks::Tasks;

/// Returns the state with which a server schedules the checks while it is the leader.
pub(crate) fn schedule(config: &Config) -> Schedule {
    let own = &config.agentless;
    let settings = agentless::Settings {
        shares_services: own.shares_services,
        runs_external_checks: own.runs_external_checks,
        deregister_after: own.deregister_after,
        targets: own.targets.clone(),
        flap_half_life: config.check_flap_half_life,
        output_interval: config.check_update_interval,
        output_bytes_max: output_bytes_max(config),
    };
    Schedule::new(NodeName::new(&config.node_name), settings)
}

/// Returns the size of the output that the checks of the cluster keep.
pub(crate) fn output_bytes_max(config: &Config) -> usize {
    if config.discard_check_output { 0 } else { config.check_output_max_size }
}

/// Returns the rules for the targets of checks. They live as long as the process.
pub(crate) fn targets(config: &Config) -> &'static TargetRules {
    Box::leak(Box::new(config.agentless.targets.clone()))
}

/// Starts the runner. Returns the choice of shared registrations, if the server takes them.
pub(crate) fn start(
    config: &Config,
    tasks: &Tasks,
    server: Arc<Server>,
    local: &Arc<LocalAgent>,
) -> Option<Sharing> {
    let targets = targets(config);
    let settings = RunnerSettings {
        node: NodeName::new(&config.node_name),
        takes_external: config.agentless.runs_external_checks,
        dialers: Arc::clone(local.dialers()),
    };
    let reporter = Arc::clone(&server);
    let exchange: cluster_runner::Exchange = Box::new(move |report| {
        let server = Arc::clone(&reporter);
        Box::pin(async move { server.report_checks(report).await })
    });
    tasks.spawn(cluster_runner::run(settings, exchange));
    let own = Arc::clone(&server);
    let takes_heartbeats_alone = Arc::new(move |id: &str| {
        let has_leader = own.raft().leadership().current().leader.is_some();
        !has_leader && own.raft().reader().load().shared_checks_with(id).next().is_none()
    });
    let sharing = Sharing { targets, own_address: config.advertise_addr, takes_heartbeats_alone };
    let sharing = config.agentless.shares_services.then_some(sharing)?;
    let backend = backend::Backend::new(server);
    let call: ServerCall = Arc::new(move |request| {
        let backend = backend.clone();
        Box::pin(async move { backend.call(request).await })
    });
    tasks.spawn(sharing.clone().move_registrations(Arc::clone(local), call));
    Some(sharing)
}
