//! Serves one pod: its outgoing connections, and those of other proxies to it.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, PoisonError, RwLock};

use proxy::follow::pause;
use proxy::metrics::Purpose;
use proxy::{AccessLog, Candidates, Identity, Monitor, inbound, outbound};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::NodeProxy;
use crate::limits::{AGENT_PORTS, CONNECT_TIMEOUT, FAILURES_LOGGED, INBOUND_LINGER, OUTBOUND_PORT};
use crate::pods::{Pod, Ports, port_of};

/// Serves a pod until `stop` is cancelled, then removes its redirection. Open connections continue. `joining` is dropped when the pod
/// is served or was tried once, and `left` when the redirection is removed.
pub(crate) async fn serve(
    node: Arc<NodeProxy>,
    uid: String,
    pod: Arc<RwLock<Pod>>,
    joining: Option<mpsc::Sender<()>>,
    stop: CancellationToken,
    left: DropGuard,
) {
    let Pod { service, namespace, ports, .. } = pod.read().unwrap_or_else(PoisonError::into_inner).clone();
    let Some(listeners) = stop.run_until_cancelled(join(&node, &uid, &ports, joining)).await else {
        // The helper may know the network namespace, which may exist no longer.
        let _ = node.sockets.leave(&uid).await;
        node.unserved.insert(&uid, &namespace);
        return;
    };
    node.unserved.remove(&uid);
    tracing::info!(target: "agent::proxy", service, pod = uid, "a pod joined the mesh");
    node.joined.send_if_modified(|joined| joined.insert(uid.clone()));
    let identity = node.identity(&service);
    let served = Arc::new(PodProxy { uid, pod, service, identity, node });
    let [outgoing, incoming] = listeners;
    let handle_outgoing = |stream, address| {
        let served = Arc::clone(&served);
        async move { served.handle_outgoing(stream, address).await }
    };
    let handle_incoming = |stream, address| {
        let served = Arc::clone(&served);
        async move { served.handle_incoming(stream, address).await }
    };
    let connections = &served.node.connections;
    let (outgoing_ends, incoming_ends) = (CancellationToken::new(), CancellationToken::new());
    let (end_outgoing, end_incoming) = (outgoing_ends.clone(), incoming_ends.clone());
    let leave = async {
        stop.cancelled().await;
        // The listeners are open until the redirection is gone, so that no connection is refused.
        if let Err(error) = served.node.sockets.leave(&served.uid).await {
            tracing::info!(target: "agent::proxy", pod = served.uid, %error, "cannot remove the redirection of a pod");
        }
        served.node.joined.send_if_modified(|joined| joined.remove(&served.uid));
        served.node.unserved.insert(&served.uid, &namespace);
        end_outgoing.cancel();
        drop(left);
        // Other nodes may not know yet that the pod has left the mesh.
        sleep(INBOUND_LINGER).await;
        end_incoming.cancel();
    };
    // A listener is closed as soon as it is no longer served, because another proxy may share its port.
    let accept_outgoing =
        async move { proxy::accept(connections, &{ outgoing }, &outgoing_ends, handle_outgoing).await };
    let accept_incoming =
        async move { proxy::accept(connections, &{ incoming }, &incoming_ends, handle_incoming).await };
    tokio::join!(accept_outgoing, accept_incoming, leave);
}

/// Redirects the connections of a pod. Retries until the pod runs.
async fn join(node: &NodeProxy, uid: &str, ports: &Ports, mut joining: Option<mpsc::Sender<()>>) -> [TcpListener; 2] {
    let mut failures = 0;
    loop {
        match node.sockets.join(uid, ports.clone()).await {
            Ok(listeners) => return listeners,
            Err(error) if failures > FAILURES_LOGGED => {
                tracing::warn!(target: "agent::proxy", pod = uid, %error, "a pod cannot join the mesh, will retry");
            }
            Err(_) => {}
        }
        failures += 1;
        drop(joining.take());
        sleep(pause(failures)).await;
    }
}

