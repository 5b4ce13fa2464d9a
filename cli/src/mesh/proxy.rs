//! `consul connect proxy`: runs the built-in proxy of the service mesh.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::Client;
use proxy::registration::{SelfRegistration, settings_of, sidecar_of};
use proxy::{Inbound, ProxyConfig, Upstream, UpstreamKind};
use telemetry::log;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::gateway;
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::flags::{Flag, Parsed, ValueKind};

/// Most threads that copy bytes.
const WORKERS_MAX: usize = 4;
/// Time for open connections to finish after a stop signal.
pub(super) const GRACE: Duration = Duration::from_secs(25);

const GATEWAY: Flag = Flag::new(
    "gateway",
    ValueKind::Text("string"),
    "Run as a gateway. Only \"mesh\" is supported; other kinds need Envoy.",
);
const LISTEN: Flag = Flag::new(
    "listen",
    ValueKind::Text("string"),
    "Address on which to accept connections from other proxies. Needs -service-addr.",
);
const LOG_JSON: Flag = Flag::new("log-json", ValueKind::Bool, "Log in JSON format.");
const LOG_LEVEL: Flag =
    Flag::new("log-level", ValueKind::Text("string"), "Log level. Defaults to INFO.");
const PPROF_ADDR: Flag = Flag::new(
    "pprof-addr",
    ValueKind::Text("string"),
    "Accepted for compatibility. Only agents can be profiled.",
);
const PROXY_ID: Flag = Flag::new(
    "proxy-id",
    ValueKind::Text("string"),
    "Service ID of the registered proxy. You can also set this with CONNECT_PROXY_ID.",
);
const REGISTER: Flag = Flag::new(
    "register",
    ValueKind::Bool,
    "Register the proxy with the agent. Needs -listen or -gateway.",
);
const REGISTER_ID: Flag = Flag::new(
    "register-id",
    ValueKind::Text("string"),
    "Suffix to add to the proxy's service ID. Used with -register.",
);
const SERVICE: Flag = Flag::new(
    "service",
    ValueKind::Text("string"),
    "Name of the service that the proxy represents.",
);
const SERVICE_ADDR: Flag =
    Flag::new("service-addr", ValueKind::Text("string"), "Address of the local service.");
