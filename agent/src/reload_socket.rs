//! Socket on which a service manager reloads the agent and gets the result. A signal has no result,
//! and the HTTP API may need a token or a certificate that the service manager does not have.
//!
//! Each connection causes one reload, and receives a `Result<Reloaded, String>` as JSON.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use http_api::control::ControlHandle;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::task::AbortOnDropHandle;

/// Environment variable with the path of the socket.
const VARIABLE: &str = "CONCORD_RELOAD_SOCKET";

/// Delay after a failure to accept a connection, such as a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Timeout for sending a result, so that a caller that does not read cannot block later ones.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the socket in the environment, if there is one, until the result is dropped.
pub(crate) fn serve(control: ControlHandle) -> anyhow::Result<Option<AbortOnDropHandle<()>>> {
    let Some(path) = std::env::var_os(VARIABLE).filter(|it| !it.is_empty()).map(PathBuf::from)
    else {
        return Ok(None);
    };
    let (listener, owner) =
        bind(&path).with_context(|| format!("cannot listen on {} ({VARIABLE})", path.display()))?;
    Ok(Some(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => respond(stream, owner, &control).await,
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    }))))
}

/// Replaces the socket of an earlier agent. Returns the listener and the user of this agent.
fn bind(path: &Path) -> anyhow::Result<(UnixListener, u32)> {
    if let Ok(found) = std::fs::symlink_metadata(path) {
        ensure!(found.file_type().is_socket(), "the file exists, and is not a socket");
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    Ok((listener, std::fs::metadata(path)?.uid()))
}

async fn respond(mut stream: UnixStream, owner: u32, control: &ControlHandle) {
    // The same users can send SIGHUP.
    let result = if stream.peer_cred().is_ok_and(|peer| [0, owner].contains(&peer.uid())) {
        control.reload().await.map_err(|error| error.to_string())
    } else {
        Err("only root and the user of the agent can use this socket".to_owned())
    };
    let text = model::to_value(&result).to_string();
    // The caller may have disconnected.
    let _ = tokio::time::timeout(SEND_TIMEOUT, stream.write_all(text.as_bytes())).await;
}
