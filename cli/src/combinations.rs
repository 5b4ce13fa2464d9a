//! Flags that only have an effect together with some others, or without them.
//!
//! If the command would do something else than the caller has asked for, it is refused. If only a
//! harmless flag is left unused, it runs with a warning, because Consul accepts such lines.

use anyhow::{Context as _, Result, bail};

use self::Condition::{Excludes, Needs};
use crate::command::{Command, DATACENTER, Report};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};

/// Condition under which a flag has an effect. Names are separated by spaces, and `type=oidc` is a
/// flag with that value.
#[derive(Clone, Copy)]
enum Condition {
    /// One of these flags is given.
    Needs(&'static str),
    /// None of these flags is given, except with the same value.
    Excludes(&'static str),
}

/// Commands, separated by commas; their flags; and the condition of each of those flags.
type Row = (&'static str, &'static str, Condition);

const BUCKET_FLAGS: &str = "aws-access-key-id aws-secret-access-key aws-s3-endpoint \
                            aws-s3-key-prefix aws-s3-region aws-s3-style";
const GATEWAY_FLAGS: &str = "address wan-address deregister-after-critical";

/// Combinations that are refused.
const REFUSED: &[Row] = &[
    (
        "acl auth-method create",
        "kubernetes-host kubernetes-ca-cert kubernetes-service-account-jwt",
        Needs("type=kubernetes"),
    ),
    ("acl policy delete, acl role delete", "name", Excludes("id")),
    (
        "acl token clone, acl token delete, acl token read, acl token update",
        "id",
        Excludes("accessor-id"),
    ),
    ("acl token read", "accessor-id id", Excludes("self")),
    ("catalog services", "node-meta", Excludes("node")),
    ("config delete", "kind name", Excludes("filename")),
    ("config write, kv put", "modify-index", Needs("cas")),
    ("connect envoy", "register", Needs("gateway mesh-gateway")),
    ("connect envoy", "sidecar-for", Excludes("gateway mesh-gateway proxy-id")),
    ("connect node-proxy", "cni-copy cni-net-dir cni-node-net-dir", Needs("cni-bin-dir")),
    ("connect proxy", "listen service-addr upstream", Excludes("gateway proxy-id sidecar-for")),
    ("connect proxy", "sidecar-for", Excludes("gateway proxy-id")),
    ("connect proxy", GATEWAY_FLAGS, Needs("gateway")),
    ("intention create", "allow deny dry-run meta", Excludes("file")),
    ("kv put", "session", Needs("acquire release")),
    ("lock", "try", Excludes("timeout")),
    ("login", "bearer-token-file", Excludes("type=oidc")),
    ("operator autopilot state", "stale", Excludes("wait")),
    ("operator raft recover", "yes", Excludes("dry-run")),
    ("reload", "http-addr", Excludes("socket")),
    ("snapshot agent", BUCKET_FLAGS, Needs("aws-s3-bucket config-dir config-file")),
    (
        "snapshot agent",
        "aws-s3-server-side-encryption",
        Needs("aws-s3-bucket config-dir config-file"),
    ),
    ("snapshot inspect", "kvdetails", Excludes("drill")),
    ("snapshot inspect, snapshot restore", BUCKET_FLAGS, Needs("aws-s3-bucket")),
    ("snapshot restore", "backup", Excludes("no-backup")),
    ("snapshot restore", "revive", Excludes("revive-only")),
    ("tls ca create", "additional-name-constraint", Needs("name-constraint")),
];

/// Combinations that get a warning.
const HARMLESS: &[Row] = &[
    ("acl policy create", "token-secret", Needs("from-token")),
    ("acl policy delete, acl role delete, acl token delete", "format", Needs("dry-run")),
    ("acl policy read, acl role read", "name", Excludes("id")),
    ("connect envoy", "bind-address deregister-after-critical wan-address", Needs("register")),
    ("connect envoy", "output", Needs("bootstrap")),
    ("connect envoy", "wait", Needs("node-name")),
    ("connect proxy", GATEWAY_FLAGS, Needs("register")),
    ("connect proxy", "register-id", Needs("register")),
    ("connect proxy", "register-id", Excludes("gateway")),
    ("connect redirect-traffic", "node-name", Needs("proxy-id")),
    ("kv get", "base64 detailed", Excludes("keys")),
    ("kv get", "separator", Needs("keys")),
    ("login", "oidc-callback-listen-addr", Needs("type=oidc")),
    ("operator usage instances", "datacenter", Excludes("all-datacenters")),
    ("reload", "token token-file", Excludes("socket")),
    ("rtt", "datacenter", Excludes("wan")),
    ("snapshot inspect", "kvdepth kvfilter", Needs("kvdetails")),
    ("snapshot inspect, snapshot restore", "local-scratch-path", Needs("aws-s3-bucket")),
];

/// Commands that act on the agent itself. `-datacenter` can only name the agent's own.
const OF_THE_AGENT: [&str; 7] = [
    "acl set-agent-token",
    "acl translate-rules",
    "connect envoy",
    "connect node-proxy",
    "connect proxy",
    "services deregister",
    "services register",
];

/// Refuses flags whose loss would change the result, and warns about other ones without effect.
pub(crate) fn check(command: &Command, parsed: &Parsed) -> Result<()> {
    if let Some(text) = without_effect(REFUSED, command, parsed).first() {
        bail!("Error! {text}");
    }
    for text in without_effect(HARMLESS, command, parsed) {
        eprintln!("Warning: {text}");
    }
    match parsed.text(DATACENTER).filter(|_| OF_THE_AGENT.contains(&command.name)) {
        Some(wanted) => check_datacenter(parsed, wanted),
        None => Ok(()),
    }
}

/// Returns a message for each flag whose condition is not met.
fn without_effect(rows: &[Row], command: &Command, parsed: &Parsed) -> Vec<String> {
    let table = command.all_flags();
    let given = |term: &str| value_of(&table, parsed, term);
    let mut messages = Vec::new();
    for (_, names, condition) in rows.iter().filter(|row| applies(row, command)) {
        for name in names.split(' ') {
            let Some(value) = given(name) else { continue };
            match *condition {
                Needs(others) if others.split(' ').all(|other| given(other).is_none()) => {
                    let others = others.replace(' ', " or -");
                    messages.push(format!("-{name} has no effect without -{others}"));
                }
                Needs(_) => {}
                Excludes(others) => {
                    let differs = |other: &&str| given(other).is_some_and(|it| it != value);
                    let text = |other| format!("-{name} has no effect together with -{other}");
                    messages.extend(others.split(' ').find(differs).map(text));
                }
            }
        }
    }
    messages
}

fn applies((commands, ..): &Row, command: &Command) -> bool {
    commands.split(", ").any(|name| name == command.name)
}

/// Returns the value of a flag that is neither empty nor false. A switch has its name as its value.
fn value_of<'a>(table: &[Flag], parsed: &'a Parsed, term: &str) -> Option<&'a str> {
    let (name, wanted) = term.split_once('=').map_or((term, None), |(name, it)| (name, Some(it)));
    let flag = *table.iter().find(|flag| flag.name == name)?;
    match flag.takes {
        ValueKind::Bool => parsed.is_set(flag).then_some(flag.name),
        _ => parsed.text(flag).filter(|value| wanted.is_none_or(|wanted| wanted == *value)),
    }
}