const SIDECAR_FOR: Flag = Flag::new(
    "sidecar-for",
    ValueKind::Text("string"),
    "ID of the service instance to run a sidecar for. You can also set this with \
     CONNECT_SIDECAR_FOR.",
);
const UPSTREAM: Flag = Flag::new(
    "upstream",
    ValueKind::Text("value"),
    "Service to call and the local port on which to make it available, as name:port or \
     name:address:port. May be repeated.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "connect proxy",
    synopsis: "Runs the built-in service mesh proxy",
    usage: "[options]",
    about: "Runs a proxy that connects services with mutual TLS and enforces intentions, until it \
            receives SIGINT or SIGTERM.\n\n\
            Run it as the sidecar of a registered service:\n\n    \
            $ consul connect proxy -sidecar-for web\n\n\
            Act as the service web, and make the service db available on local port 8181:\n\n    \
            $ consul connect proxy -service web -upstream db:8181\n\n\
            Accept connections for the local service db:\n\n    \
            $ consul connect proxy -service db -service-addr 127.0.0.1:5432 \\\n        \
            -listen :8443 -register\n\n\
            Forward connections between datacenters:\n\n    \
            $ consul connect proxy -gateway mesh -register -wan-address 192.0.2.1:8443",
    flags: &[
        gateway::ADDRESS,
        gateway::DEREGISTER,
        GATEWAY,
        LISTEN,
        LOG_JSON,
        LOG_LEVEL,
        PPROF_ADDR,
        PROXY_ID,
        REGISTER,
        REGISTER_ID,
        SERVICE,
        SERVICE_ADDR,
        SIDECAR_FOR,
        UPSTREAM,
        gateway::WAN_ADDRESS,
    ],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

/// Source of the settings.
#[derive(Debug, PartialEq)]
enum Source {
    /// The registration of this proxy.
    Registration(String),
    /// The registration of the sidecar of a service instance.
    SidecarOf(String),
    /// The registration of a mesh gateway.
    MeshGateway,
    /// The flags.
    Flags(ProxyConfig),
}

fn run(parsed: &Parsed) -> Outcome {
    let source = source(parsed, |name| std::env::var(name).ok())?;
    let client = super::token_file::agent(parsed)?;
    let registration = registration(parsed, &client, &source)?;
    start(parsed, async move |stop| {
        run_until_stopped(client, parsed, source, registration, stop).await
    })
}

/// Starts the log and runs a proxy. The token that it gets is cancelled at SIGINT and SIGTERM.
pub(super) fn start(
    parsed: &Parsed,
    run: impl AsyncFnOnce(CancellationToken) -> Result<()>,
) -> Outcome {
    let level = parsed.text(LOG_LEVEL).unwrap_or("INFO").to_owned();
    log::start(log::LogSettings {
        level,
        json: parsed.is_set(LOG_JSON),
        ..log::LogSettings::default()
    })?;
    // Each connection needs two descriptors, and the usual soft limit is 1,024.
    if let Err(error) = platform::raise_open_files(u64::MAX) {
        tracing::warn!(target: "agent::proxy", %error, "cannot raise the limit of open files");
    }
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build();
    let runtime = runtime.context("Error starting the runtime")?;
    let ended = runtime.block_on(async {
        let stop = CancellationToken::new();
        stop_on_signals(stop.clone()).context("cannot wait for signals")?;
        run(stop).await
    });
    runtime.shutdown_background();
    log::flush();
    ended.map(|()| Report::silent())
}

async fn run_until_stopped(
    client: Client,
    parsed: &Parsed,
    source: Source,
    registration: Option<SelfRegistration>,
    stop: CancellationToken,
) -> Result<()> {
    let settings = match source {
        Source::Registration(id) => settings_of(&client, &id).await,
        Source::SidecarOf(instance) => {
            let id = sidecar_of(&client, &instance).await.map_err(anyhow::Error::msg)?;
            settings_of(&client, &id).await
        }
        Source::MeshGateway => {
            settings_of(&client, &gateway::find(&client, parsed, "mesh").await?).await
        }
        Source::Flags(settings) => Ok(watch::channel(settings).1),
    };
    let settings = settings.map_err(anyhow::Error::msg)?;
    let run = proxy::run(client, settings, stop, GRACE);
    let Some(registration) = registration else {
        return Ok(run.await?);
    };
    let ended = tokio::select! {
        ended = run => ended,
        () = registration.maintain() => Ok(()),
    };
    registration.end().await;
    Ok(ended?)
}

/// Cancels the token at SIGINT and SIGTERM.
fn stop_on_signals(stop: CancellationToken) -> std::io::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        stop.cancel();
    });
    Ok(())
}

fn registration(
    parsed: &Parsed,
    client: &Client,
    source: &Source,
) -> Result<Option<SelfRegistration>> {
    if !parsed.is_set(REGISTER) || *source == Source::MeshGateway {
        return Ok(None);
    }
    let Source::Flags(ProxyConfig { service, inbound: Some(inbound), .. }) = source else {
        bail!("-register needs -service, -listen and -service-addr");
    };
    let (host, port) = inbound.listen.rsplit_once(':').unwrap_or(("", &inbound.listen));
    let port =
        port.parse().map_err(|_| anyhow!("-listen {:?} has no valid port", inbound.listen))?;
    // Others reach a proxy on all interfaces at the address of its node.
    let host = if host == ANY { "" } else { host };
    let suffix = parsed.text(REGISTER_ID).unwrap_or_default();
    Ok(Some(SelfRegistration::new(client.clone(), service, suffix, host, port)))
}

/// Address of all interfaces.
const ANY: &str = "0.0.0.0";

