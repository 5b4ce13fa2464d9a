//! Control of a running agent: leave and reload requests from the HTTP API, and signals.

use model::Reloaded;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued requests; further callers wait.
const QUEUE: usize = 16;

/// Request to the agent.
#[derive(Debug)]
pub enum ControlRequest {
    /// Leave the cluster, respond, then exit with status 0. After an error, the agent keeps
    /// running.
    Leave(oneshot::Sender<Result<(), LeaveError>>),
    /// Reload the configuration. The response contains the error, if any.
    Reload(oneshot::Sender<Result<Reloaded, String>>),
}

/// Handle for sending requests to the agent. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ControlHandle(mpsc::Sender<ControlRequest>);

/// Reason why the configuration was not reloaded.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The agent takes no more requests.
    #[error("the agent is stopping")]
    Stopping,
    /// The new configuration has these problems.
    #[error("{0}")]
    Invalid(String),
}

/// Reason why the agent has not left.
#[derive(Debug, thiserror::Error)]
pub enum LeaveError {
    /// A signal or a failure has stopped the agent first.
    #[error("the agent has stopped before it had left")]
    Stopped,
    /// The server could not give up its vote.
    #[error("this server has not left, and keeps running: {0}")]
    Refused(server::request::RequestError),
}

impl ControlHandle {
    /// Creates a handle and its receiver.
    #[must_use]
    pub fn channel() -> (Self, mpsc::Receiver<ControlRequest>) {
        let (sender, receiver) = mpsc::channel(QUEUE);
        (Self(sender), receiver)
    }

    /// Leaves the cluster and waits for completion.
    ///
    /// # Errors
    /// If the agent is still a member.
    pub async fn leave(&self) -> Result<(), LeaveError> {
        let (done, left) = oneshot::channel();
        self.0.send(ControlRequest::Leave(done)).await.map_err(|_| LeaveError::Stopped)?;
        left.await.map_err(|_| LeaveError::Stopped)?
    }

    /// Reloads the configuration.
    ///
    /// # Errors
    /// If the configuration is invalid. The current one remains in effect.
    pub async fn reload(&self) -> Result<Reloaded, ReloadError> {
        let (done, reloaded) = oneshot::channel();
        self.0.send(ControlRequest::Reload(done)).await.map_err(|_| ReloadError::Stopping)?;
        reloaded.await.map_err(|_| ReloadError::Stopping)?.map_err(ReloadError::Invalid)
    }
}

/// Signals handled by an agent.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

/// Received signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceivedSignal {
    /// SIGTERM.
    Terminate,
    /// SIGINT.
    Interrupt,
    /// SIGHUP.
    Hangup,
}

impl Signals {
    /// Installs the signal handlers, so that later signals do not end the process immediately.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> ReceivedSignal {
        tokio::select! {
            _ = self.terminate.recv() => ReceivedSignal::Terminate,
            _ = self.interrupt.recv() => ReceivedSignal::Interrupt,
            _ = self.hangup.recv() => ReceivedSignal::Hangup,
        }
    }

    /// Waits for the next signal that stops an agent.
    pub async fn next_ending(&mut self) -> ReceivedSignal {
        tokio::select! {
            _ = self.terminate.recv() => ReceivedSignal::Terminate,
            _ = self.interrupt.recv() => ReceivedSignal::Interrupt,
        }
    }
}
