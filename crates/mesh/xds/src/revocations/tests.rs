//! Tests of the changes that close connections.

use model::{Json, ServiceKind};

use super::*;
use crate::discovery::DeltaDiscoveryRequest;
use crate::tests::Mesh;
use crate::{InputKey, Kind, Resource, Session};

/// Returns a proxy of each kind that enforces the intentions of `own`, which has this protocol.
fn proxies(protocol: &str) -> [Mesh; 2] {
    [ServiceKind::ConnectProxy, ServiceKind::TerminatingGateway].map(|kind| {
        let mut mesh = Mesh::new(kind, json!({}));
        let global = json!({"Kind": "proxy-defaults", "Config": {"protocol": protocol}});
        mesh.set(InputKey::ProxyDefaults, &global);
        mesh.links(&["own".to_owned()]);
        mesh
    })
}

/// Sets intentions such as `{"web": "allow", "db": [permissions], "default": "deny"}`.
fn set(mesh: &mut Mesh, sources: &Json) {
    mesh.proxy.allows_by_default = sources["default"] == "allow";
    let sources = sources.as_object().unwrap().iter().filter(|(name, _)| *name != "default");
    let intention = |(name, rule): (&String, &Json)| {
        let field = if rule.is_array() { "Permissions" } else { "Action" };
        let precedence = if name == "*" { 8 } else { 9 };
        json!({"SourceName": name, "DestinationName": "own", field: rule, "Precedence": precedence})
    };
    let all = json!({"own": Vec::from_iter(sources.map(intention))});
    mesh.set(InputKey::Intentions, &all);
    mesh.set(InputKey::IntentionsOf { service: "own".to_owned() }, &all);
}

/// Returns the listener for a proxy that reconnects with an `earlier` one.
fn reconnect(mesh: &Mesh, earlier: Option<&Resource>) -> Resource {
    let versions = earlier.iter().map(|it| (it.name.clone(), it.version_text()));
    let request = DeltaDiscoveryRequest {
        type_url: Kind::Listener.type_url(),
        initial_resource_versions: versions.collect(),
        ..DeltaDiscoveryRequest::default()
    };
    let mut session = Session::default();
    session.handle(request).unwrap();
    let mut snapshot = Snapshot::new(&mesh.proxy, &mesh.inputs);
    snapshot.count_revocations(&session.note);
    snapshot.resources(Kind::Listener).0.remove(0)
}

/// Returns whether each change from one state to the next closes connections.
fn closes(protocol: &str, states: &[&Json]) -> Vec<bool> {
    let [of_sidecar, of_gateway] = proxies(protocol).map(|mut mesh| {
        let mut last = None;
        let change = |state: &&Json| {
            set(&mut mesh, state);
            let next = reconnect(&mesh, last.as_ref());
            assert_eq!(reconnect(&mesh, Some(&next)), next, "a restart changes nothing");
            last.replace(next.clone()).map(|last| last.bytes != next.bytes)
        };
        Vec::from_iter(states.iter().filter_map(change))
    });
    assert_eq!(of_sidecar, of_gateway);
    of_sidecar
}

#[test]
fn only_a_change_that_takes_access_away_closes_connections() {
    for (wide, narrow) in [
        (json!({"web": "allow", "db": "allow"}), json!({"db": "allow"})),
        (json!({"web": "allow"}), json!({"web": "deny"})),
        (json!({"default": "allow"}), json!({"default": "allow", "web": "deny"})),
        (json!({"default": "allow", "db": "allow"}), json!({"db": "allow"})),
        (json!({"*": "allow"}), json!({"web": "allow"})),
        (json!({"*": "allow", "db": "deny"}), json!({"*": "allow", "db": "deny", "web": "deny"})),
    ] {
        for protocol in ["tcp", "http"] {
            let found = closes(protocol, &[&wide, &narrow, &wide, &narrow]);
            assert_eq!(found, [true, false, true], "{protocol} {wide} {narrow}");
        }
    }
    for (one, other) in [
        (json!({"db": "allow"}), json!({"db": "allow", "web": "deny"})),
        (json!({"*": "allow"}), json!({"*": "allow", "web": "allow"})),
        (json!({"*": "allow"}), json!({"default": "allow"})),
        (json!({"web": "allow"}), json!({"WEB": "allow", "*": "deny", "default": "allow"})),
    ] {
        assert_eq!(closes("tcp", &[&one, &other, &one]), [false, false], "{one} {other}");
    }
}

