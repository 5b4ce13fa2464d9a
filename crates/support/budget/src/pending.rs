//! Connections that have not authenticated yet.
//!
//! A new connection is never refused, because an attacker could then keep everybody out by holding
//! connections open. It replaces the oldest connection of the address that has the most.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// Limits of the unauthenticated connections to a port.
#[derive(Clone, Copy, Debug)]
pub struct PendingLimits {
    /// Maximum number of connections from one address.
    pub per_address: usize,
    /// Maximum number of connections.
    pub total: usize,
    /// Time within which a connection must authenticate; [`Duration::MAX`] for no limit.
    pub time: Duration,
}

/// Unauthenticated connections to a port.
#[derive(Debug)]
pub struct PendingConnections {
    limits: PendingLimits,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    last_number: u64,
    total: usize,
    by_address: HashMap<IpAddr, BTreeMap<u64, Signals>>,
}

#[derive(Clone, Debug, Default)]
struct Signals {
    replaced: CancellationToken,
    is_authenticated: Arc<AtomicBool>,
}

impl Open {
    fn remove(&mut self, address: IpAddr, number: u64) -> Option<Signals> {
        let of_address = self.by_address.get_mut(&address)?;
        let removed = of_address.remove(&number)?;
        if of_address.is_empty() {
            self.by_address.remove(&address);
        }
        self.total -= 1;
        Some(removed)
    }

    /// Returns the connection that a new one from this address replaces, if a limit is reached.
    fn replaced_by(&self, address: IpAddr, limits: PendingLimits) -> Option<(IpAddr, u64)> {
        match self.by_address.get(&address) {
            Some(own) if own.len() >= limits.per_address => Some((address, *own.keys().next()?)),
            _ if self.total < limits.total => None,
            _ => self.next_to_replace(),
        }
    }

    /// Returns the oldest connection of the address that has the most.
    fn next_to_replace(&self) -> Option<(IpAddr, u64)> {
        let (address, connections) = self
            .by_address
            .iter()
            .max_by_key(|(_, open)| (open.len(), Reverse(open.keys().next())))?;
        Some((*address, *connections.keys().next()?))
    }
}

/// One connection. It counts until it authenticates or is dropped.
#[derive(Debug)]
pub struct PendingConnection {
    all: Arc<PendingConnections>,
    address: IpAddr,
    number: u64,
    deadline: Option<Instant>,
    signals: Signals,
}

impl PendingConnections {
    /// Creates an empty set.
    #[must_use]
    pub fn new(limits: PendingLimits) -> Arc<Self> {
        Arc::new(Self { limits, open: Mutex::default() })
    }

    /// Adds a connection. Its task must end when [`PendingConnection::dismissed`] returns.
    #[must_use]
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> PendingConnection {
        let mut open = self.open.lock();
        if let Some((address, number)) = open.replaced_by(address, self.limits)
            && let Some(signals) = open.remove(address, number)
        {
            signals.replaced.cancel();
        }
        open.last_number += 1;
        open.total += 1;
        let number = open.last_number;
        let signals = Signals::default();
        open.by_address.entry(address).or_default().insert(number, signals.clone());
        let all = Arc::clone(self);
        let deadline = Instant::now().checked_add(self.limits.time);
        PendingConnection { all, address, number, deadline, signals }
    }
}

impl PendingConnection {
    /// Returns the remote address.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Releases the connection from the limits.
    pub fn authenticate(&self) {
        if !self.signals.is_authenticated.swap(true, Ordering::Relaxed) {
            self.leave();
        }
    }

    /// Returns whether the connection has authenticated.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.signals.is_authenticated.load(Ordering::Relaxed)
    }

    /// Waits until the time is over or a newer connection replaces this one. Never returns once it
    /// has authenticated.
    pub async fn dismissed(&self) {
        if let Some(deadline) = self.deadline {
            // Both causes have the same effect.
            let _ = timeout_at(deadline, self.signals.replaced.cancelled()).await;
        } else {
            self.signals.replaced.cancelled().await;
        }
        if self.is_authenticated() {
            std::future::pending::<()>().await;
        }
    }

    fn leave(&self) {
        self.all.open.lock().remove(self.address, self.number);
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_only_replaces_its_own_connections() {
        let all = PendingConnections::new(PendingLimits {
            per_address: 3,
            total: 5,
            time: Duration::from_secs(60),
        });
        let from = |last: u8| all.admit([10, 0, 0, last].into());
        let honest = from(1);
        let authenticated = from(2);
        authenticated.authenticate();
        let flood: Vec<PendingConnection> = (0..100).map(|number| from(2 + number % 2)).collect();
        assert!(
            !honest.signals.replaced.is_cancelled()
                && !authenticated.signals.replaced.is_cancelled()
        );
        assert_eq!(flood.iter().filter(|it| !it.signals.replaced.is_cancelled()).count(), 4);
        drop((honest, flood));
        let flood: Vec<PendingConnection> = (0..100).map(|_| from(2)).collect();
        assert_eq!(flood.iter().position(|it| !it.signals.replaced.is_cancelled()), Some(97));
        drop(flood);
        assert!(all.open.lock().by_address.is_empty());
    }

    #[tokio::test]
    async fn a_connection_must_authenticate_in_time() {
        let all = PendingConnections::new(PendingLimits {
            per_address: 3,
            total: 5,
            time: Duration::ZERO,
        });
        let late = all.admit([10, 0, 0, 1].into());
        let early = all.admit([10, 0, 0, 1].into());
        early.authenticate();
        tokio::select! {
            biased;
            () = early.dismissed() => panic!("an authenticated connection was dismissed"),
            () = late.dismissed() => {}
        }
    }
}
