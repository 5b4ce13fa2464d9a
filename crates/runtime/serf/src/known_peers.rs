//! File with the addresses of known members, one per line, so that a restarted node can rejoin its
//! cluster without configuration. It is empty after a graceful leave.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use gossip::{Member, Status};
use rand::seq::{IteratorRandom as _, SliceRandom as _};
use stored_file::Durability;

use super::changes::MemberChanges;
use super::shared::PoolState;

/// Maximum number of addresses in the file.
const ADDRESSES_MAX: usize = 256;
/// Maximum number of bytes read from a file.
const FILE_BYTES_MAX: usize = 64 * 1024;
/// Delay after a write, so that several members that join at once cause only one more write.
const WRITE_DELAY: Duration = Duration::from_millis(100);
/// Number of members for which that delay is added again. The more addresses the file has, the
/// less a missing one matters.
const WRITE_DELAY_MEMBERS: usize = 8;
/// Number of peers that are asked at once. Each attempt exchanges the whole list of members.
const BATCH: usize = 8;
/// Delay before the next peers are asked, if none has responded.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// Delay before the next peer of a large pool is asked. Each of them sends megabytes.
const LARGE_POOL_DELAY: Duration = Duration::from_secs(1);
/// Delay between rounds of join attempts.
const ROUND_DELAY: Duration = Duration::from_secs(3);

/// Reads the file. A missing or damaged file counts as empty.
pub(super) async fn read(path: &Path) -> Vec<SocketAddr> {
    match tokio::fs::read(path).await {
        Ok(bytes) => {
            let text =
                String::from_utf8_lossy(&bytes[..bytes.len().min(FILE_BYTES_MAX)]).into_owned();
            text.lines().filter_map(|line| line.parse().ok()).take(ADDRESSES_MAX).collect()
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read known peers");
            Vec::new()
        }
    }
}

/// Updates the file when members change, until the pool stops. The first members are written
/// immediately, because a node that is killed shortly after joining has no other way to rejoin.
/// Runs in a separate task, so that gossip never waits for the disk.
pub(super) async fn persist(shared: Arc<PoolState>, path: PathBuf, rejoins: bool) {
    let mut changes = MemberChanges::new(shared.clone());
    let mut written: Arc<Vec<_>> = Arc::default();
    loop {
        let is_last = shared.stop.is_cancelled();
        let members = shared.members();
        if !Arc::ptr_eq(&members, &written) {
            written = members;
            write(&shared, &path, written.clone(), rejoins).await;
        }
        if is_last {
            return;
        }
        let news = async {
            let delays = written.len().div_ceil(WRITE_DELAY_MEMBERS).min(ADDRESSES_MAX);
            tokio::time::sleep(WRITE_DELAY * delays as u32).await;
            changes.next().await;
        };
        tokio::select! {
            () = news => {}
            () = shared.stop.cancelled() => {}
        }
    }
}

/// Writes the members that may be reachable after a restart. The file is cleared after a leave,
/// unless `rejoins` is set, so that the node does not rejoin by itself. A node without other
/// members keeps the previous addresses.
async fn write(shared: &PoolState, path: &Path, members: Arc<Vec<Arc<Member>>>, rejoins: bool) {
    let is_here = rejoins || shared.read(|core| core.local().status == Status::Alive);
    if is_here && members.len() < 2 {
        return;
    }
    let path = path.to_owned();
    let members = if is_here { members } else { Arc::default() };
    let written = tokio::task::spawn_blocking(move || write_now(&path, &members)).await;
    if let Ok(Err((path, error))) = written {
        tracing::warn!(path = %path.display(), %error, "cannot write known peers");
    }
}

fn write_now(path: &Path, members: &[Arc<Member>]) -> Result<(), (PathBuf, std::io::Error)> {
    let mut text = String::new();
    let here =
        members.iter().filter(|member| matches!(member.status, Status::Alive | Status::Failed));
    // A random sample, so that the agents of a large pool do not all return through the same
    // members.
    for member in here.sample(&mut rand::rng(), ADDRESSES_MAX) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}", member.addr);
    }
    stored_file::replace(path, text.as_bytes(), Durability::Unsynced)
        .map_err(|error| (path.to_owned(), error.into()))
}

/// Asks the known peers until most of them are members again, and returns whether any has
/// responded. One response is not enough, because that peer may have just restarted too.
///
/// Most addresses can belong to nodes that are gone, so peers that a response has listed are
/// skipped.
async fn join_round(shared: &PoolState, known: &[SocketAddr]) -> bool {
    let is_large = known.len() > ADDRESSES_MAX / 2;
    let delay = if is_large { LARGE_POOL_DELAY } else { BATCH_DELAY };
    let mut attempts = FuturesUnordered::new();
    let mut has_joined = false;
    let mut missing: HashSet<SocketAddr> = known.iter().copied().collect();
    let total = missing.len();
    for batch in known.chunks(if is_large { 1 } else { BATCH }) {
        attempts.extend(
            batch.iter().filter(|it| missing.contains(*it)).map(|it| shared.join(*it, None)),
        );
        while let Ok(Some(result)) = tokio::time::timeout(delay, attempts.next()).await {
            if matches!(result, Ok(Ok(()))) {
                has_joined = true;
                for member in shared.members().iter() {
                    missing.remove(&member.addr);
                }
                if 2 * missing.len() < total {
                    return true;
                }
            }
        }
    }
    has_joined || attempts.any(|result| std::future::ready(matches!(result, Ok(Ok(()))))).await
}

/// Tries to join through the known peers until one responds.
pub(super) async fn rejoin(shared: Arc<PoolState>, mut known: Vec<SocketAddr>) {
    loop {
        known.shuffle(&mut rand::rng());
        if shared.stop.run_until_cancelled(join_round(&shared, &known)).await != Some(false) {
            return;
        }
        tokio::select! {
            () = shared.stop.cancelled() => return,
            () = tokio::time::sleep(ROUND_DELAY) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Admission, Pool, PoolConfig, Timing};

    fn loopback(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    async fn start(name: &str) -> Pool {
        let config = PoolConfig {
            name: name.to_owned(),
            bind: loopback(0),
            advertise: loopback(0),
            tags: [].into(),
            timing: Timing::lan(),
            seed: 7,
            snapshot: None,
            rejoins_after_leave: false,
            admission: Admission::Any,
            networks: Vec::new(),
            encryption: None,
        };
        Pool::start(config).await.unwrap()
    }

    #[tokio::test]
    async fn members_are_not_asked_again_if_most_known_peers_are_gone() {
        let peer = start("peer").await;
        let restarted = start("restarted").await;
        let mut known = vec![peer.local().addr; ADDRESSES_MAX];
        known.extend([1, 2].map(loopback));
        assert!(join_round(&restarted.0.shared, &known).await);
        // Each join advances this clock.
        let joins: usize = restarted.stats()["member_time"].parse().unwrap();
        assert!(joins < ADDRESSES_MAX / 2, "{joins}");
    }
}
