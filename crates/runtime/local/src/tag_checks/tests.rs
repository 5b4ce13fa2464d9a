//! Tests of the tags that follow a check, with an agent that has no servers.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::author::anyone;
use crate::compare::Differences;
use crate::{LocalAgent, LocalSettings, ServiceSpec, StandaloneCheckSpec};

const ROLE: &str = "role";
const SIDECAR: &str = "db-sidecar-proxy";

/// Returns a service with the check [`ROLE`]. `service` and `check` replace their fields.
fn definition(service: Value, check: Value) -> ServiceSpec {
    let merged = |mut all: Value, changes: Value| {
        let Value::Object(changes) = changes else { panic!("not an object") };
        all.as_object_mut().expect("an object").extend(changes);
        all
    };
    let check = merged(json!({"CheckID": ROLE, "TTL": "1h", "TagWhilePassing": "primary"}), check);
    let all = merged(json!({"Name": "db", "Tags": ["v1"], "Check": check}), service);
    serde_json::from_value(all).expect("a definition")
}

fn db() -> ServiceSpec {
    definition(json!({"Connect": {"SidecarService": {"Port": 21000}}}), json!({}))
}

async fn open(dir: Option<&Path>, files: &[ServiceSpec]) -> Arc<LocalAgent> {
    LocalAgent::open(LocalSettings::default(), dir, files, &[], None).await.expect("opens")
}

async fn register(local: &LocalAgent, spec: &ServiceSpec) {
    local.register_service(spec, &anyone(), false).await.expect("registered");
}

async fn report(local: &LocalAgent, status: &str) {
    local.update_ttl(&ROLE.into(), status, "", &anyone()).await.expect("updated");
}

fn tags(local: &LocalAgent, id: &str) -> String {
    local.with_registry(|it| it.services()[id].service.tags.join(" "))
}

fn is_passing(local: &LocalAgent) -> bool {
    local.with_registry(|it| it.checks()[ROLE].check.is_passing())
}

/// Returns the number of pending writes, and takes them as done.
fn writes(local: &LocalAgent) -> usize {
    local.with_registry_mut(|registry| {
        let count = registry.pending(&local.node(), &local.fallbacks()).concat().len();
        registry.absorb(Differences::default());
        count
    })
}

async fn until(local: &LocalAgent, wanted: &str) {
    let mut changes = local.watch();
    let reached = changes.wait_for(|_| tags(local, "db") == wanted);
    tokio::time::timeout(Duration::from_secs(60), reached).await.expect(wanted).expect("an agent");
}

#[tokio::test]
async fn each_change_is_one_write_and_the_check_stays_passing() {
    let local = open(None, &[db()]).await;
    assert!(tags(&local, "db") == "v1" && is_passing(&local));
    writes(&local);
    for (status, expected, count) in [
        ("passing", "v1 primary", 1),
        ("passing", "v1 primary", 0),
        ("warning", "v1", 1),
        ("passing", "v1 primary", 1),
        ("critical", "v1", 1),
        ("critical", "v1", 0),
    ] {
        report(&local, status).await;
        assert_eq!([tags(&local, "db"), tags(&local, SIDECAR)], [expected; 2]);
        assert_eq!(writes(&local), count, "{status}");
        assert!(is_passing(&local));
    }
}

#[tokio::test]
async fn only_an_unchanged_definition_keeps_its_result() {
    let local = open(None, &[db()]).await;
    report(&local, "passing").await;
    writes(&local);
    local.reload(&[db()], &[]).await.expect("reloaded");
    assert_eq!((tags(&local, SIDECAR).as_str(), writes(&local)), ("v1 primary", 0));
    let changed = definition(json!({}), json!({"TTL": "2h"}));
    local.reload(&[changed], &[]).await.expect("reloaded");
    assert_eq!(tags(&local, "db"), "v1");
    // The published status must not become the status of a health check.
    let of_health = definition(json!({}), json!({"TagWhilePassing": ""}));
    local.reload(&[of_health], &[]).await.expect("reloaded");
    assert!(!is_passing(&local));
}

