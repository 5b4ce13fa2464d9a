//! `consul connect node-proxy`: connects all pods of a Kubernetes node with the service mesh.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use client::Client;
use node_proxy::helper::{Plaintext, Plugin};
use node_proxy::plugin::install::Directories;
use proxy::Api;
use proxy::login::Login;
use tokio::net::TcpListener;

use super::proxy::{GRACE, start};
use crate::command::{Command, HTTP_ADDR, Outcome, Report, Run, SharedFlags, TLS_SERVER_NAME};
use crate::flags::{Flag, Parsed, ValueKind};

/// Socket between the proxy and its helper.
const SOCKET: &str = "/run/concord/helper.sock";

const BEARER_TOKEN_FILE: Flag = Flag::new(
    "bearer-token-file",
    ValueKind::Text("path"),
    "File with the credential for -login-method, such as a ServiceAccount token.",
);
const CLUSTER: Flag = Flag::new(
    "cluster",
    ValueKind::Text("string"),
    "ConsulCluster to which the proxy belongs, as NAMESPACE/NAME. That cluster's own pods start \
     without the mesh. Used with -helper.",
);
const CNI_BIN_DIR: Flag = Flag::new(
    "cni-bin-dir",
    ValueKind::Text("path"),
    "Directory that contains the CNI plugin binaries. If you set this flag, mesh pods do not \
     start until the proxy is ready for them. Used with -helper.",
);
const CNI_COPY: Flag = Flag::new(
    "cni-copy",
    ValueKind::Bool,
    "With -cni-bin-dir, keep a higher-priority copy of the CNI configuration, so that pods still \
     wait for the proxy if a reboot replaces the original. Enabled by default with \
     -refuse-plaintext, if -cni-bin-dir and -cni-net-dir are on the same file system.",
);
const CNI_NODE_NET_DIR: Flag = Flag::new(
    "cni-node-net-dir",
    ValueKind::Text("path"),
    "Path on the host of the directory given by -cni-net-dir. Defaults to the value of \
     -cni-net-dir.",
);
const CNI_NET_DIR: Flag = Flag::new(
    "cni-net-dir",
    ValueKind::Text("path"),
    "Directory that contains the CNI configuration files. Used with -cni-bin-dir.",
);
const CNI_SOCKET: Flag = Flag::new(
    "cni-socket",
    ValueKind::Text("path"),
    "Socket on which to accept requests from the CNI plugin. Used with -cni-bin-dir. Defaults to \
     /run/concord-mesh/plugin.sock.",
);
const HELPER: Flag = Flag::new(
    "helper",
    ValueKind::Bool,
    "Run the privileged helper instead of the proxy. The helper must run as root in the node's \
     PID namespace.",
);
const LOG_JSON: Flag = Flag::new("log-json", ValueKind::Bool, "Log in JSON format.");
const LOG_LEVEL: Flag =
    Flag::new("log-level", ValueKind::Text("string"), "Log level. Defaults to INFO.");
const LOGIN_METHOD: Flag = Flag::new(
    "login-method",
    ValueKind::Text("string"),
    "Auth method that the proxy logs in with. Needs -bearer-token-file.",
);
const METRICS_ADDR: Flag =
    Flag::new("metrics-addr", ValueKind::Text("address"), "Listen address for Prometheus metrics.");
