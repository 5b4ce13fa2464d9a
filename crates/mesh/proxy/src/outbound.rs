//! Connections of local applications to an upstream.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::Upstream;
use crate::accept::accept;
use crate::call_metrics::Outcome;
use crate::error::ConnectionError;
use crate::identity::Identity;
use crate::instances::{Candidates, Instances};
use crate::metrics::Purpose;
use crate::monitor::Monitor;
use crate::shared::Proxy;
use crate::tunnel::{pass_on_end, tune};

/// Accepts connections until `stop` is cancelled.
pub(crate) async fn serve(
    proxy: Arc<Proxy>,
    socket: TcpListener,
    upstream: Upstream,
    stop: CancellationToken,
) {
    let name: Arc<str> = upstream.name.as_str().into();
    let purpose = Purpose::Upstream {
        service: upstream.name.clone(),
        datacenter: upstream.datacenter.clone(),
    };
    let monitor = proxy.monitor(purpose);
    let (instances, task) =
        Instances::of_upstream(proxy.client.clone(), upstream, proxy.datacenter.clone());
    let _following = AbortOnDropHandle::new(tokio::spawn(task));
    let handle = |stream, address| {
        let identity = Arc::clone(&proxy.identity);
        let monitor = monitor.clone();
        let instances = Arc::clone(&instances);
        let name = Arc::clone(&name);
        async move {
            let _permit = match identity.protections().admit_call(&name).await {
                Ok(permit) => permit,
                Err(cause) => {
                    return tracing::warn!(target: "agent::proxy", upstream = &*name, %cause, "refused a call");
                }
            };
            let candidates = instances.candidates().await;
            let dial = host_lookup::connect::<String>;
            let eject = |address: &str| instances.eject(address);
            if let Err(cause) =
                handle(&identity, &monitor, (stream, address), &candidates, dial, eject).await
            {
                tracing::warn!(target: "agent::proxy", upstream = &*name, %cause, "cannot connect to an upstream");
            }
        }
    };
    accept(&proxy.connections, &socket, &stop, handle).await;
}

/// Connects an application to the first instance that can be reached. `dial` connects to an
/// address, and `eject` learns of instances that were not reached.
///
/// # Errors
/// Returns the reason why no instance was reached.
pub async fn handle<D: Future<Output = io::Result<TcpStream>> + Send>(
    identity: &Identity,
    monitor: &Monitor,
    (mut application, address): (TcpStream, SocketAddr),
    candidates: &Candidates,
    dial: impl Fn(String) -> D,
    eject: impl Fn(&str),
) -> Result<(), ConnectionError> {
    let mut record = monitor.begin(address);
    tune(&application)?;
    if candidates.instances.is_empty() {
        let cause = ConnectionError::NoInstance;
        record.failed(&cause);
        monitor.count_without_instance();
        return Err(cause);
    }
    let mut failures = Vec::new();
    for instance in &candidates.instances {
        let connected =
            match timeout(candidates.connect_timeout, dial(instance.address.clone())).await {
                Ok(Ok(stream)) => identity.connect(stream, instance).await,
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(ConnectionError::Timeout),
            };
        match connected {
            Ok(mut stream) => {
                record.connected(&instance.address);
                let _open = monitor.count_outgoing(Some(instance), Outcome::Connected);
                let copied = record.copy(&mut application, &mut stream).await;
                pass_on_end(&copied, [&application, stream.get_ref().0]);
                return Ok(());
            }
            Err(cause) => {
                eject(&instance.address);
                record.failed(&cause);
                failures.push((instance.address.clone(), cause));
            }
        }
    }
    monitor.count_outgoing(candidates.instances.first(), Outcome::Failed);
    Err(ConnectionError::Unreachable(failures))
}
