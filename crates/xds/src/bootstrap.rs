//! Bootstrap configuration of Envoy: the agent's address, the proxy's identity and its metrics. Other programs parse
//! it, so it has the format of `consul connect envoy -bootstrap`.

use std::net::SocketAddr;

use model::Json;
use serde_json::json;

use crate::envoy::{address, any, extension};
use crate::limits::PATTERN_SIZE_MAX;
use crate::snapshot::setting;

/// Cluster of the agent.
const AGENT: &str = "local_agent";
/// Cluster of Envoy's own administration interface.
const ADMIN: &str = "self_admin";
/// Reporters of metrics.
const STATSD: &str = "envoy.config.metrics.v3.StatsdSink";
const DOG_STATSD: &str = "envoy.config.metrics.v3.DogStatsdSink";

/// Settings of the bootstrap configuration.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// ID of the proxy's registration.
    pub proxy_id: String,
    /// Node with the registration, for a proxy that is registered only in the catalog; empty for one of the agent.
    pub node_name: String,
    /// Service that the proxy represents.
    pub service: String,
    /// Datacenter of the agent.
    pub datacenter: String,
    /// gRPC address of the agent: host or path of a Unix socket, and port.
    pub agent: (String, u16),
    /// CA certificates of the agent's gRPC port, PEM; `None` without TLS.
    pub agent_ca: Option<String>,
    /// Trust domain of the mesh if `agent_ca` has its roots, which also sign the certificates of all services.
    pub agent_trust_domain: Option<String>,
    /// Address that answers `/ready`; `None` if health checks connect to the listener, as those of sidecars do.
    pub ready: Option<SocketAddr>,
    /// Address of Envoy's administration interface.
    pub admin: SocketAddr,
    /// File for the access log of the administration interface.
    pub admin_access_log: String,
    /// ACL token; empty for the anonymous one.
    pub token: String,
    /// `Config` of the proxy's registration, merged with central configuration.
    pub config: Json,
}

/// A setting of the proxy that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {cause}")]
pub struct BootstrapError {
    /// Name of the setting in the proxy's `Config`.
    pub setting: &'static str,
    /// Cause, with a remedy where there is one.
    pub cause: String,
}

impl Bootstrap {
    /// Returns the configuration.
    ///
    /// # Errors
    /// Fails when a setting of the proxy is not of its form, or is not supported.
    pub fn document(&self) -> Result<Json, BootstrapError> {
        if !setting(&self.config, "envoy_bootstrap_json_tpl").is_null() {
            let cause = "templates are not supported; use the envoy_extra_static_* settings".to_owned();
            return Err(BootstrapError { setting: "envoy_bootstrap_json_tpl", cause });
        }
        let mut clusters = vec![self.agent_cluster()];
        let mut listeners = Vec::new();
        for (name, path, source) in [
            ("envoy_prometheus_bind_addr", "/metrics", "/stats/prometheus"),
            ("envoy_stats_bind_addr", "/stats", "/stats"),
        ] {
            listeners.extend(self.bind_address(name)?.map(|bind| admin_listener(name, bind, path, source)));
        }
        listeners.extend(self.ready.map(|bind| admin_listener("envoy_ready", bind, "/ready", "/ready")));
        if !listeners.is_empty() {
            let admin = address(&self.admin.ip().to_string(), self.admin.port().into());
            clusters.push(cluster(ADMIN, &admin));
        }
        clusters.extend(self.elements("envoy_extra_static_clusters_json")?);
        listeners.extend(self.elements("envoy_extra_static_listeners_json")?);
        let mut sinks = self.elements("envoy_extra_stats_sinks_json")?;
        sinks.extend(self.statsd("envoy_statsd_url", "envoy.stat_sinks.statsd", STATSD)?);
        sinks.extend(self.statsd("envoy_dogstatsd_url", "envoy.stat_sinks.dog_statsd", DOG_STATSD)?);
        let mut document = json!({
            "admin": {
                "access_log": [extension("file", "envoy.extensions.access_loggers.file.v3.FileAccessLog",
                    json!({"path": self.admin_access_log}))],
                "address": address(&self.admin.ip().to_string(), self.admin.port().into()),
            },
            "node": {
                "cluster": self.service,
                "id": self.proxy_id,
                "metadata": {"namespace": "default", "partition": "default"},
            },
            "static_resources": {"clusters": clusters, "listeners": listeners},
            "stats_config": self.statistics()?,
            "dynamic_resources": self.dynamic_resources(),
            "layered_runtime": {"layers": [
                {"name": "base", "static_layer": {"re2.max_program_size.error_level": PATTERN_SIZE_MAX}},
                {"name": "admin", "admin_layer": {}},
            ]},
        });
        if !self.node_name.is_empty() {
            document["node"]["metadata"]["node_name"] = self.node_name.as_str().into();
        }
        let interval = setting(&self.config, "envoy_stats_flush_interval");
        let tracing = self.json("envoy_tracing_json")?;
        for (name, value) in [("stats_flush_interval", interval), ("tracing", tracing), ("stats_sinks", sinks.into())] {
            if !value.is_null() && value != json!([]) {
                document[name] = value;
            }
        }
        Ok(document)
    }

