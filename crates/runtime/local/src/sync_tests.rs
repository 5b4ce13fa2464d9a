//! Anti-entropy tests with an in-memory catalog: registrations, removals and retries after
//! failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Node, NodeServices, Registration, Token};
use parking_lot::Mutex;
use server::request::{
    Action, Body, ErrorKind, ReadMeta, Request, RequestError, Response, Rows, Write,
};

use super::{LocalAgent, LocalSettings, ServiceSpec, StandaloneCheckSpec, sync};
use crate::author::anyone;

/// IDs of a node's registrations in the catalog.
#[derive(Debug, Default)]
struct Catalog {
    services: BTreeSet<String>,
    checks: BTreeMap<String, String>,
    writes: usize,
    unreachable: bool,
    is_full: bool,
    is_too_large: bool,
    refused: Option<String>,
    deleted_token: Option<Token>,
}

impl Catalog {
    fn call(&mut self, request: Request) -> Result<Response, RequestError> {
        if self.unreachable {
            return Err(RequestError::no_leader());
        }
        if self.deleted_token.as_ref() == Some(&request.token) {
            return Err(RequestError::new(ErrorKind::Denied, "ACL not found"));
        }
        match request.action {
            Action::Read(..) if self.is_too_large => {
                Err(RequestError::new(ErrorKind::BadRequest, "the response exceeds the limit"))
            }
            Action::Read(..) => {
                let dump = Body::Rows(Rows::NodeDump(self.dump()));
                Ok(Response::Read(ReadMeta::default(), dump))
            }
            Action::Write(write) => {
                self.writes += 1;
                self.write(write).map(|()| Response::Written(true))
            }
            Action::Cluster(_) => {
                Err(RequestError::new(ErrorKind::BadRequest, "not asked by anti-entropy"))
            }
        }
    }

    fn dump(&self) -> Option<(NodeServices, Vec<Arc<model::HealthCheck>>)> {
        let services = self.services.iter().map(|id| {
            let service = model::NodeService { id: id.as_str().into(), ..Default::default() };
            (id.clone(), Arc::new(service))
        });
        let node = Arc::new(Node { node: "n1".into(), ..Node::default() });
        (self.writes > 0).then(|| (NodeServices { node, services: services.collect() }, Vec::new()))
    }

    fn write(&mut self, write: Write) -> Result<(), RequestError> {
        match write {
            Write::Register(one) => self.register(&[*one]),
            Write::RegisterAll(all) => self.register(&all),
            Write::Deregister(gone) => {
                self.services.remove(&*gone.service_id);
                self.checks.remove(&*gone.check_id);
                Ok(())
            }
            _ => Err(RequestError::new(ErrorKind::BadRequest, "not written by anti-entropy")),
        }
    }

    fn register(&mut self, registrations: &[Registration]) -> Result<(), RequestError> {
        let names = |one: &Registration| one.service.as_ref().map(|service| service.id.to_string());
        if registrations.iter().any(|one| self.refused.is_some() && names(one) == self.refused) {
            return Err(RequestError::new(ErrorKind::Denied, "Permission denied"));
        }
        if self.is_full && registrations.iter().any(|one| one.service.is_some()) {
            return Err(RequestError::failed("state quota exceeded"));
        }
        for one in registrations {
            self.services.extend(names(one));
            for check in one.check.iter().chain(&one.checks) {
                self.checks.insert(check.check_id.to_string(), check.status.to_string());
            }
        }
        Ok(())
    }
}

fn settings() -> LocalSettings {
    LocalSettings {
        node: Node { node: "n1".into(), ..Node::default() },
        script_checks: false,
        local_script_checks: false,
        check_update_interval: Duration::from_secs(300),
        check_output_max_size: 4096,
        discard_check_output: false,
        ..LocalSettings::default()
    }
}

fn service(json: &str) -> ServiceSpec {
    serde_json::from_str(json).expect("a test's own JSON")
}

