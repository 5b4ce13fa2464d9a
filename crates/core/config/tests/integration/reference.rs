//! Checks that `docs/reference/configuration.md` matches the schema. `UPDATE=1` rewrites it.

use std::fmt::Write as _;

use config::PROVIDERS;
use config::schema::{
    CHECK, Field, FieldKind, HEADER, Kind, RENAMED, SERVICE, Setting, Support, WATCH, settings,
};
use serde_json::{Value, json};

const HEAD: &str = "<!-- Generated from the schema by `UPDATE=1 cargo test -p config reference`. Do not edit. -->

# Configuration

The agent reads configuration in this order:

1. the files and directories in `-config-file` and `-config-dir`; in a directory, the `.hcl` and `.json` files sorted by name
2. its flags
3. the fragments in `-hcl`

Later values replace earlier ones; lists are appended and maps are merged. `consul validate` checks files without starting an
agent. All errors are reported at once, with file and line.

Within one file, a second value for a setting is an error. Files are UTF-8, or UTF-16 with a byte order mark, and can have any
line ends.

`consul reload` or SIGHUP reads the configuration again. Changes to settings with *yes* in the column *reload* apply immediately.
The others need a restart, and `consul reload` and the agent's log name them. If one of them has *fails* in that column, it protects
access, and `consul reload` exits with status 1 until you restart the agent or revert the change.

Durations look like `300ms`, `10s` or `1h30m`. Addresses can be templates, for example `{{ GetPrivateIP }}`,
`{{ GetInterfaceIP \"eth0\" }}` or a pipeline such as
`{{ GetAllInterfaces | include \"network\" \"10.0.0.0/8\" | sort \"address\" | limit 1 | attr \"address\" }}`. `range`, `with` and `if`
blocks work as in Consul.
";

/// Sections of the settings: title, prefixes of their keys, and introduction. The first section has
/// all other keys.
const TOPICS: &[(&str, &str, &str)] = &[
    (
        "Agent",
        "",
        "Every agent needs a `data_dir`, except with `-dev`. An agent is a client unless you set `server`.",
    ),
    (
        "Addresses and ports",
        "addresses. advertise_ bind_ client_addr ports. serf_ translate_ unix_",
        "An agent has two kinds of addresses. Other agents reach it at `bind_addr`, or at `advertise_addr` if NAT is in between.\n\
      Applications reach its HTTP API and DNS at `client_addr`, which by default only accepts programs on the same machine.",
    ),
    (
        "Joining and gossip",
        "encrypt disable_keyring gossip_ leave_ reconnect_ rejoin_ retry_ skip_leave start_join",
        "An agent needs the address of one member in `retry_join`, and learns all others by gossip. The LAN pool has the agents of one datacenter,\n\
      and the WAN pool the servers of all datacenters. Longer intervals cause fewer false alarms on a slow network, but detect failures later.\n\
      An agent uses these addresses again when it has [lost its servers](../operations/recovery.md#client-agents-without-servers).",
    ),
    (
        "Servers",
        "autopilot. bootstrap kv_replication. migration. non_voting performance. raft_ read_replica recover_ session_",
        "A new cluster elects its first leader when `bootstrap_expect` servers have joined, usually three or five.\n\
      [Autopilot](../operations/recovery.md#autopilot) then adds and removes servers. Its settings here only apply to a new cluster.",
    ),
    (
        "Health checks",
        "check cluster_checks. discard_check enable_agent_tls enable_local_script enable_script external_checks. mass_failure restart_grace shared_services.",
        "These settings apply to all [checks](../guides/health.md) of an agent. The fields of a single check are [below](#checks).",
    ),
    (
        "DNS",
        "alt_domain dns_config. domain recursors",
        "By default, [DNS](../guides/dns.md) records have a TTL of 0, so that clients see a failure at once. A TTL of a few seconds reduces the load.",
    ),
    (
        "Access control",
        "acl",
        "Enabling [ACLs](../guides/acl.md) protects little until you also set `acl.default_policy` to `deny`. Use the same values for both on all agents.",
    ),
    (
        "TLS",
        "auto_config. auto_encrypt. ca_ cert_file key_file tls verify_",
        "`tls.defaults` applies to all ports. `tls.https` overrides it for the HTTP API, `tls.internal_rpc` for connections to servers, and `tls.grpc` for Envoy.\n\
      The keys outside of that block are older spellings. [TLS](../operations/tls.md) has complete examples.",
    ),
    (
        "Service mesh",
        "config_entries. connect. default_intention locality. peering.",
        "Most of the [mesh](../guides/mesh.md) is configured with [config entries](api/config.md), which the servers store for all agents.",
    ),
    (
        "HTTP API and web UI",
        "default_query discovery_ http_config. max_query ui_config.",
        "These settings only affect the requests that this agent receives.",
    ),
    (
        "Limits",
        "limits.",
        "Most [limits](limits.md) scale with the memory available to the agent. Behind a load balancer or NAT, many clients share one address, so raise the limit for connections.",
    ),
    (
        "Logs and telemetry",
        "audit. enable_debug enable_syslog log_ syslog_ telemetry.",
        "Prometheus gets no metrics until you set `telemetry.prometheus_retention_time`. See [Telemetry](../operations/telemetry.md).",
    ),
];

