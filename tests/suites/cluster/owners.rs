//! Tests that an effect ends with its owner: the status of an instance with its token, and a
//! program with the command or the agent that has started it.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tests::attacks::ROOT;
use tests::dns::Question;
use tests::relay::Relay;
use tests::{Agent, Program, Running, eventually, text_of};

use crate::diagnosis::{put, send};

const TIMEOUT: Duration = Duration::from_secs(90);
const NODE: &str = "5ec2e700-0000-4000-8000-00000000000a";
const WEB: &str = "5ec2e700-0000-4000-8000-00000000000b";
const WEB_ACCESSOR: &str = "acce5500-0000-4000-8000-00000000000b";
/// Work that ignores SIGTERM and leaves its session, and writes its process ID to the file `pid`.
const WORK: &str = "(setsid sh -c 'trap \"\" TERM; echo $$ > pid; exec sleep 100' &); sleep 100";

/// Starts a server, and registers instances of `web` with a token that is then deleted.
fn with_revoked_instances(agent_token: &str, ids: &[&str]) -> Agent {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny"
        tokens {{ initial_management = "{ROOT}" dns = "{ROOT}" }} }}"#
    );
    let agent = Agent::server(&Program::ours(), &["-node=n1", &acl]);
    let rules = r#"node "n1" { policy = "write" }"#;
    put(&agent, "acl/policy", &json!({"Name": "node", "Rules": rules}));
    put(&agent, "acl/token", &json!({"SecretID": NODE, "Policies": [{"Name": "node"}]}));
    put(&agent, "agent/token/agent", &json!({"Token": agent_token}));
    let identities = json!([{"ServiceName": "web"}]);
    let token =
        json!({"SecretID": WEB, "AccessorID": WEB_ACCESSOR, "ServiceIdentities": identities});
    put(&agent, "acl/token", &token);
    for id in ids {
        let service = json!({"ID": id, "Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
        assert_eq!(send(&agent, "PUT", "agent/service/register", WEB, &service), 200);
    }
    until_passing(&agent, ids);
    assert_eq!(
        send(&agent, "DELETE", &format!("acl/token/{WEB_ACCESSOR}"), ROOT, &Value::Null),
        200
    );
    agent
}

fn until_passing(agent: &Agent, wanted: &[&str]) {
    eventually("the passing instances", TIMEOUT, || {
        let rows = agent.get_json(&format!("/v1/health/service/web?passing&token={ROOT}"));
        let ids = rows.as_array().into_iter().flatten().map(|it| &it["Service"]["ID"]);
        if ids.eq(wanted.iter()) { Ok(()) } else { Err(rows.to_string()) }
    });
}

#[test]
fn an_instance_whose_token_is_gone_leaves_discovery_and_does_not_return() {
    // The second token could also improve a status.
    for agent_token in [NODE, ROOT] {
        let agent = with_revoked_instances(agent_token, &["a", "b", "c", "d"]);
        put(&agent, "agent/check/fail/service:a", &Value::Null);
        until_passing(&agent, &["b", "c", "d"]);
        put(&agent, "agent/check/warn/service:a", &Value::Null);
        put(&agent, "agent/service/deregister/b", &Value::Null);
        until_passing(&agent, &["c", "d"]);
        put(&agent, "agent/check/pass/service:a", &Value::Null);
        put(&agent, "agent/check/warn/service:c", &Value::Null);
        until_passing(&agent, &["d"]);
        put(&agent, "agent/check/fail/service:c", &Value::Null);
        put(&agent, "agent/service/maintenance/d?enable=true", &Value::Null);
        until_passing(&agent, &[]);
        let answer =
            Question::parse("web.service.consul A").send_request(agent.address().port(8600));
        assert!(!answer.expect("an answer").contains("SELF"));

        put(
            &agent,
            "agent/service/register",
            &json!({"ID": "a", "Name": "web", "Check": {"TTL": "1h"}}),
        );
        until_passing(&agent, &["a"]);
    }
}

#[test]
fn the_token_of_a_node_can_only_worsen_the_status_of_its_instances() {
    let agent = with_revoked_instances(NODE, &["a"]);
    let write = |token, mut check: Value| {
        check["ServiceID"] = "a".into();
        let body = json!({"Node": "n1", "SkipNodeUpdate": true, "Check": check});
        send(&agent, "PUT", "catalog/register", token, &body)
    };
    let check = |id, status| json!({"CheckID": id, "Name": "check", "Status": status});
    assert_eq!(write("", check("service:a", "critical")), 403);
    assert_eq!(write(NODE, check("new", "passing")), 403);
    let mut probed = check("new", "critical");
    probed["Definition"] = json!({"SessionName": "mine"});
    assert_eq!(write(NODE, probed), 403);
    for (status, code) in [("warning", 200), ("passing", 403), ("critical", 200), ("warning", 403)]
    {
        assert_eq!(write(NODE, check("service:a", status)), code, "{status}");
    }
}

#[test]
fn a_token_from_the_api_survives_a_restart() {
    let mut agent = with_revoked_instances(NODE, &[]);
    put(&agent, "agent/token/default", &json!({"Token": ROOT}));
    agent.restart();
    agent.wait_for_leader();
    assert_eq!(agent.request_with_retry("PUT", "/v1/kv/a", b"").status, 200);
}

fn server(arguments: &[&str]) -> Agent {
    let agent = Agent::server(&Program::ours(), &[&["-node=n1"], arguments].concat());
    agent.wait_until_registered("n1");
    agent
}

fn consul(agent: &Agent, dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(agent.program().path());
    command.args(arguments).env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string());
    command.env("SHELL", "/bin/sh").stdin(Stdio::null()).current_dir(dir).process_group(0);
    command
}