/// Starts an agent that synchronizes with the catalog until the runtime stops.
async fn agent(
    catalog: &Arc<Mutex<Catalog>>,
    data_dir: Option<&std::path::Path>,
) -> Arc<LocalAgent> {
    let local = LocalAgent::open(settings(), data_dir, &[], &[], None).await.expect("opens");
    let catalog = Arc::clone(catalog);
    let call: super::ServerCall = Arc::new(move |request| {
        let response = catalog.lock().call(request);
        Box::pin(std::future::ready(response))
    });
    tokio::spawn(sync::run(
        Arc::clone(&local),
        call,
        Box::new(|| 1),
        backend::retry::Outage::default(),
    ));
    tokio::spawn(Arc::clone(&local).run());
    local
}

/// Waits until the catalog matches the condition.
async fn until(catalog: &Mutex<Catalog>, wanted: impl Fn(&Catalog) -> bool) {
    let reached = async {
        while !wanted(&catalog.lock()) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(10), reached).await;
    assert!(in_time.is_ok(), "the catalog stays {:?}", catalog.lock());
}

#[tokio::test]
async fn changes_reach_a_catalog_whose_records_are_too_large_to_read() {
    let catalog = Arc::new(Mutex::new(Catalog { is_too_large: true, ..Catalog::default() }));
    let local = agent(&catalog, None).await;
    let web = service(r#"{"Name":"web","Check":{"TTL":"1m"}}"#);
    local.register_service(&web, &anyone(), false).await.expect("registered");
    until(&catalog, |c| c.services.contains("web")).await;
    local.update_ttl(&"service:web".into(), "passing", "fine", &anyone()).await.expect("updated");
    until(&catalog, |c| c.checks.get("service:web").is_some_and(|status| status == "passing"))
        .await;
    // A refused registration makes each further pass a full one.
    catalog.lock().is_full = true;
    local
        .register_service(&service(r#"{"Name":"db"}"#), &anyone(), false)
        .await
        .expect("registered");
    local.sync_now();
    local.deregister_service(&"web".into(), &anyone()).await.expect("removed");
    until(&catalog, |c| !c.services.contains("web")).await;
}

#[tokio::test]
async fn registrations_and_removals_reach_the_catalog() {
    let catalog = Arc::default();
    let local = agent(&catalog, None).await;
    let web = service(r#"{"Name":"web","Check":{"TTL":"1m"}}"#);
    local.register_service(&web, &anyone(), false).await.expect("registered");
    until(&catalog, |c| {
        c.services.contains("web") && c.checks.get("service:web").is_some_and(|s| s == "critical")
    })
    .await;
    local.update_ttl(&"service:web".into(), "passing", "fine", &anyone()).await.expect("updated");
    until(&catalog, |c| c.checks.get("service:web").is_some_and(|status| status == "passing"))
        .await;
    assert!(local.deregister_service(&"web".into(), &anyone()).await.expect("removed"));
    until(&catalog, |c| !c.services.contains("web") && !c.checks.contains_key("service:web")).await;
    assert!(!local.deregister_service(&"web".into(), &anyone()).await.expect("nothing to remove"));
}

#[tokio::test]
async fn registrations_are_synchronized_when_servers_return() {
    let catalog = Arc::new(Mutex::new(Catalog { unreachable: true, ..Catalog::default() }));
    let local = agent(&catalog, None).await;
    local
        .register_service(&service(r#"{"Name":"web"}"#), &anyone(), false)
        .await
        .expect("registered");
    catalog.lock().unreachable = false;
    local.sync_now();
    until(&catalog, |c| c.services.contains("web")).await;
}

#[tokio::test]
async fn a_rejected_service_does_not_block_the_others() {
    let catalog = Arc::new(Mutex::new(Catalog {
        refused: Some("b".to_owned()),
        unreachable: true,
        ..Catalog::default()
    }));
    let local = agent(&catalog, None).await;
    for name in ["a", "b", "c"] {
        let spec = service(&format!(r#"{{"Name":"{name}"}}"#));
        local.register_service(&spec, &anyone(), false).await.expect("registered");
    }
    catalog.lock().unreachable = false;
    local.sync_now();
    until(&catalog, |c| c.services.len() == 2).await;
    assert!(!catalog.lock().services.contains("b"));
}

#[tokio::test]
async fn a_service_is_removed_after_its_token_was_deleted() {
    let catalog = Arc::default();
    let local = agent(&catalog, None).await;
    let web = service(r#"{"Name":"web","Token":"secret"}"#);
    local.register_service(&web, &anyone(), false).await.expect("registered");
    until(&catalog, |c| c.services.contains("web")).await;
    catalog.lock().deleted_token = Some(Token::new("secret"));
    assert!(local.deregister_service(&"web".into(), &anyone()).await.expect("removed"));
    until(&catalog, |c| c.services.is_empty()).await;
}

#[tokio::test]
async fn a_service_with_its_own_token_is_synchronized_while_that_of_the_agent_is_unknown() {
    let catalog = Catalog { deleted_token: Some(Token::default()), ..Catalog::default() };
    let catalog = Arc::new(Mutex::new(catalog));
    let local = agent(&catalog, None).await;
    let web = service(r#"{"Name":"web","Token":"own","Check":{"TTL":"1m","Status":"passing"}}"#);
    local.register_service(&web, &anyone(), false).await.expect("registered");
    until(&catalog, |c| c.services.contains("web")).await;
    local.update_ttl(&"service:web".into(), "critical", "", &anyone()).await.expect("updated");
    until(&catalog, |c| c.checks.get("service:web").is_some_and(|it| it == "critical")).await;
}

#[tokio::test]
async fn failures_are_reported_until_the_catalog_has_the_registration() {
    use verdict::sync::{SyncFailure, SyncReport};
    let catalog = Arc::new(Mutex::new(Catalog { unreachable: true, ..Catalog::default() }));
    let local = agent(&catalog, None).await;
    local
        .register_service(&service(r#"{"Name":"web"}"#), &anyone(), false)
        .await
        .expect("registered");
    for (state, expected) in [
        (Catalog { unreachable: true, ..Catalog::default() }, Some(("", SyncFailure::NoLeader))),
        (
            Catalog { refused: Some("web".into()), ..Catalog::default() },
            Some(("web", SyncFailure::Denied)),
        ),
        (Catalog { is_full: true, ..Catalog::default() }, Some(("web", SyncFailure::Rejected))),
        (
            Catalog { deleted_token: Some(Token::default()), ..Catalog::default() },
            Some(("", SyncFailure::Denied)),
        ),
        (Catalog::default(), None),
    ] {
        *catalog.lock() = state;
        local.sync_now();
        until(&catalog, |_| *local.sync_reports().borrow() == SyncReport::new(expected)).await;
    }
}

#[tokio::test]
async fn an_expired_ttl_becomes_critical_in_the_catalog() {
    let catalog = Arc::default();
    let local = agent(&catalog, None).await;
    let spec = service(r#"{"Name":"web","Check":{"TTL":"50ms","Status":"passing"}}"#);
    local.register_service(&spec, &anyone(), false).await.expect("registered");
    until(&catalog, |c| c.checks.get("service:web").is_some_and(|status| status == "critical"))
        .await;
    let output =
        local.with_registry(|registry| registry.checks()["service:web"].check.output.clone());
    assert_eq!(output, "TTL expired");
}

#[tokio::test]
async fn a_restarted_agent_restores_its_registrations() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let catalog = Arc::default();
    {
        let local = agent(&catalog, Some(dir.path())).await;
        let spec = service(
            r#"{"Name":"web","Check":{"TTL":"1m"},"Checks":[{"CheckID":"other","TTL":"1m"}]}"#,
        );
        local.register_service(&spec, &anyone(), false).await.expect("registered");
        local
            .update_ttl(&"service:web:1".into(), "warning", "hot", &anyone())
            .await
            .expect("updated");
        local
            .set_service_maintenance(&"web".into(), true, "", Token::default(), &anyone())
            .await
            .expect("set");
    }
    let local =
        LocalAgent::open(settings(), Some(dir.path()), &[], &[], None).await.expect("opens");
    let states = local.with_registry(|registry| {
        let checks = registry.checks().values().map(|entry| &entry.check);
        checks
            .map(|check| format!("{} {} {}", check.check_id, check.status, check.output))
            .collect::<Vec<_>>()
    });
    assert_eq!(
        states,
        ["_service_maintenance:web critical ", "other critical ", "service:web:1 warning hot"]
    );
    local
        .update_ttl(&"other".into(), "passing", "", &anyone())
        .await
        .expect("a restored TTL check still is one");
}

#[tokio::test]
async fn a_reload_replaces_definitions_and_keeps_registrations() {
    let file = |name: &str| vec![service(&format!(r#"{{"Name":"{name}"}}"#))];
    let local = LocalAgent::open(settings(), None, &file("one"), &[], None).await.expect("opens");
    local
        .register_service(&service(r#"{"Name":"api"}"#), &anyone(), false)
        .await
        .expect("registered");
    let check = StandaloneCheckSpec {
        check: serde_json::from_str(r#"{"Name":"alive","TTL":"1m"}"#).expect("a test's own JSON"),
        ..StandaloneCheckSpec::default()
    };
    local.reload(&file("two"), &[check]).await.expect("reloads");
    let names = |local: &LocalAgent| {
        local.with_registry(|registry| {
            registry.services().keys().map(ToString::to_string).collect::<Vec<_>>()
        })
    };
    assert_eq!(names(&local), ["api", "two"]);
    local.reload(&[], &[]).await.expect("reloads");
    assert_eq!(names(&local), ["api"]);
    assert!(local.with_registry(|registry| registry.checks().is_empty()));
}

#[tokio::test]
async fn many_initial_registrations_need_few_writes() {
    let catalog = Arc::new(Mutex::new(Catalog { unreachable: true, ..Catalog::default() }));
    let local = agent(&catalog, None).await;
    for at in 0..200 {
        let spec = service(&format!(r#"{{"Name":"s{at}","Check":{{"TTL":"1h"}}}}"#));
        local.register_service(&spec, &anyone(), false).await.expect("registered");
    }
    // The next retry is a full comparison. Asking for one could cause a second.
    catalog.lock().unreachable = false;
    until(&catalog, |c| c.services.len() == 200 && c.checks.len() == 200).await;
    let writes = catalog.lock().writes;
    assert!(writes <= 5, "200 services took {writes} writes");
}

#[tokio::test]
async fn servers_that_lost_their_state_get_everything_again() {
    let catalog: Arc<Mutex<Catalog>> = Arc::default();
    let local = agent(&catalog, None).await;
    let spec = service(r#"{"Name":"web","Check":{"TTL":"1h"}}"#);
    local.register_service(&spec, &anyone(), false).await.expect("registered");
    until(&catalog, |c| c.checks.contains_key("service:web")).await;
    *catalog.lock() = Catalog::default();
    local.sync_now();
    until(&catalog, |c| c.services.contains("web") && c.checks.contains_key("service:web")).await;
}

#[tokio::test]
async fn changes_during_a_partition_are_synchronized_afterwards() {
    let catalog: Arc<Mutex<Catalog>> = Arc::default();
    let local = agent(&catalog, None).await;
    let spec = service(r#"{"Name":"web","Check":{"TTL":"1h"}}"#);
    local.register_service(&spec, &anyone(), false).await.expect("registered");
    local
        .register_service(&service(r#"{"Name":"gone"}"#), &anyone(), false)
        .await
        .expect("registered");
    until(&catalog, |c| c.services.len() == 2).await;
    catalog.lock().unreachable = true;
    for status in ["passing", "critical", "warning"] {
        local.update_ttl(&"service:web".into(), status, "", &anyone()).await.expect("a TTL check");
    }
    local.deregister_service(&"gone".into(), &anyone()).await.expect("removed");
    catalog.lock().unreachable = false;
    local.sync_now();
    let is_current =
        |c: &Catalog| c.checks.get("service:web").is_some_and(|status| status == "warning");
    until(&catalog, |c| is_current(c) && !c.services.contains("gone")).await;
}

/// Checks that the catalog matches the condition when `wait_for_sync` returns, or later if that
/// wait timed out.
async fn assert_synced(
    local: &LocalAgent,
    catalog: &Mutex<Catalog>,
    wanted: impl Fn(&Catalog) -> bool,
) {
    let started = std::time::Instant::now();
    local.wait_for_sync().await;
    if started.elapsed() >= crate::limits::CATALOG_WAIT_MAX {
        until(catalog, &wanted).await;
    }
    let catalog = catalog.lock();
    assert!(wanted(&catalog), "{catalog:?}");
}

#[tokio::test]
async fn the_catalog_has_what_was_registered_once_it_is_awaited() {
    let catalog: Arc<Mutex<Catalog>> = Arc::default();
    let local = agent(&catalog, None).await;
    let names: Vec<String> = (0..50).map(|at| format!("s{at}")).collect();
    let register = |name: String| {
        let (local, catalog) = (Arc::clone(&local), Arc::clone(&catalog));
        async move {
            let spec = service(&format!(r#"{{"Name":"{name}","Check":{{"TTL":"1h"}}}}"#));
            local.register_service(&spec, &anyone(), false).await.expect("registered");
            assert_synced(&local, &catalog, |c| c.services.contains(&name)).await;
            local.deregister_service(&name.as_str().into(), &anyone()).await.expect("removed");
            assert_synced(&local, &catalog, |c| !c.services.contains(&name)).await;
        }
    };
    // Wait until the synchronization task is running, as it is in a real agent before it serves
    // requests.
    until(&catalog, |catalog| catalog.writes > 0).await;
    futures::future::join_all(names.into_iter().map(register)).await;
}

#[tokio::test]
async fn registering_does_not_wait_long_for_servers_that_do_not_answer() {
    let catalog = Arc::new(Mutex::new(Catalog { unreachable: true, ..Catalog::default() }));
    let local = agent(&catalog, None).await;
    local
        .register_service(&service(r#"{"Name":"web"}"#), &anyone(), false)
        .await
        .expect("registered");
    tokio::time::timeout(Duration::from_secs(30), local.wait_for_sync())
        .await
        .expect("it gives up by itself");
    assert!(catalog.lock().services.is_empty());
}

#[tokio::test]
async fn checks_of_a_configured_service_survive_reloads_and_restarts() {
    let dir = tempfile::tempdir().expect("a directory");
    let check = |name: &str, service: &str| StandaloneCheckSpec {
        check: serde_json::from_value(serde_json::json!({"Name": name, "TTL": "1h"}))
            .expect("a test's own JSON"),
        service_id: service.into(),
        ..StandaloneCheckSpec::default()
    };
    let services = [service(r#"{"Name": "web", "Check": {"TTL": "1h"}}"#)];
    let checks = [check("node", ""), check("file", "web")];
    let open = || LocalAgent::open(settings(), Some(dir.path()), &services, &checks, None);
    let states = |local: &LocalAgent| -> Vec<String> {
        local.with_registry(|it| {
            it.checks().iter().map(|(id, entry)| format!("{id} {}", entry.check.status)).collect()
        })
    };
    let wanted = [
        "_service_maintenance:web critical",
        "api passing",
        "file passing",
        "node passing",
        "service:web passing",
    ];

    let mut local = open().await.expect("opens");
    local.register_check(&check("api", "web"), &anyone()).await.expect("valid");
    local
        .set_service_maintenance(&"web".into(), true, "", Token::default(), &anyone())
        .await
        .expect("set");
    for id in ["api", "file", "node", "service:web"] {
        local.update_ttl(&id.into(), "passing", "", &anyone()).await.expect("a TTL check");
    }
    for _ in 0..2 {
        local.reload(&services, &checks).await.expect("valid");
        assert_eq!(states(&local), wanted, "after a reload");
        drop(local);
        local = open().await.expect("opens");
        assert_eq!(states(&local), wanted, "after a restart");
    }
    local.reload(&[service(r#"{"Name": "web"}"#)], &[]).await.expect("valid");
    assert_eq!(states(&local), wanted[..2], "only the checks of the files are removed");
}

#[tokio::test]
async fn health_reaches_the_catalog_while_a_change_of_its_service_is_rejected() {
    let catalog = Arc::default();
    let local = agent(&catalog, None).await;
    let mut web = service(r#"{"Name":"web","Check":{"TTL":"1h","Status":"passing"}}"#);
    local.register_service(&web, &anyone(), false).await.expect("registered");
    until(&catalog, |c| c.checks.contains_key("service:web")).await;
    catalog.lock().is_full = true;
    web.port = 81;
    local.register_service(&web, &anyone(), false).await.expect("registered");
    local.update_ttl(&"service:web".into(), "critical", "", &anyone()).await.expect("updated");
    until(&catalog, |c| c.checks["service:web"] == "critical").await;
}

#[tokio::test]
async fn stored_checks_get_their_tags_from_the_service() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let open = async || {
        LocalAgent::open(settings(), Some(dir.path()), &[], &[], None).await.expect("opens")
    };
    let web = service(r#"{"Name":"web","Tags":["a"],"Check":{"TTL":"1h"}}"#);
    open().await.register_service(&web, &anyone(), false).await.expect("registered");
    let stored = crate::store::Store::open(dir.path()).expect("opens").load().expect("loads");
    assert!(stored.checks[0].check.service_tags.is_empty());
    let check = open().await.with_registry(|it| Arc::clone(&it.checks()["service:web"].check));
    assert_eq!(check.service_tags, ["a"]);
}

/// The checks run on other threads than the one that starts them, and report only once.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_first_result_of_a_check_is_not_lost() {
    let servers: super::ServerCall = Arc::new(|request| match request.action {
        Action::Read(options, _) if options.min_index == 0 => {
            let meta = ReadMeta { index: 1, ..ReadMeta::default() };
            Box::pin(async move { Ok(Response::Read(meta, Body::Rows(Rows::Checks(Vec::new())))) })
        }
        _ => Box::pin(std::future::pending()),
    });
    let local = LocalAgent::open(settings(), None, &[], &[], Some(servers)).await.expect("opens");
    let check =
        serde_json::from_str(r#"{"Name":"alias","AliasNode":"other"}"#).expect("valid JSON");
    let spec = StandaloneCheckSpec { check, ..StandaloneCheckSpec::default() };
    let is_passing = |registry: &crate::registry::Registry| {
        registry.checks().values().all(|entry| entry.check.status.as_str() == "passing")
    };
    local.register_check(&spec, &anyone()).await.expect("registered");
    let id = "alias".into();
    for round in 0..3000 {
        local.runner.stop(&id);
        local.set_result(&id, model::Status::Critical, "");
        let mut changes = local.watch();
        local.runner.start(&id, &spec.check, &Token::default(), 100, std::time::Instant::now());
        while !local.with_registry(is_passing) {
            let changed = tokio::time::timeout(Duration::from_secs(30), changes.changed()).await;
            assert!(changed.is_ok(), "no result in round {round}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn aliases_of_each_other_come_to_rest() {
    let local = agent(&Arc::default(), None).await;
    for (name, target, status) in
        [("a", "b", "critical"), ("b", "c", "passing"), ("c", "a", "passing")]
    {
        let check = serde_json::json!({"AliasService": target, "Status": status});
        let spec = serde_json::json!({"Name": name, "Checks": [check, check]});
        local
            .register_service(&service(&spec.to_string()), &anyone(), false)
            .await
            .expect("registered");
    }
    let mut changes = local.watch();
    for _ in 0..20 {
        if tokio::time::timeout(Duration::from_secs(1), changes.changed()).await.is_err() {
            return;
        }
    }
    panic!("the checks keep changing");
}
