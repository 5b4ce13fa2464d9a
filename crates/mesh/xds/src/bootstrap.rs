//! Bootstrap configuration of Envoy: the agent's address, the proxy's identity and its metrics.
//! Other programs parse it, so it has the format of `consul connect envoy -bootstrap`.

use std::net::SocketAddr;

use model::Json;
use model::entry::Protocol;
use model::protection::decode_valid;
use serde::Deserialize;

use crate::envoy::{HTTP_MANAGER, address, extension, fixed_cluster, pipe, with_protocol};
pub use crate::fallback::{Fallback, FallbackTls};
use crate::limits::PATTERN_SIZE_MAX;
use crate::versions::{EnvoyVersion, WITH_UNPROBED_ENDPOINTS};
use crate::{draining, exclusive_ports, stats_tags};

/// Cluster of the agent.
const AGENT: &str = "local_agent";
/// Cluster of Envoy's own administration interface.
const ADMIN: &str = "self_admin";
/// Cluster of a program that serves metrics instead of Envoy.
const BACKEND: &str = "prometheus_backend";
/// Page of the administration interface with the metrics for Prometheus.
const PROMETHEUS_PAGE: &str = "/stats/prometheus";
/// Reporters of metrics.
const STATSD: &str = "envoy.config.metrics.v3.StatsdSink";
const DOG_STATSD: &str = "envoy.config.metrics.v3.DogStatsdSink";

/// Settings of the bootstrap configuration.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// ID of the proxy's registration.
    pub proxy_id: String,
    /// Node with the registration, for a proxy that is registered only in the catalog; empty for
    /// one of the agent.
    pub node_name: String,
    /// Service that the proxy represents.
    pub service: String,
    /// Datacenter of the agent.
    pub datacenter: String,
    /// gRPC address of the agent.
    pub agent: AgentAddress,
    /// CA certificates of the agent's gRPC port, PEM; `None` without TLS.
    pub agent_ca: Option<String>,
    /// Trust domain of the mesh if `agent_ca` has its roots, which also sign the certificates of
    /// all services.
    pub agent_trust_domain: Option<String>,
    /// Node name of the agent, if the token may read it. Without it, the certificate of any agent
    /// is accepted.
    pub agent_node: Option<String>,
    /// Servers for the time in which the agent is down. It needs a TCP address of the agent.
    pub fallback: Option<Fallback>,
    /// Address that answers `/ready`; `None` if health checks connect to the listener, as the
    /// checks of sidecars do.
    pub ready: Option<SocketAddr>,
    /// Address of Envoy's administration interface.
    pub admin: SocketAddr,
    /// File for the access log of the administration interface.
    pub admin_access_log: String,
    /// ACL token; empty for the anonymous one.
    pub token: String,
    /// `Config` of the proxy's registration, merged with central configuration.
    pub config: Json,
    /// Listener for Prometheus, if `config` has its address.
    pub prometheus: Prometheus,
    /// Leave out the tags of metrics that Consul 1.9 has replaced, such as `consul.service`.
    pub omits_deprecated_tags: bool,
    /// Memory that Envoy may use, in bytes. With it, Envoy sheds load before it exceeds that.
    pub memory_limit: Option<u64>,
    /// True if other proxies can run on the same addresses. See [`exclusive_ports`].
    pub has_exclusive_ports: bool,
    /// True if the proxy enforces intentions, and may start with a long drain time. See
    /// [`draining`].
    pub has_long_drain: bool,
    /// Oldest Envoy that must accept the configuration.
    pub version: EnvoyVersion,
}

/// gRPC address of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentAddress {
    /// Host and port.
    Tcp(String, u16),
    /// Path of a Unix socket, which may be relative to the working directory of Envoy.
    Socket(String),
}

/// Settings of the listener for Prometheus.
#[derive(Clone, Debug, Default)]
pub struct Prometheus {
    /// Path of the metrics; `/metrics` if it is not set.
    pub path: Option<String>,
    /// Local port of a program that serves the metrics instead of Envoy.
    pub backend_port: Option<u16>,
    /// Files for TLS.
    pub tls: Option<PrometheusTls>,
}

/// TLS of the listener for Prometheus.
#[derive(Clone, Debug)]
pub struct PrometheusTls {
    /// CA certificates that verify client certificates, PEM.
    pub ca: String,
    /// File with the certificate.
    pub cert_file: String,
    /// File with its key.
    pub key_file: String,
}

