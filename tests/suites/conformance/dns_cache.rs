//! Tests of DNS with the agent's cache, compared with the real Consul: changes of services must
//! appear, and results of prepared queries must not exceed the maximum age.

use std::time::Duration;

use tests::dns::Question;
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

fn send_request(agent: &Agent, text: &str) -> String {
    Question::parse(text).send_request(agent.address().port(8600)).expect("an answer")
}

fn addresses(agent: &Agent, name: &str) -> usize {
    send_request(agent, &format!("{name} A"))
        .lines()
        .filter(|line| line.contains(" answer ") || line.trim_start().starts_with("answer"))
        .count()
}

fn add(agent: &Agent, number: u8) {
    let body = format!(
        r#"{{"Node":"a{number}","Address":"10.0.0.{number}","Service":{{"Service":"web","Port":80}}}}"#
    );
    agent.put("/v1/catalog/register", &body);
}

fn until(agent: &Agent, name: &str, count: usize) {
    eventually(&format!("{count} addresses of {name}"), TIMEOUT, || match addresses(agent, name) {
        found if found == count => Ok(()),
        found => Err(format!("{found}")),
    });
}

fn start(program: &Program, age: &str) -> Agent {
    let agent = Agent::server(
        program,
        &[&format!("-hcl=dns_config {{ use_cache = true cache_max_age = \"{age}\" }}")],
    );
    add(&agent, 1);
    let query = agent
        .request("POST", "/v1/query", br#"{"Name":"find","Service":{"Service":"web"}}"#)
        .expect("an answer");
    assert_eq!(query.status, 200, "{}", query.text());
    until(&agent, "web.service.consul", 1);
    until(&agent, "find.query.consul", 1);
    until(&agent, "a1.node.consul", 1);
    add(&agent, 2);
    agent
}

fn follows_services_and_keeps_executions(program: &Program) {
    let agent = start(program, "1h");
    until(&agent, "web.service.consul", 2);
    assert_eq!(addresses(&agent, "find.query.consul"), 1, "an hour has not passed");
    agent.put("/v1/catalog/deregister", r#"{"Node":"a1"}"#);
    until(&agent, "web.service.consul", 1);
    assert_eq!(addresses(&agent, "find.query.consul"), 1);
    // A result that is too old must be refreshed.
    let agent = start(program, "100ms");
    until(&agent, "find.query.consul", 2);
}

#[test]
fn ours_follows_services_and_keeps_executions() {
    follows_services_and_keeps_executions(&Program::ours());
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn the_real_consul_passes_the_same_test() {
    follows_services_and_keeps_executions(&Program::required_oracle());
}
