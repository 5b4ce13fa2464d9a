//! `consul connect envoy`: starts Envoy as the proxy of a service.

use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process;

use client::{Client, QueryOptions};
use model::Json;
use nix::sys::memfd::{MFdFlags, memfd_create};
use proxy::registration::{sidecar_of, with_defaults};
use serde_json::json;
use xds::bootstrap::Bootstrap;

use super::{catalog_proxy, gateway};
use crate::command::{Command, Failure, Outcome, Report, Run, Shared};
use crate::connect::{token, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::login::write_secret;

/// Default port for the configuration of proxies.
const GRPC_PORT: u16 = 8502;

/// The row.
pub const COMMAND: Command = Command {
    name: "connect envoy",
    synopsis: "Runs or Configures Envoy as a Connect proxy",
    usage: "[options] [-- ENVOY OPTIONS]",
    about: "Starts Envoy as the sidecar of a registered service, or as a gateway. It gets its configuration from the local \
            agent, which needs ports.grpc (8502 in dev mode).\n\n    $ consul connect envoy -sidecar-for web\n\nPrint the configuration \
            that Envoy starts with:\n\n    $ consul connect envoy -sidecar-for web -bootstrap\n\nStart a gateway into the mesh:\n\n    $ consul \
            connect envoy -gateway api -register -service edge\n\nPass options to \
            Envoy:\n\n    $ consul connect envoy -sidecar-for web -- -l debug",
    flags: &[
        gateway::ADDRESS,
        Flag::new(
            "admin-access-log-path",
            ValueKind::Text("string"),
            "File for the access log of Envoy's admin interface.",
        ),
        Flag::new(
            "admin-bind",
            ValueKind::Text("address"),
            "Address of Envoy's admin interface. Defaults to localhost:19000.",
        ),
        Flag::new("bootstrap", ValueKind::Bool, "Print the configuration that Envoy starts with, and exit."),
        gateway::DEREGISTER,
        Flag::new("envoy-binary", ValueKind::Text("string"), "Path of Envoy. Defaults to envoy in $PATH."),
        Flag::new(
            "envoy-ready-bind-address",
            ValueKind::Text("address"),
            "Address where a sidecar answers /ready once it has its configuration. Needs -envoy-ready-bind-port.",
        ),
        Flag::new("envoy-ready-bind-port", ValueKind::Uint, "Port for -envoy-ready-bind-address."),
        gateway::GATEWAY,
        Flag::new(
            "grpc-addr",
            ValueKind::Text("address"),
            "Address of the agent's gRPC port; with https:// for port 8503. Also CONSUL_GRPC_ADDR. Defaults to the port that the agent reports.",
        ),
        Flag::new(
            "grpc-ca-file",
            ValueKind::Text("string"),
            "CA certificates for gRPC with TLS. Also CONSUL_GRPC_CACERT.",
        ),
        Flag::new(
            "node-name",
            ValueKind::Text("string"),
            "Node in the catalog with the registration of -proxy-id, for a proxy that is not registered with an agent.",
        ),
        Flag::new("output", ValueKind::Text("path"), "With -bootstrap: write the configuration to this file instead."),
        Flag::new("proxy-id", ValueKind::Text("string"), "ID of the proxy's registration. Also CONNECT_PROXY_ID."),
        gateway::REGISTER,
        gateway::SERVICE,
        Flag::new(
            "sidecar-for",
            ValueKind::Text("string"),
            "ID of the service instance whose sidecar this proxy is. Also CONNECT_SIDECAR_FOR.",
        ),
        Flag::new(
            "wait",
            ValueKind::Text("duration"),
            "With -node-name: longest wait for the registration. Defaults to 0s.",
        ),
        gateway::WAN_ADDRESS,
    ],
    shared: Shared::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let found = with_agent(parsed, |client| async move {
        let bootstrap = bootstrap(parsed, &client).await.map_err(Failure::new)?;
        let document = bootstrap.document().map_err(|error| Failure::new(error.to_string()))?;
        Ok(Report::line(serde_json::to_string_pretty(&document).unwrap_or_default()))
    })?;
    if parsed.is_set("bootstrap") {
        let Some(path) = parsed.text("output") else { return Ok(found) };
        // It contains the token.
        let written = write_secret(Path::new(path), &String::from_utf8_lossy(&found.out));
        written.map_err(|error| Failure::new(format!("cannot write {path}: {error}")))?;
        return Ok(Report::silent());
    }
    Err(Failure::new(start(parsed, &found.out)))
}

/// Replaces this process by Envoy. Returns why that is not possible.
fn start(parsed: &Parsed, configuration: &[u8]) -> String {
    let binary = parsed.text("envoy-binary").unwrap_or("envoy");
    // The file is in memory, because it contains the token, and stays open in Envoy.
    let file = memfd_create(c"envoy-bootstrap.json", MFdFlags::empty());
    let mut file = match file.map(std::fs::File::from) {
        Ok(file) => file,
        Err(error) => return format!("cannot create a file in memory: {error}"),
    };
    if let Err(error) = file.write_all(configuration) {
        return format!("cannot write the configuration for Envoy: {error}");
    }
    let mut command = process::Command::new(binary);
    command.arg("--config-path").arg(format!("/dev/fd/{}", file.as_raw_fd())).args(&parsed.args);
    if !parsed.args.iter().any(|argument| argument.contains("restart") || argument.contains("base-id")) {
        // Several proxies on one host would use the same shared memory.
        command.arg("--disable-hot-restart");
    }
    format!("cannot start {binary}: {}; install Envoy or set -envoy-binary", command.exec())
}

async fn bootstrap(parsed: &Parsed, client: &Client) -> Result<Bootstrap, String> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let given = |flag: &str, name: &str| parsed.text(flag).map(str::to_owned).or_else(|| variable(name));
    let proxy_id = match (parsed.text("gateway"), given("proxy-id", "CONNECT_PROXY_ID")) {
        (Some("mesh"), _) => {
            return Err("mesh gateways need no Envoy: use `consul connect proxy -gateway mesh`".to_owned());
        }
        (Some(kind), None) => gateway::find(client, parsed, kind).await?,
        (Some(kind), Some(_)) if parsed.is_set("register") => gateway::find(client, parsed, kind).await?,
        (_, Some(id)) => id,
        (None, None) => match given("sidecar-for", "CONNECT_SIDECAR_FOR") {
            Some(instance) => sidecar_of(client, &instance).await?,
            None => return Err("name the proxy with -sidecar-for, -proxy-id or -gateway".to_owned()),
        },
    };
    let node_name = parsed.text("node-name").unwrap_or_default().to_owned();
    let registration = if node_name.is_empty() {
        let found = read(client, "/v1/agent/service", &proxy_id).await?;
        found.ok_or_else(|| format!("the agent has no service with the ID {proxy_id:?}"))?
    } else {
        catalog_proxy::find(client, &node_name, &proxy_id, parsed.text("wait")).await?
    };
    let registration = with_defaults(client, registration).await?;
    let is_gateway = registration["Kind"] != model::CONNECT_PROXY;
    let service = if is_gateway { &registration["Service"] } else { &registration["Proxy"]["DestinationServiceName"] };
    let service = service.as_str().unwrap_or_default().to_owned();
    let admin = parsed.text("admin-bind").unwrap_or("localhost:19000").replacen("localhost", "127.0.0.1", 1);
    let admin: SocketAddr = admin.parse().map_err(|_| format!("-admin-bind {admin:?} is not of the form IP:port"))?;
    let ca_file = given("grpc-ca-file", "CONSUL_GRPC_CACERT");
    let grpc_addr = given("grpc-addr", "CONSUL_GRPC_ADDR");
    let mut agent_trust_domain = None;
    let agent_ca = match ca_file {
        Some(path) => Some(std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?),
        // The servers show a certificate of the mesh on their port for gRPC with TLS.
        None if grpc_addr.as_ref().is_some_and(|address| address.starts_with("https://")) => {
            let roots = read(client, "/v1/agent/connect/ca/roots", "").await?.unwrap_or_default();
            agent_trust_domain = roots["TrustDomain"].as_str().map(str::to_owned);
            let roots = roots["Roots"].as_array().into_iter().flatten();
            Some(roots.filter_map(|root| root["RootCert"].as_str()).collect())
        }
        None => None,
    };
    // The token of a service may not read the settings of the agent.
    let is_known = grpc_addr.is_some() && registration["Datacenter"].is_string();
    let this_agent = if is_known { None } else { read(client, "/v1/agent/self", "").await? }.unwrap_or_default();
    let datacenter = registration["Datacenter"].as_str().or(this_agent["Config"]["Datacenter"].as_str());
    Ok(Bootstrap {
        datacenter: datacenter.unwrap_or_default().to_owned(),
        agent: grpc_address(grpc_addr.as_deref(), parsed, &this_agent["xDS"])?,
        agent_ca,
        agent_trust_domain,
        // The registered address of a terminating gateway is that of its listener.
        ready: match given_ready_address(parsed)? {
            None if is_gateway && registration["Kind"] != model::TERMINATING_GATEWAY => ready_address(&registration),
            given => given,
        },
        admin,
        admin_access_log: parsed.text("admin-access-log-path").unwrap_or("/dev/null").to_owned(),
        token: token(parsed, &variable)?,
        proxy_id,
        node_name,
        service,
        config: registration["Proxy"].get("Config").cloned().unwrap_or_else(|| json!({})),
    })
}

