//! Tests of planned changes: rotated tokens, restarts that keep ports, failed writes, and a stop.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backend::tokens::{Kind, Tokens};
use model::{Registration, Token};
use parking_lot::Mutex;
use serde_json::{Value, json};
use server::request::{Action, Body, ErrorKind, ReadMeta, RequestError, Response, Rows, Write};

use crate::author::anyone;
use crate::{
    LocalAgent, LocalSettings, OpenPorts, ServerCall, ServiceSpec, StandaloneCheckSpec, sync,
};

fn service(json: Value) -> ServiceSpec {
    serde_json::from_value(json).expect("a definition")
}

fn check(name: &str, service: &str) -> StandaloneCheckSpec {
    let check = serde_json::from_value(json!({"Name": name, "TTL": "1h"})).expect("a definition");
    StandaloneCheckSpec { check, service_id: service.into(), token: Token::default() }
}

fn set(tokens: &Tokens, kind: Kind, secret: &str) {
    tokens.set(kind, Token::new(secret)).expect("no file");
}

async fn open(dir: &Path, default: &str, files: &[ServiceSpec]) -> Arc<LocalAgent> {
    let settings = LocalSettings {
        sidecar_ports: Some(1..=3),
        expose_ports: 11..=13,
        ..LocalSettings::default()
    };
    set(&settings.tokens, Kind::Default, default);
    LocalAgent::open(settings, Some(dir), files, &[], None).await.expect("opens")
}

async fn register(local: &LocalAgent, spec: &ServiceSpec) {
    local.register_service(spec, &anyone(), false).await.expect("registered");
}

/// Returns the tokens with which the agent would write each service and check.
fn writers(local: &LocalAgent) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for push in local.with_registry(|it| it.pending(&local.node(), &local.fallbacks())).concat() {
        let tokens = Vec::from_iter(push.tokens.iter().map(Token::secret)).join(" ");
        let services = push.settles.services.iter().map(|(id, _)| id.to_string());
        let checks = push.settles.checks.iter().map(|(id, _)| id.to_string());
        found.extend(services.chain(checks).map(|id| (id, tokens.clone())));
    }
    found
}

#[tokio::test]
async fn only_the_definitions_of_files_get_more_than_the_default_token() {
    let dir = tempfile::tempdir().expect("a folder");
    let local = open(dir.path(), "old", &[]).await;
    let files = [json!({"Name": "file"}), json!({"Name": "own", "Token": "own"})].map(service);
    local.reload(&files, &[check("file-check", "own")]).await.expect("valid");
    register(&local, &service(json!({"Name": "api"}))).await;
    local.register_check(&check("api-check", "own"), &anyone()).await.expect("registered");
    let (id, none) = ("file".into(), Token::default());
    local.set_service_maintenance(&id, true, "", none, &anyone()).await.expect("set");
    set(&local.settings.tokens, Kind::Default, "new");
    set(&local.settings.tokens, Kind::Agent, "agent");
    for (of_files, file, file_check) in [("", "new", "own"), ("files", "files", "files")] {
        set(&local.settings.tokens, Kind::FileRegistration, of_files);
        let expected = json!({
            "api": "new", "api-check": "new", "_service_maintenance:file": "new",
            "own": "own", "file": file, "file-check": file_check,
        });
        assert_eq!(json!(writers(&local)), expected);
    }
}

#[tokio::test]
async fn a_stored_copy_of_the_default_token_gives_way_to_the_current_one() {
    let dir = tempfile::tempdir().expect("a folder");
    drop(open(dir.path(), "", &[]).await);
    for (id, token) in [("copied", "old"), ("other", "other")] {
        let stored =
            json!({"Token": token, "Source": "remote", "Service": {"ID": id, "Service": id}});
        std::fs::write(dir.path().join("services").join(id), stored.to_string()).expect("written");
    }
    let stored = json!({"Token": "old", "Check": {"CheckID": crate::NODE_MAINTENANCE}});
    std::fs::write(dir.path().join("checks/maintenance"), stored.to_string()).expect("written");
    let local = open(dir.path(), "old", &[]).await;
    register(&local, &service(json!({"Name": "sent", "Token": "old"}))).await;
    set(&local.settings.tokens, Kind::Default, "new");
    let expected = json!({"copied": "old new", "_node_maintenance": "old new", "other": "other", "sent": "old"});
    assert_eq!(json!(writers(&local)), expected);
    assert_eq!(json!(writers(&*open(dir.path(), "new", &[]).await)), expected);
}

