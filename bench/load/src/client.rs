//! Interface of the load generator's clients.

use std::future::Future;

use anyhow::Result;

/// Client of a server, with one request in flight at a time.
pub trait Client: Send + 'static {
    /// Sends one request and waits for the complete response.
    ///
    /// # Errors
    /// If the connection fails or the response is unexpected, because a wrong response must never
    /// count as a fast one.
    fn call(&mut self) -> impl Future<Output = Result<()>> + Send;
}