/// Returns the address of the readiness endpoint from the flags.
fn given_ready_address(parsed: &Parsed) -> Result<Option<SocketAddr>, String> {
    let Some(port) = parsed.uint("envoy-ready-bind-port") else { return Ok(None) };
    let port = u16::try_from(port).map_err(|_| format!("-envoy-ready-bind-port {port} is above 65535"))?;
    let host = parsed.text("envoy-ready-bind-address").unwrap_or("127.0.0.1");
    let host = host.parse().map_err(|_| format!("-envoy-ready-bind-address {host:?} is not an IP address"))?;
    Ok(Some(SocketAddr::new(host, port)))
}

/// Returns the registered address, where a gateway serves its readiness endpoint.
fn ready_address(registration: &Json) -> Option<SocketAddr> {
    let (address, port) = (registration["Address"].as_str()?, registration["Port"].as_u64()?);
    let ip = if address.is_empty() { Ipv4Addr::UNSPECIFIED.into() } else { address.parse::<IpAddr>().ok()? };
    Some(SocketAddr::new(ip, u16::try_from(port).ok().filter(|port| *port > 0)?))
}

async fn read(client: &Client, path: &str, name: &str) -> Result<Option<Json>, String> {
    let found = client.read(path, name, &[], &QueryOptions::default()).await;
    found.map(|found| found.rows).map_err(|error| error.to_string())
}

