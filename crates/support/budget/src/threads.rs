//! Threads that only serve Raft or gossip. All requests run on other threads, so no amount of them
//! delays a heartbeat or a probe by more than the scheduler of the operating system does.
//!
//! Tests and simulations do not reserve threads; everything then runs on the caller's runtime.

use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::limits::{GOSSIP_THREADS, RAFT_THREADS};

static RAFT: OnceLock<Handle> = OnceLock::new();
static GOSSIP: OnceLock<Handle> = OnceLock::new();

/// Protocol with reserved threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Raft: its tasks and its connections.
    Raft,
    /// Gossip: datagrams, timers and outgoing streams.
    Gossip,
}

impl Protocol {
    /// Starts the threads of the protocol. They run until the returned runtime is dropped.
    ///
    /// # Errors
    /// Returns an error if the threads cannot be started, or were already started in this process.
    pub fn reserve_threads(self, stack_bytes: usize) -> io::Result<Runtime> {
        let (name, threads) = match self {
            Self::Raft => ("raft", RAFT_THREADS),
            Self::Gossip => ("gossip", GOSSIP_THREADS),
        };
        let mut builder = Builder::new_multi_thread();
        let runtime = builder
            .thread_name(name)
            .worker_threads(threads)
            .thread_stack_size(stack_bytes)
            .enable_all()
            .build()?;
        let reserved = self.reserved().set(runtime.handle().clone());
        reserved
            .map_err(|_| io::Error::other(format!("the threads for {name} are already running")))?;
        Ok(runtime)
    }

    fn reserved(self) -> &'static OnceLock<Handle> {
        match self {
            Self::Raft => &RAFT,
            Self::Gossip => &GOSSIP,
        }
    }

    /// Returns the runtime for the tasks and sockets of the protocol.
    ///
    /// # Panics
    /// Panics outside of a runtime if no threads are reserved.
    #[must_use]
    pub fn runtime(self) -> Handle {
        self.reserved().get().cloned().unwrap_or_else(Handle::current)
    }
}
