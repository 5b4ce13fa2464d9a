//! Execution of blocking work outside of the async runtime's worker threads.

use std::io;

/// Runs blocking work on a separate thread and waits for the result.
///
/// # Errors
/// Returns an error if the work panicked.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if fault_injection::is_simulated() {
        wait_for_simulated_disk().await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Waits for the duration of a disk operation in a simulation.
pub(crate) async fn wait_for_simulated_disk() {
    let delay = fault_injection::disk_delay();
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}