const SERVICES: &str = r#"
## Services

A `service` block registers an instance on this node. After you change or remove it, run `consul reload`.

```hcl
service {
  name = "web"
  port = 8080
  tags = ["v2"]
  check { http = "http://localhost:8080/health" interval = "10s" }
}
```
"#;

const CHECKS: &str = "
## Checks

A `check` inside a `service` block decides about that instance. A `check` at the top level without a `service_id` belongs to the node:
if it fails, all services of the node count as unhealthy. Set the fields of one [kind of check](../guides/health.md#kinds-of-checks).
";

const WATCHES: &str = "
## Watches

Each entry of `watches` follows a query, and [calls a handler](../guides/events.md#watches) with the result whenever it changes.
";

const HEADERS: &str = "
## Headers

Each entry of `ui_config.metrics_proxy.add_headers` is sent to Prometheus, for example for authentication.
";

const WATCH_FIELDS: &[(&str, &str)] = &[
    (
        "type",
        "Data to watch: `key`, `keyprefix`, `services`, `nodes`, `service`, `checks`, `event`, `connect_roots`, `connect_leaf` or `agent_service`.",
    ),
    ("key", "Key for the type `key`."),
    ("prefix", "Start of the keys for the type `keyprefix`."),
    ("service", "Name of the service for the types `service`, `checks` and `connect_leaf`."),
    ("service_id", "ID of a local instance for the type `agent_service`."),
    ("tag", "Tag, or list of tags, that the instances of a `service` must have."),
    ("passingonly", "Omits the instances of a `service` whose checks are not all passing."),
    ("state", "Status of the `checks` to watch, as an alternative to `service`."),
    ("name", "Name of the events for the type `event`; empty for all."),
    ("datacenter", "Datacenter to query; defaults to the datacenter of the agent."),
    ("token", "ACL token for the query."),
    ("stale", "Lets any server answer, so that the watch also works without a leader."),
    ("filter", "Expression that the rows of the result must match."),
    ("handler", "Older form of `args`: one line that a shell runs."),
    ("args", "Command and arguments of the handler, which gets the result as JSON on stdin."),
    ("handler_type", "`script`, the default, runs a program; `http` sends the result to a URL."),
    ("http_handler_config", "Request that a handler of the type `http` sends."),
];

/// Meanings of the fields that no schema describes.
const FILE_FIELDS: &[(&str, &str)] = &[
    ("token", "ACL token with which the agent writes the definition to the catalog."),
    ("http_handler_config.path", "URL that receives the result as JSON."),
    ("http_handler_config.method", "HTTP method; defaults to POST."),
    ("http_handler_config.timeout", "Time to wait for the response."),
    ("http_handler_config.header", "Headers to send, each with a list of values."),
    ("http_handler_config.tls_skip_verify", "Do not verify the certificate of the receiver."),
];

const CLOUDS: &str = "
## Joining through a cloud provider

An entry of `retry_join` can be a cloud provider instead of an address, for example `provider=aws tag_key=role tag_value=consul`. The
arguments and their defaults are the same as in Consul. Missing credentials are read from the environment, files and instance metadata
that the provider's own tools use. `endpoint` replaces the URL of the provider's API. A list that cannot be read to its end is an
error. Azure uses a client secret, a workload identity or a managed identity; client certificates and the login of its CLI are not
supported. For `srv`, write `service` and `proto` without their underscores; `proto` defaults to `tcp`.

| provider | arguments |
|---|---|
";

const FOREIGN: &str = "
## Settings without effect

The agent knows the settings of all Consul versions. *Accepted* settings are not needed in Concord. Settings with *no effect* cause a
warning on start. Those with *error* stop the start, because ignoring them would grant access.

| key | handling | reason |
|---|---|---|
";

const OLD: &str = "
## Old names

| old name | setting |
|---|---|
";

#[test]
fn the_page_of_settings_is_current() {
    let (path, page) = ("../../../docs/reference/configuration.md", page());
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).is_ok_and(|written| written == page),
        "docs/reference/configuration.md is stale; run `UPDATE=1 cargo test -p config reference`"
    );
}

