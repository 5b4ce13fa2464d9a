//! `consul connect envoy`: starts Envoy as the proxy of a service.

use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, QueryOptions};
use model::protection::decode;
use model::{CaRoots, ErrorReason, ProxySettings, ServiceKind};
use proxy::registration::{CentralSettings, Registration, central_settings, sidecar_of};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use xds::EnvoyVersion;
use xds::bootstrap::{Bootstrap, Fallback, FallbackTls, Prometheus, PrometheusTls, bind_address};
use xds::draining::{DRAIN_SECONDS, DRAIN_SECONDS_MAX};

use super::grpc_address::{GrpcPorts, Reported};
use super::redirect_traffic::port;
use super::{catalog_proxy, envoy_version, gateway};
use crate::command::{CA_FILE, CA_PATH, Command, HTTP_ADDR, Outcome, Report, Run, SharedFlags};
use crate::connect::{token, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::login::write_secret;

/// Help of the flags that have no effect.
const COMPATIBLE: &str = "Accepted for compatibility.";

const ADMIN_ACCESS_LOG_PATH: Flag = Flag::new(
    "admin-access-log-path",
    ValueKind::Text("string"),
    "File to which Envoy logs requests to its admin interface.",
);
const ADMIN_BIND: Flag = Flag::new(
    "admin-bind",
    ValueKind::Text("address"),
    "Address of Envoy's admin interface. Defaults to localhost:19000.",
);
pub(super) const BIND_ADDRESS: Flag = Flag::new(
    "bind-address",
    ValueKind::Text("name=address"),
    "Address on which the gateway listens instead of -address, as NAME=IP:PORT. Used with \
     -register. May be repeated.",
);
const BOOTSTRAP: Flag =
    Flag::new("bootstrap", ValueKind::Bool, "Print Envoy's bootstrap configuration, and exit.");
const ENABLE_CONFIG_GEN_LOGGING: Flag =
    Flag::new("enable-config-gen-logging", ValueKind::Bool, COMPATIBLE);
const ENVOY_BINARY: Flag = Flag::new(
    "envoy-binary",
    ValueKind::Text("string"),
    "Path to the Envoy binary. Defaults to envoy in $PATH.",
);
const ENVOY_READY_BIND_ADDRESS: Flag = Flag::new(
    "envoy-ready-bind-address",
    ValueKind::Text("address"),
    "Address of the sidecar's readiness endpoint, /ready, which succeeds once Envoy has its \
     configuration. Needs -envoy-ready-bind-port.",
);
const ENVOY_READY_BIND_PORT: Flag = Flag::new(
    "envoy-ready-bind-port",
    ValueKind::Uint,
    "Port for the readiness endpoint at -envoy-ready-bind-address.",
);
const ENVOY_VERSION: Flag = Flag::new(
    "envoy-version",
    ValueKind::Text("string"),
    "Version of the Envoy that gets the bootstrap configuration, such as 1.40.2. Set it with \
     -bootstrap, so that a gateway gets all protections against overload that its version has.",
);
const EXPOSE_SERVERS: Flag = Flag::new(
    "expose-servers",
    ValueKind::Bool,
    "Has no effect, because servers do not connect through mesh gateways.",
);
const GRPC_ADDR: Flag = Flag::new(
    "grpc-addr",
    ValueKind::Text("address"),
    "Address of the agent's gRPC port. To use the TLS port (8503), prefix the address with \
     https://. You can also set this with CONSUL_GRPC_ADDR. Defaults to the port that the agent \
     reports, or 8502.",
);
const GRPC_CA_FILE: Flag = Flag::new(
    "grpc-ca-file",
    ValueKind::Text("string"),
    "File with CA certificates for gRPC with TLS. You can also set this with CONSUL_GRPC_CACERT.",
);
const GRPC_CA_PATH: Flag = Flag::new(
    "grpc-ca-path",
    ValueKind::Text("string"),
    "Directory with CA certificates for gRPC with TLS. You can also set this with \
     CONSUL_GRPC_CAPATH.",
);
const IGNORE_ENVOY_COMPATIBILITY: Flag = Flag::new(
    "ignore-envoy-compatibility",
    ValueKind::Bool,
    "Do not run the Envoy binary to detect its version.",
);
const MESH_GATEWAY: Flag = Flag::new("mesh-gateway", ValueKind::Bool, "Same as -gateway mesh.");
const MEMORY_LIMIT: Flag = Flag::new(
    "memory-limit",
    ValueKind::Text("bytes"),
    "Memory limit for Envoy, in bytes. Envoy sheds load as it approaches the limit. For gateways, \
     the default is the memory available to this machine or container. 0 disables the limit.",
);
const NO_CENTRAL_CONFIG: Flag = Flag::new(
    "no-central-config",
    ValueKind::Bool,
    "Ignore config entries when generating the bootstrap configuration.",
);
const NODE_NAME: Flag = Flag::new(
    "node-name",
    ValueKind::Text("string"),
    "Catalog node on which the proxy given by -proxy-id is registered. Use this flag if the proxy \
     is not registered with an agent.",
);
const OMIT_DEPRECATED_TAGS: Flag = Flag::new(
    "omit-deprecated-tags",
    ValueKind::Bool,
    "Omit deprecated metric tags, such as consul.service (now consul.destination.service).",
);
const OUTPUT: Flag = Flag::new(
    "output",
    ValueKind::Text("path"),
    "With -bootstrap, write the configuration to this file instead of printing it.",
);
const PROMETHEUS_BACKEND_PORT: Flag = Flag::new(
    "prometheus-backend-port",
    ValueKind::Text("port"),
    "Forward scrape requests that arrive at envoy_prometheus_bind_addr to this local port, \
     instead of serving Envoy's own metrics.",
);
const PROMETHEUS_BIND_PORT: Flag = Flag::new(
    "prometheus-bind-port",
    ValueKind::Uint,
    "Serve metrics on this port, at the address given by -envoy-ready-bind-address. Overrides \
     envoy_prometheus_bind_addr.",
);
const PROMETHEUS_CA_FILE: Flag = Flag::new(
    "prometheus-ca-file",
    ValueKind::Text("path"),
    "File with CA certificates for serving metrics over TLS at envoy_prometheus_bind_addr.",
);
const PROMETHEUS_CA_PATH: Flag = Flag::new(
    "prometheus-ca-path",
    ValueKind::Text("path"),
    "Directory with CA certificates to use instead of -prometheus-ca-file.",
);
const PROMETHEUS_CERT_FILE: Flag = Flag::new(
    "prometheus-cert-file",
    ValueKind::Text("path"),
    "Certificate file for serving metrics over TLS at envoy_prometheus_bind_addr.",
);
const PROMETHEUS_KEY_FILE: Flag = Flag::new(
    "prometheus-key-file",
    ValueKind::Text("path"),
    "Private key for -prometheus-cert-file.",
);
const PROMETHEUS_SCRAPE_PATH: Flag = Flag::new(
    "prometheus-scrape-path",
    ValueKind::Text("path"),
    "URL path at which to serve metrics. Defaults to /metrics.",
);
pub(super) const PROXY_ID: Flag = Flag::new(
    "proxy-id",
    ValueKind::Text("string"),
    "Service ID of the registered proxy. You can also set this with CONNECT_PROXY_ID.",
);
const SIDECAR_FOR: Flag = Flag::new(
    "sidecar-for",
    ValueKind::Text("string"),
    "ID of the service instance to run a sidecar for. You can also set this with \
     CONNECT_SIDECAR_FOR.",
);
const WAIT: Flag = Flag::new(
    "wait",
    ValueKind::Text("duration"),
    "How long to wait for the proxy to be registered. Used with -node-name. Defaults to 0s.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "connect envoy",
    synopsis: "Runs Envoy as a sidecar or gateway",
    usage: "[options] [-- ENVOY OPTIONS]",
    about: "Starts Envoy as the sidecar of a registered service, or as a gateway. Envoy gets its \
            configuration from the local agent, so ports.grpc must be enabled there (8502 in dev \
            mode).\n\n    \
            $ consul connect envoy -sidecar-for web\n\n\
            Print Envoy's bootstrap configuration:\n\n    \
            $ consul connect envoy -sidecar-for web -bootstrap\n\n\
            Start an API gateway:\n\n    \
            $ consul connect envoy -gateway api -register -service edge\n\n\
            Pass options to Envoy:\n\n    \
            $ consul connect envoy -sidecar-for web -- -l debug",
    flags: &[
        gateway::ADDRESS,
        ADMIN_ACCESS_LOG_PATH,
        ADMIN_BIND,
        BIND_ADDRESS,
        BOOTSTRAP,
        gateway::DEREGISTER,
        ENABLE_CONFIG_GEN_LOGGING,
        ENVOY_BINARY,
        ENVOY_READY_BIND_ADDRESS,
        ENVOY_READY_BIND_PORT,
        ENVOY_VERSION,
        EXPOSE_SERVERS,
        gateway::GATEWAY,
        GRPC_ADDR,
        GRPC_CA_FILE,
        GRPC_CA_PATH,
        IGNORE_ENVOY_COMPATIBILITY,
        MEMORY_LIMIT,
        MESH_GATEWAY,
        NO_CENTRAL_CONFIG,
        NODE_NAME,
        OMIT_DEPRECATED_TAGS,
        OUTPUT,
        PROMETHEUS_BACKEND_PORT,
        PROMETHEUS_BIND_PORT,
        PROMETHEUS_CA_FILE,
        PROMETHEUS_CA_PATH,
        PROMETHEUS_CERT_FILE,
        PROMETHEUS_KEY_FILE,
        PROMETHEUS_SCRAPE_PATH,
        PROXY_ID,
        gateway::REGISTER,
        gateway::SERVICE,
        SIDECAR_FOR,
        WAIT,
        gateway::WAN_ADDRESS,
    ],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

/// Option of Envoy for its drain time in seconds.
const DRAIN_TIME: &str = "--drain-time-s";

fn run(parsed: &Parsed) -> Outcome {
    if parsed.is_set(EXPOSE_SERVERS) {
        eprintln!(
            "warning: -expose-servers has no effect; the servers of all datacenters must reach each other directly"
        );
    }
    let mut shortens_drain = false;
    let shortens = &mut shortens_drain;
    let found = with_agent(parsed, |client| async move {
        if !parsed.is_set(BOOTSTRAP) {
            wait_for_verification(&client).await;
        }
        let proxy_id = proxy_id(parsed, &client).await?;
        let registration = registration(parsed, &client, &proxy_id).await?;
        *shortens = enforces_intentions(&registration);
        let mut bootstrap = bootstrap(parsed, &client, proxy_id, registration).await?;
        // A printed configuration may be for another machine, and a hot restart inherits the ports.
        if !parsed.is_set(BOOTSTRAP) && !parsed.args.iter().any(|it| it.contains("restart-epoch")) {
            super::metrics_ports::leave_out_taken(&mut bootstrap.config);
        }
        let document = bootstrap.document(&variable)?;
        Ok(Report::line(serde_json::to_string_pretty(&document).unwrap_or_default()))
    })?;
    if parsed.is_set(BOOTSTRAP) {
        let Some(path) = parsed.text(OUTPUT) else { return Ok(found) };
        // It contains the token.
        let written = write_secret(Path::new(path), &String::from_utf8_lossy(&found.out));
        written.with_context(|| format!("cannot write {path}"))?;
        return Ok(Report::silent());
    }
    start(parsed, &found.out, shortens_drain)
}

/// Waits while the agent refuses the token only because no server can verify it, as after a restart
/// during an outage.
async fn wait_for_verification(client: &Client) {
    let options = QueryOptions::default();
    for failures in 0..u32::MAX {
        // This list needs no permission, and an unknown token has another reason.
        let Err(error) = client.read_text("/v1/agent/services", "", &[], &options).await else {
            return;
        };
        if error.reason() != ErrorReason::PermissionDenied {
            return;
        }
        let leader = client.read_text("/v1/status/leader", "", &[], &options).await;
        if leader.is_ok_and(|found| found.rows.trim_ascii() != b"\"\"") {
            return;
        }
        eprintln!("{error}; will retry");
        tokio::time::sleep(proxy::limits::RETRY.delay(failures)).await;
    }
}

fn enforces_intentions(registration: &Registration) -> bool {
    registration.kind == ServiceKind::ConnectProxy
        || registration.kind == ServiceKind::TerminatingGateway
}

/// Returns the value of an option of Envoy that the user has passed. Envoy also accepts it in the
/// same argument, after a space.
fn envoy_option<'a>(parsed: &'a Parsed, name: &str) -> Option<&'a str> {
    let mut words = parsed.args.iter().flat_map(|argument| argument.split(' '));
    words.find(|word| *word == name).map(|_| words.next().unwrap_or_default())
}