fn pid_in(file: &Path) -> Pid {
    eventually("the work", TIMEOUT, || {
        text_of(file).trim().parse().map(Pid::from_raw).map_err(|error| format!("{error:?}"))
    })
}

fn pid_of(running: &Running) -> Pid {
    Pid::from_raw(running.0.id().cast_signed())
}

fn until_ended(pid: Pid) {
    eventually("the end of the work", Duration::from_secs(30), || {
        // The first process of a container may not remove zombies.
        let stat = text_of(Path::new(&format!("/proc/{pid}/stat")));
        if stat.is_empty() || stat.contains(") Z ") { Ok(()) } else { Err(stat) }
    });
}

#[test]
fn no_work_outlives_a_killed_lock_or_watch() {
    let agent = server(&[]);
    let cases = [("lock", "one", false), ("lock", "group", true), ("watch", "-type=nodes", false)];
    let works = cases.map(|(name, argument, kills_group)| {
        let dir = tempfile::tempdir().expect("a folder");
        let running = consul(&agent, dir.path(), &[name, argument, WORK]).spawn().expect("it runs");
        let (running, work) = (Running(running), pid_in(&dir.path().join("pid")));
        let pid = pid_of(&running);
        let sent =
            if kills_group { killpg(pid, Signal::SIGKILL) } else { kill(pid, Signal::SIGKILL) };
        sent.expect("it runs");
        work
    });
    works.into_iter().for_each(until_ended);
}

#[test]
fn the_work_of_a_holder_that_is_cut_off_or_paused_ends_before_the_next_one_starts() {
    let agent = &server(&[]);
    let scenario = |prefix: &str, limit: &str, is_paused: bool| {
        let dir = tempfile::tempdir().expect("a folder");
        let lock = |child: &str| {
            consul(agent, dir.path(), &["lock", "-child-exit-code", limit, prefix, child])
        };
        let _other = (limit == "-n=2").then(|| {
            let other = Running(lock("echo $$ > other; sleep 100").spawn().expect("it runs"));
            pid_in(&dir.path().join("other"));
            other
        });
        let relay = Relay::to(agent.address().port(8500));
        let mut first = lock(&format!("echo $CONSUL_LOCK_FENCING_TOKEN > token; {WORK}"));
        first.env("CONSUL_HTTP_ADDR", relay.address.to_string());
        let first = Running(first.spawn().expect("it runs"));
        let work = pid_in(&dir.path().join("pid"));
        if is_paused {
            kill(pid_of(&first), Signal::SIGSTOP).expect("it runs");
        } else {
            relay.limit(Some(1));
            relay.drop_flows();
        }
        // The worst case: the session ends at once, as when its node fails.
        let keys = agent.get_json(&format!("/v1/kv/{prefix}/?recurse"));
        let locked = keys.as_array().into_iter().flatten().filter(|it| it["Session"].is_string());
        let newest = locked.max_by_key(|it| it["CreateIndex"].as_u64()).expect("a holder");
        agent.put(
            &format!("/v1/session/destroy/{}", newest["Session"].as_str().expect("an ID")),
            "",
        );
        let next = format!("! kill -0 {work} && test $CONSUL_LOCK_FENCING_TOKEN -gt $(cat token)");
        let output = lock(&next).output().expect("it runs");
        assert!(output.status.success(), "{prefix}: {output:?}");
    };
    std::thread::scope(|scope| {
        for case in
            [("lock", "-n=1", false), ("semaphore", "-n=2", false), ("paused", "-n=1", true)]
        {
            scope.spawn(move || scenario(case.0, case.1, case.2));
        }
    });
}

