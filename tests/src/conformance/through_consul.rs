//! Sends the conformance cases through a client agent of Consul, once to a server of Consul and once
//! to a server of Concord. A response must equal the first one or the recorded one.

use std::path::Path;
use std::time::Duration;

use crate::{Agent, Program, eventually};

use super::case::{Case, Expected, Outcome, Script};
use super::run::{Report, Runner, difference, for_each_file, read_script, wait_until_registered};

/// Texts with the same meaning. Consul 1.16 reports the index 1 where 1.8 has 0.
const EQUIVALENT: [(&str, &str); 3] = [
    (r#""Checks":null"#, r#""Checks":[]"#),
    (r#""Index":0,"#, r#""Index":1,"#),
    (r#""Index": 0,"#, r#""Index": 1,"#),
];

/// Compares both servers for the files below `dir` that `is_selected` accepts. `settings` is a flag
/// for all agents. Cases in which Concord intentionally differs are sent, but not compared.
///
/// # Panics
/// Panics when a file cannot be read or parsed, or when an agent does not start.
#[must_use]
pub fn compare_servers(
    consul: &Program,
    dir: &Path,
    settings: &str,
    is_selected: impl Fn(&Path) -> bool + Sync,
) -> Report {
    for_each_file(dir, |file| {
        if !is_selected(file) {
            return (0, Vec::new());
        }
        let script = read_script(file);
        let [wanted, got] =
            [consul, &Program::ours()].map(|server| responses(server, consul, &script, settings));
        let all = script.cases.iter().zip(wanted.iter().zip(&got));
        // Concord refuses names that are not UTF-8.
        let is_compared = |case: &Case| case.ours.is_none() && !case.send.path.contains("%ff");
        let compared = Vec::from_iter(all.filter(|(case, _)| is_compared(case)));
        let differing = compared
            .iter()
            .filter(|(case, (wanted, got))| wanted != got && **got != essence(&case.expected));
        let failures = differing.map(|(case, (wanted, got))| difference(file, case, wanted, got));
        (compared.len(), failures.collect())
    })
}

fn responses(server: &Program, client: &Program, script: &Script, settings: &str) -> Vec<Expected> {
    let own = script.arguments.iter().map(String::as_str).filter(|it| it.starts_with('-'));
    let shared = Vec::from_iter(own.chain([settings]));
    let serve = (!server.is_oracle).then_some("-hcl=consul_clients { enabled = true }");
    // Cases use the node `n1` as the agent that they call.
    let server = Agent::server(server, &[&shared[..], &["-node=s1"], serve.as_slice()].concat());
    wait_until_registered(&server, "s1");
    let join = format!("-retry-join={}", server.address());
    let client = Agent::start(client, &[&shared[..], &["-node=n1", &join]].concat());
    client.wait_for_leader();
    wait_until_registered(&server, "n1");
    // Consul 1.8 starts with legacy ACLs, in which it denies its own endpoints.
    eventually("the ACLs of the client", Duration::from_secs(60), || {
        let response = client.request("GET", "/v1/agent/self", b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    let mut runner = Runner::new(&client, &server);
    let address = client.address().to_string();
    let respond = |case| {
        let mut response = runner.run(case).response;
        response.body.iter_mut().for_each(|line| *line = line.replace(&address, "<client>"));
        essence(&response)
    };
    let responses = script.cases.iter().map(respond).collect();
    let log = server.log();
    let unknown = Vec::from_iter(log.lines().filter(|it| it.contains("ignoring an unknown field")));
    assert!(unknown.is_empty(), "{unknown:#?}");
    responses
}

/// Removes what the two servers need not agree on: the texts of errors, the order of writes in the
/// background, and [`EQUIVALENT`] texts.
fn essence(response: &Expected) -> Expected {
    if matches!(response.outcome, Outcome::Status(400..)) {
        return Expected { outcome: response.outcome, ..Expected::default() };
    }
    let line = |line: &String| {
        let mut parts = line.split("<i");
        let start = parts.next().unwrap_or_default().to_owned();
        let rest = parts.map(|part| part.trim_start_matches(|it: char| it.is_ascii_digit()));
        let line = rest.fold(start, |text, part| text + "<i" + part);
        EQUIVALENT.iter().fold(line, |line, (one, other)| line.replace(one, other))
    };
    let lines = |lines: &[String]| lines.iter().map(line).collect();
    Expected {
        outcome: response.outcome,
        headers: lines(&response.headers),
        body: lines(&response.body),
    }
}
