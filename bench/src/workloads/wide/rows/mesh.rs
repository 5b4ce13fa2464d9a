//! Rows for config entries, intentions, certificates and peerings.

use crate::workloads::wide::operation::{Operation, http};

pub const ENTRY: &str =
    r#"PUT /v1/config {"Kind": "service-defaults", "Name": "other", "Meta": {"n": "{n}"}}"#;
pub const INTENTION: &str =
    r#"PUT /v1/connect/intentions/exact?source=web&destination=other {"Action": "{action}"}"#;
const WITH_ID: &str = r#"POST /v1/connect/intentions {"SourceName": "web", "DestinationName": "to-{n}", "Action": "allow"}"#;
pub const PEERING: &str = r#"POST /v1/peering/token {"PeerName": "peer-{n}"}"#;
pub const NEW_PEER: &str = "needs a new cluster for each sample";

pub const ROWS: &[Operation] = &[
    http("GET /v1/config/service-defaults", "svc-1").after(&[ENTRY]),
    http("GET /v1/config/service-defaults/svc-{few}", "svc-{few}").after(&[ENTRY]),
    http("GET /v1/discovery-chain/svc-{few}", "svc-{few}").after(&[ENTRY]),
    http(r#"POST /v1/discovery-chain/svc-{few} {"OverrideProtocol": "http"}"#, "http").after(&[ENTRY]),
    http(ENTRY, "true"),
    http(r#"PUT /v1/config {"Kind": "service-resolver", "Name": "other", "ConnectTimeout": "{n}s"}"#, "true").note("a resolver"),
    http("DELETE /v1/config/service-defaults/other", "").after(&[ENTRY]),
    http("GET /v1/connect/intentions", "svc-1").after(&[INTENTION]),
    http("GET /v1/connect/intentions/match?by=destination&name=svc-{few}", "web").after(&[INTENTION]),
    http("GET /v1/connect/intentions/match?by=source&name=nobody-{n}", "nobody").after(&[INTENTION]),
    http("GET /v1/connect/intentions/check?source=web&destination=svc-{few}", "true").after(&[INTENTION]),
    http("GET /v1/connect/intentions/exact?source=web&destination=svc-{few}", "allow").after(&[INTENTION]),
    http(
        r#"POST /v1/agent/connect/authorize {"Target": "svc-{few}", "ClientCertURI": "spiffe://example.consul/ns/default/dc/dc1/svc/web"}"#,
        "true",
    )
    .after(&[INTENTION]),
    http("GET /v1/agent/connect/call?source=svc-1&destination=svc-{few}", "svc-{few}").added(),
    http(INTENTION, "true"),
    http("DELETE /v1/connect/intentions/exact?source=web&destination=other", "true").after(&[INTENTION]),
    http(WITH_ID, "ID"),
    http("GET /v1/connect/intentions/{id}", "to-{n}").after(&[WITH_ID]),
    http(r#"PUT /v1/connect/intentions/{id} {"SourceName": "web", "DestinationName": "to-{n}", "Action": "deny"}"#, "").after(&[WITH_ID]),
    http("DELETE /v1/connect/intentions/{id}", "true").after(&[WITH_ID]),
    http("GET /v1/connect/ca/roots", "CERTIFICATE"),
    http("GET /v1/agent/connect/ca/roots", "CERTIFICATE"),
    http("GET /v1/agent/connect/ca/leaf/leaf-{n}", "CERTIFICATE"),
    http("GET /v1/connect/ca/configuration", "consul"),
    http(r#"PUT /v1/connect/ca/configuration {"Provider": "consul", "Config": {"LeafCertTTL": "72h"}}"#, ""),
    http("GET /v1/agent/connect/proxies", "").added(),
    http("GET /v1/internal/service-routing", "svc-1").after(&[ENTRY]).added(),
    http("GET /v1/internal/service-virtual-ips", "svc-1").added(),
    http(r#"PUT /v1/internal/service-virtual-ip {"Service": "svc-{few}", "ManualVIPs": ["10.96.0.7"]}"#, "true"),
    http("GET /v1/peerings", "far"),
    http("GET /v1/peering/far", "ACTIVE"),
    http("GET /v1/internal/peering-link/far", "").added(),
    http("GET /v1/exported-services", "six").added(),
    http("GET /v1/imported-services", "db").added(),
    http(PEERING, "PeeringToken"),
    http("DELETE /v1/peering/peer-{n}", "").after(&[PEERING]),
    http("POST /v1/peering/establish", "").untimed(NEW_PEER),
];
