//! Signal to stop the program. A single listener runs from the start, so that a signal is never
//! lost, for example while the program acquires the Lease.

use std::io;
use std::sync::LazyLock;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

static REQUESTED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// Starts to handle SIGTERM and SIGINT, which then no longer terminate the program.
///
/// # Errors
/// Fails when the signal handlers cannot be installed.
pub fn listen() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        REQUESTED.send_replace(true);
    });
    Ok(())
}

/// Completes when the program is asked to stop, or immediately if this has already happened.
pub async fn requested() {
    // The sender is never dropped.
    let _ = REQUESTED.subscribe().wait_for(|is_requested| *is_requested).await;
}
