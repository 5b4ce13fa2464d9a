//! Rows for keys, transactions, sessions, prepared queries and events.

use crate::workloads::wide::data::CHANGE;
use crate::workloads::wide::operation::{Operation, http};

pub const KEY: &str = "PUT /v1/kv/new/{n} value";
pub const SESSION: &str =
    r#"PUT /v1/session/create {"Name": "s-{n}", "TTL": "1h", "Node": "busy", "NodeChecks": []}"#;
pub const QUERY: &str = r#"POST /v1/query {"Name": "q-{n}", "Service": {"Service": "{service}"}}"#;
pub const KEY_HISTORY: &str =
    "needs the history of keys, which would change the cost of all writes";
const EVENT: &str = "PUT /v1/event/fire/deploy {n}";

pub const ROWS: &[Operation] = &[
    http("GET /v1/kv/{key}", "{key}"),
    http("GET /v1/kv/{key}?raw&stale", "value"),
    http("GET /v1/kv/{key}?consistent", "{key}"),
    http("GET /v1/kv/{folder}?recurse", "{key}"),
    http("GET /v1/kv/{folder}?keys", "{key}"),
    http("GET /v1/kv/?keys&separator=/", "app/"),
    http("GET /v1/kv/app/?keys&separator=/", "app/1/"),
    http("GET /v1/kv/app/?keys", "app/1/1"),
    http("GET /v1/kv/app/?recurse", "app/1/1"),
    http("GET /v1/kv/app/?recurse&limit=100", "app/0/0").added(),
    http("GET /v1/kv/app/?keys&limit=100", "app/0/0").added(),
    http("GET /v1/kv/{key}?history", "").untimed(KEY_HISTORY),
    http(r#"PUT /v1/txn [{"KV": {"Verb": "get", "Key": "{key}"}}]"#, "{key}").note("a read"),
    http(CHANGE, "app/busy").note("four writes"),
    http("PUT /v1/kv/{key} value {n}", "true"),
    http("PUT /v1/kv/new/{n}?cas=0 value", "true"),
    http("PUT /v1/kv/lock/{n}?acquire={id}", "true").after(&[SESSION]),
    http("DELETE /v1/kv/new/{n}", "true").after(&[KEY]),
    http("DELETE /v1/kv/tree/?recurse", "true").after(&["PUT /v1/kv/tree/{n} value"]),
    http("GET /v1/session/list", "node-1").after(&[SESSION]),
    http("GET /v1/session/node/node-{few}", "node-{few}"),
    http("GET /v1/session/info/{id}", "s-{n}").after(&[SESSION]),
    http(SESSION, "ID"),
    http("PUT /v1/session/renew/{id}", "s-{n}").after(&[SESSION]),
    http("PUT /v1/session/destroy/{id}", "true").after(&[SESSION]),
    http("GET /v1/query", "query-1").after(&[QUERY]),
    http("GET /v1/query/{id}", "q-{n}").after(&[QUERY]),
    http("GET /v1/query/query-{few}/execute", "svc-{few}"),
    http("GET /v1/query/query-{few}/explain", "svc-{few}"),
    http(QUERY, "ID"),
    http(r#"PUT /v1/query/{id} {"Name": "q-{n}", "Service": {"Service": "busy"}}"#, "")
        .after(&[QUERY]),
    http("DELETE /v1/query/{id}", "").after(&[QUERY]),
    http(EVENT, "deploy"),
    http("GET /v1/event/list", "deploy").after(&[EVENT]),
];
