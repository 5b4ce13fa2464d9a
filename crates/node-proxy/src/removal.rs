//! Finds out whether a proxy stops because the mesh is removed. Only then, the network plugin is removed as well: after a restart
//! of the node, pods must wait for the proxy.

use std::fs;

use client::fetch::{Authorities, Credential, Sent, exchange};
use tokio::time::{Instant, sleep};

use crate::limits::{REMOVAL_DELAY, REMOVAL_PAUSE, REMOVAL_TIMEOUT};

/// Directory with the credentials of the pod's ServiceAccount.
const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// A resource of the API server that every ServiceAccount may read.
const URL: &str = "https://kubernetes.default.svc/api";
/// Status of a response to an invalid token.
const UNAUTHORIZED: u16 = 401;
const BODY_BYTES_MAX: usize = 64 << 10;

/// Returns whether the ServiceAccount of this proxy is deleted, as it is together with the mesh. The API server refuses its token
/// then.
pub(crate) async fn is_removed() -> bool {
    let read = |name: &str| fs::read_to_string(format!("{CREDENTIALS}/{name}"));
    let (Ok(token), Ok(authority)) = (read("token"), read("ca.crt")) else { return false };
    // The API server remembers for 10 s that a token is valid, so only the first answer counts, and it must not come too early.
    sleep(REMOVAL_DELAY).await;
    let end = Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let credential = Credential::Bearer(token.trim());
        match exchange(URL, Authorities::Pem(&authority), credential, Sent::Nothing, BODY_BYTES_MAX).await {
            Ok((status, ..)) => return status == UNAUTHORIZED,
            Err(error) => tracing::debug!(target: "agent::proxy", error, "cannot ask the API server"),
        }
        if Instant::now() >= end {
            return false;
        }
        sleep(REMOVAL_PAUSE).await;
    }
}