const NODE: Flag = Flag::new("node", ValueKind::Text("string"), "Name of the Kubernetes node.");
const NODE_ADDRESS: Flag = Flag::new(
    "node-address",
    ValueKind::Text("address"),
    "Node address that the kubelet uses for probes. If you set this flag, connections from \
     outside of the mesh are counted. Used with -helper.",
);
const NODE_NETWORK: Flag = Flag::new(
    "node-network",
    ValueKind::Text("path"),
    "Path to the node's network namespace. Used with -refuse-plaintext. Defaults to the namespace \
     of the parent process.",
);
const REFUSE_PLAINTEXT: Flag = Flag::new(
    "refuse-plaintext",
    ValueKind::Bool,
    "Refuse connections from outside of the mesh, except for kubelet probes. Used with \
     -node-address.",
);
const RELEASE: Flag = Flag::new(
    "release",
    ValueKind::Bool,
    "Remove the redirect rules and the CNI plugin from a node that no longer has a proxy, then exit.",
);
const HELPER_SOCKET: Flag = Flag::new(
    "socket",
    ValueKind::Text("path"),
    "Socket through which the proxy talks to its helper. Defaults to /run/concord/helper.sock. If \
     you set this flag, the helper stores its pod records in the socket's directory instead of \
     /run/concord-mesh.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "connect node-proxy",
    synopsis: "Connects the pods on a Kubernetes node to the mesh",
    usage: "[options]",
    about: "Runs on each node of a ConsulCluster with spec.mesh.enabled. It secures the TCP \
            connections between mesh pods with mutual TLS, and enforces intentions. The pods need \
            no changes.\n\n\
            The operator starts the proxy together with a privileged helper. The helper creates \
            the proxy's sockets in the pods' network namespaces:\n\n    \
            $ consul connect node-proxy -helper\n    \
            $ consul connect node-proxy -node $NODE_NAME",
    flags: &[
        BEARER_TOKEN_FILE,
        CLUSTER,
        CNI_BIN_DIR,
        CNI_COPY,
        CNI_NET_DIR,
        CNI_NODE_NET_DIR,
        CNI_SOCKET,
        HELPER,
        LOG_JSON,
        LOG_LEVEL,
        LOGIN_METHOD,
        METRICS_ADDR,
        NODE,
        NODE_ADDRESS,
        NODE_NETWORK,
        REFUSE_PLAINTEXT,
        RELEASE,
        HELPER_SOCKET,
    ],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let socket = PathBuf::from(parsed.text(HELPER_SOCKET).unwrap_or(SOCKET));
    // The default socket is in a directory that ends with the pod of the proxy.
    let state = PathBuf::from(parsed.text(HELPER_SOCKET).unwrap_or(node_proxy::plugin::SOCKET))
        .with_file_name(".");
    if parsed.is_set(RELEASE) {
        let count = node_proxy::helper::release_node(&state, plugin(parsed)?.as_ref())
            .with_context(|| format!("cannot free the pods in {}", state.display()))?;
        return Ok(Report::line(format!("Freed pods: {count}")));
    }
    if parsed.is_set(HELPER) {
        let plaintext = plaintext(parsed)?;
        let plugin = plugin(parsed)?;
        return start(parsed, async move |stop| {
            // A separate thread, which ends with the program.
            let serving = tokio::task::spawn_blocking(move || {
                node_proxy::helper::serve(&socket, &state, plaintext, plugin)
            });
            match stop.run_until_cancelled(serving).await {
                Some(Ok(Err(error))) => Err(error).context("cannot serve the proxy"),
                Some(Err(error)) => Err(error.into()),
                Some(Ok(Ok(()))) | None => Ok(()),
            }
        });
    }
    let node = parsed.text(NODE).context("name the Kubernetes node with -node")?.to_owned();
    let client = super::token_file::agent(parsed)?;
    let metrics_address = parsed.text(METRICS_ADDR).map(str::parse).transpose();
    let metrics_address =
        metrics_address.map_err(|_| anyhow!("-metrics-addr needs an IP address and a port"))?;
    let login = login(parsed)?;
    let servers = servers(parsed)?;
    start(parsed, async move |stop| {
        let client = match servers {
            Some(servers) => Api::with_fallback(client, servers),
            None => client.into(),
        };
        let login = login.map(|(method, file)| Login::new(client.clone(), &method, &file));
        let metrics = Arc::default();
        let status = node_proxy::Status::default();
        if let Some(address) = metrics_address {
            let socket = TcpListener::bind(&model::listen_candidates(address)[..]).await;
            let socket = socket.with_context(|| format!("cannot listen on {address}"))?;
            tokio::spawn(status.clone().serve(Arc::clone(&metrics), socket, stop.clone()));
        }
        let lifecycle = node_proxy::Lifecycle { status, stop: stop.clone(), grace: GRACE };
        let run = async |client| node_proxy::run(client, &node, &socket, metrics, lifecycle).await;
        match login {
            Some(login) => {
                if Box::pin(login.run(&stop, run)).await.is_none() {
                    Box::pin(node_proxy::clean_up(&socket)).await;
                }
            }
            None => Box::pin(run(client)).await,
        }
        Ok(())
    })
}

/// Returns the CNI plugin to install, if the flags enable it.
fn plugin(parsed: &Parsed) -> Result<Option<Plugin>> {
    let Some(programs) = parsed.text(CNI_BIN_DIR) else { return Ok(None) };
    let configuration = parsed.text(CNI_NET_DIR).context("-cni-bin-dir also needs -cni-net-dir")?;
    Ok(Some(Plugin {
        directories: Directories {
            programs: programs.into(),
            configuration: configuration.into(),
            configuration_on_node: parsed.text(CNI_NODE_NET_DIR).unwrap_or(configuration).into(),
            has_copy: parsed.text(CNI_COPY).map(|_| parsed.is_set(CNI_COPY)),
        },
        socket: parsed.text(CNI_SOCKET).unwrap_or(node_proxy::plugin::SOCKET).into(),
        cluster: parsed.text(CLUSTER).unwrap_or_default().to_owned(),
    }))
}

fn plaintext(parsed: &Parsed) -> Result<Option<Plaintext>> {
    let is_refused = parsed.is_set(REFUSE_PLAINTEXT);
    let Some(address) = parsed.text(NODE_ADDRESS) else {
        return if is_refused {
            Err(anyhow!("-refuse-plaintext also needs -node-address"))
        } else {
            Ok(None)
        };
    };
    let node = address.parse();
    let node = node.map_err(|_| anyhow!("-node-address: {address:?} is not an IP address"))?;
    Ok(Some(Plaintext {
        node,
        is_refused,
        node_network: parsed.text(NODE_NETWORK).map(PathBuf::from),
    }))
}

/// Returns the client for the time without an agent, if the environment names the servers.
fn servers(parsed: &Parsed) -> Result<Option<Client>> {
    let Ok(address) = std::env::var("CONCORD_FALLBACK_HTTP_ADDR") else { return Ok(None) };
    let name = std::env::var("CONCORD_FALLBACK_TLS_SERVER_NAME").ok();
    let mut flags = parsed.flags.clone();
    flags.push((HTTP_ADDR.name, address));
    flags.extend(name.map(|name| (TLS_SERVER_NAME.name, name)));
    super::token_file::agent(&Parsed { flags, args: Vec::new() }).map(Some)
}

/// Returns the auth method and the file with its credential.
fn login(parsed: &Parsed) -> Result<Option<(String, String)>> {
    match (parsed.text(LOGIN_METHOD), parsed.text(BEARER_TOKEN_FILE)) {
        (Some(method), Some(file)) => Ok(Some((method.to_owned(), file.to_owned()))),
        (None, None) => Ok(None),
        _ => Err(anyhow!("-login-method and -bearer-token-file must be given together")),
    }
}