/// A pod with its service.
struct PodProxy {
    uid: String,
    pod: Arc<RwLock<Pod>>,
    service: String,
    identity: Arc<Identity>,
    node: Arc<NodeProxy>,
}

impl PodProxy {
    fn monitor(&self, purpose: Purpose) -> Monitor {
        Monitor::new(&self.node.metrics, &AccessLog::default(), &self.service, purpose)
    }

    /// Returns the address in the pod that a caller asks for with a server name.
    fn target(&self, server_name: &str) -> Result<SocketAddrV4, &'static str> {
        let pod = self.pod.read().unwrap_or_else(PoisonError::into_inner);
        let port = port_of(server_name).unwrap_or(pod.port);
        if pod.is_envoys(port) {
            return Err("calls to this port must go through Envoy");
        }
        Ok(SocketAddrV4::new(pod.address.ok_or("the address of the pod is not known yet")?, port))
    }

    async fn connect(&self, address: SocketAddrV4) -> io::Result<TcpStream> {
        match timeout(CONNECT_TIMEOUT, self.node.sockets.connect(&self.uid, address)).await {
            Ok(connected) => connected,
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Serves a redirected connection of the pod.
    async fn handle_outgoing(self: &Arc<Self>, stream: TcpStream, address: SocketAddr) {
        let original = SockRef::from(&stream).original_dst_v4().ok().and_then(|address| address.as_socket_ipv4());
        // Without a redirection, a process in the pod has connected directly to the proxy.
        let Some(destination) = original.filter(|original| original.port() != OUTBOUND_PORT) else { return };
        let handled = match self.node.pods().find(&self.uid, destination) {
            Some(instances) => self.call(stream, address, instances).await,
            None => self.pass(stream, destination).await.map_err(|error| error.to_string()),
        };
        if let Err(cause) = handled {
            let service = &self.service;
            tracing::info!(target: "agent::proxy", service, %destination, cause, "cannot connect a pod");
        }
    }

    /// Connects to an instance in the mesh.
    async fn call(
        self: &Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        instances: Vec<proxy::Instance>,
    ) -> Result<(), String> {
        let service = instances.first().map(|instance| instance.service.clone()).unwrap_or_default();
        let _permit = self.identity.protections().admit_call(&service).await?;
        let monitor = self.monitor(Purpose::Upstream { service, datacenter: String::new() });
        let candidates = Candidates::in_random_order(instances, CONNECT_TIMEOUT);
        let dial = |address: String| {
            let served = Arc::clone(self);
            async move { served.connect(address.parse().map_err(io::Error::other)?).await }
        };
        outbound::handle(&self.identity, &monitor, (stream, address), &candidates, dial, |_: &str| {}).await
    }

    /// Connects to a destination outside of the mesh, without TLS.
    async fn pass(&self, mut stream: TcpStream, destination: SocketAddrV4) -> io::Result<()> {
        let has_envoy = self.pod.read().unwrap_or_else(PoisonError::into_inner).ports.envoy.is_some();
        // Envoy gets its configuration from an agent, which is outside of the mesh.
        if !(has_envoy && AGENT_PORTS.contains(&destination.port())) {
            self.identity.protections().check_outside().await.map_err(io::Error::other)?;
        }
        let mut connected = self.connect(destination).await?;
        stream.set_nodelay(true)?;
        connected.set_nodelay(true)?;
        // An end that breaks is the business of the applications.
        let _ = proxy::splice(&mut stream, &mut connected).await;
        Ok(())
    }

    /// Serves a connection of another proxy.
    async fn handle_incoming(self: &Arc<Self>, stream: TcpStream, address: SocketAddr) {
        let monitor = self.monitor(Purpose::Public);
        let served = Arc::clone(self);
        let connect = |server_name: String| async move {
            let target = served.target(&server_name)?;
            let connected = served.connect(target).await;
            let connected = connected.map_err(|error| format!("cannot connect to the pod at {target}: {error}"))?;
            connected.set_nodelay(true).map_err(|error| error.to_string())?;
            Ok((connected, target.to_string()))
        };
        inbound::log_refusal(address, inbound::handle(&self.identity, &monitor, stream, address, connect).await);
    }
}
