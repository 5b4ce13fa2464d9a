//! Reconciliation of one cluster: validate, ensure secrets, fetch, build, apply, plan, write the
//! status, act. Each concern owns a part of the [`Memory`], and returns its part of the status.

use std::time::Duration;

use kube::ResourceExt;
use kube_support::hash::hash;
use operator_api::objects::controller_ref;
use operator_api::status::RequestResult;
use operator_api::{ConsulCluster, TlsMode};
use operator_runtime::Freshness;
use operator_runtime::connect::{Access, LazyClient, management_token, response_limit};
use operator_runtime::context::REQUEUE_FAILED;
use serde_json::json;

use super::apply::apply;
use super::build::{Input, Priorities, build};
use super::context::{FAILURE_GRACE, Pass, ReconcileError};
use super::fetch::{KnownIds, Observed, fetch};
use super::memory::{Lasting, Periodic};
use super::plan::{Plan, PlanSpec, PlanState, plan, time_text};
use super::report::report;
use super::request::{Act, Request};
use super::status::{Outcome, is_true, status};
use super::validate::validate;
use super::{act, diagnosis, domain, endpoints, external, gossip_rotation, handover, health};
use super::{host_path, migration, ownership, priority, probes, removed_nodes, rotations};
use super::{seeding, tokens, volumes};
use crate::events::Reason;
use crate::secrets::copies::SecretCopies;
use crate::secrets::rotation::Progress;
use crate::secrets::shared::take_over;
use crate::secrets::{SecretError, Store, StoredSecrets};

/// Requeue delay of clusters that are not ready, if no event arrives earlier.
const REQUEUE_WORKING: Duration = Duration::from_millis(500);
/// Requeue delay of ready clusters: their leader can change without a Kubernetes event.
const REQUEUE_READY: Duration = Duration::from_secs(5);
/// Time in which empty servers with the right settings form a cluster.
const EMPTY_MAX: Duration = Duration::from_secs(60);
/// Interval for repeating the warning about a new CA. Kubernetes keeps events for an hour.
const AUTHORITY_INTERVAL: Duration = Duration::from_secs(1800);

/// State of one cluster between its reconciliations. It is dropped with the cluster.
#[derive(Default)]
pub struct Memory {
    /// Reconciliations end with an error.
    pub failure: Lasting,
    /// The [`spec_version`] for which the last reconciliation had nothing new to do or to report.
    idle: Option<String>,
    /// Objects cannot be applied for a temporary reason.
    unapplied: Lasting,
    /// cert-manager has issued no usable certificates.
    unissued: Lasting,
    /// All servers are empty.
    empty: Lasting,
    authority_warning: Periodic,
    /// Messages about damaged files that were published.
    repairs: Vec<String>,
    ids: KnownIds,
    copies: SecretCopies,
    absences: probes::Absences,
    actions: act::Actions,
    client_data: host_path::ClientDataCheck,
    departures: removed_nodes::Departures,
    domain: domain::Domain,
    health: health::Health,
    marked: endpoints::Marked,
    missing_pods: diagnosis::MissingPods,
    ownership: ownership::Ownership,
    priorities: priority::Classes,
    rotations: rotations::Rotations,
    seeding: seeding::Restores,
    waiting_clients: super::waiting_clients::WaitingClients,
    tokens: tokens::Tokens,
}

impl Memory {
    /// Returns the source of the reads for a cluster: the caches if its last reconciliation was
    /// idle, and its author has not changed it since.
    pub fn freshness(&self, cluster: &ConsulCluster) -> Freshness {
        let is_idle = self.idle == Some(spec_version(cluster));
        if is_idle { Freshness::Cached } else { Freshness::Current }
    }
}

/// Returns a text that changes with the spec and the request of a cluster, but not with its status.
fn spec_version(cluster: &ConsulCluster) -> String {
    hash(&json!([cluster.metadata.generation, cluster.annotations()]))
}

/// Extent of the work on a cluster. Each one is observed and gets a status.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// Nothing is changed, because of `spec.paused` or because the spec is not permitted.
    Paused,
    /// The objects stay as they are until the user corrects the spec or a Secret.
    Invalid,
    /// The objects are applied, and the servers run elsewhere.
    External,
    /// The objects are applied, without pods.
    Hibernated,
    /// The objects are applied, and the servers are operated.
    Running,
}

/// Inputs of the steps after the fetch.
struct Inputs<'a> {
    request: Option<Request>,
    stored: StoredSecrets,
    consul: LazyClient<'a>,
    plan_state: PlanState,
    has_monitors: bool,
}

