//! Limits the open connections per client address on an interface.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// Number of parts of a connection. A request that shares a connection with others can take parts.
pub const PARTS_PER_CONNECTION: usize = 8;

/// Open connections of a listener, in parts, by client address.
#[derive(Debug)]
pub struct ConnectionLimiter {
    open: Mutex<HashMap<IpAddr, usize>>,
    max: AtomicUsize,
}

/// Permit for one connection or its parts, released when dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    address: IpAddr,
    parts: usize,
}

impl ConnectionLimiter {
    /// Creates a limiter with a maximum number of connections per address; 0 disables the limit.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { open: Mutex::default(), max: AtomicUsize::new(max) })
    }

    /// Changes the limit for new connections.
    pub fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    /// Returns whether an address uses more than half of its limit.
    #[must_use]
    pub fn is_half_used(&self, address: IpAddr) -> bool {
        let max = self.max.load(Ordering::Relaxed).saturating_mul(PARTS_PER_CONNECTION);
        max > 0 && self.open.lock().get(&address).is_some_and(|parts| *parts > max / 2)
    }

    /// Returns a permit for one more connection, or `None` if the address has reached the limit.
    pub fn take(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        self.take_parts(address, PARTS_PER_CONNECTION)
    }

    /// Returns a permit for parts of a connection, or `None` if the address would exceed the limit.
    pub fn take_parts(self: &Arc<Self>, address: IpAddr, parts: usize) -> Option<ConnectionPermit> {
        let max = self.max.load(Ordering::Relaxed).saturating_mul(PARTS_PER_CONNECTION);
        let mut open = self.open.lock();
        let taken = open.get(&address).copied().unwrap_or(0) + parts;
        if max > 0 && taken > max {
            return None;
        }
        open.insert(address, taken);
        Some(ConnectionPermit { limiter: Arc::clone(self), address, parts })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limiter.open.lock();
        if let Entry::Occupied(mut entry) = open.entry(self.address) {
            *entry.get_mut() -= self.parts;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_limit() {
        let limiter = ConnectionLimiter::new(2);
        let (one, two): (IpAddr, IpAddr) =
            ("127.0.0.1".parse().expect("ip"), "127.0.0.2".parse().expect("ip"));
        let taken = [limiter.take(one), limiter.take(one)];
        assert!(
            taken.iter().all(Option::is_some)
                && limiter.take(one).is_none()
                && limiter.take(two).is_some()
        );
        limiter.set_max(3);
        assert!(limiter.take(one).is_some());
        limiter.set_max(1);
        drop(taken);
        assert!(limiter.take(one).is_some());
        assert!(limiter.open.lock().is_empty(), "closed connections leave no entries");
    }
}
