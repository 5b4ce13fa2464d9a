//! Tests of sessions and locks: the command line compared with the real Consul, and sessions after
//! failures of leaders and nodes.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the command `consul lock` of a program for an agent.
fn lock(program: &Program, agent: &Agent, arguments: &[&str]) -> Command {
    let mut command = Command::new(program.path());
    command
        .arg("lock")
        .args(arguments)
        .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string());
    command.env("SHELL", "/bin/sh").stdin(Stdio::null());
    command
}

fn text(command: &mut Command) -> (Option<i32>, String, String) {
    let output = command.output().expect("the program runs");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_command_reports_its_steps_and_the_exit_status_of_its_child() {
    let program = Program::ours();
    let agent = Agent::server(&program, &["-node=n1"]);
    agent.wait_until_registered("n1");
    let run = |arguments: &[&str]| text(&mut lock(&program, &agent, arguments));
    let scenario = "Setting up lock at path: p/.lock\nAttempting lock acquisition\nStarting handler\ntrue\n\
                 Child terminated, releasing lock\nCleanup succeeded\n";
    assert_eq!(
        run(&["-verbose", "p", "echo", "$CONSUL_LOCK_HELD"]),
        (Some(0), scenario.to_owned(), String::new())
    );
    let failed = "Error running handler: exit status 3\n".to_owned();
    assert_eq!(run(&["p", "exit 3"]), (Some(0), String::new(), failed.clone()));
    assert_eq!(run(&["-child-exit-code", "-n=2", "p", "exit 3"]), (Some(2), String::new(), failed));
    assert_eq!(run(&["-shell=false", "p", "echo", "$HOME"]).1, "$HOME\n");
    for (arguments, message) in [
        (&["p"][..], "Key prefix and child command must be specified\n"),
        (&["-n=0", "p", "true"], "Lock holder limit must be positive\n"),
        (&["-timeout=-1s", "p", "true"], "Timeout must be positive\n"),
    ] {
        assert_eq!(run(arguments), (Some(1), String::new(), message.to_owned()));
    }
    agent.put("/v1/kv/other/.lock", "not a lock");
    let (code, _, message) = run(&["other", "true"]);
    assert_eq!(
        (code, &*message),
        (Some(1), "Lock acquisition failed: Existing key does not match lock use\n")
    );
    let (code, _, message) = run(&["-n=2", "other", "true"]);
    assert_eq!(
        (code, &*message),
        (Some(1), "Lock acquisition failed: Existing key does not match semaphore use\n")
    );
    assert_eq!(
        agent.get_json("/v1/session/list"),
        serde_json::json!([]),
        "no session is left behind"
    );
    assert_eq!(
        agent.get_json("/v1/kv/?keys"),
        serde_json::json!(["other/.lock"]),
        "no key is left behind"
    );
}

tests::with_and_without_consul!(one_at_a_time_beside_the_real_consul);

fn one_at_a_time_beside_the_real_consul(consul: Option<&Program>) {
    let ours = Program::ours();
    let server = consul.unwrap_or(&ours).clone();
    for program in [&ours, &server] {
        let agent = Agent::server(program, &["-node=n1"]);
        agent.wait_until_registered("n1");
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("file");
        let step = format!("echo in >> {0}; sleep 0.2; echo out >> {0}", file.display());
        let contenders: Vec<_> = [&ours, &server, &ours, &server]
            .iter()
            .map(|program| {
                lock(program, &agent, &["-child-exit-code", "one", &step]).spawn().expect("it runs")
            })
            .collect();
        for mut contender in contenders {
            assert!(contender.wait().expect("it ends").success());
        }
        assert_eq!(std::fs::read_to_string(&file).expect("they wrote"), "in\nout\n".repeat(4));
    }
}

#[test]
fn the_child_is_signaled_when_the_lock_is_lost_or_the_command_stops() {
    let program = Program::ours();
    let agent = Agent::server(&program, &["-node=n1"]);
    agent.wait_until_registered("n1");
    let dir = tempfile::tempdir().expect("a folder");
    for how in ["lost", "stopped"] {
        let file = dir.path().join(how);
        let child = format!(
            "trap 'echo told > {0}; exit 0' TERM; echo ready > {0}; while :; do sleep 0.05; done",
            file.display()
        );
        let mut running = lock(&program, &agent, &[how, &child]).spawn().expect("it runs");
        let session = eventually("the lock", TIMEOUT, || {
            let entry = agent.request("GET", &format!("/v1/kv/{how}/.lock"), b"")?;
            let session = (entry.status == 200)
                .then(|| entry.json()[0]["Session"].as_str().map(str::to_owned));
            session.flatten().ok_or_else(|| entry.text())
        });
        eventually("a child that listens", TIMEOUT, || match std::fs::read_to_string(&file) {
            Ok(text) if text == "ready\n" => Ok(()),
            other => Err(format!("{other:?}")),
        });
        if how == "lost" {
            agent.put(&format!("/v1/session/destroy/{session}"), "");
        } else {
            let pid = Pid::from_raw(i32::try_from(running.id()).expect("process ids fit"));
            kill(pid, Signal::SIGTERM).expect("it runs");
        }
        running.wait().expect("it ends");
        assert_eq!(std::fs::read_to_string(&file).expect("the child was told"), "told\n", "{how}");
    }
    assert_eq!(agent.get_json("/v1/session/list"), serde_json::json!([]));
}

#[test]
fn the_fencing_token_of_a_lock_is_shown_and_only_rises() {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    agent.wait_until_registered("n1");
    let session = || {
        let created = agent.put("/v1/session/create", "{\"LockDelay\":\"0s\"}");
        let created: serde_json::Value = serde_json::from_str(&created).expect("JSON");
        created["ID"].as_str().expect("an id").to_owned()
    };
    let send_request =
        |method: &str, path: &str| agent.request(method, path, b"x").expect("an answer");
    let token = |response: &tests::http::Response| -> Option<u64> {
        response.header("X-Concord-Fencing-Token").map(|text| text.parse().expect("a number"))
    };
    let (one, two) = (session(), session());
    let first = token(&send_request("PUT", &format!("/v1/kv/k?acquire={one}")))
        .expect("a token with the lock");
    assert_eq!(
        token(&send_request("PUT", &format!("/v1/kv/k?acquire={one}"))),
        Some(first),
        "it is the same lock still"
    );
    assert_eq!(
        token(&send_request("PUT", &format!("/v1/kv/k?acquire={two}"))),
        None,
        "who does not get it gets no token"
    );
    for path in
        ["/v1/kv/k", "/v1/kv/k?consistent", "/v1/kv/k?stale", "/v1/kv/k?raw", "/v1/kv/k?times"]
    {
        assert_eq!(token(&send_request("GET", path)), Some(first), "{path}");
    }
    assert_eq!(token(&send_request("PUT", "/v1/kv/k")), None);
    assert_eq!(
        token(&send_request("GET", "/v1/kv/k")),
        Some(first),
        "a plain write leaves the lock"
    );
    assert_eq!(token(&send_request("PUT", &format!("/v1/kv/k?release={one}"))), None);
    assert_eq!(token(&send_request("GET", "/v1/kv/k")), None, "nobody holds it");
    let second = token(&send_request("PUT", &format!("/v1/kv/k?acquire={two}")))
        .expect("a token with the lock");
    assert!(second > first, "{first} {second}");
    assert_eq!(send_request("DELETE", "/v1/kv/k").text().trim(), "true");
    let third = token(&send_request("PUT", &format!("/v1/kv/k?acquire={one}")))
        .expect("a token with the lock");
    assert!(third > second, "{second} {third}: also when the key was deleted in between");
    assert_eq!(
        agent.get_json("/v1/kv/k")[0]["LockIndex"],
        1,
        "unlike the lock index, which started again"
    );
}

#[test]
fn sessions_survive_a_new_leader_and_expire_after_their_ttl() {
    let program = Program::ours();
    let setting = "-hcl=session_ttl_min = \"1s\"";
    let mut servers: Vec<Agent> = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = format!("-node={name}");
        let join = servers.first().map(|seed: &Agent| format!("-retry-join={}", seed.address()));
        let mut arguments = vec!["-server", "-bootstrap-expect=3", setting, &node];
        arguments.extend(join.as_deref());
        servers.push(Agent::start(&program, &arguments));
    }
    for agent in &servers {
        agent.wait_for_leader();
    }
    let leader = servers[0].wait_for_leader();
    let at = servers
        .iter()
        .position(|agent| leader.starts_with(&format!("{}:", agent.address())))
        .expect("one leads");
    let survivor = (at + 1) % servers.len();
    servers[survivor].wait_until_registered(&format!("n{}", survivor + 1));
    let create = |ttl: &str| {
        let response = servers[survivor].put_with_retry(
            "/v1/session/create",
            &format!("{{\"TTL\":\"{ttl}\",\"NodeChecks\":[]}}"),
        );
        let response: serde_json::Value = serde_json::from_str(&response).expect("JSON");
        response["ID"].as_str().expect("an id").to_owned()
    };
    let renewed = create("60s");
    assert_eq!(
        servers[survivor].put_with_retry(&format!("/v1/kv/k?acquire={renewed}"), "x").trim(),
        "true"
    );
    let started = Instant::now();
    let forgotten = create("3s");
    servers[at].kill();
    let agent = &servers[survivor];
    let is_there = |id: &str| {
        let response = agent.request("GET", &format!("/v1/session/info/{id}"), b"")?;
        if response.status == 200 {
            Ok(response.json()[0].is_object())
        } else {
            Err(response.text())
        }
    };
    let ended = eventually("the end of the session that nobody renews", TIMEOUT, || {
        let response = agent.request("PUT", &format!("/v1/session/renew/{renewed}"), b"")?;
        if response.status != 200 {
            return Err(response.text());
        }
        if is_there(&forgotten)? { Err("it is there".to_owned()) } else { Ok(started.elapsed()) }
    });
    assert!(ended >= Duration::from_secs(3), "the new leader gives the whole TTL, not {ended:?}");
    assert!(is_there(&renewed).expect("an answer"));
    let entry = agent.get_json("/v1/kv/k?consistent");
    assert_eq!(entry[0]["Session"].as_str(), Some(&*renewed), "the lock is held on: {entry}");
    // Without a renewal, at least the 3 s of the other session are missing.
    eventually("a renewal to give the whole TTL", TIMEOUT, || {
        let asked = Instant::now();
        agent.put_with_retry(&format!("/v1/session/renew/{renewed}"), "");
        let info = agent.request("GET", &format!("/v1/session/info/{renewed}"), b"")?;
        let left = info
            .header("X-Concord-Session-TTL")
            .and_then(|left| left.strip_suffix('s')?.parse::<f64>().ok());
        let is_whole = left.is_some_and(|left| left + asked.elapsed().as_secs_f64() > 59.0);
        if is_whole { Ok(()) } else { Err(format!("{info:?}")) }
    });
}

