//! `consul operator raft`.

use anyhow::{Context as _, bail};
use client::{Method, PeerToRemove};
use model::{Json, RaftServer};

use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output::{FORMAT, table};

/// The row of the group.
pub const COMMAND: Command = Command {
    name: "operator raft",
    synopsis: "Manages the Raft peers",
    usage: "<subcommand> [options]",
    about: "Lists and removes Raft peers, transfers leadership, and recovers from a lost quorum or \
            damaged files.",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

const DETAILED: Flag = Flag::new(
    "detailed",
    ValueKind::Bool,
    "Accepted for compatibility. The indexes are always shown.",
);

/// The row of `list-peers`.
pub const LIST_PEERS: Command = Command {
    name: "operator raft list-peers",
    synopsis: "Lists the Raft peers",
    usage: "[options]",
    about: "Lists the Raft peers with their role and voter status.",
    flags: &[DETAILED, FORMAT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(list_peers),
};

const ADDRESS: Flag =
    Flag::new("address", ValueKind::Text("string"), "RPC address of the server, as host:8300.");
const ID: Flag = Flag::new("id", ValueKind::Text("string"), "UUID of the server.");

/// The row of `remove-peer`.
pub const REMOVE_PEER: Command = Command {
    name: "operator raft remove-peer",
    synopsis: "Removes a server from the Raft configuration",
    usage: "[options]",
    about: "Removes a server that is permanently gone and no longer appears in `consul members`. \
            If possible, run `consul leave` on that server or use `consul force-leave` instead.",
    flags: &[ADDRESS, ID],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(remove_peer),
};

const LEADER_ID: Flag = Flag::new("id", ValueKind::Text("string"), "UUID of the new leader.");

/// The row of `transfer-leader`.
pub const TRANSFER_LEADER: Command = Command {
    name: "operator raft transfer-leader",
    synopsis: "Transfers leadership to another server",
    usage: "[options]",
    about: "Transfers leadership to the server given by -id, or to the most suitable one.",
    flags: &[LEADER_ID],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(transfer_leader),
};

fn list_peers(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let found = client.raft_configuration(&query_options(parsed)).await;
        let found = found.context("Error getting peers: Failed to retrieve raft configuration")?;
        let leader_index =
            found.servers.iter().find(|server| server.leader).map_or(0, |leader| leader.last_index);
        let rows: Vec<Vec<String>> =
            found.servers.iter().map(|server| row(server, leader_index)).collect();
        let header = [
            "Node",
            "ID",
            "Address",
            "State",
            "Voter",
            "RaftProtocol",
            "Commit Index",
            "Trails Leader By",
        ];
        Report::line(table(&header, &rows)).or_json(parsed, &found)
    })
}

fn row(server: &RaftServer, leader_index: u64) -> Vec<String> {
    let state = if server.leader { "leader" } else { "follower" };
    let protocol =
        if server.protocol_version.is_empty() { "<=1" } else { &server.protocol_version };
    let trails_by = match leader_index.saturating_sub(server.last_index) {
        _ if server.leader => "-".to_owned(),
        1 => "1 commit".to_owned(),
        count => format!("{count} commits"),
    };
    vec![
        server.node.clone(),
        server.id.to_string(),
        server.address.clone(),
        state.to_owned(),
        server.voter.to_string(),
        protocol.to_owned(),
        server.last_index.to_string(),
        trails_by,
    ]
}

fn remove_peer(parsed: &Parsed) -> Outcome {
    let (peer, done) = match (parsed.text(ID), parsed.text(ADDRESS)) {
        (Some(_), Some(_)) => {
            bail!("Error removing peer: cannot give both an address and id");
        }
        (None, None) => {
            bail!("Error removing peer: an address or id is required for the peer to remove");
        }
        (Some(id), None) => {
            (PeerToRemove::Id(id.to_owned()), format!("Removed peer with id {id:?}"))
        }
        (None, Some(address)) => (
            PeerToRemove::Address(address.to_owned()),
            format!("Removed peer with address {address:?}"),
        ),
    };
    with_agent(parsed, async |client| {
        let removed =
            client.raft_remove_peer(&peer, parsed.value(DATACENTER).unwrap_or_default()).await;
        removed.map(|()| Report::line(done)).context("Error removing peer")
    })
}

fn transfer_leader(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let mut pairs = crate::mesh::datacenter(parsed);
        pairs.extend(parsed.text(LEADER_ID).map(|id| ("id", id)));
        let below = ["operator", "raft", "transfer-leader"];
        let done = client.write_document(Method::Post, &below, &pairs, &Json::Null).await;
        done.map(|_| Report::line("Success")).context("Error transferring leadership")
    })
}