/// The part of a proxy's `Config` for the bootstrap configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    envoy_bootstrap_json_tpl: Option<String>,
    envoy_prometheus_bind_addr: Option<String>,
    envoy_stats_bind_addr: Option<String>,
    envoy_ready_bind_addr: Option<String>,
    envoy_extra_static_clusters_json: String,
    envoy_extra_static_listeners_json: String,
    envoy_extra_stats_sinks_json: String,
    envoy_statsd_url: Option<String>,
    envoy_dogstatsd_url: Option<String>,
    envoy_stats_tags: Vec<String>,
    envoy_stats_config_json: Option<String>,
    envoy_stats_flush_interval: Option<String>,
    envoy_tracing_json: Option<String>,
}

/// Returns the value of an environment variable.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A setting of the proxy that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {cause}")]
pub struct BootstrapError {
    /// Name of the setting in the proxy's `Config`.
    pub setting: String,
    /// Cause, with a remedy where there is one.
    pub cause: String,
}

/// Returns the interval of the metrics in seconds, the only unit of Envoy; null for its default.
fn flush_interval(given: Option<&str>) -> Result<Json, BootstrapError> {
    let Some(given) = given.filter(|given| !given.is_empty()) else { return Ok(Json::Null) };
    let seconds = model::parse_duration(given).ok().map(|interval| interval.as_secs_f64());
    match seconds.filter(|seconds| (0.001..300.0).contains(seconds)) {
        Some(seconds) => Ok(format!("{seconds}s").into()),
        None => Err(BootstrapError::new(
            "envoy_stats_flush_interval",
            "it must be a duration from 1ms to less than 5m",
        )),
    }
}

impl BootstrapError {
    fn new(setting: &str, cause: impl Into<String>) -> Self {
        Self { setting: setting.to_owned(), cause: cause.into() }
    }
}

impl Bootstrap {
    /// Returns the configuration.
    ///
    /// # Errors
    /// Fails when a setting of the proxy is not of its form, or is not supported.
    pub fn document(&self, environment: Environment<'_>) -> Result<Json, BootstrapError> {
        let (settings, invalid) = decode_valid::<Settings>(&self.config);
        if let Some(key) = invalid.first() {
            return Err(BootstrapError::new(key, "the value has the wrong type"));
        }
        if settings.envoy_bootstrap_json_tpl.is_some() {
            let cause = "templates are not supported; use the envoy_extra_static_* settings";
            return Err(BootstrapError::new("envoy_bootstrap_json_tpl", cause));
        }
        let mut sinks =
            elements("envoy_extra_stats_sinks_json", &settings.envoy_extra_stats_sinks_json)?;
        for (name, url, sink, message) in [
            ("envoy_statsd_url", &settings.envoy_statsd_url, "envoy.stat_sinks.statsd", STATSD),
            (
                "envoy_dogstatsd_url",
                &settings.envoy_dogstatsd_url,
                "envoy.stat_sinks.dog_statsd",
                DOG_STATSD,
            ),
        ] {
            let Some(url) = url else { continue };
            let address = statsd_address(url, environment)
                .map_err(|cause| BootstrapError::new(name, cause.to_string()))?;
            sinks.push(extension(sink, message, json!({"address": address})));
        }
        let mut document = json!({
            "admin": {
                "access_log": [extension("file", "envoy.extensions.access_loggers.file.v3.FileAccessLog",
                    json!({"path": self.admin_access_log}))],
                "address": socket(self.admin),
            },
            "node": {
                "cluster": self.service,
                "id": self.proxy_id,
                "metadata": {"namespace": "default", "partition": "default"},
            },
            "static_resources": self.static_resources(&settings)?,
            "stats_config": self.statistics(&settings)?,
            "dynamic_resources": self.dynamic_resources(),
            "layered_runtime": {"layers": [
                {"name": "base", "static_layer": {"re2.max_program_size.error_level": PATTERN_SIZE_MAX}},
                {"name": "admin", "admin_layer": {}},
            ]},
        });
        if !self.node_name.is_empty() {
            document["node"]["metadata"]["node_name"] = self.node_name.as_str().into();
        }
        if self.fallback().is_some() {
            document["node"]["metadata"][Fallback::METADATA] = "true".into();
        }
        if self.has_exclusive_ports {
            document["node"]["metadata"][exclusive_ports::METADATA] = "true".into();
        }
        if self.has_long_drain {
            document["node"]["metadata"][draining::METADATA] = "true".into();
            document["layered_runtime"]["layers"][0]["static_layer"][draining::GRADUAL_DRAIN] =
                false.into();
        }
        if let Some(memory) = self.memory_limit {
            crate::overload::limit(&mut document, memory, self.version);
        }
        let interval = flush_interval(settings.envoy_stats_flush_interval.as_deref())?;
        let tracing =
            parse("envoy_tracing_json", settings.envoy_tracing_json.as_deref().unwrap_or("null"))?;
        for (name, value) in [
            ("stats_flush_interval", interval),
            ("tracing", tracing),
            ("stats_sinks", sinks.into()),
        ] {
            if !value.is_null() && value != json!([]) {
                document[name] = value;
            }
        }
        Ok(document)
    }