/// Reconciles the cluster once and returns the requeue delay.
pub async fn reconcile(
    pass: &Pass<'_>,
    memory: &mut Memory,
    has_monitors: bool,
) -> Result<Duration, ReconcileError> {
    let Pass { context, cluster, ref names, kube, now, .. } = *pass;
    let spec = &cluster.spec;
    let mut outcome = Outcome { not_permitted: pass.refusal(), ..Outcome::default() };
    let (mode, request, stored) = if spec.paused || outcome.not_permitted.is_some() {
        (Mode::Paused, None, only_token(pass).await?)
    } else {
        let (request, problems) = (Request::of(cluster).ok().flatten(), &mut outcome.problems);
        problems.extend(validate(cluster));
        let stored = Box::pin(ensure_secrets(pass, memory, request.as_ref(), problems)).await?;
        let mode = match (problems.is_empty(), spec.has_servers(), spec.hibernate) {
            (false, ..) => Mode::Invalid,
            (true, false, _) => Mode::External,
            (true, true, true) => Mode::Hibernated,
            (true, true, false) => Mode::Running,
        };
        (mode, request, stored)
    };

    let access = &mut Access::of(kube, cluster, &stored.secret_values.management).await?;
    let mut observed = Box::pin(fetch(kube, &mut memory.ids, names, access)).await?;
    if let Some(address) = endpoints::witness(&observed) {
        access.prefer(address);
    }
    let mut plan_state = PlanState::of(cluster);
    if mode != Mode::Paused {
        plan_state = plan_state.revised(&observed);
        Box::pin(endpoints::withdraw(pass, &mut memory.marked, access, &observed)).await;
    }
    Box::pin(measure(pass, memory, access, &observed, &mut outcome)).await?;

    let consul = LazyClient::new(access, response_limit(&context.trust, &names.namespace));
    let inputs = &Inputs { request, stored, consul, plan_state, has_monitors };
    let applies = !matches!(mode, Mode::Paused | Mode::Invalid);
    if applies {
        Box::pin(ensure_objects(pass, memory, inputs, &mut observed, &mut outcome)).await?;
    }
    if outcome.not_permitted.is_none() {
        let external = outcome.external_report();
        outcome.dns = memory.domain.ensure(pass, &observed, external, applies).await;
    }

    let mut decided = Plan { plan_state: inputs.plan_state.clone(), ..Plan::default() };
    match mode {
        Mode::Paused | Mode::Invalid | Mode::Hibernated => {}
        Mode::External => {
            decided.plan_state.bootstrapped |= outcome.external_report().is_some();
            decided.finished = inputs.request.as_ref().map(|it| external::refuse(names, it, now));
        }
        Mode::Running => {
            decided = Box::pin(operate(pass, memory, inputs, &observed, &mut outcome)).await?;
        }
    }

    Box::pin(report_secrets(pass, memory, &inputs.stored, &mut outcome)).await;
    // Reported after the work, so that a mistyped request does not stop repairs and updates.
    outcome.problems.extend(Request::of(cluster).err().map(|error| error.to_string()));
    outcome.refused.extend(memory.actions.failure.clone());
    outcome.missing = memory.missing_pods.explain(pass, &observed, &inputs.plan_state).await?;
    let new = status(cluster, &context.defaults, &observed, &outcome, &decided, now);
    let acts = decided.acts_on(&inputs.plan_state);
    memory.idle = (!acts && cluster.status.as_ref() == Some(&new)).then(|| spec_version(cluster));
    // A cache can lack the failure of a server, so only current data may lead to an action.
    if acts && pass.freshness == Freshness::Cached {
        return Ok(Duration::ZERO);
    }
    // The status is written before the action is executed, so that another operator knows what was
    // in progress.
    if !report(pass, &new).await? {
        return Ok(REQUEUE_WORKING);
    }

    Box::pin(memory.actions.execute(pass, &inputs.consul, &observed, access, &decided.action))
        .await;
    let is_quiet = is_true(&new, "Ready") && new.operation.is_none();
    Ok(match is_quiet || spec.hibernate || mode == Mode::Paused {
        true => REQUEUE_READY,
        // Each reconciliation sends the refused objects to the API server again.
        false if !outcome.refused.is_empty() => REQUEUE_FAILED,
        // A full disk or quota lasts until the user acts.
        false if outcome.health.critical.is_some() && new.operation.is_none() => REQUEUE_FAILED,
        false => REQUEUE_WORKING,
    })
}

