//! Reports of this server for `consul troubleshoot cluster` and `consul operator top`.

use std::sync::Arc;
use std::time::Duration;

use budget::RequestContext;
use diagnostics::evidence::{
    AclPolicy, InvalidRows, RefusalKind, ServerReport, SilentNodes, TeamReport,
};
use inspection::Inspector;
use model::{Node, Registration, Token};
use server::leader::reconcile::SILENCE_CHECK_ID;
use server::request::{Cluster, ErrorKind, RequestError, Response, Write};
use server::validity::{InvalidRow, invalid_rows};
use server::verdicts::Failures;
use tokio::time::Instant;
use verdict::sync::{SyncFailure, SyncReports};

use crate::server::{Attempt, Server};
use crate::shared_requests::now;

/// Time for which a denied update is reported. Anti-entropy repeats it within two minutes.
const DENIAL_AGE_MAX: Duration = Duration::from_secs(130);

/// Time for which a refused method or an unknown field is reported. It can be a single command of
/// a user.
const REFUSED_METHOD_AGE_MAX: Duration = Duration::from_secs(600);

/// Interval at which the facts for verdicts are updated.
const OBSERVATION_INTERVAL: Duration = Duration::from_secs(1);

/// Age up to which the state of a server counts for alerts. It outlasts an election, so that alerts
/// continue, but a server that is cut off soon stops reporting old failures.
const ALERT_STATE_AGE_MAX_MS: u64 = 30_000;

/// Time for which a state without invalid rows is not searched again, unless it is restored. The
/// search visits all rows, and the operator asks for a report every ten seconds.
const VALID_STATE_AGE_MAX: Duration = Duration::from_secs(300);

impl Server {
    /// Returns the failures in the datacenter; `None` if the state of this server is too old. The
    /// first call visits all instances.
    #[must_use]
    pub fn failures(&self) -> Option<Failures> {
        let raft = &self.raft;
        let is_recent = !raft.lacks_state() && raft.state_age_ms() <= ALERT_STATE_AGE_MAX_MS;
        is_recent.then(|| Failures::of(&raft.reader().view(), &self.shared))
    }

    /// Supplies verdicts with the reports of agents and the ages of checks, until it is canceled.
    pub async fn observe_health(&self, lan: &serf::Pool) {
        let start = Instant::now();
        let (mut members, mut reports) = (Arc::default(), SyncReports::default());
        loop {
            let current = lan.members();
            if !Arc::ptr_eq(&current, &members) {
                reports = serf::member_tags::sync_reports(&current);
                members = current;
            }
            let mut outdated = reports.clone();
            outdated.add(
                SyncFailure::StalledCheck,
                self.schedule.stalled(now()).iter().map(|it| (&*it.node, &*it.service_id)),
            );
            let silent = self.silent_nodes.lock().clone();
            outdated.add(SyncFailure::Silent, silent.iter().map(|it| (&*it.node, "")));
            let raft = &self.raft;
            let is_current = raft.has_leader() && !raft.is_lagging() && !raft.lacks_state();
            self.shared.observe(
                is_current.then(|| raft.reader().view()).as_deref(),
                outdated,
                start.elapsed(),
            );
            tokio::time::sleep(OBSERVATION_INTERVAL).await;
        }
    }

