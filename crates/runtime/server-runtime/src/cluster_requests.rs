//! Requests about the cluster: those that any server can answer, and those that need the leader.

use model::restore::RestoreOptions;
use model::{ErrorReason, ServerId, SessionId, Token};
use raft::leadership::Route;
use raft::node::ProposeError;
use server::acl::table;
use server::endpoint;
use server::request::{
    Action, Availability, Cluster, Consistency, Query, ReadOptions, Request, RequestError, Response,
};
use uuid::Uuid;

use crate::metrics;
use crate::server::Server;

impl Server {
    /// Returns `None` if the leader must answer instead.
    async fn answer_stale_read(
        &self,
        token: &model::Token,
        options: &ReadOptions,
        query: &Query,
    ) -> Option<Result<Response, RequestError>> {
        if self.is_behind(options) {
            return None;
        }
        match Box::pin(self.read_stale(token, options, query)).await? {
            // The token may be newer than the state of this server, but the leader knows
            // it.
            Err(error)
                if matches!(
                    error.reason,
                    ErrorReason::UnknownToken | ErrorReason::UnknownAclObject
                ) && !(self.raft.is_leader() && self.owns_data()) =>
            {
                None
            }
            response => Some(response),
        }
    }

    /// Returns the response if any server can provide it.
    pub(super) async fn handle_on_any_server(
        &self,
        request: &Request,
    ) -> Option<Result<Response, RequestError>> {
        match &request.action {
            Action::Read(options, query) if options.consistency == Consistency::Stale => {
                self.answer_stale_read(&request.token, options, query).await
            }
            Action::Read(..) | Action::Write(_) => None,
            Action::Cluster(cluster) => match cluster {
                Cluster::Leader => {
                    let leader = self.raft.leadership().current().leader;
                    Some(Ok(Response::Leader(
                        leader.map(|(_, address)| address.to_string()).unwrap_or_default(),
                    )))
                }
                Cluster::Availability => Some(Ok(Response::Availability(self.availability()))),
                Cluster::Subscribe(poll) => {
                    Some(Box::pin(self.poll_subscription(&request.token, poll)).await)
                }
                Cluster::Report | Cluster::Callers => {
                    Some(Box::pin(self.inspect(&request.token, cluster)).await)
                }
                Cluster::Peers => {
                    let servers =
                        self.raft.configuration().servers.into_iter().filter(|server| server.voter);
                    Some(Ok(Response::Names(servers.map(|server| server.address).collect())))
                }
                Cluster::RaftConfiguration { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.map(|()| Response::RaftConfiguration(self.raft.configuration())))
                }
                Cluster::Datacenters => Some(Ok(Response::Names(self.datacenters.names()))),
                Cluster::SaveSnapshot { .. } if self.is_behind(&ReadOptions::default()) => None,
                Cluster::SaveSnapshot { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.and_then(|()| self.begin_save(Consistency::Stale)))
                }
                Cluster::AutopilotConfig { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    Some(checked.map(|()| Response::AutopilotConfig(self.autopilot_config())))
                }
                Cluster::Usage { stale: true } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    let _permit = self
                        .pool
                        .admission()
                        .throttle(checked.is_ok().then_some(&request.token))
                        .await;
                    Some(checked.map(|()| self.usage(Consistency::Stale)))
                }
                Cluster::FireEvent { .. } | Cluster::Keys { .. } => {
                    let checked = self.check_cluster(&request.token, cluster);
                    match checked {
                        Ok(()) => self.answer_in_pool(cluster).await,
                        Err(error) => Some(Err(error)),
                    }
                }
                Cluster::AutopilotConfig { stale: false }
                | Cluster::Usage { stale: false }
                | Cluster::AutopilotHealth
                | Cluster::AutopilotState => None,
                Cluster::DatacenterCoordinates => {
                    let here = || {
                        endpoint::datacenter_coordinates(
                            &self.raft.reader().load(),
                            &self.datacenter,
                        )
                    };
                    Some(Ok(Response::DatacenterCoordinates(
                        self.datacenters.coordinates().unwrap_or_else(here),
                    )))
                }
                Cluster::SaveSnapshot { stale: false }
                | Cluster::RestoreSnapshot
                | Cluster::Restore(_)
                | Cluster::IsTokenDeleted
                | Cluster::HasLostPermission(_)
                | Cluster::RaftConfiguration { stale: false }
                | Cluster::RemovePeer { .. }
                | Cluster::TransferLeader { .. }
                | Cluster::SignCertificate { .. }
                | Cluster::SignIntermediate { .. }
                | Cluster::Peering(_)
                | Cluster::Migration(_)
                | Cluster::Agentless(_)
                | Cluster::Replication { .. }
                | Cluster::AcceptSource { .. }
                | Cluster::RotateServerSecret
                | Cluster::RenewSession { .. } => None,
            },
        }
    }

    /// Returns the requests that this server can handle now.
    pub(super) fn availability(&self) -> Availability {
        let state = self.raft.leadership().current();
        match state.route {
            _ if state.is_connected() && self.raft.is_lagging() => Availability::CutOff,
            _ if state.is_connected() => Availability::Full,
            Route::Through(_) => Availability::CutOff,
            _ if self.is_behind(&ReadOptions::default()) => Availability::Empty,
            Route::Direct | Route::Blocked => Availability::Stale,
        }
    }

    async fn renew_session(&self, id: &SessionId) -> Result<Response, ProposeError> {
        self.raft.ready_to_read(Consistency::Default).await?;
        let started = std::time::Instant::now();
        let session = self.raft.reader().load().session(id).cloned();
        let term = self.leading_term().ok_or(ProposeError::NotLeader)?;
        let renewed = session.filter(|session| self.sessions.renew(term, session));
        metrics::RENEWED.since(started);
        Ok(Response::Renewed(renewed))
    }

    pub(super) fn check_cluster(
        &self,
        token: &Token,
        cluster: &Cluster,
    ) -> Result<(), RequestError> {
        let view = self.raft.reader().load();
        table::check_cluster(&view, &self.resolve(&view, token)?, cluster)
    }

    pub(super) async fn change_cluster(
        &self,
        token: &Token,
        cluster: &Cluster,
    ) -> Result<Response, ProposeError> {
        // A new leader must know all tokens before it checks one.
        self.raft.ready_to_read(Consistency::Default).await?;
        if matches!(cluster, Cluster::Replication { is_of_acls: true }) {
            // Available without ACL permissions, as in Consul.
            return Ok(Response::Replication(self.replication(true)));
        }
        // No rate limit applies yet to reading a CSR, which verifies its signature.
        let has_csr = matches!(cluster, Cluster::SignCertificate { .. });
        let permit =
            if has_csr { Some(self.pool.admission().throttle(("CSR", token)).await) } else { None };
        // A deleted token cannot be resolved.
        if !matches!(cluster, Cluster::IsTokenDeleted) {
            self.check_cluster(token, cluster).map_err(ProposeError::Failed)?;
        }
        drop(permit);
        match cluster {
            Cluster::RaftConfiguration { .. } => {
                Ok(Response::RaftConfiguration(self.raft.configuration()))
            }
            Cluster::RemovePeer { id, address } => {
                let id = self.find_peer(id, address).map_err(ProposeError::Failed)?;
                self.raft.remove(id).await.map(|()| Response::Done)
            }
            Cluster::TransferLeader { id } => {
                let to = if id.is_empty() {
                    None
                } else {
                    Some(parse_id(id).map_err(ProposeError::Failed)?)
                };
                self.raft.transfer_leader(to).await.map(|()| Response::Done)
            }
            Cluster::RenewSession { id } => self.renew_session(id).await,
            Cluster::Replication { is_of_acls } => {
                Ok(Response::Replication(self.replication(*is_of_acls)))
            }
            Cluster::RotateServerSecret => self.rotate_secret().await,
            Cluster::AcceptSource { source } => {
                self.accept_source(source).await.map(|()| Response::Done)
            }
            Cluster::SignCertificate { request } => {
                Box::pin(self.sign(request)).await.map_err(ProposeError::Failed)
            }
            Cluster::SignIntermediate { request } => {
                Box::pin(self.sign_intermediate(request)).await.map_err(ProposeError::Failed)
            }
            Cluster::Agentless(request) => Box::pin(self.handle_agentless(token, request)).await,
            Cluster::Peering(request) => Box::pin(self.change_peering(request)).await,
            Cluster::AutopilotConfig { .. }
            | Cluster::AutopilotHealth
            | Cluster::AutopilotState
            | Cluster::Usage { .. } => {
                self.raft.ready_to_read(Consistency::Default).await?;
                let _permit = self.pool.admission().throttle(Some(token)).await;
                Ok(self.autopilot_response(cluster))
            }
            Cluster::SaveSnapshot { .. } => {
                self.raft.ready_to_read(Consistency::Consistent).await?;
                self.begin_save(Consistency::Consistent).map_err(ProposeError::Failed)
            }
            Cluster::RestoreSnapshot => {
                self.raft.ready_to_read(Consistency::Default).await?;
                let planner = self.planner(token.clone(), RestoreOptions::default());
                self.begin_restore(token, planner).map_err(ProposeError::Failed)
            }
            Cluster::Restore(request) => Box::pin(self.handle_restore(token, request)).await,
            Cluster::IsTokenDeleted => {
                Box::pin(self.is_token_deleted(token)).await.map(Response::IsTokenDeleted)
            }
            Cluster::HasLostPermission(needed) => {
                let is_lost = Box::pin(self.has_lost_permission(token, needed));
                is_lost.await.map(Response::HasLostPermission)
            }
            Cluster::Leader
            | Cluster::Availability
            | Cluster::Peers
            | Cluster::Report
            | Cluster::Callers
            | Cluster::Subscribe(_)
            | Cluster::Datacenters
            | Cluster::DatacenterCoordinates
            | Cluster::Migration(_)
            | Cluster::FireEvent { .. }
            | Cluster::Keys { .. } => Err(ProposeError::NotLeader),
        }
    }

    /// Returns the member of the Raft configuration with this ID or address.
    fn find_peer(&self, id: &ServerId, address: &str) -> Result<Uuid, RequestError> {
        let servers = self.raft.configuration().servers;
        let found = servers.iter().find(|server| {
            if id.is_empty() { server.address == address } else { server.id == *id }
        });
        match found {
            Some(server) => parse_id(&server.id),
            None if id.is_empty() => Err(RequestError::failed(format!(
                "address \"{address}\" was not found in the Raft configuration"
            ))),
            None => Err(RequestError::failed(format!(
                "id \"{id}\" was not found in the Raft configuration"
            ))),
        }
    }
}

fn parse_id(id: &str) -> Result<Uuid, RequestError> {
    Uuid::parse_str(id)
        .map_err(|_| RequestError::failed(format!("invalid server ID \"{id}\": it must be a UUID")))
}