    fn agent_cluster(&self) -> Json {
        let (host, port) = &self.agent;
        let mut agent = cluster(AGENT, &address(host, (*port).into()));
        if !host.starts_with('/') && host.parse::<std::net::IpAddr>().is_err() {
            agent["type"] = "STRICT_DNS".into();
        }
        let message = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
        let options = any(message, json!({"explicit_http_config": {"http2_protocol_options": {}}}));
        agent["typed_extension_protocol_options"] = json!({ message: options });
        if let Some(roots) = &self.agent_ca {
            let mut validation = json!({"trusted_ca": {"inline_string": roots}});
            if let Some(domain) = &self.agent_trust_domain {
                validation["match_typed_subject_alt_names"] = json!([
                    {"san_type": "URI", "matcher": {"exact": format!("spiffe://{domain}")}},
                    {"san_type": "URI", "matcher": {"prefix": format!("spiffe://{domain}/agent/")}},
                ]);
            }
            // Without this, Envoy connects with TLS 1.2 only.
            let parameters = json!({"tls_maximum_protocol_version": "TLSv1_3"});
            let common = json!({"tls_params": parameters, "validation_context": validation, "alpn_protocols": ["h2"]});
            let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
            agent["transport_socket"] = extension("tls", message, json!({"common_tls_context": common}));
        }
        agent
    }

    fn dynamic_resources(&self) -> Json {
        let source = json!({"ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3"});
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

    /// Returns the tags of metrics: the source is always this service, the destination is in the names of clusters.
    fn statistics(&self) -> Result<Json, BootstrapError> {
        let own = self.json("envoy_stats_config_json")?;
        if !own.is_null() {
            return Ok(own);
        }
        let fixed = [
            ("local_cluster", self.service.as_str()),
            ("consul.source.service", &self.service),
            ("consul.source.namespace", "default"),
            ("consul.source.partition", "default"),
            ("consul.source.datacenter", &self.datacenter),
        ];
        let mut tags: Vec<Json> =
            fixed.iter().map(|(name, value)| json!({"tag_name": name, "fixed_value": value})).collect();
        // cluster.[OVERRIDES~][SUBSET.]SERVICE.NAMESPACE.DATACENTER.internal.ID.consul
        let destination = ["service", "namespace", "datacenter", "routing_type", "trust_domain"];
        let parts = [PART, PART, PART, PART, "[^.]+[.]consul"];
        for (at, part) in destination.iter().enumerate() {
            let pattern = tag_pattern("cluster", "(?:[^.]+~)?(?:[^.]+[.])??", &parts, at);
            tags.push(json!({"tag_name": format!("consul.destination.{part}"), "regex": pattern}));
        }
        // tcp.upstream.SERVICE.NAMESPACE.PARTITION.DATACENTER
        for (at, part) in ["service", "namespace", "partition", "datacenter"].iter().enumerate() {
            let pattern = tag_pattern("(?:tcp|http)[.]upstream", "", &[PART; 4], at);
            tags.push(json!({"tag_name": format!("consul.upstream.{part}"), "regex": pattern}));
        }
        for tag in setting(&self.config, "envoy_stats_tags").as_array().into_iter().flatten().filter_map(Json::as_str) {
            let (name, value) = tag.split_once('=').unwrap_or((tag, ""));
            tags.push(json!({"tag_name": name, "fixed_value": value}));
        }
        Ok(json!({"stats_tags": tags, "use_all_default_tags": true}))
    }

    /// Reads an address to listen on; `None` if it is not set.
    fn bind_address(&self, name: &'static str) -> Result<Option<SocketAddr>, BootstrapError> {
        let bind = setting(&self.config, name);
        let Some(bind) = bind.as_str().filter(|bind| !bind.is_empty()) else { return Ok(None) };
        let wrong = |_| BootstrapError { setting: name, cause: format!("{bind:?} is not of the form IP:port") };
        bind.parse().map(Some).map_err(wrong)
    }

    fn statsd(&self, name: &'static str, sink: &str, message: &str) -> Result<Option<Json>, BootstrapError> {
        let url = setting(&self.config, name);
        let Some(url) = url.as_str().filter(|url| !url.is_empty()) else { return Ok(None) };
        let host = url.strip_prefix("udp://").and_then(|host| host.parse::<SocketAddr>().ok());
        let wrong = || BootstrapError { setting: name, cause: format!("{url:?} is not of the form udp://IP:port") };
        let host = host.ok_or_else(wrong)?;
        let address = json!({"socket_address": {
            "protocol": "UDP", "address": host.ip().to_string(), "port_value": host.port(),
        }});
        Ok(Some(extension(sink, message, json!({"address": address}))))
    }

    /// Parses a setting that contains JSON; `null` if it is not set.
    fn json(&self, name: &'static str) -> Result<Json, BootstrapError> {
        match setting(&self.config, name).as_str() {
            None | Some("") => Ok(Json::Null),
            Some(text) => serde_json::from_str(text)
                .map_err(|error| BootstrapError { setting: name, cause: format!("invalid JSON: {error}") }),
        }
    }

    /// Parses a setting that contains elements of a list, separated by commas.
    fn elements(&self, name: &'static str) -> Result<Vec<Json>, BootstrapError> {
        let text = setting(&self.config, name);
        let text = text.as_str().unwrap_or_default().trim();
        let list = if text.starts_with('[') { text.to_owned() } else { format!("[{text}]") };
        serde_json::from_str(&list)
            .map_err(|error| BootstrapError { setting: name, cause: format!("invalid JSON: {error}") })
    }
}

/// Returns a listener that shows one page of the administration interface, such as the metrics for a collector.
fn admin_listener(name: &str, bind: SocketAddr, path: &str, source: &str) -> Json {
    let route = json!({"match": {"path": path}, "route": {"cluster": ADMIN, "prefix_rewrite": source}});
    let hosts = json!([{"name": name, "domains": ["*"], "routes": [route]}]);
    let router = extension("router", "envoy.extensions.filters.http.router.v3.Router", json!({}));
    let message = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
    let manager = json!({"stat_prefix": name, "route_config": {"virtual_hosts": hosts}, "http_filters": [router]});
    let filter = extension("http", message, manager);
    let address = address(&bind.ip().to_string(), bind.port().into());
    json!({"name": name, "address": address, "filter_chains": [{"filters": [filter]}]})
}

fn cluster(name: &str, address: &Json) -> Json {
    let endpoints = json!([{"lb_endpoints": [{"endpoint": {"address": address}}]}]);
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": "1s",
        "load_assignment": {"cluster_name": name, "endpoints": endpoints},
    })
}