fn check_datacenter(parsed: &Parsed, wanted: &str) -> Result<()> {
    let checked = with_agent(parsed, async |client| {
        let own = match client.agent_info().await {
            // The list needs no permission, and begins with the nearest datacenter.
            Err(error) if error.status() == Some(403) => {
                client.datacenters().await.map(|all| all.into_iter().next().unwrap_or_default())
            }
            found => found.map(|agent| agent.config.datacenter),
        };
        let own = own.context("Error comparing -datacenter with the agent's datacenter")?;
        if !own.eq_ignore_ascii_case(wanted) {
            bail!(
                "Error! This command acts on the agent, which is in {own}: for -datacenter={wanted}, \
                 pass the address of an agent there with -http-addr"
            );
        }
        Ok(Report::silent())
    });
    checked.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::COMMANDS;

    /// Returns a command line with these flags, each with its name as its value.
    fn line(command: &Command, terms: &[&str]) -> Parsed {
        let table = command.all_flags();
        let word = |term: &&str| match table.iter().find(|flag| flag.name == *term) {
            Some(Flag { takes: ValueKind::Text(_), .. }) => format!("-{term}={term}"),
            Some(Flag { takes: ValueKind::Int | ValueKind::Uint, .. }) => format!("-{term}=0"),
            _ => format!("-{term}"),
        };
        crate::flags::parse(&table, &Vec::from_iter(terms.iter().map(word))).unwrap()
    }

    #[test]
    fn each_row_names_real_flags_and_tells_the_two_cases_apart() {
        for row @ (commands, names, condition) in REFUSED.iter().chain(HARMLESS) {
            let (Needs(others) | Excludes(others)) = *condition;
            let found = Vec::from_iter(COMMANDS.iter().filter(|command| applies(row, command)));
            assert_eq!(found.len(), commands.split(", ").count(), "{commands}");
            for command in found {
                let is_reported = |terms: &[&str]| {
                    !without_effect(&[*row], command, &line(command, terms)).is_empty()
                };
                for name in names.split(' ') {
                    let is_needed = matches!(condition, Needs(_));
                    assert_eq!(is_reported(&[name]), is_needed, "{commands} -{name}");
                    for other in others.split(' ') {
                        assert_eq!(is_reported(&[name, other]), !is_needed, "-{name} -{other}");
                    }
                }
            }
        }
    }
}