fn page() -> String {
    let mut page = HEAD.to_owned();
    write_settings(&mut page);
    let api = std::fs::read_to_string("../../runtime/http-api/openapi.json").unwrap();
    let api: Value = serde_json::from_str(&api).unwrap();
    for (introduction, fields, schema) in [
        (SERVICES, &SERVICE[..], &api["components"]["schemas"]["ServiceSpec"]),
        (CHECKS, &CHECK[..], &api["components"]["schemas"]["CheckRegistration"]),
        (WATCHES, &WATCH[..], &described(WATCH_FIELDS)),
        (
            HEADERS,
            &HEADER[..],
            &described(&[("name", "Name of the header."), ("value", "Value of the header.")]),
        ),
    ] {
        let _ = write!(page, "{introduction}\n| field | type | meaning |\n|---|---|---|\n");
        rows(&mut page, "", fields, schema, &api);
    }
    page.push_str(CLOUDS);
    for (name, arguments) in PROVIDERS {
        let arguments: Vec<String> =
            arguments.iter().map(|argument| format!("`{argument}`")).collect();
        let _ = writeln!(page, "| `{name}` | {} |", arguments.join(", "));
    }
    page.push_str(FOREIGN);
    let mut foreign: Vec<&Setting> =
        settings().filter(|setting| setting.support != Support::Works).collect();
    foreign.sort_by_key(|setting| (setting.key.contains('.'), setting.key));
    for setting in foreign {
        let (treated, reason) = match setting.support {
            Support::Works => continue,
            Support::NoOp => ("accepted", setting.doc),
            Support::NoEffect(reason) => ("no effect", reason),
            Support::Refused(reason) => ("error", reason),
        };
        let _ = writeln!(page, "| {} | {treated} | {} |", names(setting), cell(reason));
    }
    page.push_str(OLD);
    for row in RENAMED {
        let _ = writeln!(page, "| `{}` | `{}` |", row.old, row.new);
    }
    page
}

fn write_settings(page: &mut String) {
    let mut working: Vec<&Setting> =
        settings().filter(|setting| setting.support == Support::Works).collect();
    working.sort_by_key(|setting| (setting.key.contains('.'), setting.key));
    let topic_of = |setting: &Setting| {
        let has =
            |prefixes: &str| prefixes.split_whitespace().any(|it| setting.key.starts_with(it));
        TOPICS.iter().position(|(_, prefixes, _)| has(prefixes)).unwrap_or(0)
    };
    page.push_str("\n## Settings\n\nA dot separates a block from its fields: `ports.http` is written as `ports { http = 8500 }`.\n");
    for (topic, (title, _, introduction)) in TOPICS.iter().enumerate() {
        let _ = write!(
            page,
            "\n### {title}\n\n{introduction}\n\n| key | type | default | flag | reload | description |\n|---|---|---|---|---|---|\n"
        );
        for setting in working.iter().filter(|setting| topic_of(setting) == topic) {
            let _ = writeln!(
                page,
                "| {} | {} | {} | {} | {} | {} |",
                names(setting),
                kind(setting.kind),
                default(setting),
                if setting.flag.is_empty() {
                    String::new()
                } else {
                    format!("`-{}`", setting.flag)
                },
                match (setting.reloadable, setting.protects_access) {
                    (true, _) => "yes",
                    (false, true) => "fails",
                    (false, false) => "",
                },
                cell(setting.doc),
            );
        }
    }
}