#[test]
fn a_node_that_fails_loses_its_locks() {
    let program = Program::ours();
    let server = Agent::server(&program, &["-node=n1"]);
    let join = format!("-retry-join={}", server.address());
    let mut client = Agent::start(&program, &["-node=c1", &join]);
    client.wait_for_leader();
    server.wait_until_registered("c1");
    let response = client.put("/v1/session/create", "{\"LockDelay\":\"0s\"}");
    let response: serde_json::Value = serde_json::from_str(&response).expect("JSON");
    let id = response["ID"].as_str().expect("an id");
    assert_eq!(client.put(&format!("/v1/kv/k?acquire={id}"), "x").trim(), "true");
    assert_eq!(server.get_json("/v1/session/node/c1")[0]["ID"].as_str(), Some(id));
    client.kill();
    eventually("the end of the lock", TIMEOUT, || {
        let entry = server.get_json("/v1/kv/k");
        if entry[0]["Session"].is_null() { Ok(()) } else { Err(entry.to_string()) }
    });
    assert_eq!(server.get_json("/v1/session/list"), serde_json::json!([]));
}

#[test]
fn no_process_of_the_child_outlives_the_lock() {
    let program = Program::ours();
    let agent = Agent::server(&program, &["-node=n1"]);
    agent.wait_until_registered("n1");
    let dir = tempfile::tempdir().expect("a folder");
    for (how, trap) in [("lost", "trap \"\" TERM;"), ("hangup", "")] {
        // The first one is an orphan in another session.
        let work = format!("echo $$ >> {how}; exec sleep 100");
        let child = format!("(setsid sh -c '{trap} {work}' &); sh -c '{work}'; true");
        let mut running =
            lock(&program, &agent, &[how, &child]).current_dir(&dir).spawn().expect("it runs");
        let pids: Vec<i32> = eventually("both processes", TIMEOUT, || {
            let text = std::fs::read_to_string(dir.path().join(how)).unwrap_or_default();
            let pids: Vec<i32> = text.lines().flat_map(str::parse).collect();
            if pids.len() == 2 { Ok(pids) } else { Err(text) }
        });
        if how == "lost" {
            agent.request("DELETE", "/v1/kv/lost/.lock", b"").expect("an answer");
        } else {
            kill(Pid::from_raw(running.id().cast_signed()), Signal::SIGHUP).expect("it runs");
        }
        running.wait().expect("it ends");
        let left = pids.iter().filter(|pid| kill(Pid::from_raw(**pid), Signal::SIGKILL).is_ok());
        assert_eq!(left.count(), 0, "{how}");
    }
}