#[test]
fn the_child_of_a_lock_keeps_its_input_its_group_its_signals_and_outlasts_the_ttl() {
    let agent = server(&[]);
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::write(dir.path().join("input"), "line\n").expect("a file");
    let child = "trap 'echo $line $CONSUL_LOCK_FENCING_TOKEN; kill -TERM $$' USR1; read line; \
                 sleep 17; echo $$ > pid; while :; do sleep 0.05; done";
    let mut command =
        consul(&agent, dir.path(), &["lock", "-pass-stdin", "-child-exit-code", "a", child]);
    command.stdin(std::fs::File::open(dir.path().join("input")).expect("a file"));
    let running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    let (lock, work) = (Pid::from_raw(running.id().cast_signed()), pid_in(&dir.path().join("pid")));
    // Only the foreground group can use a terminal.
    assert_eq!(nix::unistd::getpgid(Some(work)), Ok(lock));
    let key = agent.request("GET", "/v1/kv/a/.lock", b"").expect("a response");
    let token = key.header("x-concord-fencing-token").expect("a token");
    kill(lock, Signal::SIGUSR1).expect("it runs");
    let output = running.wait_with_output().expect("it ends");
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("line {token}\n"));
    assert_eq!(String::from_utf8_lossy(&output.stderr), "Error running handler: signal: SIGTERM\n");
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn the_programs_of_a_killed_agent_end_and_their_daemons_stay() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().display();
    let work = |name| format!("sleep 100 & echo $! > {path}/{name}; wait");
    let settings = format!(
        r#"-hcl=enable_local_script_checks = true disable_remote_exec = false
        watches = [{{ type = "nodes" args = ["sh", "-c", "{}"] }},
          {{ type = "key" key = "a" args = ["sh", "-c", "sleep 100 >/dev/null 2>&1 & echo $! > {path}/daemon"] }}]
        check {{ name = "c" interval = "1s" timeout = "1h" args = ["sh", "-c", "{}"] }}"#,
        work("watch"),
        work("check")
    );
    let mut agent = server(&[&settings]);
    let daemon = pid_in(&dir.path().join("daemon"));
    let _exec =
        Running(consul(&agent, dir.path(), &["exec", &work("exec")]).spawn().expect("it runs"));
    let works = ["watch", "check", "exec"].map(|name| pid_in(&dir.path().join(name)));
    agent.kill();
    works.into_iter().for_each(until_ended);
    let stat = text_of(Path::new(&format!("/proc/{daemon}/stat")));
    kill(daemon, Signal::SIGKILL).expect("it runs");
    assert!(!stat.contains(") Z "), "{stat}");
}

#[test]
fn a_failing_check_of_the_node_that_never_had_a_token_takes_no_instance_out() {
    let check = r#"-hcl=check { name = "disk" ttl = "1h" }"#;
    let agent = Agent::server(&Program::ours(), &[tests::attacks::HARDENED, check]);
    put(&agent, "agent/service/register", &json!({"Name": "web"}));
    eventually("the refusal", TIMEOUT, || {
        Some(agent.log()).filter(|it| it.contains("sync blocked")).ok_or_else(|| agent.log())
    });
    until_passing(&agent, &["web"]);
}
