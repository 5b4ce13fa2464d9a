//! Tests from the records of a peer to the objects of an import.

use std::sync::Arc;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use model::{CheckServiceNode, Node, NodeService};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::export::{Export, Invalid};
use crate::limits::{ENDPOINTS_MAX, OverLimit, SERVICES_MAX, Usage};
use crate::merge::{Source, merge};
use crate::peer::{Link, Peer, Remote};
use crate::record::{self, Index};
use crate::{Key, objects};

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn web() -> Key {
    Key::new("shop", "web")
}

fn export(created: i64, ports: &[(&str, i32)], addresses: &[impl AsRef<str>]) -> Export {
    let targets = Vec::from_iter(
        ports.iter().map(|it| json!({"port": it.1, "protocol": "TCP", "to": 8000 + it.1})),
    );
    let ports = Vec::from_iter(ports.iter().map(|it| json!({"name": it.0, "port": it.1})));
    let endpoints =
        Vec::from_iter(addresses.iter().map(|it| json!({"ip": it.as_ref(), "ready": true})));
    let spec = json!({"type": "ClusterSetIP", "ports": ports, "ipFamilies": ["IPv4"]});
    typed(json!({
        "properties": {"created": created, "spec": spec},
        "groups": [{"targets": targets, "endpoints": endpoints}],
    }))
}

fn plain() -> Export {
    export(10, &[("http", 80)], &["10.2.0.1"])
}

fn large() -> Export {
    let addresses = (0..ENDPOINTS_MAX).map(|it| format!("10.2.{}.{}", it / 250, it % 250));
    export(10, &[("http", 80)], &Vec::from_iter(addresses))
}

fn source(cluster: &str, export: Export) -> Source {
    Source { cluster: cluster.to_owned(), export: Arc::new(export), is_stale: false }
}

fn slices(sources: Vec<Source>) -> Vec<Arc<EndpointSlice>> {
    let merged = merge(sources).unwrap();
    let service = objects::service(&web(), &merged.properties.spec);
    objects::slices(&web(), &merged, &service).into_iter().map(Arc::new).collect()
}

/// Returns the ready endpoints of each port name.
fn routes(sources: Vec<Source>) -> Vec<String> {
    let mut all = Vec::new();
    for slice in slices(sources) {
        for port in slice.ports.iter().flatten() {
            let (name, to) = (port.name.as_ref().unwrap(), port.port.unwrap());
            let ready =
                objects::endpoints_of(&slice, |it| it.ready).into_iter().filter(|it| it.ready);
            all.extend(ready.map(|it| format!("{name} {}:{to}", it.ip)));
        }
    }
    all
}

fn remote(ranges: &[&str]) -> Remote {
    let services =
        json!([{"name": "db", "namespace": "legacy", "service": "Postgres", "port": 5432}]);
    let set =
        json!({"namespaces": ["shop", "team-*"], "endpointRanges": ranges, "services": services});
    let mut remote = Remote::new(Arc::new(Peer::new("west", &typed(set))));
    remote.set_link(Link::Active);
    remote
}

fn row(node: &str, service: NodeService) -> CheckServiceNode {
    let node = Arc::new(Node { node: node.into(), ..Node::default() });
    CheckServiceNode { node, service: Arc::new(service), checks: Vec::new().into() }
}

fn send(remote: &mut Remote, name: &str, record: &impl serde::Serialize) {
    for part in record::encode(name, record) {
        remote.put(&row(record::NODE, part.registration().service.unwrap()));
    }
    remote.commit();
}

#[test]
fn a_port_leads_only_to_the_clusters_that_export_it() {
    let cases = [
        (("http", 80), Some("http 10.1.0.1:8080"), 1),
        (("http", 81), None, 1),
        (("other", 81), Some("other 10.1.0.1:8081"), 2),
        (("other", 80), Some("http 10.1.0.1:8080"), 1),
        (("", 81), None, 1),
    ];
    for (port, route, count) in cases {
        let sources =
            vec![source("east", export(11, &[port], &["10.1.0.1"])), source("west", plain())];
        let merged = merge(sources.clone()).unwrap();
        assert_eq!(merged.properties.spec.ports.len(), count, "{port:?}");
        let conflict = (port != ("http", 80)).then_some("PortConflict");
        assert_eq!(merged.conflicts.first().map(|it| it.reason), conflict);
        assert_eq!(objects::stored(&slices(sources.clone())).len(), 2);
        assert_eq!(
            routes(sources),
            Vec::from_iter(["http 10.2.0.1:8080"].into_iter().chain(route))
        );
    }
}