    /// Returns the fallback, unless Envoy would probe the servers and take them for failed.
    fn fallback(&self) -> Option<&Fallback> {
        self.fallback.as_ref().filter(|_| self.version >= WITH_UNPROBED_ENDPOINTS)
    }

    fn static_resources(&self, settings: &Settings) -> Result<Json, BootstrapError> {
        let mut clusters = vec![self.agent_cluster()];
        let mut listeners = Vec::new();
        let bind = |name: &str, given: &Option<String>| {
            let invalid = |given| {
                BootstrapError::new(name, format!("{given:?} is not of the form IP:port or :port"))
            };
            given
                .as_deref()
                .map(|given| bind_address(given).ok_or_else(|| invalid(given)))
                .transpose()
        };
        if let Some(bind) =
            bind("envoy_prometheus_bind_addr", &settings.envoy_prometheus_bind_addr)?
        {
            listeners.push(self.prometheus.listener(bind));
            clusters.extend(
                self.prometheus
                    .backend_port
                    .map(|port| cluster(BACKEND, &address("127.0.0.1", port.into()))),
            );
        }
        if let Some(bind) = bind("envoy_stats_bind_addr", &settings.envoy_stats_bind_addr)? {
            // Other paths below `/stats` change the state of Envoy.
            let pages = ["/stats", PROMETHEUS_PAGE].map(|page| (page, page));
            listeners.push(page_listener("envoy_metrics", bind, ADMIN, &pages));
        }
        if let Some(bind) =
            self.ready.or(bind("envoy_ready_bind_addr", &settings.envoy_ready_bind_addr)?)
        {
            listeners.push(page_listener("envoy_ready", bind, ADMIN, &[("/ready", "/ready")]));
        }
        if self.memory_limit.is_some() {
            listeners.iter_mut().for_each(|it| crate::overload::exempt(it, self.version));
        }
        if !listeners.is_empty() {
            clusters.push(cluster(ADMIN, &socket(self.admin)));
        }
        clusters.extend(elements(
            "envoy_extra_static_clusters_json",
            &settings.envoy_extra_static_clusters_json,
        )?);
        listeners.extend(elements(
            "envoy_extra_static_listeners_json",
            &settings.envoy_extra_static_listeners_json,
        )?);
        if self.has_exclusive_ports {
            listeners = listeners.into_iter().map(exclusive_ports::exclusive).collect();
        }
        Ok(json!({"clusters": clusters, "listeners": listeners}))
    }

    fn agent_cluster(&self) -> Json {
        let address = match &self.agent {
            AgentAddress::Tcp(host, port) => address(host, (*port).into()),
            AgentAddress::Socket(path) => pipe(path),
        };
        let mut agent = with_protocol(cluster(AGENT, &address), Some(Protocol::Grpc));
        if let Some(roots) = &self.agent_ca {
            let mut validation = json!({"trusted_ca": {"inline_string": roots}});
            if let Some(domain) = &self.agent_trust_domain {
                let own = |name: &String| {
                    let trust_domain = domain.clone();
                    let datacenter = self.datacenter.clone();
                    let name = name.clone();
                    json!({"exact": connect_ca::Identity::Agent { trust_domain, datacenter, name }.uri()})
                };
                let client = self
                    .agent_node
                    .as_ref()
                    .map_or_else(|| json!({"prefix": format!("spiffe://{domain}/agent/")}), own);
                validation["match_typed_subject_alt_names"] = json!([
                    {"san_type": "URI", "matcher": {"exact": format!("spiffe://{domain}")}},
                    {"san_type": "URI", "matcher": client},
                ]);
            }
            // Without this, Envoy connects with TLS 1.2 only.
            let parameters = json!({"tls_maximum_protocol_version": "TLSv1_3"});
            let common = json!({"tls_params": parameters, "validation_context": validation, "alpn_protocols": ["h2"]});
            let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
            let mut tls = json!({"common_tls_context": common});
            if let Some(domain) = &self.agent_trust_domain {
                // Without such a name, a server shows the certificate of its configuration. Any
                // datacenter will do.
                tls["sni"] = model::peering_server_name("local", domain).into();
            }
            agent["transport_socket"] = extension("tls", message, tls);
        }
        if let (Some(fallback), AgentAddress::Tcp(host, _)) = (self.fallback(), &self.agent) {
            fallback.add_to(&mut agent, host);
        }
        agent
    }

