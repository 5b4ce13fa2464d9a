//! The gRPC port of the agent that Envoy connects to, and whether it has TLS.

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use xds::bootstrap::AgentAddress;

/// Default port for the configuration of proxies.
const GRPC_PORT: u16 = 8502;

/// `xDS` of `/v1/agent/self`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Reported {
    ports: Option<ReportedPorts>,
}

/// Ports of the agent; -1 for a closed one.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ReportedPorts {
    plaintext: i64,
    #[serde(rename = "TLS")]
    tls: i64,
}

/// gRPC ports of the agent, from the flags or from the agent.
pub(super) struct GrpcPorts<'a> {
    /// `-grpc-addr`.
    pub given: Option<&'a str>,
    /// Address of the HTTP API.
    pub http: &'a str,
    /// CA certificates are given for gRPC.
    pub has_ca: bool,
    /// Ports that the agent reports; none if the token may not read them.
    pub reported: &'a Reported,
}

impl GrpcPorts<'_> {
    /// Returns the address, and whether it has TLS. The scheme decides; without one, CA
    /// certificates mean TLS except on the plain port.
    pub(super) fn choose(&self) -> Result<(AgentAddress, bool)> {
        let open = |port: i64| u16::try_from(port).ok().filter(|port| *port > 0);
        let ports = self.reported.ports;
        let plain = ports.map_or(Some(GRPC_PORT), |it| open(it.plaintext));
        let Some(given) = self.given else {
            let (port, has_tls) = match (plain, ports.and_then(|it| open(it.tls))) {
                (Some(_), Some(port)) if self.has_ca => (port, true),
                (Some(port), _) => (port, false),
                (None, Some(port)) => (port, true),
                (None, None) => {
                    bail!(
                        "the agent serves no proxies: set ports.grpc = {GRPC_PORT} in its configuration, or pass its Unix socket as -grpc-addr"
                    );
                }
            };
            let http = self.http.rsplit("://").next().and_then(|address| address.rsplit_once(':'));
            return Ok((tcp(http.map_or("", |(host, _)| host), port), has_tls));
        };
        let (scheme, rest) = given.split_once("://").unwrap_or(("", given));
        if scheme == "unix" {
            return Ok((AgentAddress::Socket(rest.to_owned()), self.has_ca));
        }
        let address =
            rest.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = address
            .with_context(|| format!("-grpc-addr {given:?} is not of the form host:port"))?;
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "https" => true,
            "http" => false,
            "" => self.has_ca && plain != Some(port),
            _ => {
                bail!("-grpc-addr {given:?} has an unknown scheme; use http, https or unix");
            }
        };
        Ok((tcp(host, port), has_tls))
    }
}

fn tcp(host: &str, port: u16) -> AgentAddress {
    let host = if host.is_empty() || host == "localhost" { "127.0.0.1" } else { host };
    AgentAddress::Tcp(host.trim_matches(['[', ']']).to_owned(), port)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_scheme_or_the_agent_decides_about_tls() {
        let both = json!({"Port": 8503, "Ports": {"Plaintext": 8502, "TLS": 8503}});
        let unknown = json!({});
        let none = json!({"Port": -1, "Ports": {"Plaintext": -1, "TLS": -1}});
        let choose = |given, has_ca, reported| {
            let reported = &model::protection::decode(reported).unwrap();
            GrpcPorts { given, http: "https://[::1]:8501", has_ca, reported }
                .choose()
                .map_err(|error| error.to_string())
        };
        assert_eq!(choose(None, false, &both), Ok((tcp("::1", 8502), false)));
        assert_eq!(choose(None, true, &both), Ok((tcp("::1", 8503), true)));
        assert_eq!(choose(None, true, &unknown), Ok((tcp("::1", 8502), false)));
        assert_eq!(choose(Some("a:8502"), true, &unknown), Ok((tcp("a", 8502), false)));
        assert_eq!(choose(Some("a:8503"), true, &unknown), Ok((tcp("a", 8503), true)));
        assert_eq!(choose(Some("https://a:8502"), false, &both), Ok((tcp("a", 8502), true)));
        assert_eq!(
            choose(Some("http://localhost:9"), true, &none),
            Ok((tcp("127.0.0.1", 9), false))
        );
        assert_eq!(
            choose(Some("unix://a/b"), false, &none),
            Ok((AgentAddress::Socket("a/b".to_owned()), false))
        );
        assert!(choose(None, false, &none).unwrap_err().contains("ports.grpc"));
        assert!(choose(Some("x"), false, &none).unwrap_err().contains("host:port"));
    }
}