#[test]
fn the_name_of_the_cluster_breaks_a_tie() {
    let mut labeled = plain();
    labeled.properties.labels = typed(json!({"app.kubernetes.io/managed-by": "other", "a": "b"}));
    let merged = merge(vec![source("west", plain()), source("east", labeled.clone())]).unwrap();
    assert_eq!(
        (&merged.properties, merged.conflicts[0].reason),
        (&labeled.properties, "LabelsConflict")
    );
    let import = objects::import(&web(), &merged.properties, None);
    assert_eq!(objects::import_of(&import), Some(web()), "exported labels cannot change the owner");
}

#[test]
fn an_import_is_never_exported() {
    let service = objects::service(&web(), &plain().properties.spec);
    let refused = Export::of(&typed(json!({})), Some(&service), &[]);
    assert!(matches!(refused, Err(Invalid::ServiceType(_))));
    assert_eq!(objects::service_of(&slices(vec![source("west", plain())])[0]), None);
}

#[test]
fn stale_endpoints_are_withheld_only_if_others_can_replace_them() {
    let stale = Source { is_stale: true, ..source("west", plain()) };
    let with = |port| vec![stale.clone(), source("east", export(11, &[port], &["10.1.0.1"]))];
    assert_eq!(routes(vec![stale.clone()]), ["http 10.2.0.1:8080"]);
    assert_eq!(routes(with(("http", 80))), ["http 10.1.0.1:8080"]);
    assert_eq!(routes(with(("other", 81))), ["http 10.2.0.1:8080", "other 10.1.0.1:8081"]);
    let stored = objects::stored(&slices(with(("http", 80))));
    let restarted = remote(&["10.2.0.0/16"]).source(&web(), stored.get("west"));
    assert_eq!(restarted, Some(stale));
}

#[test]
fn only_a_current_index_or_the_end_of_the_peering_ends_an_import() {
    let (mut remote, stored) = (remote(&["10.2.0.0/16"]), source("west", plain()));
    let is_kept = |remote: &Remote| {
        remote.source(&web(), Some(&stored)).is_some_and(|it| it.export == stored.export)
    };
    assert!(is_kept(&remote), "after a restart");
    remote.commit();
    assert!(is_kept(&remote), "with an empty result");
    remote.set_link(Link::Ended);
    assert!(!is_kept(&remote));
    remote.set_link(Link::Lost(String::new()));
    assert!(is_kept(&remote));
    for (time, exports, expected) in
        [(9, vec![], true), (20, vec![web()], true), (10, vec![], false)]
    {
        let index = Index { time, exports: exports.into_iter().collect(), ..Index::default() };
        send(&mut remote, "east.clusterset", &index);
        assert!(remote.take_changes([web()].iter()).contains(&web()));
        assert_eq!(is_kept(&remote), expected, "{index:?}");
    }
}

#[test]
fn a_peer_affects_only_its_namespaces_and_ranges() {
    let mut remote = remote(&["10.2.0.0/16", "127.0.0.0/8", "169.254.0.0/16", "::/0"]);
    let addresses =
        ["10.2.0.1", "10.1.0.1", "127.0.0.1", "169.254.169.254", "::ffff:10.1.0.1", "::1"];
    for name in ["web.shop", "web.team-a", "web.shop2", "db.legacy", "a?b.shop", "a.b.shop"] {
        send(&mut remote, &format!("{name}.clusterset"), &export(1, &[("http", 80)], &addresses));
    }
    assert_eq!(
        Vec::from_iter(remote.keys().map(Key::to_string)),
        ["shop/web", "team-a/web", "legacy/db"]
    );
    assert_eq!(routes(vec![remote.source(&web(), None).unwrap()]), ["http 10.2.0.1:8080"]);
    assert!(remote.problems().any(|it| it.starts_with("shop/web: 5 of")));
    let narrowed = self::remote(&["10.3.0.0/16"]).source(&web(), Some(&source("west", plain())));
    assert!(narrowed.unwrap().export.groups.is_empty());
}

#[test]
fn values_that_kubernetes_would_refuse_are_not_accepted() {
    let cases = [
        ("ips", json!(["10.96.0.1"])),
        ("ports", json!([])),
        ("ports", json!([{"port": 70_000}])),
        ("ports", json!([{"port": 1}, {"name": "a", "port": 2}])),
        ("ports", json!([{"port": 1, "appProtocol": "a b"}])),
        ("ipFamilies", json!(["IPv4", "IPv4"])),
        ("sessionAffinity", json!("Cookie")),
        ("type", json!("LoadBalancer")),
    ];
    for (field, value) in cases {
        let (mut remote, mut record) = (remote(&["10.2.0.0/16"]), json!(plain()));
        record["properties"]["spec"][field] = value;
        send(&mut remote, "web.shop.clusterset", &record);
        assert_eq!((remote.source(&web(), None), remote.problems().count()), (None, 1), "{record}");
    }
}

