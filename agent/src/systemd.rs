//! Notifications to the service manager, compatible with `sd_notify`. Units with `Type=notify` or
//! `Type=notify-reload` wait for them. Does nothing if `NOTIFY_SOCKET` is not set.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::time::{ClockId, clock_gettime};

/// Environment variable with the path of the socket; a leading `@` denotes the abstract namespace.
const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Sends notifications to the service manager.
#[derive(Debug, Default)]
pub struct Notifier {
    socket: Option<(UnixDatagram, SocketAddr)>,
    is_ready: AtomicBool,
}

impl Notifier {
    /// Creates a notifier for the socket in the environment.
    #[must_use]
    pub fn from_env() -> Self {
        let Some(name) = std::env::var_os(SOCKET_VARIABLE).filter(|name| !name.is_empty()) else {
            return Self::default();
        };
        match open(&name) {
            Ok(socket) => Self { socket: Some(socket), is_ready: AtomicBool::default() },
            Err(error) => {
                tracing::warn!(target: "agent::systemd", ?name, %error, "Cannot notify the service manager");
                Self::default()
            }
        }
    }

    /// Reports that the agent has joined and serves requests.
    pub fn ready(&self) {
        self.is_ready.store(true, Ordering::Relaxed);
        self.send("READY=1");
    }

    /// Reports whether [`Self::ready`] was called.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    /// Reports the start of a reload. Call [`Self::reloaded`] at its end, even if it fails.
    pub fn reloading(&self) {
        if self.is_ready() {
            self.send(&format!("RELOADING=1\nMONOTONIC_USEC={}", monotonic_microseconds()));
        }
    }

    /// Reports the end of a reload.
    pub fn reloaded(&self) {
        if self.is_ready() {
            self.send("READY=1");
        }
    }

    /// Reports that the agent is stopping.
    pub fn stopping(&self) {
        self.send("STOPPING=1");
    }

    fn send(&self, state: &str) {
        let Some((socket, address)) = &self.socket else { return };
        if let Err(error) = socket.send_to_addr(state.as_bytes(), address) {
            tracing::warn!(target: "agent::systemd", state, %error, "Cannot notify the service manager");
        }
    }
}

fn open(name: &OsString) -> std::io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => platform::abstract_address(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    // A service manager that does not read must not block the agent.
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}

/// Returns the monotonic time in microseconds, as the service manager expects it.
fn monotonic_microseconds() -> i64 {
    // This clock exists on every Linux system. The service manager ignores the value 0.
    clock_gettime(ClockId::CLOCK_MONOTONIC)
        .map_or(0, |time| time.tv_sec() * 1_000_000 + time.tv_nsec() / 1_000)
}
