//! Health checks in the catalog.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::agentless::{HttpRequest, NetworkProbe, ProbeKind};
use crate::field::{is_default, keywords, null_as_default, shared_default};
use crate::{CheckId, Keyword as _, Nanos, NodeName, Open, ServiceId, ServiceName, Sparse};

/// ID of the check that mirrors a node's status in the gossip pool.
pub const SERF_CHECK_ID: &str = "serfHealth";
/// Name of the check [`SERF_CHECK_ID`].
pub const SERF_CHECK_NAME: &str = "Serf Health Status";

keywords! {
    /// Status reported by a check. The catalog itself accepts any text, as in Consul.
    Status {
        /// The service or node is healthy.
        Passing = "passing",
        /// The service is usable, but needs attention.
        Warning = "warning",
        /// The service or node is not usable.
        Critical = "critical",
    }
}

/// Error for an unknown check status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown check status {0:?}; use passing, warning or critical")]
pub struct UnknownStatus(pub String);

impl FromStr for Status {
    type Err = UnknownStatus;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .iter()
            .copied()
            .find(|status| status.as_str() == text)
            .ok_or_else(|| UnknownStatus(text.to_owned()))
    }
}

/// Definition of a check in the catalog. With `external_checks`, the servers run the network
/// checks of external nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckDefinition {
    /// Interval between runs.
    #[serde(skip_serializing_if = "is_default", serialize_with = "Nanos::as_text")]
    pub interval: Nanos,
    /// Maximum size of the output, in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub output_max_size: u64,
    /// Timeout of one run.
    #[serde(skip_serializing_if = "is_default", serialize_with = "Nanos::as_text")]
    pub timeout: Nanos,
    /// Time in critical state after which the service is deregistered.
    #[serde(skip_serializing_if = "is_default", serialize_with = "Nanos::as_text")]
    pub deregister_critical_service_after: Nanos,
    /// URL of an HTTP check.
    #[serde(rename = "HTTP", skip_serializing_if = "is_default")]
    pub http: String,
    /// Expected server name in the certificate.
    #[serde(rename = "TLSServerName", skip_serializing_if = "is_default")]
    pub tls_server_name: String,
    /// Do not verify certificates.
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "is_default")]
    pub tls_skip_verify: bool,
    /// Headers to send.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub header: BTreeMap<String, Vec<String>>,
    /// HTTP method.
    #[serde(skip_serializing_if = "is_default")]
    pub method: String,
    /// Body to send.
    #[serde(skip_serializing_if = "is_default")]
    pub body: String,
    /// Treat a redirect as the result.
    #[serde(skip_serializing_if = "is_default")]
    pub disable_redirects: bool,
    /// `host:port` of a TCP check.
    #[serde(rename = "TCP", skip_serializing_if = "is_default")]
    pub tcp: String,
    /// Use TLS for the TCP check.
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "is_default")]
    pub tcp_use_tls: bool,
    /// `host:port` of a UDP check.
    #[serde(rename = "UDP", skip_serializing_if = "is_default")]
    pub udp: String,
    /// Command and arguments of a script check.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_default")]
    pub script_args: Vec<String>,
    /// Docker container in which the script runs.
    #[serde(rename = "DockerContainerID", skip_serializing_if = "is_default")]
    pub docker_container_id: String,
    /// Shell in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub shell: String,
    /// `host:port/service` of a gRPC check.
    #[serde(rename = "GRPC", skip_serializing_if = "is_default")]
    pub grpc: String,
    /// Use TLS for the gRPC check.
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "is_default")]
    pub grpc_use_tls: bool,
    /// `host:port` of an HTTP/2 check.
    #[serde(rename = "H2PING", skip_serializing_if = "is_default")]
    pub h2ping: String,
    /// Use TLS for the HTTP/2 check.
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "is_default")]
    pub h2ping_use_tls: bool,
    /// Name of an operating system service.
    #[serde(rename = "OSService", skip_serializing_if = "is_default")]
    pub os_service: String,
    /// Name of the session whose existence the check mirrors.
    #[serde(skip_serializing_if = "is_default")]
    pub session_name: String,
    /// Node whose health an alias check mirrors.
    #[serde(skip_serializing_if = "is_default")]
    pub alias_node: String,
    /// Service instance whose health an alias check mirrors.
    #[serde(skip_serializing_if = "is_default")]
    pub alias_service: String,
    /// Time after which a check without an update becomes critical.
    #[serde(rename = "TTL", skip_serializing_if = "is_default")]
    pub ttl: Nanos,
}