/// Returns whether an Envoy that enforces intentions is known to start with a short drain time.
fn has_short_drain(parsed: &Parsed) -> bool {
    let is_short = |seconds: &str| seconds.parse().is_ok_and(|it: u64| it <= DRAIN_SECONDS_MAX);
    if parsed.is_set(BOOTSTRAP) {
        variable("CONCORD_ENVOY_DRAIN_SECONDS").as_deref().is_some_and(is_short)
    } else {
        envoy_option(parsed, DRAIN_TIME).is_none_or(is_short)
    }
}

/// Replaces this process by Envoy. It only returns with an error.
fn start(parsed: &Parsed, configuration: &[u8], shortens_drain: bool) -> Outcome {
    let binary = parsed.text(ENVOY_BINARY).unwrap_or("envoy");
    // The file has no name, because it contains the token.
    let file = platform::inherited_file(configuration)
        .context("cannot write the configuration for Envoy")?;
    let mut command = process::Command::new(binary);
    // Settings of Envoy can copy its environment into requests and logs.
    command.env_remove("CONSUL_HTTP_TOKEN").env_remove("CONSUL_HTTP_AUTH");
    command.arg("--config-path").arg(format!("/dev/fd/{}", file.as_raw_fd())).args(&parsed.args);
    if !parsed
        .args
        .iter()
        .any(|argument| argument.contains("restart") || argument.contains("base-id"))
    {
        // Several proxies on one host would use the same shared memory.
        command.arg("--disable-hot-restart");
    }
    // The connections of a caller that has lost access stay open for the drain time.
    let seconds = DRAIN_SECONDS.to_string();
    for (name, value) in [(DRAIN_TIME, seconds.as_str()), ("--drain-strategy", "immediate")] {
        if shortens_drain && envoy_option(parsed, name).is_none() {
            command.args([name, value]);
        }
    }
    bail!("cannot start {binary}: {}; install Envoy or set -envoy-binary", command.exec())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the value of a flag, or else of an environment variable.
fn given(parsed: &Parsed, flag: Flag, name: &str) -> Option<String> {
    parsed.text(flag).map(str::to_owned).or_else(|| variable(name))
}

/// Returns the ID of the proxy, after registering a gateway if requested.
async fn proxy_id(parsed: &Parsed, client: &Client) -> Result<String> {
    let gateway =
        parsed.text(gateway::GATEWAY).or_else(|| parsed.is_set(MESH_GATEWAY).then_some("mesh"));
    match (gateway, given(parsed, PROXY_ID, "CONNECT_PROXY_ID")) {
        (Some(kind), id) if id.is_none() || parsed.is_set(gateway::REGISTER) => {
            gateway::find(client, parsed, kind).await
        }
        (_, Some(id)) => Ok(id),
        (_, None) => match given(parsed, SIDECAR_FOR, "CONNECT_SIDECAR_FOR") {
            Some(instance) => sidecar_of(client, &instance).await.map_err(anyhow::Error::msg),
            None => Err(anyhow!("name the proxy with -sidecar-for, -proxy-id or -gateway")),
        },
    }
}

/// Returns the registration of a proxy: with the agent, or in the catalog if the flags name a node.
pub(super) async fn registration(
    parsed: &Parsed,
    client: &Client,
    id: &str,
) -> Result<Registration> {
    if let Some(node) = parsed.text(NODE_NAME) {
        return catalog_proxy::find(client, node, id, parsed.text(WAIT)).await;
    }
    // `merged` adds the config entries, and can do without them during an outage.
    let parameters = [("registered", "")];
    let found = client.read("/v1/agent/service", id, &parameters, &QueryOptions::default()).await?;
    let found =
        found.rows.with_context(|| format!("the agent has no service with the ID {id:?}"))?;
    Ok(decode(&found)?)
}

/// Returns the settings of a proxy with its config entries. The inner error means that no server
/// answers, and that the agent does not know the entries.
pub(super) async fn merged(
    client: &Client,
    registration: &Registration,
) -> Result<Result<ProxySettings, client::Error>> {
    Ok(
        match Box::pin(central_settings(client, registration)).await.map_err(anyhow::Error::msg)? {
            CentralSettings::Current(settings) => Ok(settings),
            CentralSettings::LastKnown(settings) => {
                eprintln!("warning: no leader answers; using the last known config entries");
                Ok(settings)
            }
            CentralSettings::Unknown(error) => Err(error),
        },
    )
}

async fn bootstrap(
    parsed: &Parsed,
    client: &Client,
    proxy_id: String,
    mut registration: Registration,
) -> Result<Bootstrap> {
    if !parsed.is_set(NO_CENTRAL_CONFIG) {
        match merged(client, &registration).await? {
            Ok(settings) => registration.proxy = settings,
            // Envoy has no listeners of the mesh until the agent knows the entries and the
            // intentions.
            Err(error) => eprintln!(
                "warning: cannot read proxy-defaults and service-defaults: {error}; starting without their \
                 bootstrap settings, such as metrics and tracing. Restart the proxy when the servers are back"
            ),
        }
    }
    let is_gateway = registration.kind != ServiceKind::ConnectProxy;
    let service = if is_gateway {
        registration.service.as_str()
    } else {
        registration.proxy.destination_service_name.as_str()
    };
    let admin = parsed.text(ADMIN_BIND).unwrap_or("localhost:19000");
    // Without a host, the interface must not be open to the network.
    let local = admin.strip_prefix(':').map(|port| format!("localhost:{port}"));
    let admin = bind_address(local.as_deref().unwrap_or(admin))
        .with_context(|| format!("-admin-bind {admin:?} is not of the form IP:port"))?;
    let address = given(parsed, GRPC_ADDR, "CONSUL_GRPC_ADDR");
    let ca_file = given(parsed, GRPC_CA_FILE, "CONSUL_GRPC_CACERT");
    let ca = certificates(ca_file, given(parsed, GRPC_CA_PATH, "CONSUL_GRPC_CAPATH"))?;
    let is_plain =
        ca.is_none() && address.as_ref().is_some_and(|address| !address.starts_with("https"));
    let this_agent = if is_plain && registration.datacenter.is_some() {
        ThisAgent::default()
    } else {
        this_agent(client).await?
    };
    let http = given(parsed, HTTP_ADDR, "CONSUL_HTTP_ADDR").unwrap_or_default();
    let ports = GrpcPorts {
        given: address.as_deref(),
        http: &http,
        has_ca: ca.is_some(),
        reported: &this_agent.xds,
    };
    let (agent, has_tls) = ports.choose()?;
    let (agent_ca, agent_trust_domain) = match ca {
        _ if !has_tls => (None, None),
        Some(ca) => (Some(ca), None),
        None => default_ca(parsed, client, &this_agent)
            .await
            .map(|(ca, trust_domain)| (Some(ca), trust_domain))?,
    };
    let datacenter = registration.datacenter.clone().or(this_agent.config.datacenter);
    let (fallback, memory_limit) = (fallback(&http)?, memory_limit(parsed, is_gateway)?);
    Ok(Bootstrap {
        version: version(parsed, memory_limit.is_some(), fallback.is_some()),
        datacenter: datacenter.unwrap_or_default(),
        agent,
        agent_ca,
        agent_trust_domain,
        fallback,
        agent_node: this_agent.config.node_name,
        ready: ready_address(parsed, client, &registration).await?,
        admin,
        admin_access_log: parsed.text(ADMIN_ACCESS_LOG_PATH).unwrap_or("/dev/null").to_owned(),
        token: token(parsed, &variable)?,
        proxy_id,
        node_name: parsed.text(NODE_NAME).unwrap_or_default().to_owned(),
        service: service.to_owned(),
        config: proxy_config(parsed, &registration)?,
        prometheus: prometheus(parsed)?,
        omits_deprecated_tags: parsed.is_set(OMIT_DEPRECATED_TAGS),
        memory_limit,
        // A pod has its own addresses, and shared ports spread connections better over the workers.
        has_long_drain: enforces_intentions(&registration) && !has_short_drain(parsed),
        has_exclusive_ports: variable("KUBERNETES_SERVICE_HOST").is_none(),
    })
}

/// Returns the version of Envoy that the configuration must fit.
fn version(parsed: &Parsed, has_limit: bool, has_fallback: bool) -> EnvoyVersion {
    // A printed configuration may be for another Envoy than the one in `$PATH`.
    let binary = parsed.text(ENVOY_BINARY).or((!parsed.is_set(BOOTSTRAP)).then_some("envoy"));
    // All other parts are the same in each version.
    let detects = (has_limit || has_fallback) && !parsed.is_set(IGNORE_ENVOY_COMPATIBILITY);
    let detected = binary.filter(|_| detects).and_then(envoy_version::detected);
    let stated = parsed.text(ENVOY_VERSION).and_then(envoy_version::stated);
    // A program that was written for Consul asks for neither, and may run any Envoy.
    let is_requested = has_fallback || parsed.text(MEMORY_LIMIT).is_some();
    let assumed = if is_requested { EnvoyVersion::NEWEST } else { EnvoyVersion::OLDEST };
    stated.into_iter().chain(detected).min().unwrap_or(assumed)
}

/// Returns the servers that the operator names in the environment of a pod. `http` is the address
/// of the agent's HTTP API.
fn fallback(http: &str) -> Result<Option<Fallback>> {
    const ADDRESS: &str = "CONCORD_FALLBACK_GRPC_ADDR";
    let Some(address) = variable(ADDRESS) else { return Ok(None) };
    let split = |address: &str| {
        let (host, port) = address.rsplit("://").next()?.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']).to_owned(), port.parse::<u16>().ok()?))
    };
    let (host, port) = split(&address).with_context(|| format!("{ADDRESS} has no port"))?;
    let (_, probe_port) =
        split(http).with_context(|| format!("{ADDRESS} needs a port in CONSUL_HTTP_ADDR"))?;
    let required = |name| variable(name).with_context(|| format!("{ADDRESS} needs {name} for TLS"));
    let tls = if address.starts_with("http://") {
        None
    } else {
        let server_name = required("CONCORD_FALLBACK_TLS_SERVER_NAME")?;
        Some(FallbackTls { ca: required("CONCORD_FALLBACK_CA_PEM")?, server_name })
    };
    Ok(Some(Fallback { host, port, tls, probe_port }))
}

/// Returns the memory that Envoy may use, in bytes; `None` for no limit.
fn memory_limit(parsed: &Parsed, is_gateway: bool) -> Result<Option<u64>> {
    const BYTES_MIN: u64 = 32 << 20;
    let Some(given) = parsed.text(MEMORY_LIMIT) else {
        return Ok(is_gateway.then(platform::available_memory).flatten());
    };
    match given.parse() {
        Ok(0) => Ok(None),
        Ok(bytes @ BYTES_MIN..) => Ok(Some(bytes)),
        _ => bail!("-memory-limit {given:?} must be a number of bytes: 0, or at least {BYTES_MIN}"),
    }
}

/// Returns the `Config` of the proxy, with the address for metrics that the flags name.
fn proxy_config(parsed: &Parsed, registration: &Registration) -> Result<model::Json> {
    let mut config = model::to_value(&registration.proxy.config);
    if let Some(port) = port(parsed, PROMETHEUS_BIND_PORT)? {
        let host = parsed.text(ENVOY_READY_BIND_ADDRESS).and_then(|host| host.parse().ok());
        let host =
            host.context("-prometheus-bind-port needs an IP address in -envoy-ready-bind-address")?;
        config["envoy_prometheus_bind_addr"] = SocketAddr::new(host, port).to_string().into();
    }
    Ok(config)
}

/// Fields of `/v1/agent/self`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ThisAgent {
    config: AgentConfig,
    #[serde(rename = "xDS")]
    xds: Reported,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AgentConfig {
    datacenter: Option<String>,
    node_name: Option<String>,
    server: Option<bool>,
}

/// Returns the settings of the agent; none if the token may not read them, like the token of a
/// service.
async fn this_agent(client: &Client) -> Result<ThisAgent> {
    match client.read("/v1/agent/self", "", &[], &QueryOptions::default()).await {
        Ok(found) => Ok(found.rows.as_ref().map(decode).transpose()?.unwrap_or_default()),
        Err(error) if error.status() == Some(403) => Ok(ThisAgent::default()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the CA certificates for gRPC if none are given, with the trust domain if they are the
/// roots of the mesh. Servers have a certificate of the mesh, and clients one of the CA for HTTPS.
async fn default_ca(
    parsed: &Parsed,
    client: &Client,
    this_agent: &ThisAgent,
) -> Result<(String, Option<String>)> {
    if this_agent.config.server == Some(false)
        && let Some(ca) = certificates(
            given(parsed, CA_FILE, "CONSUL_CACERT"),
            given(parsed, CA_PATH, "CONSUL_CAPATH"),
        )?
    {
        return Ok((ca, None));
    }
    let roots: CaRoots = read(client, "/v1/agent/connect/ca/roots", "").await?.unwrap_or_default();
    let all = roots.roots.iter().map(|root| root.root_cert.as_str()).collect();
    Ok((all, Some(roots.trust_domain)))
}

/// Reads a file, or else all files in a directory; `None` if neither is given.
fn certificates(file: Option<String>, directory: Option<String>) -> Result<Option<String>> {
    let paths: Vec<std::path::PathBuf> = match (file, directory) {
        (Some(file), _) => vec![file.into()],
        (None, Some(directory)) => client::tls::authority_files(Path::new(&directory))?,
        (None, None) => return Ok(None),
    };
    let text = |path| {
        text_file::read(path).with_context(|| format!("cannot read {}", Path::display(path)))
    };
    let all =
        paths.iter().map(|path| text(path.as_path())).collect::<Result<Vec<_>, _>>()?.join("\n");
    // Envoy verifies nothing without one.
    if all.contains("CERTIFICATE") {
        Ok(Some(all))
    } else {
        Err(anyhow!("no CA certificate found in {paths:?}"))
    }
}

fn prometheus(parsed: &Parsed) -> Result<Prometheus> {
    let text = |flag: Flag| parsed.text(flag).map(str::to_owned);
    let ca = certificates(text(PROMETHEUS_CA_FILE), text(PROMETHEUS_CA_PATH))?;
    let tls = match (ca, text(PROMETHEUS_CERT_FILE), text(PROMETHEUS_KEY_FILE)) {
        (Some(ca), Some(cert_file), Some(key_file)) => {
            Some(PrometheusTls { ca, cert_file, key_file })
        }
        (None, None, None) => None,
        _ => {
            bail!(
                "TLS needs all of -prometheus-ca-file, -prometheus-cert-file and -prometheus-key-file"
            );
        }
    };
    Ok(Prometheus {
        path: text(PROMETHEUS_SCRAPE_PATH),
        backend_port: port(parsed, PROMETHEUS_BACKEND_PORT)?,
        tls,
    })
}

/// Returns the address of the readiness endpoint. Gateways with listeners on other ports have it at
/// their `-address`.
async fn ready_address(
    parsed: &Parsed,
    client: &Client,
    registration: &Registration,
) -> Result<Option<SocketAddr>> {
    let is_ingress = registration.kind == ServiceKind::IngressGateway;
    let is_edge = is_ingress || registration.kind == ServiceKind::ApiGateway;
    let given_port = port(parsed, ENVOY_READY_BIND_PORT)?;
    let (host, port) = match (given_port, parsed.text(gateway::ADDRESS)) {
        (Some(port), _) => {
            (parsed.text(ENVOY_READY_BIND_ADDRESS).unwrap_or("127.0.0.1").to_owned(), port)
        }
        (None, Some(address)) if is_edge => gateway::split(address)?,
        (None, None) if is_ingress && parsed.is_set(gateway::REGISTER) => {
            (registration.address.clone(), u16::try_from(registration.port).unwrap_or_default())
        }
        (None, _) => return Ok(None),
    };
    // Envoy would reject the listener, which also answers the health check.
    if given_port.is_none() && has_listener(client, registration, port).await {
        return Ok(None);
    }
    let address = host
        .parse()
        .ok()
        .map(|host| SocketAddr::new(host, port))
        .or_else(|| bind_address(&format!("{host}:{port}")));
    address
        .map(Some)
        .with_context(|| format!("cannot answer /ready at {host:?}, which is not an IP address"))
}

/// Returns whether the config entry of a gateway can be read, and has a listener on a port.
async fn has_listener(client: &Client, gateway: &Registration, port: u16) -> bool {
    let path = format!("/v1/config/{}", gateway.kind);
    let entry = read::<model::Json>(client, &path, &gateway.service).await;
    let entry = entry.ok().flatten().unwrap_or_default();
    entry["Listeners"].as_array().is_some_and(|all| all.iter().any(|it| it["Port"] == port))
}

/// Reads a document; `None` if it does not exist.
pub(super) async fn read<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    name: &str,
) -> Result<Option<T>> {
    let found = client.read(path, name, &[], &QueryOptions::default()).await?;
    Ok(found.rows.as_ref().map(decode).transpose()?)
}