fn with_sidecars<const N: usize>(names: [&str; N]) -> [ServiceSpec; N] {
    names.map(|name| {
        service(json!({
            "Name": name,
            "Address": "127.0.0.1",
            "Check": {"HTTP": "http://127.0.0.1:1/", "Interval": "1h"},
            "Connect": {"SidecarService": {"Proxy": {"Expose": {"Checks": true}}}},
        }))
    })
}

/// Returns the port of each sidecar and the exposed port of its service, such as `a 1 11`.
fn ports(local: &LocalAgent) -> String {
    local.with_registry(|registry| {
        let sidecars = registry.services().values().filter(|it| it.is_sidecar).map(|entry| {
            let (id, port) = (&entry.service.id, entry.service.port);
            let listening = registry.checks()[&*format!("service:{id}:1")].spec.as_ref();
            assert_eq!(listening.expect("a probe").tcp, format!("127.0.0.1:{port}"));
            assert_eq!(entry.service.tagged_addresses["lan_ipv4"].port, port);
            let name = &entry.service.proxy.destination_service_id;
            let exposed = registry.checks()[&*format!("service:{name}")].check.exposed_port;
            format!("{name} {port} {exposed}")
        });
        Vec::from_iter(sidecars).join(", ")
    })
}

#[tokio::test]
async fn a_port_stays_until_the_range_has_no_other() {
    let dir = tempfile::tempdir().expect("a folder");
    let local = open(dir.path(), "", &with_sidecars(["c"])).await;
    local.reload(&with_sidecars(["b", "c"]), &[]).await.expect("valid");
    let local = open(dir.path(), "", &with_sidecars(["b"])).await;
    assert_eq!(ports(&local), "b 2 12");
    let [a, c] = with_sidecars(["a", "c"]);
    register(&local, &a).await;
    local.deregister_service(&"a".into(), &anyone()).await.expect("removed");
    for spec in [&c, &a, &a] {
        register(&local, spec).await;
    }
    assert_eq!(ports(&local), "a 3 13, b 2 12, c 1 11");
    let [d] = with_sidecars(["d"]);
    let error = local.register_service(&d, &anyone(), false).await.expect_err("no port is left");
    assert!(error.to_string().contains("none left in the configured range [1, 3]"), "{error}");
    for id in ["a", "c"] {
        local.deregister_service(&id.into(), &anyone()).await.expect("removed");
    }
    // The oldest port belongs to a later file.
    let local = open(dir.path(), "", &with_sidecars(["d", "b", "c"])).await;
    local.reload(&with_sidecars(["d", "b", "c"]), &[]).await.expect("valid");
    assert_eq!(ports(&local), "b 2 12, c 1 11, d 3 13");
}

#[tokio::test]
async fn only_a_guessed_port_is_corrected() {
    let dir = tempfile::tempdir().expect("a folder");
    let files = with_sidecars(["a", "b", "c"]);
    let open_ports = |name: &str, port: u16| OpenPorts {
        sidecars: vec![(format!("{name}-sidecar-proxy").into(), port)],
        checks: vec![(format!("service:{name}").into(), port + 10)],
    };
    let local = open(dir.path(), "", &files).await;
    for (name, port, is_moved) in
        [("c", 1, true), ("c", 2, false), ("b", 1, false), ("a", 9, false)]
    {
        assert_eq!(local.keep_open_ports(&open_ports(name, port)).await, is_moved, "{name} {port}");
        assert_eq!(ports(&local), "a 3 13, b 2 12, c 1 11");
    }
    assert!(local.save_ports().await);
    assert_eq!(ports(&*open(dir.path(), "", &files).await), "a 3 13, b 2 12, c 1 11");
}

