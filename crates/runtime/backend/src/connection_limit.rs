//! Limits the open connections per client address on an interface.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Open connections of a listener, by client address.
#[derive(Debug)]
pub struct ConnectionLimiter {
    open: Mutex<HashMap<IpAddr, usize>>,
    max: AtomicUsize,
}

/// Permit for one connection, released when dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    address: IpAddr,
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

    /// Returns a permit for one more connection, or `None` if the address has reached the limit.
    pub fn take(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let max = self.max.load(Ordering::Relaxed);
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let count = open.entry(address).or_default();
        if max > 0 && *count >= max {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit { limiter: Arc::clone(self), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.limiter.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Entry::Occupied(mut entry) = open.entry(self.address) {
            *entry.get_mut() -= 1;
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
        assert!(
            limiter.open.lock().expect("no panic").is_empty(),
            "closed connections leave no entries"
        );
    }
}