    fn dynamic_resources(&self) -> Json {
        let source =
            json!({"ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3"});
        json!({
            "lds_config": source,
            "cds_config": source,
            "ads_config": {
                "api_type": "DELTA_GRPC",
                "transport_api_version": "V3",
                // The description of the proxy has 61 KB; one is enough.
                "set_node_on_first_message_only": true,
                "grpc_services": [{
                    "initial_metadata": [{"key": "x-consul-token", "value": self.token}],
                    "envoy_grpc": {"cluster_name": AGENT},
                }],
            },
        })
    }

    /// Returns the tags of metrics: the source is always this service, the destination is in the
    /// names of clusters.
    fn statistics(&self, settings: &Settings) -> Result<Json, BootstrapError> {
        if let Some(own) = &settings.envoy_stats_config_json {
            return parse("envoy_stats_config_json", own);
        }
        let fixed = [
            ("local_cluster", self.service.as_str()),
            ("consul.source.service", &self.service),
            ("consul.source.namespace", "default"),
            ("consul.source.partition", "default"),
            ("consul.source.datacenter", &self.datacenter),
        ];
        let mut tags: Vec<Json> = fixed
            .iter()
            .map(|(name, value)| json!({"tag_name": name, "fixed_value": value}))
            .collect();
        let patterns = stats_tags::patterns(!self.omits_deprecated_tags).into_iter();
        tags.extend(patterns.map(|(name, pattern)| json!({"tag_name": name, "regex": pattern})));
        for tag in &settings.envoy_stats_tags {
            let (name, value) = tag.split_once('=').unwrap_or((tag, "1"));
            let name = name.to_lowercase();
            // Envoy does not start with two tags of one name.
            tags.retain(|other| other["tag_name"] != name);
            tags.push(json!({"tag_name": name, "fixed_value": value}));
        }
        Ok(json!({"stats_tags": tags, "use_all_default_tags": true}))
    }
}

impl Prometheus {
    fn listener(&self, bind: SocketAddr) -> Json {
        let Self { path, backend_port, tls } = self;
        let cluster = if backend_port.is_some() { BACKEND } else { ADMIN };
        let page = (path.as_deref().unwrap_or("/metrics"), PROMETHEUS_PAGE);
        let mut listener = page_listener("envoy_prometheus_metrics", bind, cluster, &[page]);
        if let Some(PrometheusTls { ca, cert_file, key_file }) = tls {
            let certificate = json!({"certificate_chain": {"filename": cert_file}, "private_key": {"filename": key_file}});
            let common = json!({"tls_certificates": [certificate], "validation_context": {"trusted_ca": {"inline_string": ca}}});
            let message = "envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext";
            listener["filter_chains"][0]["transport_socket"] =
                extension("tls", message, json!({"common_tls_context": common}));
        }
        listener
    }
}

/// Reads an address to listen on. Without a host, it is on all addresses.
#[must_use]
pub fn bind_address(given: &str) -> Option<SocketAddr> {
    match given.rsplit_once(':')? {
        ("", port) => format!("0.0.0.0:{port}").parse().ok(),
        ("localhost", port) => format!("127.0.0.1:{port}").parse().ok(),
        _ => given.parse().ok(),
    }
}

/// Reads the URL of a StatsD server. As in Consul, it may be one environment variable, or contain
/// `${HOST_IP}`.
fn statsd_address(given: &str, environment: Environment<'_>) -> Result<Json, InvalidSink> {
    let variable =
        |name: &str| environment(name).ok_or_else(|| InvalidSink::Variable(name.to_owned()));
    let url = match given.strip_prefix('$') {
        Some(name) => variable(name.trim_matches(['{', '}']))?,
        None if given.contains("${HOST_IP}") => {
            let host = variable("HOST_IP")?;
            let needs_brackets = host.contains(':') && !given.contains('[');
            given.replace("${HOST_IP}", &if needs_brackets { format!("[{host}]") } else { host })
        }
        None => given.to_owned(),
    };
    if let Some(path) = url.strip_prefix("unix://") {
        return Ok(pipe(path));
    }
    let server = url.strip_prefix("udp://").and_then(bind_address);
    let mut address = socket(server.ok_or_else(|| InvalidSink::Url(given.to_owned()))?);
    address["socket_address"]["protocol"] = "UDP".into();
    Ok(address)
}