    /// Responds to [`Cluster::Report`] and [`Cluster::Callers`].
    pub(crate) async fn inspect(
        &self,
        token: &Token,
        request: &Cluster,
    ) -> Result<Response, RequestError> {
        self.check_cluster(token, request)?;
        let json = if matches!(request, Cluster::Callers) {
            serde_json::to_vec(&inspection::callers(self.pool.admission()))
        } else {
            let lan =
                self.lan.get().ok_or_else(|| RequestError::failed("the server is starting"))?;
            let inspector = Inspector {
                lan: lan.clone(),
                connections: self.pool.clone(),
                directory: self.directory.clone(),
                client_data_dir: None,
            };
            // Before the probes, so that all servers describe the same moment.
            let server = self.server_report(token);
            let mut report = inspector.report().await;
            report.server = Some(server);
            let denied = [&self.denied_nodes, &self.denied_services]
                .into_iter()
                .flat_map(|it| it.within(DENIAL_AGE_MAX));
            report.refusals.extend(denied.map(|it| inspection::refusal(RefusalKind::Token, it)));
            let refused = self.refused_methods.within(REFUSED_METHOD_AGE_MAX).into_iter();
            report
                .refused_methods
                .extend(refused.map(|it| inspection::refusal(RefusalKind::Method, it)));
            let unknown = self.unknown_fields.within(REFUSED_METHOD_AGE_MAX).into_iter();
            report
                .unknown_fields
                .extend(unknown.map(|it| inspection::refusal(RefusalKind::Field, it)));
            serde_json::to_vec(&report)
        };
        json.map(|json| Response::Json(json.into()))
            .map_err(|it| RequestError::failed(it.to_string()))
    }

    /// Returns the invalid rows in the state of a leader.
    fn invalid_rows(&self, view: &state::View, token: &Token) -> InvalidRows {
        let mut rows = InvalidRows::default();
        let is_recent = |(restore, time): (u64, Instant)| {
            restore == view.restore_index() && time.elapsed() < VALID_STATE_AGE_MAX
        };
        if !self.raft.is_leader() || self.found_valid.lock().is_some_and(is_recent) {
            return rows;
        }
        let caller = self.caller(token).ok();
        for row in invalid_rows(view) {
            rows.add(|| {
                let InvalidRow { kind, names, cause } = &row;
                let is_visible = caller.as_ref().is_some_and(|it| row.is_visible_to(it));
                is_visible.then(|| format!("{kind} {:?} is invalid. {cause}", names.join("/")))
            });
        }
        *self.found_valid.lock() =
            (rows.count == 0).then(|| (view.restore_index(), Instant::now()));
        rows
    }

    fn server_report(&self, token: &Token) -> ServerReport {
        let raft = &self.raft;
        let members = raft.members();
        let name = |member: &raft::membership::Member| match self.directory.server(&member.id) {
            Some(known) => known.name.to_string(),
            None if member.name.is_empty() => member.address.to_string(),
            None => member.name.clone(),
        };
        let leader = raft.leadership().current().leader;
        let disk = raft.settings().data_dir.as_deref().and_then(|it| platform::disk_usage(it).ok());
        let view = raft.reader().view();
        let silent = self.silent_nodes.lock().clone();
        let acl = self.guard.settings();
        let ca = view.mesh_ca();
        let intermediates = ca.iter().flat_map(|it| [&it.intermediate_cert, &it.vault_cert]);
        ServerReport {
            leader: leader.and_then(|(id, _)| members.iter().find(|it| it.id == id)).map(name),
            voters: members.iter().filter(|it| it.is_voter).map(name).collect(),
            id: raft.id().to_string(),
            address: raft.settings().address.to_string(),
            cluster: raft.cluster().map(|it| it.to_string()),
            voter_ids: members
                .iter()
                .filter(|it| it.is_voter)
                .map(|it| it.id.to_string())
                .collect(),
            expected_servers: self.directory.server(&raft.id()).map_or(0, |it| it.expect as usize),
            bootstrap_obstacle: self.bootstrap_obstacle.lock().clone(),
            applied_index: raft.applied_index(),
            is_lagging: raft.is_lagging() || raft.lacks_state(),
            diverged: raft.comparison().diverged,
            supported_level: raft.settings().level.0,
            write_ms: raft.write_latency().as_millis() as u64,
            is_disk_full: raft.is_disk_full(),
            disk_free_bytes: disk.map(|it| it.free),
            state_bytes: view.size(),
            quota_bytes: self.quota().bytes,
            fullest_team: (view.team_uses(self.quota()).into_iter())
                .max_by_key(|it| it.bytes)
                .map(|it| TeamReport { name: it.team, bytes: it.bytes, share_bytes: it.share }),
            is_in_memory: raft.settings().data_dir.is_none(),
            acl_policy: match (acl.enabled, acl.default) {
                (false, _) => AclPolicy::Disabled,
                (true, acl::Default::Allow) => AclPolicy::Allow,
                (true, acl::Default::Deny) => AclPolicy::Deny,
            },
            allows_calls: Some(acl.defaults().allows_calls(None)),
            has_switched: view
                .migration()
                .is_some_and(|it| it.phase == model::MigrationPhase::Switched),
            invalid_rows: self.invalid_rows(&view, token),
            root_starts_in_seconds: ca
                .and_then(|it| it.active_root())
                .map_or(0, |it| starts_in(&it.root_cert)),
            intermediate_starts_in_seconds: intermediates
                .map(|it| starts_in(it))
                .max()
                .unwrap_or(0),
            silent_nodes: SilentNodes::new(
                silent.iter().map(|it| (&*it.node, &*it.address)),
                silent.iter().any(|it| view.check(&it.node, SILENCE_CHECK_ID).is_none()),
            ),
        }
    }

