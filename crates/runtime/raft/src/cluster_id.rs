//! Identity of a Raft cluster, which keeps its servers from following the leader of another one.
//!
//! Raft identifies a log entry by its term and index, which is only sound within one cluster. A
//! server of another cluster would append to a log with different content. The ID is chosen at the
//! bootstrap and stored with each member of the configuration, so it is durable with the first log
//! entry, and snapshots contain it.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;
use uuid::Uuid;

use crate::types::{Membership, PeerId};

/// Start of a request that has an ID. No request without one starts like this: it is neither
/// MessagePack nor the length of an envelope.
const MARKER: [u8; 4] = [0xc1; 4];

/// Maximum number of servers whose subsets [`ClusterId::continues`] tries.
const CANDIDATES_MAX: usize = 10;

/// Identity of a cluster. The default stands for no cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(Uuid);

impl ClusterId {
    /// Returns the ID of a new cluster.
    pub(crate) fn random() -> Self {
        Self(Uuid::from_u128(rand::random_range(1..=u128::MAX)))
    }

    /// Returns the ID in a configuration; `None` if it has no members.
    pub(crate) fn of(membership: &Membership) -> Option<Self> {
        membership.nodes().map(|(_, peer)| peer.cluster).next()
    }

    /// Returns the ID of the cluster that these servers continue without others. Each of them
    /// computes the same one.
    pub(crate) fn continued_by(self, servers: impl Iterator<Item = PeerId>) -> Self {
        let bytes: Vec<u8> =
            [self.0].into_iter().chain(servers.map(|id| id.0)).flat_map(Uuid::into_bytes).collect();
        let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &bytes);
        Self(Uuid::from_u128(hash.as_ref().get_u128()))
    }

    /// Returns whether this cluster comes from a recovery of `earlier` with some of these servers.
    /// Only the first ten servers count.
    #[must_use]
    pub fn continues(self, earlier: Self, servers: impl Iterator<Item = Uuid>) -> bool {
        let servers =
            std::collections::BTreeSet::from_iter(servers.take(CANDIDATES_MAX).map(PeerId));
        (1..1usize << servers.len()).any(|subset| {
            let chosen = servers.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
            earlier.continued_by(chosen.map(|(_, id)| *id)) == self
        })
    }

    /// Returns a request with this ID in front of it.
    pub(crate) fn attach(self, request: &[u8]) -> Bytes {
        [&MARKER, &self.0.as_bytes()[..], request].concat().into()
    }

    /// Removes the ID from a request and returns it. A status poll has none.
    pub(crate) fn detach(request: &mut Bytes) -> Self {
        let Some(id) = request.strip_prefix(&MARKER).and_then(<[u8]>::first_chunk).copied() else {
            return Self::default();
        };
        request.advance(MARKER.len() + id.len());
        Self(Uuid::from_bytes(id))
    }
}

impl std::str::FromStr for ClusterId {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Request of a server of another cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "two servers belong to different Raft clusters ({own} and {other}), so they ignore each other; see \"Servers of \
     different clusters\" in docs/operations/recovery.md"
)]
pub(crate) struct OtherCluster {
    own: Uuid,
    other: Uuid,
}

/// Cluster of this server. It is unknown while the server has no log, and never changes afterwards.
/// Clones share it.
#[derive(Clone, Default)]
pub(crate) struct OwnCluster(Arc<SetOnce<ClusterId>>);

impl OwnCluster {
    /// Joins a cluster, unless this server belongs to another one.
    pub fn join(&self, id: ClusterId) -> Result<(), OtherCluster> {
        // If it is set already, the check decides.
        let _ = self.0.set(id);
        self.check(id)
    }

    /// Checks that this server belongs to no other cluster.
    pub fn check(&self, id: ClusterId) -> Result<(), OtherCluster> {
        self.0
            .get()
            .filter(|own| **own != id)
            .map_or(Ok(()), |own| Err(OtherCluster { own: own.0, other: id.0 }))
    }

    /// Returns the ID if it is known.
    pub fn get(&self) -> Option<ClusterId> {
        self.0.get().copied()
    }

    /// Returns the ID as soon as it is known. Raft sends requests while the server is still
    /// starting.
    pub async fn wait(&self) -> ClusterId {
        *self.0.wait().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_carry_the_id_of_their_cluster() {
        for id in [ClusterId::default(), ClusterId::random()] {
            let mut request = id.attach(b"request");
            assert_eq!((ClusterId::detach(&mut request), &request[..]), (id, &b"request"[..]));
        }
        assert_eq!(ClusterId::detach(&mut Bytes::from_static(&MARKER)), ClusterId::default());
    }

    #[test]
    fn a_server_stays_in_its_first_cluster() {
        let own = OwnCluster::default();
        let first = ClusterId::random();
        assert!(
            own.check(ClusterId::random()).is_ok()
                && own.join(first).is_ok()
                && own.join(first).is_ok()
        );
        assert!(own.join(ClusterId::random()).is_err() && own.check(ClusterId::default()).is_err());
    }
}