/// Returns the host and port of the agent's gRPC interface.
fn grpc_address(given: Option<&str>, parsed: &Parsed, reported: &Json) -> Result<(String, u16), String> {
    let Some(given) = given else {
        let port = reported["Port"].as_i64().unwrap_or_default();
        if port <= 0 {
            return Err(format!("the agent serves no proxies: set ports.grpc = {GRPC_PORT} in its configuration"));
        }
        let http = parsed.text("http-addr").map(str::to_owned).or_else(|| std::env::var("CONSUL_HTTP_ADDR").ok());
        let http = http.unwrap_or_default();
        let host = http.rsplit("://").next().and_then(|address| address.rsplit_once(':')).map_or("", |(host, _)| host);
        let host = if host.is_empty() || host == "localhost" { "127.0.0.1" } else { host };
        return Ok((host.trim_matches(['[', ']']).to_owned(), u16::try_from(port).unwrap_or(GRPC_PORT)));
    };
    if let Some(path) = given.strip_prefix("unix://") {
        return Ok((path.to_owned(), 0));
    }
    let bare = given.rsplit("://").next().unwrap_or_default();
    let (host, port) =
        bare.rsplit_once(':').ok_or_else(|| format!("-grpc-addr {given:?} is not of the form host:port"))?;
    let port = port.parse().map_err(|_| format!("-grpc-addr {given:?} has no valid port"))?;
    let host = if host.is_empty() || host == "localhost" { "127.0.0.1" } else { host };
    Ok((host.trim_matches(['[', ']']).to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_reports_its_port() {
        let address = |given: Option<&str>, http: &'static str, port: i64| {
            let parsed = Parsed { flags: vec![("http-addr", http.to_owned())], args: Vec::new() };
            grpc_address(given, &parsed, &json!({ "Port": port }))
        };
        let host = |host: &str, port| Ok((host.to_owned(), port));
        assert_eq!(address(None, "http://10.0.0.1:8500", 8502), host("10.0.0.1", 8502));
        assert_eq!(address(None, "https://[::1]:8501", 8502), host("::1", 8502));
        assert_eq!(address(Some("localhost:9"), "x:1", -1), host("127.0.0.1", 9));
        assert_eq!(address(Some("unix:///run/consul.sock"), "x:1", -1), host("/run/consul.sock", 0));
        assert!(address(None, "x:1", -1).unwrap_err().contains("ports.grpc"));
        assert!(address(Some("x"), "x:1", -1).unwrap_err().contains("host:port"));
    }
}