/// Returns a schema with these fields and descriptions.
fn described(fields: &[(&str, &str)]) -> Value {
    let fields = fields.iter().map(|(name, text)| (*name, json!({"description": text})));
    json!({"properties": fields.collect::<Value>()})
}

/// Returns the schema of the object in a field, which may be optional, a list or a map.
fn object_in<'a>(schema: &'a Value, api: &'a Value) -> &'a Value {
    if let Some(target) = schema["$ref"].as_str() {
        return api.pointer(target.trim_start_matches('#')).unwrap();
    }
    let inner =
        ["/anyOf/0", "/items", "/additionalProperties"].iter().find_map(|it| schema.pointer(it));
    inner.map_or(schema, |inner| object_in(inner, api))
}

fn names(setting: &Setting) -> String {
    match setting.alias {
        "" => format!("`{}`", setting.key),
        alias => format!("`{}` (also `{alias}`)", setting.key),
    }
}

fn default(setting: &Setting) -> String {
    match setting.default {
        "null" | "\"\"" | "[]" | "{}" => String::new(),
        other => format!("`{}`", other.trim_matches('"')),
    }
}

fn kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "bool",
        Kind::Int => "integer",
        Kind::Float => "number",
        Kind::Text => "string",
        Kind::Duration => "duration",
        Kind::TextList => "list of strings",
        Kind::TextMap => "map of strings",
        Kind::DurationMap => "map of durations",
        Kind::Definitions(_) => "blocks, see below",
        Kind::Any => "any",
    }
}

/// Writes the fields of a definition, with the meanings that they have in the OpenAPI description.
/// Recursive blocks, such as the sidecar of a service, are listed once.
fn rows(page: &mut String, path: &str, fields: &[Field], schema: &Value, api: &Value) {
    for field in fields {
        let name = format!("{path}{}", field.name);
        let (kind, below) = match field.kind {
            FieldKind::Tenancy => ("only `default`", None),
            FieldKind::Bool => ("bool", None),
            FieldKind::Int => ("integer", None),
            FieldKind::Weight => ("integer, 1 by default", None),
            FieldKind::Text => ("string", None),
            FieldKind::Duration => ("duration", None),
            FieldKind::TextList => ("list of strings", None),
            FieldKind::TextMap => ("map of strings", None),
            FieldKind::TextListMap => ("map of lists", None),
            FieldKind::One(fields) => ("block", Some((fields, "."))),
            FieldKind::Many(fields) => ("blocks", Some((fields, "[]."))),
            FieldKind::ByName(fields) => ("map of blocks", Some((fields, ".NAME."))),
            FieldKind::Free | FieldKind::Opaque => ("any", None),
            FieldKind::Shell => ("command line", None),
            FieldKind::Unsupported(fields) => {
                rows(page, &format!("{name}."), fields, &Value::Null, api);
                continue;
            }
            FieldKind::Refused(reason) => {
                let _ = writeln!(page, "| `{name}` | error | {} |", cell(reason));
                continue;
            }
            FieldKind::NoEffect(reason) => {
                let _ = writeln!(page, "| `{name}` | no effect | {} |", cell(reason));
                continue;
            }
        };
        let schema = &schema["properties"][field.json];
        let in_files = FILE_FIELDS.iter().find(|(known, _)| *known == name).map(|(_, text)| *text);
        let meaning = match field.kind {
            FieldKind::Tenancy => {
                Some("Accepted for files that were written for Consul Enterprise.")
            }
            FieldKind::Shell => Some("Older form of `args`: one line that a shell runs."),
            _ => schema["description"].as_str().or(in_files),
        };
        let meaning = meaning.unwrap_or_else(|| panic!("add the meaning of {name} to FILE_FIELDS"));
        let _ = writeln!(page, "| `{name}` | {kind} | {} |", cell(meaning));
        let is_known =
            name.ends_with("sidecar_service") || matches!(field.name, "check" | "checks");
        if let Some((fields, between)) = below.filter(|_| !is_known) {
            rows(page, &format!("{name}{between}"), fields, object_in(schema, api), api);
        }
    }
}

/// Escapes the text of a table cell. Markdown would hide a placeholder such as `<domain>` as HTML.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "\\<")
}
