//! Controller of the teams: it keeps their permissions, applies renames, and writes `status.teams`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::runtime::events::EventType;
use kubernetes_catalog::teams::rename::missing_denials;
use kubernetes_catalog::teams::{Roster, service_prefix};
use model::{Intention, List};
use operator_api::ConsulCluster;
use operator_api::teams::{TeamStatus, TeamsStatus};
use operator_runtime::context::REQUEUE_FAILED;
use operator_runtime::{Feature, Next, Outcome, ResourceContext};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::records::{Record, Records, advice};
use super::registry::{ClusterTeams, TeamRegistry, TeamsError, can_have_teams, update};
use super::{acl, used_names};
use crate::mesh::node_access::{IssuerCache, consistent};

/// Interval for comparing the ACL objects, which a restore can change at any time.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of missing denials in the status of a team.
const DENIALS_MAX: usize = 10;

/// Input of the last successful reconciliation of a cluster.
#[derive(PartialEq)]
struct Input {
    generation: Option<i64>,
    roster: Roster,
    /// Resource versions of all namespaces.
    versions: Vec<Option<String>>,
}

/// The teams of one cluster.
#[derive(Default)]
pub struct Teams {
    issuers: IssuerCache,
    settled: Option<(Input, Instant)>,
    /// Teams that the other controllers were notified of.
    announced: Option<Roster>,
}

impl Feature for Teams {
    const NAME: &'static str = "teams";

    fn start(resources: &Arc<ResourceContext>, wake: &mpsc::Sender<()>) -> Self {
        let clusters = resources.caches.clusters().all();
        let exists = |uid: &String| clusters.iter().any(|it| it.uid().as_ref() == Some(uid));
        resources.shared::<TeamRegistry>().retain(exists);
        resources.caches.namespaces().notify(wake);
        Self::default()
    }

    async fn reconcile(
        &mut self,
        resources: &Arc<ResourceContext>,
        cluster: &ConsulCluster,
    ) -> Outcome {
        Ok(reconcile(resources, cluster, self).await?)
    }
}

async fn reconcile(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    progress: &mut Teams,
) -> Result<Next, TeamsError> {
    let spec = &cluster.spec;
    if !can_have_teams(resources, cluster) {
        let problem = "teams need a trusted namespace, and an operator for all namespaces";
        let status = TeamsStatus { problem: Some(problem.to_owned()), namespaces: Vec::new() };
        resources.report(cluster, spec.teams.as_ref().map(|_| status)).await?;
        return Ok(Next::Change);
    }
    let ClusterTeams { roster, namespaces, .. } = &ClusterTeams::read(resources, cluster).await?;
    if !roster.is_declared || cluster.metadata.deletion_timestamp.is_some() {
        return Ok(Next::Change);
    }
    let versions = namespaces.values().map(|it| it.resource_version()).collect();
    let input = Input { generation: cluster.metadata.generation, roster: roster.clone(), versions };
    progress.settled.take_if(|(old, at)| *old != input || at.elapsed() > REPAIR_INTERVAL);
    if progress.settled.is_some() {
        return Ok(Next::After(REQUEUE_FAILED));
    }
    let mut waiting = BTreeMap::new();
    let problem = if spec.paused || spec.hibernate || cluster.seeding().is_some() {
        Some("nothing changes while the cluster is paused, hibernated or restored".to_owned())
    } else {
        // Nothing that a team can slow down comes before the revocations.
        let mut outcome = Ok(());
        if spec.acl.enabled {
            outcome = Box::pin(acl::revoke(resources, cluster)).await;
        }
        outcome = outcome.and(Box::pin(update_records(resources, cluster, &mut waiting)).await);
        if spec.acl.enabled {
            outcome =
                outcome.and(Box::pin(acl::ensure(resources, cluster, &progress.issuers)).await);
        }
        outcome.err().map(|error| error.to_string())
    };
    let teams = ClusterTeams::read(resources, cluster).await?;
    let old = progress.announced.replace(teams.roster.clone()).unwrap_or(input.roster.clone());
    let has_changed = old
        .teams
        .iter()
        .any(|(name, old)| teams.roster.teams.get(name).is_some_and(|it| it != old));
    if has_changed || old.listed != teams.roster.listed {
        resources.shared::<TeamRegistry>().announce();
    }
    // The status must not show a change that came after the permissions were compared.
    if teams.roster != input.roster {
        return Ok(Next::After(Duration::ZERO));
    }
    let has_failed = problem.is_some() && !cluster.is_suspended();
    let is_settled = problem.is_none() && waiting.is_empty();
    let namespaces = teams.roster.teams.iter().map(|(name, team)| TeamStatus {
        name: name.clone(),
        state: team.state,
        service_prefix: service_prefix(name),
        message: waiting.remove(name).or_else(|| advice(&teams.namespaces[name], team.state)),
    });
    let status = TeamsStatus { namespaces: namespaces.collect(), problem };
    resources.report(cluster, Some(status)).await?;
    progress.settled = is_settled.then(|| (input, Instant::now()));
    Ok(if has_failed { Next::Retry } else { Next::After(REQUEUE_FAILED) })
}

/// Removes the records of deleted namespaces, and applies the requested renames. Those that would
/// end a denial are added to `waiting`, with a message.
async fn update_records(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    waiting: &mut BTreeMap<String, String>,
) -> Result<(), TeamsError> {
    let exists = |name: &str| resources.caches.namespaces().get("", name).is_some();
    update(resources, cluster, |all: &mut Records| all.retain(|name, _| exists(name))).await?;
    let teams = ClusterTeams::complete(resources, cluster).await?;
    for (name, team) in &teams.roster.teams {
        let requested = Record::requested(&teams.namespaces[name]).filter(|it| match it {
            Record::Qualified => team.state.is_granted() && !team.state.is_qualified(),
            Record::Ordinary(_) => team.state.is_qualified(),
        });
        let Some(record) = requested else { continue };
        // One team's failure only appears in its own status.
        match Box::pin(rename(resources, cluster, &teams.roster, name, record)).await {
            Ok(None) => {}
            Ok(Some(message)) => drop(waiting.insert(name.clone(), message)),
            Err(error) => drop(waiting.insert(name.clone(), format!("cannot rename: {error}"))),
        }
    }
    Ok(())
}

/// Gives a team another record, or returns why that must wait.
async fn rename(
    resources: &ResourceContext,
    cluster: &ConsulCluster,
    roster: &Roster,
    name: &str,
    record: Record,
) -> Result<Option<String>, TeamsError> {
    let renames = used_names::renames(resources, cluster, roster, name).await?;
    let consul = resources.connect(cluster).await?;
    let intentions: List<Intention> =
        consul.document(&["connect", "intentions"], &[], &consistent("")).await?;
    let missing = missing_denials(&intentions, &renames);
    if !missing.is_empty() {
        let first = Vec::from_iter(missing.into_iter().take(DENIALS_MAX)).join(", ");
        return Ok(Some(format!("the rename would end denials; first copy them to {first}")));
    }
    update(resources, cluster, |all| drop(all.insert(name.to_owned(), record))).await?;
    let note = format!("renamed the services of the namespace {name}");
    resources.event(cluster, EventType::Normal, "TeamRenamed", &note).await;
    Ok(None)
}
