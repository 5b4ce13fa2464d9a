//! Reaches all join addresses of a new server before it forms a cluster alone, or with servers that
//! lack `-bootstrap-expect`. Ordinary joining ends with the first address that responds, but any
//! other address could lead to an existing cluster.

use std::sync::Arc;
use std::time::Duration;

use budget::Backoff;
use raft::node::RaftNode;
use serf::Pool;
use serf::join::{Resolver, join_every_address};
use server_runtime::server::Server;
use tokio::time::{Instant, sleep, sleep_until};

/// Backoff between two attempts.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// Time in which the leader of a cluster that had a member at this address can make itself known.
const LISTEN_TIME: Duration = Duration::from_secs(4);
/// Maximum time for which a server with `-bootstrap` tries its join addresses first.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// Time in which gossip brings the tags of a server to the members of a large pool.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(3);

/// Delays the bootstrap of a server that was emptied, but has kept its ID. Client agents send it
/// requests until gossip shows that it has lost its cluster, and must get no empty answers.
pub(crate) async fn announce_emptiness(raft: &RaftNode) {
    if !raft.is_initialized() && raft.former_cluster().is_some() {
        sleep(ANNOUNCEMENT_TIME).await;
    }
}

/// Joins each entry, so that a server with `-bootstrap` knows the servers there before it decides.
/// Ends early when the server belongs to a cluster, and at the latest after [`SEARCH_TIME`].
pub(crate) async fn search_cluster(
    raft: &RaftNode,
    lan: &Pool,
    resolver: &Resolver,
    entries: &[String],
) {
    let joins = Vec::from_iter(entries.iter().map(|entry| async move {
        while join_every_address(lan, resolver, entry).await.is_err() {
            sleep(RETRY.first).await;
        }
    }));
    tokio::select! {
        biased;
        _ = raft.wait_for_cluster() => {}
        _ = futures::future::join_all(joins) => {}
        () = sleep(SEARCH_TIME) => tracing::warn!(
            target: "agent::join",
            "not all join addresses respond; bootstrapping a new cluster unless a known server has one"
        ),
    }
}

/// Joins each entry, and reports that to the server. Ends early when the server belongs to a
/// cluster. Sends nothing unless servers with and without the setting know each other.
pub(crate) async fn join_all(
    server: Arc<Server>,
    lan: Pool,
    resolver: Resolver,
    mut pending: Vec<String>,
) {
    // The former member may have been the leader, so its cluster needs an election first.
    let listened = Instant::now() + server.raft().settings().election_time() + LISTEN_TIME;
    let mut failures = 0;
    while !server.raft().is_initialized() {
        let known = server.directory().servers();
        if known.iter().any(|it| it.expect == 0) && known.iter().any(|it| it.expect > 1) {
            for entry in std::mem::take(&mut pending) {
                if let Err(error) = join_every_address(&lan, &resolver, &entry).await {
                    tracing::warn!(
                        target: "agent::join", error,
                        "servers without -bootstrap-expect only form a cluster once all join addresses respond, will retry"
                    );
                    pending.push(entry);
                }
            }
            if pending.is_empty() {
                sleep_until(listened).await;
                return server.note_joined_all();
            }
            failures += 1;
        }
        sleep(RETRY.delay(failures)).await;
    }
}