tests::with_and_without_consul!(a_session_lasts_twice_its_ttl_as_in_consul);

fn a_session_lasts_twice_its_ttl_as_in_consul(consul: Option<&Program>) {
    for program in consul.cloned().into_iter().chain([Program::ours()]) {
        let agent = Agent::server(&program, &["-node=n1", "-hcl=session_ttl_min = \"1s\""]);
        agent.wait_until_registered("n1");
        let started = Instant::now();
        agent.put("/v1/session/create", r#"{"TTL": "2s"}"#);
        let lasted = eventually("the end of the session", TIMEOUT, || {
            let sessions = agent.get_json("/v1/session/list");
            sessions[0].is_null().then(|| started.elapsed()).ok_or_else(|| sessions.to_string())
        });
        assert!(lasted >= Duration::from_secs(4), "{}: {lasted:?}", program.path().display());
    }
}

#[test]
fn a_signal_to_lock_or_watch_leaves_no_work_running() {
    let program = Program::ours();
    let agent = Agent::server(&program, &["-node=n1"]);
    agent.wait_until_registered("n1");
    for (arguments, signal) in
        [(["lock", "job"], Signal::SIGALRM), (["watch", "-type=nodes"], Signal::SIGTERM)]
    {
        let dir = tempfile::tempdir().expect("a folder");
        let mut running = Command::new(program.path())
            .args(arguments)
            .arg("sh -c 'echo $$ > pid; exec sleep 100'; true")
            .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
            .env("SHELL", "/bin/sh")
            .current_dir(&dir)
            .spawn()
            .expect("it runs");
        let work = eventually("the work", TIMEOUT, || {
            let text = std::fs::read_to_string(dir.path().join("pid")).unwrap_or_default();
            text.trim().parse::<i32>().map_err(|error| error.to_string())
        });
        kill(Pid::from_raw(running.id().cast_signed()), signal).expect("it runs");
        running.wait().expect("it ends");
        assert!(kill(Pid::from_raw(work), Signal::SIGKILL).is_err(), "{arguments:?}");
    }
}