#[test]
fn permissions_are_compared_by_the_requests_that_they_allow() {
    let allow = |path: &str| json!({"Action": "allow", "HTTP": {"PathPrefix": path}});
    let deny = |path: &str| json!({"Action": "deny", "HTTP": {"PathPrefix": path}});
    let with = |http: Json| json!({"Action": "allow", "HTTP": http});
    let get = with(json!({"Methods": ["GET"]}));
    let token = json!({"Action": "allow", "JWT": {"Providers": [{"Name": "login"}]}});
    for (wide, narrow) in [
        (json!("allow"), json!([allow("/a")])),
        (json!([allow("/a"), allow("/b")]), json!([allow("/b")])),
        (json!([allow("/a")]), json!([allow("/a/b")])),
        (json!([allow("/a")]), json!([with(json!({"PathExact": "/a"}))])),
        (json!([allow("/")]), json!([deny("/a"), allow("/")])),
        (json!([deny("/a/b"), allow("/a")]), json!([deny("/a"), allow("/a")])),
        (json!([allow("/a/b"), deny("/a")]), json!([deny("/a"), allow("/a/b")])),
        (json!([deny("/a/b"), allow("/")]), json!([deny("/a"), allow("/")])),
        (json!([with(json!({"Methods": ["GET", "PUT"]}))]), json!([get])),
        (json!([get]), json!([with(json!({"Methods": ["GET"], "Header": [{"Name": "a"}]}))])),
        (json!("allow"), json!([token])),
    ] {
        let [wide, narrow] = [wide, narrow].map(|it| json!({"web": it}));
        assert_eq!(closes("http", &[&wide, &narrow, &wide]), [true, false], "{wide} {narrow}");
    }
    for (one, other) in [
        (json!([allow("/a"), allow("/b")]), json!([allow("/b"), allow("/a")])),
        (json!([allow("/a")]), json!([deny("/b"), allow("/a"), deny("/")])),
        (json!("allow"), json!([allow("/")])),
    ] {
        let [one, other] = [one, other].map(|it| json!({"web": it}));
        assert_eq!(closes("http", &[&one, &other, &one]), [false, false], "{one} {other}");
    }
    let denials = |default| json!({"web": [deny("/a")], "*": "deny", "default": default});
    assert_eq!(closes("http", &[&denials("allow"), &denials("deny")]), [true]);
}

#[test]
fn thousands_of_callers_are_compared_and_beyond_that_each_change_closes() {
    let callers = |count: usize| -> Json {
        (0..count).map(|at| (format!("inventory-sync-service-{at}"), "allow")).collect()
    };
    let states = [5000, 5001, 5000, 9000, 9001].map(callers);
    assert_eq!(closes("tcp", &states.each_ref()), [false, true, false, true]);
}

#[test]
fn a_note_stays_within_its_limit_and_keeps_the_counts() {
    let record = |count: u32| {
        let callers = (0..count).map(|at| (at.to_string(), crate::access::Grant::All)).collect();
        let access = Access { callers, others: crate::access::Grant::None };
        let bytes = serde_json::to_string(&access).unwrap().len();
        (count.to_string(), Record { count, digest: String::new(), access: Some(access), bytes })
    };
    let note = Revocations([1, 1000].map(record).into()).note(500);
    let Revocations(found) = serde_json::from_str(&note).unwrap();
    let found = Vec::from_iter(found.values().map(|it| (it.count, it.access.is_some())));
    assert_eq!(found, [(1, true), (1000, false)]);
}

#[test]
fn only_a_proxy_with_a_long_drain_time_closes_on_data() {
    for (mesh, has_long_drain) in proxies("tcp").iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut snapshot = Snapshot::new(&mesh.proxy, &mesh.inputs);
        snapshot.has_long_drain = has_long_drain;
        snapshot.count_revocations("");
        assert_eq!(snapshot.resources(Kind::Listener).1, []);
        let listeners = json!(snapshot.documents(Kind::Listener)).to_string();
        assert_eq!(listeners.contains("check_drain_close"), has_long_drain);
    }
}