/// Returns the keys and tokens, and adds the problems that the user must resolve.
async fn ensure_secrets(
    pass: &Pass<'_>,
    memory: &Memory,
    request: Option<&Request>,
    problems: &mut Vec<String>,
) -> Result<StoredSecrets, ReconcileError> {
    let Pass { cluster, ref names, kube, now, .. } = *pass;
    if !cluster.spec.has_servers() {
        let leftovers = external::leftovers(kube, names).await?;
        // Validation reports this mode: the servers would not trust a CA of the operator.
        if leftovers.is_some() || cluster.spec.tls.mode == TlsMode::OperatorManaged {
            problems.extend(leftovers);
            return Ok(StoredSecrets::default());
        }
    }
    let store = Store::new(kube, names).with_copies(&memory.copies).with_owner_of(cluster);
    let ensured = async {
        if cluster.spec.federation.follows() {
            take_over(kube, &store, cluster).await?;
        }
        store.ensure(cluster, request, now).await
    };
    match Box::pin(ensured).await {
        Err(error) if error.needs_user_action() => {
            problems.push(error.to_string());
            Ok(only_token(pass).await?)
        }
        other => Ok(other?),
    }
}

/// Returns only the management token, which the status needs to show the servers.
async fn only_token(pass: &Pass<'_>) -> kube::Result<StoredSecrets> {
    let mut stored = StoredSecrets::default();
    stored.secret_values.management = management_token(pass.kube, pass.cluster).await?;
    Ok(stored)
}

/// Adds the observations that the conditions need.
async fn measure(
    pass: &Pass<'_>,
    memory: &mut Memory,
    access: &Access,
    observed: &Observed,
    outcome: &mut Outcome,
) -> Result<(), SecretError> {
    let cluster = pass.cluster;
    let store = Store::new(pass.kube, &pass.names);
    outcome.certificates = store.check_certificates(cluster, pass.now).await?;
    if cluster.spec.has_servers() {
        outcome.tokens = memory.tokens.observe(pass, access, observed).await;
        outcome.health = memory.health.observe(pass, access, observed).await;
    } else {
        let report = external::observe(cluster, access, &store.in_use(cluster).await?).await;
        outcome.tokens.acl = cluster.spec.acl.enabled.then(|| match &report {
            Ok(report) => report.tokens.clone(),
            Err(message) => Err(("NoLeader", message.clone())),
        });
        // Tokens of the user are only delivered.
        outcome.tokens.rotation = Progress::Idle;
        outcome.external = Some(report);
    }
    outcome.absent = memory.absences.count(pass, observed).await;
    Ok(())
}

/// Builds and applies the cluster's objects, and records problems.
async fn ensure_objects(
    pass: &Pass<'_>,
    memory: &mut Memory,
    Inputs { stored, plan_state, has_monitors, .. }: &Inputs<'_>,
    observed: &mut Observed,
    outcome: &mut Outcome,
) -> kube::Result<()> {
    let Pass { context, cluster, ref names, kube, .. } = *pass;
    memory.ownership.ensure(pass, observed).await?;
    outcome.storage = volumes::resize(&context.client, cluster, observed).await?;
    let external_checks = observed
        .external_checks
        .unwrap_or_else(|| operator_api::ExternalChecksDefault::for_new(&cluster.spec));
    let feasible = feasible(cluster, observed, outcome);
    let mut secret_values = stored.secret_values.clone();
    if handover::keeps_dns_token(cluster, &outcome.tokens.anonymous) {
        secret_values.dns.clone_from(&stored.dns_token_in_use);
    }
    let mut input = Input {
        cluster: &feasible,
        names: names.clone(),
        defaults: &context.defaults,
        plan_state,
        secret_values: &secret_values,
        dns_address: observed.dns_address.as_deref(),
        has_monitors: *has_monitors,
        allows_host_path: true,
        priorities: Priorities::default(),
        external_checks,
        namespace_created: &observed.namespace_created,
    };
    outcome.client_data = memory.client_data.check(&context.client, &input).await;
    input.allows_host_path = !matches!(outcome.client_data, Some(Err(_)));
    input.priorities = memory.priorities.choose(pass, &input, observed).await;
    let owner = controller_ref(cluster).unwrap_or_default();
    let (objects, held) = (build(&input), observed.updating(names));
    let report = apply(kube, &context.applied, &names.namespace, &owner, &objects, &held).await?;
    // Those after the first one can be held back, so they are outdated too.
    let mut is_outdated = false;
    let Observed { servers, clients, mesh, .. } = observed;
    for (name, workload) in
        [(names.server(), servers), (names.client(), clients), (names.mesh(), mesh)]
    {
        is_outdated |= report.changed.contains(&name);
        workload.current &= !is_outdated;
    }
    outcome.problems.extend(report.foreign);
    outcome.refused = report.refused;
    if memory.unapplied.has_lasted(!report.failed.is_empty(), FAILURE_GRACE) {
        outcome.refused.extend(report.failed);
    }
    let keys = stored.secret_values.gossip.as_ref().filter(|_| cluster.spec.has_servers());
    outcome.gossip_since = keys.map(|keys| keys.since.clone());
    Ok(())
}