shared_default!(CheckDefinition);

impl CheckDefinition {
    /// Returns the probe of a network check. If several targets are given, the order of agents
    /// applies.
    #[must_use]
    pub fn network_probe(&self) -> Option<NetworkProbe> {
        let request = || HttpRequest {
            method: if self.method.is_empty() { "GET" } else { &self.method }.to_owned(),
            header: self.header.clone(),
            body: self.body.clone(),
            follows_redirects: !self.disable_redirects,
        };
        let (kind, target, uses_tls) = if !self.grpc.is_empty() {
            (ProbeKind::Grpc, &self.grpc, self.grpc_use_tls)
        } else if !self.http.is_empty() {
            (ProbeKind::Http(request()), &self.http, false)
        } else if !self.h2ping.is_empty() {
            (ProbeKind::H2Ping, &self.h2ping, self.h2ping_use_tls)
        } else if !self.tcp.is_empty() {
            (ProbeKind::Tcp, &self.tcp, self.tcp_use_tls)
        } else if !self.udp.is_empty() {
            (ProbeKind::Udp, &self.udp, false)
        } else {
            return None;
        };
        Some(NetworkProbe {
            kind,
            target: target.clone(),
            uses_tls,
            server_name: self.tls_server_name.clone(),
            skips_verification: self.tls_skip_verify,
            counts: crate::agentless::Counts::default(),
        })
    }

    /// Returns the type of the check; empty if the definition describes none.
    fn kind(&self) -> &'static str {
        let runs = self.interval.0 != 0;
        let has = |target: &str| runs && !target.is_empty();
        let has_script = runs && !self.script_args.is_empty();
        let kinds = [
            ("grpc", has(&self.grpc)),
            ("http", has(&self.http)),
            ("ttl", self.ttl.0 != 0),
            ("tcp", has(&self.tcp)),
            ("udp", has(&self.udp)),
            ("h2ping", has(&self.h2ping)),
            ("os_service", has(&self.os_service)),
            ("alias", !self.alias_node.is_empty() || !self.alias_service.is_empty()),
            ("docker", has_script && has(&self.docker_container_id)),
            ("script", has_script),
        ];
        kinds.into_iter().find(|(_, applies)| *applies).map_or("", |(kind, _)| kind)
    }
}

/// Health check, in the format of `/v1/health/node/:node`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthCheck {
    /// Node that the check belongs to.
    pub node: NodeName,
    /// Check ID, unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: CheckId,
    /// Human-readable name.
    pub name: String,
    /// `passing`, `warning` or `critical`. Any other text is stored, and counts as neither passing
    /// nor critical.
    pub status: Open<Status>,
    /// Human-readable description from the definition.
    pub notes: String,
    /// Output of the last run.
    pub output: String,
    /// Service instance of the check; empty for node checks.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// Name of the service.
    pub service_name: ServiceName,
    /// Tags of the service. `null` is read as an empty list.
    #[serde(deserialize_with = "null_as_default")]
    pub service_tags: Vec<String>,
    /// Type such as `ttl` or `http`; empty if unknown.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Interval between runs, such as `10s`; absent if the check has none.
    pub interval: String,
    /// Timeout of one run; absent if the check has the default.
    pub timeout: String,
    /// Port of the proxy listener that exposes the service for an HTTP or gRPC check; 0 for none.
    pub exposed_port: i64,
    /// Configuration of the check.
    pub definition: Sparse<CheckDefinition>,
    /// Name of the peering from which the check was imported; empty for local checks.
    pub peer_name: String,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Probe of a shared check. It is only encoded as a part of a
    /// [`crate::agentless::ProbedCheck`].
    #[serde(skip)]
    pub probe: Option<Arc<NetworkProbe>>,
}

