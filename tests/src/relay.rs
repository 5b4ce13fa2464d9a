//! A TCP relay that records its traffic, for tests of the cost of a change.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// Relay to one address. It runs until the test ends.
pub struct Relay {
    /// Address on which it listens.
    pub address: SocketAddr,
    traffic: Arc<Mutex<Vec<u8>>>,
}

impl Relay {
    /// Listens on a free port of the target's IP address.
    #[must_use]
    pub fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((target.ip(), 0)).expect("a free port");
        let relay =
            Self { address: listener.local_addr().expect("an address"), traffic: Arc::default() };
        let traffic = Arc::clone(&relay.traffic);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten().map(Arc::new) {
                let Ok(server) = TcpStream::connect(target).map(Arc::new) else { continue };
                for (from, to) in [(Arc::clone(&client), Arc::clone(&server)), (server, client)] {
                    let traffic = Arc::clone(&traffic);
                    std::thread::spawn(move || copy(&from, &to, &traffic));
                }
            }
        });
        relay
    }

    /// Runs a numbered change seven times, and returns the median of its bytes in both directions.
    /// So first lists and periodic comparisons do not count.
    pub fn bytes_per_change(&self, mut change: impl FnMut(usize)) -> usize {
        let mut counts = Vec::from_iter((0..7).map(|number| {
            change(number);
            std::mem::take(&mut *self.traffic.lock()).len()
        }));
        counts.sort_unstable();
        counts[3]
    }

    /// Waits until the traffic of the current change contains a text.
    pub fn wait_for(&self, text: &str) {
        crate::eventually(text, Duration::from_secs(120), || {
            String::from_utf8_lossy(&self.traffic.lock())
                .contains(text)
                .then_some(())
                .ok_or_else(String::new)
        });
    }
}

fn copy(mut from: &TcpStream, mut to: &TcpStream, traffic: &Mutex<Vec<u8>>) -> std::io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        traffic.lock().extend_from_slice(&buffer[..length]);
        to.write_all(&buffer[..length])?;
    }
    to.shutdown(Shutdown::Both)
}
