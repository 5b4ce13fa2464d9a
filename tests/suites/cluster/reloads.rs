//! A reload reports what is in force, and repeats nothing.

use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Agent, LoopbackAddress, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A single server with a configuration file, in a directory for further files.
struct Configured {
    agent: Agent,
    dir: tempfile::TempDir,
}

impl Configured {
    /// `settings` gets the directory.
    fn start(settings: impl Fn(&str) -> Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        std::fs::write(format!("{path}/agent.json"), settings(path).to_string()).unwrap();
        let agent = Agent::start_with(
            &Program::ours(),
            LoopbackAddress::free(),
            &[("CONCORD_RELOAD_SOCKET", &format!("{path}/socket"))],
            &["-server", "-bootstrap-expect=1", &format!("-config-file={path}/agent.json")],
        );
        agent.wait_for_leader();
        Self { agent, dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, settings: &Value) {
        std::fs::write(self.path("agent.json"), settings.to_string()).unwrap();
    }

    /// Returns the exit code and the errors of `consul reload`.
    fn reload(&self, settings: &Value) -> (Option<i32>, String) {
        self.write(settings);
        outcome(&self.agent.command(&["reload"]))
    }

    fn fire(&self, payload: &str) -> String {
        let event: Value =
            serde_json::from_str(&self.agent.put("/v1/event/fire/deploy", payload)).unwrap();
        event["ID"].as_str().unwrap().to_owned()
    }

    /// Waits until a file contains a text, and returns its content.
    fn wait_for(&self, name: &str, text: &str) -> String {
        eventually(&format!("{text} in {name}"), TIMEOUT, || {
            let found = std::fs::read_to_string(self.path(name)).unwrap_or_default();
            if found.contains(text) { Ok(found) } else { Err(found) }
        })
    }
}

fn outcome(output: &Output) -> (Option<i32>, String) {
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn a_reload_names_pending_settings_and_fails_while_one_protects_access() {
    let acl = |policy: &str| json!({"acl": {"enabled": true, "default_policy": policy}});
    let server = Configured::start(|_| acl("allow"));
    for _ in 0..2 {
        let (code, errors) = server.reload(&acl("deny"));
        assert!(code == Some(1) && errors.contains("acl.default_policy"), "{code:?} {errors}");
    }
    // Consul's clients only accept status 200.
    let pending = json!({"NeedsRestart": [{"Key": "acl.default_policy", "ProtectsAccess": true}]});
    assert_eq!(server.agent.put("/v1/agent/reload", "").parse::<Value>().unwrap(), pending);

    let mut harmless = acl("allow");
    harmless["domain"] = "other".into();
    let (code, errors) = server.reload(&harmless);
    assert!(code == Some(0) && errors.ends_with("agent: domain\n"), "{code:?} {errors}");
    assert_eq!(server.reload(&acl("allow")), (Some(0), String::new()));
}

#[test]
fn a_changed_token_replaces_the_one_from_the_api() {
    let acl = |token: &str| {
        let tokens = json!({"initial_management": "root", "default": token});
        json!({"acl": {"enabled": true, "default_policy": "allow", "tokens": tokens}})
    };
    let server = Configured::start(|_| acl("anonymous"));
    eventually("the initial token", TIMEOUT, || {
        let response = server.agent.request("GET", "/v1/acl/token/self?token=root", b"")?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
    let body = br#"{"Token":"root"}"#;
    server.agent.request_with_retry("PUT", "/v1/agent/token/default", body);
    let is_root = || server.agent.get_json("/v1/acl/token/self")["SecretID"] == "root";
    assert_eq!(server.reload(&acl("anonymous")), (Some(0), String::new()));
    assert!(is_root());
    for token in ["", "anonymous"] {
        assert_eq!(server.reload(&acl(token)), (Some(0), String::new()));
        assert!(is_root());
    }
    let other = "5ec2e700-0000-4000-8000-000000000002";
    server.agent.put("/v1/acl/token", &json!({"SecretID": other}).to_string());
    assert_eq!(server.reload(&acl(other)), (Some(0), String::new()));
    assert!(!is_root());
}

#[test]
fn an_invalid_definition_fails_the_validation_and_registers_no_other_one() {
    let with = |port: u16, other: Value| json!({"services": [{"name": "a", "port": port}, other]});
    let server = Configured::start(|_| with(1, json!({"name": "b"})));
    let file = server.path("agent.json").display().to_string();
    let check = json!({"tcp": "127.0.0.1:1", "udp": "127.0.0.1:1", "interval": "1m"});
    let upstream = json!({"destination_name": "a", "destination_port": "p", "local_bind_port": 1});
    let sidecar = json!({"sidecar_service": {"proxy": {"upstreams": [upstream]}}});
    for (invalid, cause) in [
        (json!({"name": "b", "check": check}), "TCP and UDP"),
        (json!({"name": "b", "port": 1, "connect": sidecar}), "DestinationPort"),
    ] {
        let mut settings = with(2, invalid);
        let reloaded = server.reload(&settings);
        let registered = outcome(&server.agent.command(&["services", "register", &file]));
        settings["data_dir"] = json!(server.path("data"));
        settings["bind_addr"] = "127.0.0.1".into();
        server.write(&settings);
        let mut validate = std::process::Command::new(Program::ours().path());
        let validated = outcome(&validate.args(["validate", &file]).output().unwrap());
        for (code, errors) in [reloaded, registered, validated] {
            assert!(code == Some(1) && errors.contains(cause), "{code:?} {errors}");
        }
        assert_eq!(server.agent.get_json("/v1/agent/service/a")["Port"], 1);
    }
}

#[test]
fn the_files_can_follow_a_rotated_gossip_key() {
    const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];
    let server = Configured::start(|_| json!({"encrypt": KEYS[0]}));
    assert_eq!(server.reload(&json!({"encrypt": KEYS[1]})).0, Some(1));
    for step in ["-install", "-use"] {
        drop(server.agent.output_of(&["keyring", step, KEYS[1]]));
    }
    assert_eq!(server.reload(&json!({"encrypt": KEYS[1]})), (Some(0), String::new()));
}

#[test]
fn a_service_manager_gets_the_result_of_a_reload_without_a_token() {
    let acl = json!({"enabled": true, "default_policy": "deny"});
    let mut server = Configured::start(|_| json!({"acl": acl}));
    // The socket of the first process remains.
    server.agent.restart();
    server.agent.wait_for_leader();
    let socket = format!("-socket={}", server.path("socket").display());
    for (settings, code, text) in [
        (json!({"acl": acl, "log_level": "warn"}), 0, ""),
        (json!({"acl": acl, "log_levle": "warn"}), 1, "log_levle"),
        (json!({"acl": acl, "client_addr": "127.0.0.1", "enable_debug": true}), 1, "enable_debug"),
    ] {
        server.write(&settings);
        eventually(&settings.to_string(), TIMEOUT, || {
            let (found, errors) = outcome(&server.agent.command(&["reload", &socket]));
            if found == Some(code) && errors.contains(text) { Ok(()) } else { Err(errors) }
        });
    }
}

/// Returns a watch whose handler appends its input to `NAME.started`, waits while the file `hold`
/// exists, and then appends it to `NAME`.
fn watch(dir: &str, name: &str, mut query: Value) -> Value {
    let script = format!(
        "cd {dir}; read -r input; echo \"$input\" >> {name}.started; \
         while [ -e hold ]; do sleep 0.05; done; echo \"$input\" >> {name}"
    );
    query["args"] = json!(["/bin/sh", "-c", script]);
    query
}

#[test]
fn each_event_runs_its_handler_once_through_reloads() {
    let settings = |dir: &str, name: &str| json!({"watches": [watch(dir, name, json!({"type": "event", "name": "deploy"}))]});
    let server = Configured::start(|dir| settings(dir, "old"));
    let dir = server.dir.path().to_str().unwrap();
    let first = server.fire("1");
    server.wait_for("old", &first);
    assert_eq!(server.reload(&settings(dir, "old")).0, Some(0));

    // The handler changes while it runs for one event, and another event waits.
    std::fs::write(server.path("hold"), "").unwrap();
    let running = server.fire("2");
    server.wait_for("old.started", &running);
    let waiting = server.fire("3");
    assert_eq!(server.reload(&settings(dir, "new")).0, Some(0));
    std::fs::remove_file(server.path("hold")).unwrap();

    let last = server.fire("4");
    let new = server.wait_for("new", &last);
    let old = server.wait_for("old", &first);
    let counts =
        |text: &str| [&first, &running, &waiting, &last].map(|id| text.matches(id).count());
    assert_eq!((counts(&old), counts(&new)), ([1, 1, 0, 0], [0, 0, 1, 1]), "{old}{new}");
}

#[test]
fn a_reload_does_not_repeat_the_result_of_an_unchanged_watch() {
    let settings = |dir: &str, other: &str| {
        let of = |name| watch(dir, name, json!({"type": "key", "key": "color"}));
        json!({"watches": [of(other), of("kept")]})
    };
    let server = Configured::start(|dir| settings(dir, "old"));
    server.agent.put("/v1/kv/color", "one");
    server.wait_for("kept", "b25l");
    let changed = settings(server.dir.path().to_str().unwrap(), "new");
    assert_eq!(server.reload(&changed).0, Some(0));
    server.wait_for("new", "b25l");
    server.agent.put("/v1/kv/color", "two");
    let kept = server.wait_for("kept", "dHdv");
    assert_eq!(kept.matches("b25l").count(), 1, "{kept}");
}