#[tokio::test]
async fn a_tag_does_not_outlast_its_check_or_a_restart() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let local = open(Some(dir.path()), &[]).await;
    register(&local, &db()).await;
    report(&local, "passing").await;
    drop(local);
    let local = open(Some(dir.path()), &[]).await;
    assert!(tags(&local, "db") == "v1" && tags(&local, SIDECAR) == "v1" && is_passing(&local));
    report(&local, "passing").await;
    let copy = ServiceSpec { tags: vec!["v1".into(), "primary".into()], check: None, ..db() };
    register(&local, &copy).await;
    assert_eq!([tags(&local, "db"), tags(&local, SIDECAR)], ["v1 primary"; 2]);
    local.deregister_check(&ROLE.into(), &anyone()).await.expect("removed");
    assert_eq!([tags(&local, "db"), tags(&local, SIDECAR)], ["v1"; 2]);
}

#[tokio::test]
async fn a_tag_needs_all_its_checks() {
    let local = open(None, &[db()]).await;
    let check = json!({"Name": "second", "TTL": "1h", "TagWhilePassing": "Primary"});
    let check = serde_json::from_value(check).expect("a check");
    let mut second = StandaloneCheckSpec { check, ..StandaloneCheckSpec::default() };
    let error = local.register_check(&second, &anyone()).await.expect_err("it has no service");
    assert!(error.to_string().contains("needs a service"), "{error}");
    report(&local, "passing").await;
    second.service_id = "db".into();
    local.register_check(&second, &anyone()).await.expect("registered");
    assert_eq!(tags(&local, "db"), "v1");
    local.update_ttl(&"second".into(), "passing", "", &anyone()).await.expect("updated");
    assert_eq!(tags(&local, "db"), "v1 primary");
}

#[tokio::test]
async fn repeated_registrations_do_not_extend_a_ttl() {
    let local = open(None, &[]).await;
    tokio::spawn(Arc::clone(&local).run());
    let spec = definition(json!({}), json!({"TTL": "300ms"}));
    register(&local, &spec).await;
    report(&local, "passing").await;
    let repeat = async {
        loop {
            register(&local, &spec).await;
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = until(&local, "v1") => assert!(is_passing(&local)),
        () = repeat => {}
    }
}

#[tokio::test]
async fn a_probe_that_cannot_run_loses_its_tag() {
    let local = open(None, &[]).await;
    let target = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = target.local_addr().expect("an address").to_string();
    let probe = json!({"TTL": "0s", "TCP": address, "Interval": "1s", "Timeout": "500ms"});
    register(&local, &definition(json!({}), probe)).await;
    until(&local, "v1 primary").await;
    let (action, token) = (crate::Action::Udp(String::new()), Token::default());
    let mut permits = Vec::new();
    let permit = || tokio::task::coop::unconstrained(local.runner.context.permit(&action, &token));
    while let Some(permit) = futures::FutureExt::now_or_never(permit()) {
        permits.push(permit);
    }
    until(&local, "v1").await;
    drop(permits);
    until(&local, "v1 primary").await;
}

#[tokio::test]
async fn contradictions_are_refused() {
    let local = open(None, &[]).await;
    for (service, check, cause) in [
        (json!({"Tags": ["PRIMARY"]}), json!({}), "remove it from Tags"),
        (json!({"EnableTagOverride": true}), json!({}), "EnableTagOverride"),
        (json!({}), json!({"Status": "passing"}), "remove Status"),
        (json!({}), json!({"DeregisterCriticalServiceAfter": "1m"}), "never removes"),
        (json!({}), json!({"TTL": "0s", "AliasService": "web"}), "alias"),
        (json!({}), json!({"TagWhilePassing": " "}), "white space"),
        (json!({}), json!({"TagWhilePassing": "x".repeat(1 << 20)}), "limit"),
    ] {
        let result = local.register_service(&definition(service, check), &anyone(), false).await;
        let error = result.expect_err(cause);
        assert!(error.status() == 400 && error.to_string().contains(cause), "{error}");
    }
    assert!(local.with_registry(|it| it.services().is_empty()));
}
