//! Steps of a migration in which the client agents of Consul stay.
//!
//! These agents write to Consul's servers, and nothing can forward their requests. So the user
//! makes those servers refuse writes, and the switch verifies that. Then the new servers take the
//! role `consul` in gossip, which attracts the agents, and the leader makes the old servers leave.
//! Until those are closed, an agent can read from either side, so the new servers hold all writes.

use std::sync::Arc;
use std::time::Duration;

use migration::Source;
use migration::limits::{ELECTION_TIMEOUT, FORMER_SERVERS_WAIT, PROBE_INTERVAL, STANDSTILL_TIME};
use model::{ErrorReason, MemberStatus};
use serf::Pool;
use serf::member_tags::{self, AgentKind};
use server::request::RequestError;
use state::View;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::migrator::{Copied, Progress, Standstill, failed_copy};
use crate::server::Server;

fn not_stopped(cause: impl std::fmt::Display) -> RequestError {
    let text = format!("writes to Consul have not stopped: {cause}");
    RequestError::failed(text).with_reason(ErrorReason::WritesNotStopped)
}

impl Server {
    /// Returns whether the pool has client agents of Consul that this server would serve.
    pub(super) fn keeps_consul_clients(&self) -> bool {
        let has = |status| !self.agents(AgentKind::ConsulClient, status).is_empty();
        self.lan.get().is_some_and(|lan| member_tags::serves_consul_clients(&lan.local()))
            && (has(MemberStatus::Alive) || has(MemberStatus::Failed))
    }

    /// Checks that the client agents of Consul will work with these servers.
    pub(super) fn check_staying_clients(&self, view: &View) -> Result<(), RequestError> {
        let refuse = |what: &str, names: Vec<String>, fix: &str| {
            if names.is_empty() {
                return Ok(());
            }
            Err(RequestError::failed(format!("{what}: {}; {fix}", names.join(", "))))
        };
        let members = self.lan.get().map(Pool::members).unwrap_or_default();
        let lacking = members.iter().filter(|it| {
            let is_server = member_tags::kind(it) == Some(AgentKind::Server);
            is_server && it.status != serf::Status::Left && !member_tags::serves_consul_clients(it)
        });
        let lacking = lacking.map(|it| it.name.to_string()).collect();
        refuse("these servers lack consul_clients.enabled", lacking, "set it, and restart them")?;
        let all = [MemberStatus::Alive, MemberStatus::Failed];
        let clients = all.into_iter().flat_map(|it| self.agents(AgentKind::ConsulClient, it));
        let in_mesh = clients.filter(|node| migration::runs_mesh(view, node)).collect();
        let fix = "replace them with Concord first";
        refuse("these agents of Consul run a part of the service mesh", in_mesh, fix)?;
        if let Some(obstacle) = migration::cannot_stop_writes(self.consul_version()) {
            return Err(RequestError::failed(obstacle));
        }
        // Nothing shows that such a server would refuse writes.
        let down = self.agents(AgentKind::ConsulServer, MemberStatus::Failed);
        refuse("these servers of Consul are down", down, "start them, or use `consul force-leave`")
    }

    /// Checks that each server of Consul refuses writes. Returns `None` if no client agent of
    /// Consul stays, so that no such step is needed.
    pub(super) async fn standstill(&self) -> Result<Option<Standstill>, RequestError> {
        if !self.keeps_consul_clients() {
            return Ok(None);
        }
        let (mut probes, mut errors) = (Vec::new(), String::new());
        for result in self.migrator.source()?.probe_writes().await {
            match result {
                Ok(probe) => probes.push(probe),
                Err(error) => errors += &format!(" ({error})"),
            }
        }
        let (mut leaders, now) = (self.migrator.leaders.lock(), Instant::now());
        probes.iter().for_each(|it| leaders.note(it, now));
        let mut accepting = Vec::new();
        for name in self.running(AgentKind::ConsulServer) {
            let Some(probe) = probes.iter().find(|it| it.node == name) else {
                return Err(RequestError::failed(format!(
                    "cannot check the server {name} of Consul{errors}: migration.addresses must list each one"
                )));
            };
            accepting.extend((!probe.refuses_writes).then_some(name));
        }
        if !accepting.is_empty() {
            return Err(not_stopped(format_args!(
                "these servers accept them: {}",
                accepting.join(", ")
            )));
        }
        let leader = leaders.choose(&probes, now).ok_or_else(|| {
            not_stopped("after an election, its servers can still repeat earlier writes")
        })?;
        Ok(Some(Standstill {
            last_index: probes.iter().map(|it| it.last_index).fold(0, u64::max),
            leader: leader.node.clone(),
            is_leading: leader.is_leader,
        }))
    }