impl Serialize for HealthCheck {
    /// JSON always contains the exposed port. The binary format omits 0.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let shows_port = serializer.is_human_readable() || self.exposed_port != 0;
        let optional = [&self.interval, &self.timeout, &self.peer_name];
        let fields =
            13 + usize::from(shows_port) + optional.iter().filter(|it| !it.is_empty()).count();
        let mut check = serializer.serialize_struct("HealthCheck", fields)?;
        check.serialize_field("Node", &self.node)?;
        check.serialize_field("CheckID", &self.check_id)?;
        check.serialize_field("Name", &self.name)?;
        check.serialize_field("Status", &self.status)?;
        check.serialize_field("Notes", &self.notes)?;
        check.serialize_field("Output", &self.output)?;
        check.serialize_field("ServiceID", &self.service_id)?;
        check.serialize_field("ServiceName", &self.service_name)?;
        check.serialize_field("ServiceTags", &self.service_tags)?;
        check.serialize_field("Type", &self.kind)?;
        for (name, value) in [("Interval", &self.interval), ("Timeout", &self.timeout)] {
            if !value.is_empty() {
                check.serialize_field(name, value)?;
            }
        }
        if shows_port {
            check.serialize_field("ExposedPort", &self.exposed_port)?;
        }
        check.serialize_field("Definition", &self.definition)?;
        if !self.peer_name.is_empty() {
            check.serialize_field("PeerName", &self.peer_name)?;
        }
        check.serialize_field("CreateIndex", &self.create_index)?;
        check.serialize_field("ModifyIndex", &self.modify_index)?;
        check.end()
    }
}

impl HealthCheck {
    /// Completes a check that a client sent to the catalog, and removes what only peerings may set.
    pub fn accept_from_client(&mut self) {
        if self.kind.is_empty() {
            self.definition.kind().clone_into(&mut self.kind);
        }
        self.peer_name.clear();
    }

    /// Returns the check without the parts of its definition that can be secrets: the credentials
    /// and the query of the URL, the values of headers, the body, and the arguments of a script.
    /// Returns `None` if it has no such part.
    #[must_use]
    pub fn without_secrets(&self) -> Option<Self> {
        const HIDDEN: &str = "<hidden>";
        let CheckDefinition { http, header, body, script_args, .. } = &*self.definition;
        if http.is_empty() && header.is_empty() && body.is_empty() && script_args.is_empty() {
            return None;
        }
        let mut shown = CheckDefinition::clone(&self.definition);
        shown.http = crate::shown_url(http, HIDDEN);
        let values = shown.header.values_mut().flatten().chain([&mut shown.body]);
        for text in values.chain(&mut shown.script_args).filter(|it| !it.is_empty()) {
            HIDDEN.clone_into(text);
        }
        if let Some(line) = script_args.first() {
            crate::program_of(line).clone_into(&mut shown.script_args[0]);
        }
        (shown != *self.definition).then(|| Self { definition: shown.into(), ..self.clone() })
    }

    /// Returns whether the status is worse than the status of another check. An unknown status is
    /// between passing and critical, like a warning.
    #[must_use]
    pub fn is_worse_than(&self, other: &Self) -> bool {
        let rank = |check: &Self| (check.is_critical(), !check.is_passing());
        rank(self) > rank(other)
    }

    /// Sets the fields that show the interval and the timeout.
    pub fn show_timing(&mut self, interval: Nanos, timeout: Nanos) {
        self.interval = interval.given().unwrap_or_default();
        self.timeout = timeout.given().unwrap_or_default();
    }

    /// Returns whether the check is critical, which excludes the instance from all results.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.status == Status::Critical
    }

    /// Returns whether the check is passing.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.status == Status::Passing
    }

    /// Returns whether both are equal except for their indexes.
    #[must_use]
    pub fn is_same_definition(&self, other: &Self) -> bool {
        let with_indexes = Self {
            create_index: other.create_index,
            modify_index: other.modify_index,
            ..self.clone()
        };
        with_indexes == *other
    }
}
