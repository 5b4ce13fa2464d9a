//! `consul troubleshoot`: the state of the Envoy proxies that an agent serves.

use anyhow::{Context as _, Result, anyhow};
use client::{Client, QueryOptions};
use model::Json;

use crate::command::{Command, Outcome, Report, Run, Shared};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::output::table;

/// The row of the group.
pub const COMMAND: Command = super::group(
    "troubleshoot",
    "Shows the state of Envoy proxies",
    "Shows what the Envoy proxies of an agent got, and what they rejected.",
);

const PROXY_ID: Flag =
    Flag::new("proxy-id", ValueKind::Text("string"), "ID of a proxy whose configuration is shown.");

/// The row of `proxy`.
pub const PROXY: Command = Command {
    name: "troubleshoot proxy",
    synopsis: "Shows the Envoy proxies of an agent, or the configuration of one",
    usage: "[options]",
    about: "Lists the Envoy proxies that get their configuration from this agent, with the parts that they \
            rejected.\n\nShow the configuration of a proxy in Envoy's format:\n\n    $ consul troubleshoot proxy -proxy-id \
            web-sidecar-proxy",
    flags: &[PROXY_ID],
    shared: Shared::Http,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    with_agent(parsed, |client| async move {
        match parsed.text(PROXY_ID) {
            Some(id) => {
                let found = read(&client, "/v1/agent/connect/proxy", id).await?;
                let unknown = || anyhow!("no proxy with the ID {id:?} is connected to this agent");
                Ok(Report::line(
                    serde_json::to_string_pretty(&found.ok_or_else(unknown)?).unwrap_or_default(),
                ))
            }
            None => {
                Ok(list(&read(&client, "/v1/agent/connect/proxies", "").await?.unwrap_or_default()))
            }
        }
    })
}

async fn read(client: &Client, path: &str, name: &str) -> Result<Option<Json>> {
    let found = client.read(path, name, &[], &QueryOptions::default()).await;
    found.map(|found| found.rows).context("Error reading the proxies")
}

fn list(proxies: &Json) -> Report {
    let proxies = proxies.as_array().map(Vec::as_slice).unwrap_or_default();
    if proxies.is_empty() {
        return Report::line("No Envoy proxy is connected to this agent");
    }
    let text = |json: &Json, field: &str| json[field].as_str().unwrap_or_default().to_owned();
    let rejected = |proxy: &Json| proxy["Rejected"].as_array().cloned().unwrap_or_default();
    let row = |proxy: &Json| {
        let count = rejected(proxy).len().to_string();
        vec![text(proxy, "ProxyID"), text(proxy, "Service"), text(proxy, "EnvoyVersion"), count]
    };
    let rows: Vec<Vec<String>> = proxies.iter().map(row).collect();
    let mut lines =
        vec![table(&["Proxy", "Service", "Envoy", "Rejected"], &rows).trim_end().to_owned()];
    for proxy in proxies {
        for part in rejected(proxy) {
            let (kind, name, reason) =
                (text(&part, "Type"), text(&part, "Name"), text(&part, "Reason"));
            lines.push(format!(
                "\n{} rejected the {kind} {name:?}: {reason}",
                text(proxy, "ProxyID")
            ));
        }
    }
    Report::lines(lines)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rejected_parts_follow_the_table() {
        let part = json!({"Type": "listener", "Name": "public", "Reason": "no such filter"});
        let proxies = json!([
            {"ProxyID": "web-proxy", "Service": "web", "EnvoyVersion": "1.40.2", "Rejected": [part]},
            {"ProxyID": "db-proxy", "Service": "db", "EnvoyVersion": "1.40.2", "Rejected": []},
        ]);
        let rendered = String::from_utf8(list(&proxies).out).unwrap();
        let lines: Vec<Vec<&str>> =
            rendered.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["web-proxy", "web", "1.40.2", "1"]);
        assert!(
            rendered.ends_with("web-proxy rejected the listener \"public\": no such filter\n"),
            "{rendered}"
        );
        assert_eq!(list(&json!([])), Report::line("No Envoy proxy is connected to this agent"));
    }
}