/// Any part of the name of a metric.
const PART: &str = "[^.]+";

/// Returns the pattern that takes one part out of the name of a metric. Envoy removes what the first group matches from the name;
/// the second group is the value of the tag.
fn tag_pattern(before: &str, optional: &str, parts: &[&str], at: usize) -> String {
    let part = |(position, part): (usize, &&str)| if position == at { format!("({part})") } else { (*part).to_owned() };
    let parts: Vec<String> = parts.iter().enumerate().map(part).collect();
    format!("^{before}[.]({optional}{}[.])", parts.join("[.]"))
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
            agent: ("127.0.0.1".to_owned(), 8502),
            agent_ca: None,
            agent_trust_domain: None,
            ready: None,
            admin: ([127, 0, 0, 1], 19_000).into(),
            admin_access_log: "/dev/null".to_owned(),
            token: "secret".to_owned(),
            config,
        }
    }

    #[test]
    fn envoy_learns_who_it_is_and_where_its_agent_is() {
        let document = bootstrap(json!({})).document().unwrap();
        assert_eq!(document["node"]["id"], "web-sidecar-proxy");
        assert_eq!(document["node"]["cluster"], "web");
        let service = &document["dynamic_resources"]["ads_config"]["grpc_services"][0];
        assert_eq!(service["initial_metadata"][0], json!({"key": "x-consul-token", "value": "secret"}));
        let agent = &document["static_resources"]["clusters"][0];
        assert_eq!((&agent["name"], &agent["type"]), (&json!("local_agent"), &json!("STATIC")));
        assert!(document.get("stats_sinks").is_none());
    }

    #[test]
    fn settings_of_the_proxy_add_metrics_and_static_parts() {
        let document = bootstrap(json!({
            "envoy_prometheus_bind_addr": "0.0.0.0:9102",
            "envoy_dogstatsd_url": "udp://127.0.0.1:8125",
            "envoy_extra_static_clusters_json": r#"{"name": "a"}, {"name": "b"}"#,
        }));
        let document = document.document().unwrap();
        let names = |list: &Json| -> Vec<String> {
            list.as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect()
        };
        assert_eq!(names(&document["static_resources"]["clusters"]), ["local_agent", "self_admin", "a", "b"]);
        assert_eq!(names(&document["static_resources"]["listeners"]), ["envoy_prometheus_bind_addr"]);
        assert_eq!(names(&document["stats_sinks"]), ["envoy.stat_sinks.dog_statsd"]);
    }

    #[test]
    fn mistakes_name_the_setting() {
        for (setting, value) in [
            ("envoy_prometheus_bind_addr", "9102"),
            ("envoy_statsd_url", "tcp://x"),
            ("envoy_tracing_json", "{"),
            ("envoy_bootstrap_json_tpl", "{{ .X }}"),
        ] {
            let error = bootstrap(json!({ setting: value })).document().unwrap_err();
            assert_eq!(error.setting, setting);
        }
    }
}