/// Returns the cluster with a spec in which one obstacle does not block all other changes.
fn feasible(cluster: &ConsulCluster, observed: &Observed, outcome: &Outcome) -> ConsulCluster {
    let mut cluster = cluster.clone();
    if let Some(size) = observed.volume_size.as_ref().filter(|_| outcome.storage.is_some()) {
        cluster.spec.server.storage.size.clone_from(size);
    }
    // Kubernetes counts the absent agents as unavailable.
    let limit = &mut cluster.spec.client.update_max_unavailable;
    *limit = limit.plus(outcome.absent.clients, observed.clients.desired);
    cluster
}

/// Does the work inside a running cluster, and returns the plan.
async fn operate(
    pass: &Pass<'_>,
    memory: &mut Memory,
    Inputs { request, stored, consul, plan_state, .. }: &Inputs<'_>,
    observed: &Observed,
    outcome: &mut Outcome,
) -> Result<Plan, ReconcileError> {
    let Pass { cluster, now, .. } = *pass;
    // The old tokens must stay while Kubernetes refuses the settings with the new ones.
    let is_applied = outcome.problems.is_empty() && outcome.refused.is_empty();
    let upkeep = tokens::Upkeep { pass, stored, request: request.as_ref(), is_applied };
    let rotated = memory.tokens.ensure(upkeep, consul, observed, &mut outcome.tokens);
    let rotated = Box::pin(rotated).await;
    if let Some(wanted) = &cluster.spec.migration {
        outcome.migration = Some(Box::pin(migration::advance(wanted, consul)).await);
    }
    let mut desired = PlanSpec::of(cluster, request.clone(), now);
    desired.has_restore = seeding::is_restore_pending(pass, observed, plan_state).await?;
    let is_empty = observed.pods.iter().all(|pod| pod.is_empty() && !pod.terminating);
    desired.stays_empty = memory.empty.has_lasted(is_empty && !observed.pods.is_empty(), EMPTY_MAX);
    let mut decided = plan(&desired, observed, plan_state, now);
    if observed.raft.is_some() {
        outcome.restore = memory.seeding.advance(pass, consul, &mut decided.plan_state).await;
        memory.departures.remove(pass, consul).await;
        if decided.plan_state.seeding.is_none() {
            Box::pin(memory.waiting_clients.join(pass, consul, observed)).await;
        }
    }
    let fulfilled = request.as_ref().filter(|_| stored.is_fulfilled).map(|request| RequestResult {
        id: request.id.clone(),
        succeeded: true,
        message: match request.act {
            Act::RotateGossipKey {} => "all agents use the new gossip key",
            _ => "the new certificates are issued, and reach all agents within three minutes",
        }
        .to_owned(),
        finished_at: time_text(now),
    });
    decided.finished = decided.finished.take().or(rotated).or(fulfilled);
    outcome.gossip_rotation =
        Box::pin(gossip_rotation::advance(pass, consul, stored, request.as_ref(), &mut decided))
            .await?;
    let known = memory.repairs.clone();
    for note in observed.repairs.iter().filter(|note| !known.contains(note)) {
        pass.publish(Reason::ServerRepaired, note).await;
        memory.repairs.clone_from(&observed.repairs);
    }
    Ok(decided)
}

/// Reports rotations and the keys and certificates that do not reach the agents. Warns if machines
/// may have joined and will need another CA.
async fn report_secrets(
    pass: &Pass<'_>,
    memory: &mut Memory,
    stored: &StoredSecrets,
    outcome: &mut Outcome,
) {
    outcome.rotations = memory.rotations.conditions(pass, stored, outcome);
    outcome.problems.extend(stored.rejected.iter().cloned());
    if memory.unissued.has_lasted(stored.unissued.is_some(), FAILURE_GRACE) {
        outcome.refused.extend(stored.unissued.iter().map(|invalid| {
            format!("cert-manager has issued no usable certificates: {invalid}; see `kubectl describe certificates`")
        }));
    }
    if let Some(time) = stored.authority_switch.filter(|_| pass.cluster.spec.advertises_nodes()) {
        let note = format!(
            "the servers switch to a new CA at {}: before then, repeat `kubectl consul join-config` for each machine and copy ca.pem to it",
            time_text(time)
        );
        if memory.authority_warning.is_due(AUTHORITY_INTERVAL) {
            pass.publish(Reason::AuthorityRotation, &note).await;
        }
        outcome.next_authority = Some(note);
    }
}