/// Parses a setting that contains JSON.
fn parse<T: serde::de::DeserializeOwned>(name: &str, text: &str) -> Result<T, BootstrapError> {
    serde_json::from_str(text)
        .map_err(|error| BootstrapError::new(name, format!("invalid JSON: {error}")))
}

/// Parses a setting that contains elements of a list, separated by commas.
fn elements(name: &str, text: &str) -> Result<Vec<Json>, BootstrapError> {
    if text.trim().starts_with('[') { parse(name, text) } else { parse(name, &format!("[{text}]")) }
}

/// Returns a listener that shows pages of a cluster, such as the metrics for a collector. Each has
/// its path on the listener and in the cluster. `name` also appears in metrics.
fn page_listener(name: &str, bind: SocketAddr, cluster: &str, pages: &[(&str, &str)]) -> Json {
    let route = |(path, page): &(&str, &str)| json!({"match": {"path": path}, "route": {"cluster": cluster, "prefix_rewrite": page}});
    let routes = Vec::from_iter(pages.iter().map(route));
    let hosts = json!([{"name": name, "domains": ["*"], "routes": routes}]);
    let router = extension("router", "envoy.extensions.filters.http.router.v3.Router", json!({}));
    let manager = json!({"stat_prefix": name, "route_config": {"virtual_hosts": hosts}, "http_filters": [router]});
    let filter = extension("http", HTTP_MANAGER, manager);
    json!({"name": name, "address": socket(bind), "filter_chains": [{"filters": [filter]}]})
}

fn socket(at: SocketAddr) -> Json {
    address(&at.ip().to_string(), at.port().into())
}

fn cluster(name: &str, address: &Json) -> Json {
    let mut cluster = fixed_cluster(name, address);
    cluster["connect_timeout"] = "1s".into();
    cluster
}