    /// Gives Consul a leader that changes no data until it has exited; see [`migration::Leaders`].
    pub(super) async fn settle_consul(&self, found: &Standstill) -> Result<(), RequestError> {
        let started = Instant::now();
        let needs_new_term = self.migrator.leaders.lock().has_old_timers(started);
        if found.is_leading && !needs_new_term {
            return Ok(());
        }
        let elected = self.migrator.source()?.elect(&found.leader, needs_new_term);
        let no_leader = |_| failed_copy(format_args!("Consul has not elected {}", found.leader));
        timeout(ELECTION_TIMEOUT, elected).await.map_err(no_leader)?;
        if needs_new_term {
            self.migrator.leaders.lock().note_restart(started);
        }
        Ok(())
    }

    /// Checks that the old leader will have exited before it can end a session of the copy.
    pub(super) fn check_timers(&self) -> Result<(), RequestError> {
        let view = self.raft.reader().view();
        let ttls = view.sessions().filter_map(|it| model::parse_duration(&it.ttl).ok());
        match ttls.filter(|it| !it.is_zero()).min() {
            Some(ttl) if self.migrator.leaders.lock().may_expire(ttl, Instant::now()) => {
                Err(failed_copy(format_args!(
                    "the copy took so long that Consul could end sessions with a TTL of {}: stop their \
                     programs, or move the client agents first",
                    model::format_duration(ttl)
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the log of Consul still ends with the copy. A new leader has some entries to
    /// write, a limit above zero also refuses a probe at times, and an admitted write can still be
    /// in progress. `before` is the result of [`Self::standstill`] when the switch began.
    pub(super) async fn is_unchanged(
        &self,
        before: Option<&Standstill>,
        copied: &Copied,
    ) -> Result<bool, RequestError> {
        if before.is_some() {
            sleep_until(copied.received + STANDSTILL_TIME).await;
        }
        match (before, self.standstill().await?) {
            (None, None) => Ok(true),
            (Some(_), Some(now)) if now.is_leading => Ok(now.last_index == copied.log_index),
            (Some(_), Some(_)) => Err(failed_copy("the leader of Consul has changed")),
            _ => Err(failed_copy("a client agent of Consul has joined or left during the switch")),
        }
    }

    /// Checks that a switch is likely to succeed, before the user stops the writes for it.
    pub(super) fn check_last_copy(&self, pause_max: Duration) -> Result<(), RequestError> {
        let Progress { last_error, duration, .. } = self.migrator.progress.lock().clone();
        if !last_error.is_empty() {
            return Err(failed_copy(format_args!("the last copy has failed: {last_error}")));
        }
        if duration > pause_max {
            let [took, max] = [duration, pause_max].map(model::format_duration);
            return Err(RequestError::failed(format!(
                "the last copy took {took}, which exceeds the pause of {max}: raise -max-pause"
            )));
        }
        Ok(())
    }

    /// Returns whether client agents of Consul may still read from its servers after the switch.
    pub(super) fn shares_consul_clients(&self) -> bool {
        self.migrator.source.is_some()
            && !self.migrator.sole_source.is_cancelled()
            && self.migration_phase().is_some()
            && self.keeps_consul_clients()
    }

    /// Takes the client agents of Consul over after the switch. Only returns if this server has no
    /// migration in its configuration.
    pub async fn attract_consul_clients(self: Arc<Self>, lan: Pool) {
        let Some(source) = &self.migrator.source else { return };
        self.until_switched().await;
        if let Err(error) = lan.set_tag("role", "consul") {
            tracing::error!(target: "agent::migration", %error, "cannot announce this server to the agents of Consul");
        }
        let has = |status| !self.agents(AgentKind::ConsulServer, status).is_empty();
        let release_writes = async {
            let mut changes = lan.changes();
            let gone = async {
                while has(MemberStatus::Alive) || has(MemberStatus::Leaving) {
                    changes.next().await;
                }
            };
            // A server that does not leave must not stop all writes.
            if timeout(FORMER_SERVERS_WAIT, gone).await.is_err() && self.keeps_consul_clients() {
                tracing::error!(target: "agent::migration", "servers of Consul still run, and its client agents can read outdated data there: stop them");
            }
            self.migrator.sole_source.cancel();
        };
        let stop_servers = async {
            let mut leadership = self.raft.leadership();
            loop {
                if self.raft.is_leader() && self.keeps_consul_clients() {
                    Box::pin(self.stop_old_servers(source)).await;
                }
                tokio::select! {
                    () = sleep(PROBE_INTERVAL) => {}
                    Ok(()) = leadership.changed() => {}
                }
            }
        };
        tokio::join!(release_writes, stop_servers);
    }

    /// Stops the servers of Consul that respond, and releases the writes once all are closed. That
    /// happens long before they have left the pool.
    async fn stop_old_servers(&self, source: &Source) {
        let servers = source.old_servers().await;
        let names = servers.names();
        if names.is_empty() {
            return;
        }
        tracing::warn!(target: "agent::migration", ?names, "stopping servers of Consul, because their data is outdated; disable them");
        let release_writes = async {
            servers.until_closed().await;
            if self.running(AgentKind::ConsulServer).iter().all(|it| names.contains(it)) {
                self.migrator.sole_source.cancel();
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = servers.stop() => {}
            () = release_writes => {}
        }
    }
}
