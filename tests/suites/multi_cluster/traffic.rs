//! Requests from a node to the address of an import, at a fixed rate and without retries.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use crate::exports::PORT;
use crate::kubectl::text;
use crate::side::Side;

const INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for the connection, and for the response.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Running traffic. It ends when it is dropped.
pub struct Traffic<'scope> {
    running: Sender<()>,
    thread: ScopedJoinHandle<'scope, Result<Outcome>>,
}

/// Results of the requests.
pub struct Outcome {
    /// Number of requests.
    pub sent: usize,
    /// Start time and error of each failed request.
    pub failures: Vec<(Instant, anyhow::Error)>,
}

impl<'scope> Traffic<'scope> {
    /// Starts to call an import of the namespace `default`.
    pub fn start(scope: &'scope Scope<'scope, '_>, side: &'scope Side, name: &str) -> Result<Self> {
        let import = side.kubectl.get(&["serviceimport", name])?;
        let address = SocketAddr::new(text(&import, "/spec/ips/0").parse()?, PORT);
        let (running, stopped) = channel();
        let thread = scope.spawn(move || side.enter().map(|()| send(address, &stopped)));
        Ok(Self { running, thread })
    }

    /// Stops the traffic and waits for the last responses.
    pub fn stop(self) -> Result<Outcome> {
        drop(self.running);
        self.thread.join().expect("the traffic does not panic")
    }
}

fn send(address: SocketAddr, stopped: &Receiver<()>) -> Outcome {
    let (mut sent, failures) = (0, Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            sent += 1;
            // A request that hangs does not delay the next ones.
            scope.spawn(|| {
                let start = Instant::now();
                if let Err(error) = request(address) {
                    failures.lock().push((start, error));
                }
            });
        }
    });
    Outcome { sent, failures: failures.into_inner() }
}

fn request(address: SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /hostname HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.split(' ').nth(1) == Some("200"), "{response:?}");
    Ok(())
}
