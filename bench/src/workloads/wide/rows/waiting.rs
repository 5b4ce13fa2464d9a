//! Rows in which clients affect each other: writes while others wait for something else, reads
//! while ACL objects change, and xDS.

use super::acl::TOKEN;
use super::discovery::REGISTER;
use super::mesh::{ENTRY, INTENTION};
use super::store::{KEY, SESSION};
use crate::workloads::wide::operation::Audience::{Proxies, Watchers};
use crate::workloads::wide::operation::{Action, Operation, Record, dns, http};

const NEW_TOKENS: &str = "while tokens are created";
/// The management token sends these writes, so that they do not resolve the reader's token again.
const OTHER_TOKEN: &str = "PUT /v1/acl/token?token={root} {}";
const OTHER_POLICY: &str = r#"PUT /v1/acl/policy?token={root} {"Name": "p-{n}"}"#;
const UPSTREAM: &str = r#"PUT /v1/catalog/register {"Node": "busy", "Address": "10.9.0.1", "Service": {"Kind": "connect-proxy", "Service": "busy-proxy", "Port": {port}, "Proxy": {"DestinationServiceName": "busy"}}}"#;

pub const ROWS: &[Operation] = &[
    http("GET /v1/kv/{key}", "{key}").after(&[OTHER_TOKEN]).note(NEW_TOKENS),
    http("GET /v1/health/service/svc-1", "svc-1").after(&[OTHER_TOKEN]).note(NEW_TOKENS),
    dns("svc-1.service.consul", Record::A, "").after(&[OTHER_TOKEN]).note(NEW_TOKENS),
    http("GET /v1/kv/{key}", "{key}").after(&[OTHER_POLICY]).note("while policies are created"),
    http(KEY, "true").among(Watchers("/v1/kv/{key}")),
    http(KEY, "true").among(Watchers("/v1/kv/{folder}?recurse")),
    http(TOKEN, "SecretID").among(Watchers("/v1/kv/{key}")),
    http(TOKEN, "SecretID").among(Watchers("/v1/acl/token/{accessor}")),
    http(SESSION, "ID").among(Watchers("/v1/session/node/node-{few}")),
    http(REGISTER, "true").among(Watchers("/v1/health/service/{service}")),
    http(REGISTER, "true").among(Watchers("/v1/health/connect/svc-{few}")),
    http(REGISTER, "true").among(Watchers("/v1/health/checks/{service}")),
    http(REGISTER, "true").among(Watchers("/v1/health/node/{node}")),
    http(REGISTER, "true").among(Watchers("/v1/health/state/critical")),
    http(REGISTER, "true").among(Watchers("/v1/catalog/service/{service}")),
    http(REGISTER, "true").among(Watchers("/v1/catalog/node/{node}")),
    http(ENTRY, "true").among(Watchers("/v1/config/service-defaults/svc-{few}")),
    http(ENTRY, "true").among(Watchers("/v1/discovery-chain/svc-{few}")),
    http(INTENTION, "true")
        .among(Watchers("/v1/connect/intentions/match?by=destination&name=svc-{few}")),
    Operation::new(Action::Proxy, ""),
    http("GET /v1/agent/connect/proxy/{proxy}", "busy").among(Proxies).added(),
    http(INTENTION, "true").among(Proxies),
    http(ENTRY, "true").among(Proxies),
    http(UPSTREAM, "true").among(Proxies).note("their upstream"),
];