    /// Remembers a client agent of Consul that has called a method that Concord lacks. Returns the
    /// name of that agent if only one member has its address.
    pub fn note_refused_method(&self, agent: std::net::IpAddr, method: &str) -> Option<Arc<str>> {
        let reason = format!("{method} is not available to the client agents of Consul");
        self.refused_methods.note(agent, &reason);
        let members = self.lan.get()?.members();
        let mut there = members.iter().filter(|it| it.addr.ip() == agent.to_canonical());
        there.next().filter(|_| there.next().is_none()).map(|it| Arc::from(&*it.name))
    }

    /// Remembers a client agent of Consul that has set fields that Concord does not know.
    pub fn note_unknown_fields(&self, agent: std::net::IpAddr, method: &str, fields: &str) {
        self.unknown_fields.note(agent, &format!("Concord does not know {fields} in {method}"));
    }

    /// Remembers an agent that may not write its own node or services. No application sees that
    /// error.
    pub(crate) fn note_denied_agent(&self, write: &Write, attempt: &Attempt) {
        if !is_of_agent(write) {
            return;
        }
        let agent =
            RequestContext::current().source.agent.unwrap_or(self.raft.settings().address.ip());
        let is_node_only = match write {
            Write::Register(it) => {
                it.service.is_none() && it.check.is_none() && it.checks.is_empty()
            }
            write => matches!(write, Write::Coordinate(_)),
        };
        match attempt {
            Attempt::Done(Err(error)) if error.kind == ErrorKind::Denied => {
                // The reader of the report may not be allowed to know the object.
                let missing = error.missing_permission.as_ref().map(ToString::to_string);
                let denied = if is_node_only { &self.denied_nodes } else { &self.denied_services };
                denied.note(agent, missing.as_ref().unwrap_or(&error.message));
            }
            // Each service has its own token, so its success says nothing about the others.
            Attempt::Done(Ok(_)) if is_node_only => self.denied_nodes.clear(agent),
            _ => {}
        }
    }
}

/// Returns the seconds until the certificate of an authority from the future becomes valid.
fn starts_in(certificate: &str) -> u64 {
    let now = std::time::SystemTime::now();
    let time = connect_ca::valid_from(certificate).duration_since(now).unwrap_or_default();
    if connect_ca::is_early(certificate, now) { time.as_secs() } else { 0 }
}

/// Returns whether a write comes from anti-entropy or the coordinate updates of an agent.
fn is_of_agent(write: &Write) -> bool {
    let has_agent = |it: &Registration| {
        it.node_meta.as_ref().is_some_and(|meta| meta.contains_key(Node::AGENT_META_KEY))
    };
    match write {
        Write::Register(registration) => has_agent(registration),
        Write::RegisterAll(all) => all.iter().any(has_agent),
        Write::Coordinate(_) => RequestContext::current().source.address.is_none(),
        _ => false,
    }
}
