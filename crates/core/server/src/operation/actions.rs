//! Writes and requests about the cluster, each with its result.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use connect_ca::IssuedCertificate;
use model::agentless::{self, List, Origin, Reply, Report, SharedChange, Work};
use model::restore::{HeldTokens, RestoreOptions, RestoreReport, RestoreSelection, UsedTokens};
use model::{
    AclToken, AutopilotConfig, AutopilotHealth, AutopilotState, DatacenterCoordinates, KvChange,
    MigrationStatus, NodeName, RaftConfiguration, Replication, ServerId, ServiceName, ServiceUsage,
    Session, SessionId, TextMap, TxnOp, TxnResponse,
};

use super::typed::{Operation, decoder, parse};
use crate::request::acl::AclWrite;
use crate::request::migration::{Forwarded, MigrationReply, MigrationRequest};
use crate::request::peering::{PeerCall, PeerReply, PeeringRequest};
use crate::request::views::{Invalidations, SubscriptionPoll};
use crate::request::{
    Action, Availability, Cluster, KeyOperation, ReadMeta, Response, RestoreRequest, Write,
};

/// Result of a change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyOutcome {
    /// False if a compare-and-set operation did not match, or if the lock was not available.
    pub is_done: bool,
    /// Raft index at which the session acquired the lock, if the change acquired or kept one.
    pub fencing_token: Option<u64>,
}

/// Started transfer of a snapshot.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// Server that sends or receives the chunks.
    pub server: ServerId,
    /// Transfer number on that server.
    pub transfer: u64,
    /// Metadata of the saved state.
    pub meta: ReadMeta,
}

/// Response of Consul to a request that was forwarded during a migration.
#[derive(Clone, Debug)]
pub struct ConsulResponse {
    /// HTTP status.
    pub status: u16,
    /// Headers that describe the result.
    pub headers: Vec<(String, String)>,
    /// Body.
    pub body: Bytes,
}