#[tokio::test]
async fn a_refused_registration_or_removal_changes_nothing() {
    let web = |port: u16, check: &str| {
        let sidecar = json!({"SidecarService": {"Check": {"TTL": "1h"}}});
        let check = json!({"CheckID": check, "TTL": "1h"});
        service(json!({"Name": "web", "Port": port, "Check": check, "Connect": sidecar}))
    };
    let state = |local: &LocalAgent| {
        local.with_registry(|it| {
            let ports = Vec::from_iter(it.services().values().map(|it| it.service.port));
            (ports, Vec::from_iter(it.checks().keys().cloned()))
        })
    };
    let dir = tempfile::tempdir().expect("a folder");
    let local = open(dir.path(), "", &[]).await;
    register(&local, &web(80, "old")).await;
    let before = state(&local);
    // The file of the sidecar comes last, and cannot change while its copy is a directory.
    let name = model::hex(<md5::Md5 as md5::Digest>::digest(b"web-sidecar-proxy"));
    let copy = dir.path().join("services/copies").join(name);
    std::fs::remove_file(&copy).expect("removed");
    std::fs::create_dir(&copy).expect("created");
    local.register_service(&web(81, "new"), &anyone(), true).await.expect_err("not stored");
    local.deregister_service(&"web".into(), &anyone()).await.expect_err("not stored");
    assert_eq!(state(&local), before);
    assert_eq!(state(&*open(dir.path(), "", &[]).await), before);
}

/// Returns servers that take 50 ms for a request, and note which services have tags.
fn slow_servers(tagged: Arc<Mutex<BTreeMap<String, bool>>>) -> ServerCall {
    Arc::new(move |request| {
        let tagged = Arc::clone(&tagged);
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let all: Vec<Registration> = match request.action {
                Action::Write(Write::Register(one)) => vec![*one],
                Action::Write(Write::RegisterAll(all)) => all,
                _ => {
                    return Ok(Response::Read(
                        ReadMeta::default(),
                        Body::Rows(Rows::NodeDump(None)),
                    ));
                }
            };
            let services = all.into_iter().filter_map(|it| it.service);
            tagged.lock().extend(services.map(|it| (it.id.to_string(), !it.tags.is_empty())));
            Ok(Response::Written(true))
        })
    })
}

async fn with_tags(count: usize, tokens: usize) -> Arc<LocalAgent> {
    let files = Vec::from_iter((0..count).map(|number| {
        let check = json!({"TTL": "1h", "TagWhilePassing": "primary"});
        let token = (number % tokens).to_string();
        service(json!({"Name": format!("s{number}"), "Token": token, "Check": check}))
    }));
    let local =
        LocalAgent::open(LocalSettings::default(), None, &files, &[], None).await.expect("opens");
    for number in 0..count {
        local.set_result(&format!("service:s{number}").into(), model::Status::Passing, "");
    }
    local
}

#[tokio::test(start_paused = true)]
async fn a_stop_withdraws_all_tags() {
    for tokens in [1, 2000] {
        let (local, tagged) = (with_tags(2000, tokens).await, Arc::default());
        let servers = slow_servers(Arc::clone(&tagged));
        let task = tokio::spawn(sync::run(
            Arc::clone(&local),
            servers,
            Box::new(|| 1),
            Default::default(),
        ));
        let count = || tagged.lock().values().filter(|it| **it).count();
        while count() < 2000 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        local.withdraw_tags().await;
        assert_eq!(count(), 0, "{tokens} tokens");
        task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_does_not_wait_long_without_servers() {
    let local = with_tags(1, 1).await;
    let servers: ServerCall =
        Arc::new(|_| Box::pin(async { Err(RequestError::new(ErrorKind::NoLeader, "no leader")) }));
    tokio::spawn(sync::run(Arc::clone(&local), servers, Box::new(|| 1), Default::default()));
    tokio::task::yield_now().await;
    let started = tokio::time::Instant::now();
    local.withdraw_tags().await;
    assert_eq!(started.elapsed(), crate::limits::WITHDRAWAL_STALL_MAX);
}