/// Returns the source of the settings.
fn source(parsed: &Parsed, variable: impl Fn(&str) -> Option<String>) -> Result<Source> {
    let given = |flag: Flag, name: &str| {
        let set = || variable(name).filter(|value| !value.is_empty());
        parsed.text(flag).map(str::to_owned).or_else(set)
    };
    match parsed.text(GATEWAY) {
        Some("mesh") => return Ok(Source::MeshGateway),
        Some(kind) => {
            bail!("-gateway {kind:?} needs Envoy: use `consul connect envoy`");
        }
        None => {}
    }
    let service = parsed.text(SERVICE);
    if let Some(id) = given(PROXY_ID, "CONNECT_PROXY_ID").filter(|_| service.is_none()) {
        return Ok(Source::Registration(id));
    }
    if let Some(instance) = given(SIDECAR_FOR, "CONNECT_SIDECAR_FOR").filter(|_| service.is_none())
    {
        return Ok(Source::SidecarOf(instance));
    }
    let service =
        service.context("name the service with -sidecar-for, -proxy-id or -service")?.to_owned();
    let inbound = match (parsed.text(LISTEN), parsed.text(SERVICE_ADDR)) {
        (None, None) => None,
        (Some(listen), Some(target)) => {
            Some(Inbound { listen: with_host(listen, ANY), target: with_host(target, "127.0.0.1") })
        }
        _ => bail!("-listen and -service-addr must be given together"),
    };
    let upstreams: Vec<Upstream> =
        parsed.values(UPSTREAM).map(upstream).collect::<Result<_, _>>()?;
    if inbound.is_none() && upstreams.is_empty() {
        bail!("the proxy has nothing to do: give -upstream, or -listen with -service-addr");
    }
    Ok(Source::Flags(ProxyConfig { service, inbound, upstreams, ..ProxyConfig::default() }))
}

/// Adds a host to `:port`.
fn with_host(address: &str, host: &str) -> String {
    if address.starts_with(':') { format!("{host}{address}") } else { address.to_owned() }
}

/// Reads `name:port` or `name:address:port`; `name.query` is a prepared query.
fn upstream(text: &str) -> Result<Upstream> {
    let wrong =
        |cause: &str| anyhow!("-upstream {text:?}: {cause}; write name:port or name:address:port");
    let (name, address) = text.split_once(':').ok_or_else(|| wrong("the port is missing"))?;
    let (name, kind) = match name.split_once('.') {
        None | Some((_, "service")) => (name.trim_end_matches(".service"), UpstreamKind::Service),
        Some((name, "query")) => (name, UpstreamKind::PreparedQuery),
        Some((_, kind)) => {
            return Err(wrong(&format!("unknown kind {kind:?}, it must be service or query")));
        }
    };
    let port = address.rsplit(':').next().unwrap_or_default();
    if name.is_empty() || port.parse::<u16>().is_err() {
        return Err(wrong(if name.is_empty() {
            "the name is missing"
        } else {
            "the port is not valid"
        }));
    }
    let listen =
        if address.contains(':') { address.to_owned() } else { format!("127.0.0.1:{address}") };
    Ok(Upstream {
        kind,
        name: name.to_owned(),
        datacenter: String::new(),
        listen,
        mesh_gateway: String::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(flags: &[(&'static str, &str)]) -> Result<Source> {
        let flags = flags.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        source(&Parsed { flags, args: Vec::new() }, |_| None)
    }

    #[test]
    fn flags_describe_a_proxy() {
        let flags = [
            ("service", "web"),
            ("listen", ":8443"),
            ("service-addr", ":80"),
            ("upstream", "db:8181"),
            ("upstream", "near.query:127.0.0.2:9000"),
        ];
        let Ok(Source::Flags(settings)) = read(&flags) else { panic!("settings") };
        let rendered: Vec<String> = settings.listeners().iter().map(ToString::to_string).collect();
        assert_eq!(
            rendered,
            ["0.0.0.0:8443 => 127.0.0.1:80", "127.0.0.1:8181 => db", "127.0.0.2:9000 => near"]
        );
        assert_eq!(settings.upstreams[1].kind, UpstreamKind::PreparedQuery);
        assert_eq!(read(&[("sidecar-for", "web1")]).unwrap(), Source::SidecarOf("web1".to_owned()));
        assert_eq!(read(&[("proxy-id", "p")]).unwrap(), Source::Registration("p".to_owned()));
    }

    #[test]
    fn mistakes_name_the_flag() {
        for (flags, part) in [
            (&[][..], "-sidecar-for"),
            (&[("service", "web")], "nothing to do"),
            (&[("service", "web"), ("listen", ":1")], "-service-addr"),
            (&[("service", "web"), ("upstream", "db")], "the port is missing"),
            (&[("service", "web"), ("upstream", "db:x")], "the port is not valid"),
            (&[("service", "web"), ("upstream", "db.x:1")], "unknown kind"),
        ] {
            let message = read(flags).unwrap_err().to_string();
            assert!(message.contains(part), "{message}");
        }
    }
}