#[test]
fn a_large_record_counts_only_when_it_is_complete() {
    let (mut remote, mut large) = (remote(&["10.2.0.0/16"]), large());
    large.properties.annotations = typed(json!({"note": "€".repeat(1000)}));
    for part in record::encode("web.shop.clusterset", &large) {
        assert_eq!(remote.source(&web(), None), None);
        remote.put(&row(record::NODE, part.registration().service.unwrap()));
        remote.commit();
    }
    assert_eq!(remote.source(&web(), None), Some(source("west", large.clone())));
    assert_eq!(slices(vec![source("west", large)]).len(), 5);
    send(&mut remote, "web.shop.clusterset", &plain());
    assert_eq!(remote.source(&web(), None), Some(source("west", plain())));
}

#[test]
fn a_change_concerns_one_import() {
    let mut remote = remote(&["10.2.0.0/16"]);
    let keys = [web(), Key::new("shop", "cart")];
    for key in &keys {
        send(&mut remote, &record::export_name(key), &plain());
    }
    remote.take_changes(keys.iter());
    send(&mut remote, "web.shop.clusterset", &export(10, &[("http", 80)], &["10.2.0.2"]));
    assert_eq!(remote.take_changes(keys.iter()), [web()].into());
}

#[test]
fn the_objects_of_a_cluster_are_bounded() {
    for (export, expected) in [(plain(), SERVICES_MAX), (large(), 13)] {
        let (mut usage, key) = (Usage::default(), |it: usize| Key::new(&it.to_string(), "web"));
        assert_eq!(
            (0..10_000).take_while(|it| usage.admit(&key(*it), &export).is_ok()).count(),
            expected
        );
        assert_eq!(
            (usage.admit(&key(0), &export), usage.admit(&web(), &export)),
            (Ok(()), Err(OverLimit))
        );
        usage.release(&key(0));
        assert_eq!(usage.admit(&web(), &export), Ok(()));
    }
}

#[test]
fn a_service_of_machines_keeps_its_import_without_instances() {
    let (mut remote, key) = (remote(&["10.2.0.0/16"]), Key::new("legacy", "db"));
    let (service, address) = ("postgres".into(), "10.2.0.7".to_owned());
    remote.put(&row("vm", NodeService { service, address, port: 6000, ..NodeService::default() }));
    remote.commit();
    let stored = remote.source(&key, None);
    remote.reset();
    remote.commit();
    let now = |remote: &Remote| routes(vec![remote.source(&key, stored.as_ref()).unwrap()]);
    remote.set_services(&["postgres".to_owned()]);
    assert_eq!(now(&remote), ["tcp-5432 10.2.0.7:6000"], "the token cannot read the instances");
    remote.set_services(&[]);
    assert!(now(&remote).is_empty());
}

#[test]
fn one_namespace_cannot_displace_the_others() {
    let key = |it: usize| Key::new("team-a", &format!("s{it}"));
    for export in [plain(), large()] {
        let mut usage = Usage::default();
        assert!((0..10_000).any(|it| usage.admit(&key(it), &export).is_err()));
        assert_eq!(usage.admit(&web(), &export), Ok(()));
    }
    let (mut remote, mut padded) = (remote(&["10.2.0.0/16"]), plain());
    padded.properties.annotations = typed(json!({"note": "x".repeat(15_000)}));
    for number in 0..600 {
        send(&mut remote, &record::export_name(&key(number)), &padded);
    }
    assert!(remote.is_overfull());
    send(&mut remote, "web.shop.clusterset", &padded);
    assert_eq!(remote.source(&web(), None), Some(source("west", padded)));
}

#[test]
fn slices_of_kubernetes_with_copied_labels_belong_to_no_import() {
    let mut slice = Arc::unwrap_or_clone(slices(vec![source("west", plain())]).remove(0));
    assert_eq!(objects::import_of_slice(&slice), Some(web()));
    slice.metadata.labels.as_mut().unwrap().insert(
        "endpointslice.kubernetes.io/managed-by".to_owned(),
        "endpointslice-controller.k8s.io".to_owned(),
    );
    assert_eq!((objects::import_of_slice(&slice), objects::service_of(&slice)), (None, None));
}

#[test]
fn an_older_export_of_another_family_keeps_the_address() {
    let mut older = export(1, &[("http", 80)], &["fd00::1"]);
    older.properties.spec.ip_families = typed(json!(["IPv6"]));
    let merged = merge(vec![source("east", plain()), source("west", older)]).unwrap();
    assert_eq!(merged.conflicts[0].reason, "IPFamilyConflict");
    let live = objects::service(&web(), &plain().properties.spec);
    assert!(objects::can_update(&live, &merged.properties.spec));
    let wanted = objects::service(&web(), &merged.properties.spec).spec.unwrap();
    assert_eq!(wanted.ip_family_policy.as_deref(), Some("PreferDualStack"));
    assert_eq!(wanted.ip_families, None);
}