/// Reason why the address of a metrics sink cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum InvalidSink {
    #[error("the environment variable {0} is not set")]
    Variable(String),
    #[error("{0:?} is not of the form udp://IP:port or unix://PATH")]
    Url(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstrap(config: Json) -> Bootstrap {
        Bootstrap {
            proxy_id: "web-sidecar-proxy".to_owned(),
            node_name: String::new(),
            service: "web".to_owned(),
            datacenter: "dc1".to_owned(),
            agent: AgentAddress::Tcp("127.0.0.1".to_owned(), 8502),
            prometheus: Prometheus::default(),
            omits_deprecated_tags: false,
            memory_limit: None,
            has_exclusive_ports: false,
            has_long_drain: false,
            version: EnvoyVersion::NEWEST,
            agent_ca: None,
            agent_trust_domain: None,
            agent_node: None,
            fallback: None,
            ready: None,
            admin: ([127, 0, 0, 1], 19_000).into(),
            admin_access_log: "/dev/null".to_owned(),
            token: "secret".to_owned(),
            config,
        }
    }

    #[test]
    fn envoy_learns_who_it_is_and_where_its_agent_is() {
        let document = bootstrap(json!({})).document(&|_| None).unwrap();
        assert_eq!(document["node"]["id"], "web-sidecar-proxy");
        assert_eq!(document["node"]["cluster"], "web");
        let service = &document["dynamic_resources"]["ads_config"]["grpc_services"][0];
        assert_eq!(
            service["initial_metadata"][0],
            json!({"key": "x-consul-token", "value": "secret"})
        );
        let agent = &document["static_resources"]["clusters"][0];
        assert_eq!((&agent["name"], &agent["type"]), (&json!("local_agent"), &json!("STATIC")));
        assert!(document.get("stats_sinks").is_none());
    }

    #[test]
    fn another_agent_cannot_pose_as_that_of_the_proxy() {
        let text = |text: &str| Some(text.to_owned());
        let agent_ca = text("roots");
        let agent_trust_domain = text("a.consul");
        let agent_node = text("n1");
        let cluster =
            Bootstrap { agent_ca, agent_trust_domain, agent_node, ..bootstrap(json!({})) }
                .agent_cluster()
                .to_string();
        assert!(
            cluster.contains(r#""exact":"spiffe://a.consul/agent/client/dc/dc1/id/n1""#),
            "{cluster}"
        );
        assert!(!cluster.contains("prefix"), "{cluster}");
    }

    #[test]
    fn settings_of_the_proxy_add_metrics_and_static_parts() {
        let document = bootstrap(json!({
            "envoy_prometheus_bind_addr": "0.0.0.0:9102",
            "envoy_dogstatsd_url": "udp://127.0.0.1:8125",
            "envoy_extra_static_clusters_json": r#"{"name": "a"}, {"name": "b"}"#,
        }));
        let document = document.document(&|_| None).unwrap();
        let names = |list: &Json| -> Vec<String> {
            list.as_array()
                .unwrap()
                .iter()
                .map(|it| it["name"].as_str().unwrap().to_owned())
                .collect()
        };
        assert_eq!(
            names(&document["static_resources"]["clusters"]),
            ["local_agent", "self_admin", "a", "b"]
        );
        assert_eq!(names(&document["static_resources"]["listeners"]), ["envoy_prometheus_metrics"]);
        assert_eq!(names(&document["stats_sinks"]), ["envoy.stat_sinks.dog_statsd"]);
    }

    #[test]
    fn a_version_gets_only_its_own_fields_and_keeps_its_limits() {
        // Each text with the first and the last minor version that gets it.
        let texts = [
            ("max_heap_size_bytes", 23, 41),
            ("stop_accepting_requests", 23, 41),
            ("reject_incoming_connections", 23, 25),
            ("loadshed_points", 26, 41),
            (r#""overload.global_downstream_max_connections":32768"#, 23, 27),
            ("resource_monitors.global_downstream_max_connections", 28, 41),
            ("bypass_overload_manager", 31, 41),
            ("disable_active_health_check", 25, 41),
            (Fallback::METADATA, 25, 41),
        ];
        for minor in 23..=41 {
            let host = "servers".to_owned();
            let gateway = Bootstrap {
                version: EnvoyVersion::parse(&format!("v1.{minor}.0-dev")).unwrap(),
                memory_limit: Some(1 << 30),
                ready: Some(([127, 0, 0, 1], 8443).into()),
                fallback: Some(Fallback { host, port: 8504, tls: None, probe_port: 8500 }),
                ..bootstrap(json!({}))
            };
            let document = gateway.document(&|_| None).unwrap().to_string();
            for (text, first, last) in texts {
                let expected = (first..=last).contains(&minor);
                assert_eq!(document.contains(text), expected, "{text} in 1.{minor}");
            }
        }
    }

    #[test]
    fn deprecated_tags_can_be_omitted() {
        for omits_deprecated_tags in [false, true] {
            let bootstrap = Bootstrap { omits_deprecated_tags, ..bootstrap(json!({})) };
            let tags = bootstrap.document(&|_| None).unwrap()["stats_config"].to_string();
            assert!(tags.contains(r#""consul.destination.full_target""#));
            assert_eq!(tags.contains(r#""consul.full_target""#), !omits_deprecated_tags);
        }
    }

    #[test]
    fn statsd_addresses_may_come_from_the_environment() {
        let environment = |name: &str| match name {
            "HOST_IP" => Some("::1".to_owned()),
            "STATSD" => Some("udp://127.0.0.1:1".to_owned()),
            _ => None,
        };
        let read = |url: &str| statsd_address(url, &environment);
        assert_eq!(read("$STATSD").unwrap()["socket_address"]["port_value"], 1);
        assert_eq!(read("udp://${HOST_IP}:8125").unwrap()["socket_address"]["address"], "::1");
        assert_eq!(read("unix:///run/statsd.sock").unwrap(), pipe("/run/statsd.sock"));
        assert!(read("$OTHER").unwrap_err().to_string().contains("OTHER is not set"));
    }

    #[test]
    fn mistakes_name_the_setting() {
        for (setting, value) in [
            ("envoy_prometheus_bind_addr", "9102"),
            ("envoy_statsd_url", "tcp://x"),
            ("envoy_tracing_json", "{"),
            ("envoy_bootstrap_json_tpl", "{{ .X }}"),
        ] {
            let error = bootstrap(json!({ setting: value })).document(&|_| None).unwrap_err();
            assert_eq!(error.setting, setting);
        }
    }
}