/// Declares operations. Each has a signature, its request, and the responses that it accepts.
///
/// The first line names the variant of [`Action`]. For a family with separate enums, it names the
/// variant of [`Cluster`] and [`Response`] that contains them.
macro_rules! operations {
    ($family:ident: $(
        $(#[$doc:meta])+
        fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty {
            $request:expr;
            $($response:pat => $result:expr,)+
        }
    )+) => {$(
        $(#[$doc])+
        pub fn $name($($argument: $type),*) -> Operation<$output> {
            operations!(@pair $family, stringify!($name), $request, $($response => $result),+)
        }
    )+};
    (@pair Write, $name:expr, $request:expr, $($arms:tt)+) => {
        Operation { action: Action::Write($request), decoder: decoder!($name, $($arms)+) }
    };
    (@pair Cluster, $name:expr, $request:expr, $($arms:tt)+) => {
        Operation { action: Action::Cluster($request), decoder: decoder!($name, $($arms)+) }
    };
    (@pair $family:ident, $name:expr, $request:expr, $($arms:tt)+) => {
        Operation {
            action: Action::Cluster(Cluster::$family(Box::new($request))),
            decoder: decoder!($name, Response::$family(reply) => match *reply {
                $($arms)+,
                _ => return Err(super::mismatch($name)),
            }),
        }
    };
}

operations! {
    Write:

    /// Executes a write without further results; false if its condition did not hold. Transactions
    /// and ACL changes have results: see [`transaction`] and [`change_acl`].
    fn write(write: Write) -> bool {
        write;
        Response::Written(is_done) => is_done,
        Response::Locked { .. } => true,
    }

    /// Changes a key.
    fn change_key(change: KvChange) -> KeyOutcome {
        Write::Kv(change);
        Response::Written(is_done) => KeyOutcome { is_done, fencing_token: None },
        Response::Locked { fencing_token } =>
            KeyOutcome { is_done: true, fencing_token: Some(fencing_token) },
    }

    /// Executes a transaction.
    fn transaction(operations: Vec<TxnOp>) -> TxnResponse {
        Write::Txn(operations);
        Response::Txn(response) => response,
    }

    /// Changes an ACL object, and returns the body of the HTTP response.
    fn change_acl(change: AclWrite) -> Bytes {
        Write::Acl(Box::new(change));
        Response::Json(json) => json,
    }

    /// Creates a token without a TTL.
    fn create_token(token: AclToken) -> AclToken {
        Write::Acl(Box::new(AclWrite::CreateToken { token, ttl: 0 }));
        Response::Json(json) => parse(&json)?,
    }
}

operations! {
    Cluster:

    /// Returns the RPC address of the leader; empty if it is unknown.
    fn leader() -> String {
        Cluster::Leader;
        Response::Leader(address) => address,
    }

    /// Returns the requests that a server can handle now.
    fn availability() -> Availability {
        Cluster::Availability;
        Response::Availability(availability) => availability,
    }

    /// Returns the observations of a server, encoded for the crate `diagnostics`.
    fn report() -> Bytes {
        Cluster::Report;
        Response::Json(json) => json,
    }

    /// Returns the recent callers of a server, encoded for the crate `diagnostics`.
    fn callers() -> Bytes {
        Cluster::Callers;
        Response::Json(json) => json,
    }

    /// Waits for changes of the views of a client agent.
    fn subscribe(poll: SubscriptionPoll) -> Invalidations {
        Cluster::Subscribe(Box::new(poll));
        Response::Invalidations(invalidations) => invalidations,
    }

    /// Returns the RPC addresses of the voters.
    fn peers() -> Vec<String> {
        Cluster::Peers;
        Response::Names(addresses) => addresses,
    }

    /// Returns the Raft configuration.
    fn raft_configuration(stale: bool) -> RaftConfiguration {
        Cluster::RaftConfiguration { stale };
        Response::RaftConfiguration(configuration) => configuration,
    }

    /// Removes a server by ID or by address.
    fn remove_peer(id: ServerId, address: String) -> () {
        Cluster::RemovePeer { id, address };
        Response::Done => (),
    }

    /// Transfers the leadership; to the most suitable server if the ID is empty.
    fn transfer_leader(id: ServerId) -> () {
        Cluster::TransferLeader { id };
        Response::Done => (),
    }

    /// Returns the known datacenters, sorted by distance.
    fn datacenters() -> Vec<String> {
        Cluster::Datacenters;
        Response::Names(names) => names,
    }

    /// Renews a session; `None` if it does not exist.
    fn renew_session(id: SessionId) -> Option<Arc<Session>> {
        Cluster::RenewSession { id };
        Response::Renewed(session) => session,
    }

    /// Returns the autopilot configuration.
    fn autopilot_config(stale: bool) -> AutopilotConfig {
        Cluster::AutopilotConfig { stale };
        Response::AutopilotConfig(config) => config,
    }

    /// Returns the health of the servers.
    fn autopilot_health() -> AutopilotHealth {
        Cluster::AutopilotHealth;
        Response::AutopilotHealth(health) => health,
    }

    /// Returns the detailed state of the servers.
    fn autopilot_state() -> AutopilotState {
        Cluster::AutopilotState;
        Response::AutopilotState(state) => state,
    }

    /// Returns the number of registered objects.
    fn usage(stale: bool) -> (ReadMeta, ServiceUsage) {
        Cluster::Usage { stale };
        Response::Usage(meta, usage) => (meta, usage),
    }

    /// Starts saving a snapshot.
    fn save_snapshot(stale: bool) -> Transfer {
        Cluster::SaveSnapshot { stale };
        Response::Transfer { server, transfer, meta } => Transfer { server, transfer, meta },
    }

    /// Starts restoring a snapshot.
    fn restore_snapshot(options: RestoreOptions, selection: RestoreSelection) -> Transfer {
        // Older leaders only know the requests with fewer choices.
        if selection != RestoreSelection::default() {
            Cluster::Restore(RestoreRequest::BeginWith(options, Box::new(selection)))
        } else if options == RestoreOptions::default() {
            Cluster::RestoreSnapshot
        } else {
            Cluster::Restore(RestoreRequest::Begin(options))
        };
        Response::Transfer { server, transfer, meta } => Transfer { server, transfer, meta },
    }

    /// Returns the report of a restore; `None` if the leader has changed since.
    fn restore_report(transfer: u64) -> Option<Box<RestoreReport>> {
        Cluster::Restore(RestoreRequest::Report { transfer });
        Response::RestoreReport(report) => report,
    }

    /// Reports the tokens that an agent holds to the leader.
    fn hold_tokens(held: HeldTokens) -> () {
        Cluster::Restore(RestoreRequest::HoldTokens(Box::new(held)));
        Response::Done => (),
    }

    /// Returns the tokens that the agents of a datacenter hold.
    fn used_tokens() -> UsedTokens {
        Cluster::Restore(RestoreRequest::UsedTokens);
        Response::UsedTokens(used) => *used,
    }

    /// Ends the standby of a restored cluster. Returns false if it has none.
    fn take_over() -> bool {
        Cluster::Restore(RestoreRequest::TakeOver);
        Response::Written(was_standby) => was_standby,
    }

    /// Returns whether the leader has recorded the deletion of the token of this request. A token
    /// that never existed, or that a restore has dropped, is not deleted.
    fn is_token_deleted() -> bool {
        Cluster::IsTokenDeleted;
        Response::IsTokenDeleted(is_deleted) => is_deleted,
    }

    /// Returns whether the leader confirms that the token of this request lacks a permission, and
    /// that neither a restore nor replication lag explains it.
    fn has_lost_permission(needed: crate::request::acl::ProxyPermission) -> bool {
        Cluster::HasLostPermission(needed);
        Response::HasLostPermission(is_lost) => is_lost,
    }

    /// Returns the coordinates of the servers of all datacenters.
    fn datacenter_coordinates() -> Vec<DatacenterCoordinates> {
        Cluster::DatacenterCoordinates;
        Response::DatacenterCoordinates(datacenters) => datacenters,
    }

    /// Returns the replication status, optionally only for ACLs.
    fn replication(is_of_acls: bool) -> Replication {
        Cluster::Replication { is_of_acls };
        Response::Replication(status) => status,
    }

    /// Continues to replicate from a datacenter that was rebuilt.
    fn accept_source(source: String) -> () {
        Cluster::AcceptSource { source };
        Response::Done => (),
    }

    /// Replaces the secret that the servers share.
    fn rotate_server_secret() -> () {
        Cluster::RotateServerSecret;
        Response::Done => (),
    }

    /// Fires an encoded user event.
    fn fire_event(name: String, event: Bytes) -> () {
        Cluster::FireEvent { name, event };
        Response::Done => (),
    }

    /// Manages the gossip keys of the LAN pool. The report is encoded for the crate `serf`.
    fn lan_keys(operation: KeyOperation, key: String, relay_factor: u8) -> Bytes {
        Cluster::Keys { operation, key, relay_factor, is_wan: false };
        Response::Json(json) => json,
    }

    /// Like [`lan_keys`] for the WAN pool; `None` if the server has none.
    fn wan_keys(operation: KeyOperation, key: String, relay_factor: u8) -> Option<Bytes> {
        Cluster::Keys { operation, key, relay_factor, is_wan: true };
        Response::Json(json) => Some(json),
        Response::Done => None,
    }

    /// Signs the certificate of a service or an agent.
    fn sign_certificate(request: String) -> IssuedCertificate {
        Cluster::SignCertificate { request };
        Response::Json(json) => parse(&json)?,
    }

    /// Signs the certificate of another datacenter's CA, and returns it in PEM format.
    fn sign_intermediate(request: String) -> String {
        Cluster::SignIntermediate { request };
        Response::Json(json) => parse(&json)?,
    }

    /// Generates a peering token, and returns the body of the HTTP response.
    fn generate_peering_token(name: String, meta: TextMap, addresses: Vec<String>) -> Bytes {
        Cluster::Peering(Box::new(PeeringRequest::GenerateToken { name, meta, addresses }));
        Response::Json(json) => json,
    }

    /// Establishes a peering with the token of another cluster.
    fn establish_peering(name: String, meta: TextMap, token: String) -> () {
        Cluster::Peering(Box::new(PeeringRequest::Establish { name, meta, token }));
        Response::Done => (),
    }

    /// Deletes a peering.
    fn delete_peering(name: String) -> () {
        Cluster::Peering(Box::new(PeeringRequest::Delete { name }));
        Response::Done => (),
    }

    /// Returns the state of a peering's connection, as the body of the HTTP response.
    fn peering_link(name: String) -> Bytes {
        Cluster::Peering(Box::new(PeeringRequest::Link { name }));
        Response::Json(json) => json,
    }

    /// Passes the message of a cluster peer to the leader.
    fn peer_message(call: PeerCall) -> PeerReply {
        Cluster::Peering(Box::new(PeeringRequest::Peer(call)));
        Response::Peer(reply) => *reply,
    }
}

operations! {
    Migration:

    /// Executes a step of a migration, and returns the status after it. The request of a client is
    /// no step: see [`forward_to_consul`].
    fn control_migration(step: MigrationRequest) -> MigrationStatus {
        step;
        MigrationReply::Status(status) => status,
    }

    /// Sends the request of a client to Consul; `None` if Concord owns the data now.
    fn forward_to_consul(request: Forwarded) -> Option<ConsulResponse> {
        MigrationRequest::Forward(request);
        MigrationReply::Forwarded { status, headers, body } =>
            Some(ConsulResponse { status, headers, body }),
        MigrationReply::Switched => None,
    }
}

operations! {
    Agentless:

    /// Changes a shared registration; false if the change concerns nothing that is shared.
    fn change_shared(origin: Origin, change: SharedChange) -> bool {
        agentless::Request::Change(origin, change);
        Reply::Done => true,
        Reply::NotShared => false,
    }

    /// Reports the results of checks to the leader, and returns the checks to run.
    fn exchange_checks(report: Report) -> Work {
        agentless::Request::Exchange(report);
        Reply::Work(work) => work,
    }

    /// Returns the IDs in a list with which the caller would reach no entry.
    fn unusable_ids(origin: Origin, list: List) -> BTreeSet<String> {
        agentless::Request::UnusableIds(origin, list);
        Reply::Ids(ids) => ids,
    }

    /// Returns the last runs of the cluster's checks, as the body of the HTTP response.
    fn check_runs(service: ServiceName, node: NodeName) -> Bytes {
        agentless::Request::Runs { service, node };
        Reply::Runs(json) => json,
    }
}
