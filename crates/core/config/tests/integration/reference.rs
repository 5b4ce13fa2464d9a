//! Checks that `docs/reference/configuration.md` matches the schema. `UPDATE=1` rewrites it.

use std::fmt::Write as _;

use config::PROVIDERS;
use config::schema::{
    CHECK, Field, FieldKind, HEADER, Kind, RENAMED, SERVICE, Setting, Support, WATCH, settings,
};

const HEAD: &str = "<!-- Generated from the schema by `UPDATE=1 cargo test -p config reference`. Do not edit. -->

# Configuration

The agent reads configuration in this order:

1. the files and directories in `-config-file` and `-config-dir`; in a directory, the `.hcl` and `.json` files sorted by name
2. its flags
3. the fragments in `-hcl`

Later values replace earlier ones; lists are appended and maps are merged. `consul validate` checks files without starting an
agent. All errors are reported at once, with file and line.

`consul reload` or SIGHUP reads the configuration again. Changes to settings with *yes* in the column *reload* apply immediately; the
agent logs the others, which need a restart.

Durations look like `300ms`, `10s` or `1h30m`. Addresses can be templates, for example `{{ GetPrivateIP }}`,
`{{ GetInterfaceIP \"eth0\" }}` or a pipeline such as
`{{ GetAllInterfaces | include \"network\" \"10.0.0.0/8\" | sort \"address\" | limit 1 | attr \"address\" }}`. `range`, `with` and `if`
blocks work as in Consul.
";

const CLOUDS: &str = "
## Joining through a cloud provider

An entry of `retry_join` can be a cloud provider instead of an address, for example `provider=aws tag_key=role tag_value=consul`. The
arguments and their defaults are the same as in Consul. Missing credentials are read from the environment, files and instance metadata
that the provider's own tools use. `endpoint` replaces the URL of the provider's API.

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
    page.push_str(
        "\n## Settings\n\n| key | type | default | flag | reload | description |\n|---|---|---|---|---|---|\n",
    );
    let mut working: Vec<&Setting> =
        settings().filter(|setting| setting.support == Support::Works).collect();
    working.sort_by_key(|setting| (setting.key.contains('.'), setting.key));
    for setting in working {
        let _ = writeln!(
            page,
            "| {} | {} | {} | {} | {} | {} |",
            names(setting),
            kind(setting.kind),
            default(setting),
            if setting.flag.is_empty() { String::new() } else { format!("`-{}`", setting.flag) },
            if setting.reloadable { "yes" } else { "" },
            cell(setting.doc),
        );
    }
    for (title, about, fields) in [
        ("Services", "Fields of `service` and `services`.", &SERVICE[..]),
        ("Checks", "Fields of `check` and `checks`, both of services and of the node.", &CHECK[..]),
        ("Watches", "Fields of `watches`.", &WATCH[..]),
        ("Headers", "Fields of `ui_config.metrics_proxy.add_headers`.", &HEADER[..]),
    ] {
        let _ = write!(
            page,
            "\n## {title}\n\n{about} A dot separates a block from its fields.\n\n| field | type |\n|---|---|\n"
        );
        rows(&mut page, "", fields, 0);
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

/// Recursive blocks, such as the sidecar of a service, are listed once.
fn rows(page: &mut String, path: &str, fields: &[Field], depth: usize) {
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
            FieldKind::NoEffect(reason) => {
                let _ = writeln!(page, "| `{name}` | no effect: {} |", cell(reason));
                continue;
            }
        };
        let _ = writeln!(page, "| `{name}` | {kind} |");
        let is_known =
            name.ends_with("sidecar_service") || matches!(field.name, "check" | "checks");
        if let Some((fields, between)) = below.filter(|_| depth < 4 && !is_known) {
            rows(page, &format!("{name}{between}"), fields, depth + 1);
        }
    }
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}
