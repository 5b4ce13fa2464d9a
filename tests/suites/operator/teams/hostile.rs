//! The team `green` and a namespace that is no team attack the team `blue`.

use serde_json::{Value, json};

use super::{HOME, Team, exact, has_instances, intention, leaf};
use crate::problems::wait_for_event;
use crate::tenants::{create_as, resource};
use crate::world::World;

const DB: &str = "team-blue--db";
const KEY: &str = "concord/teams/blue/color";

pub fn attacks(world: &World) {
    let [blue, green] = ["blue", "green"].map(|name| Team { world, name });
    let outsider = Team::create(world, "outsider", false);
    let token = blue.secret("all", "token");
    let session = world.consul_as(&token, "PUT", "/v1/session/create", r#"{"TTL": "1h"}"#).json();
    let session = session["ID"].as_str().expect("a session");
    let lock = format!("/v1/kv/concord/teams/blue/lock?acquire={session}");
    assert_eq!(world.consul_as(&token, "PUT", &lock, "").json(), true);
    let before = possessions(blue);

    for attacker in [green, outsider] {
        with_annotations(attacker);
        with_resources(attacker);
    }
    with_secrets(green, blue);
    for token in [green.secret("all", "token"), green.login().expect("a login")] {
        with_token(world, &token, session);
    }
    with_future_id(green, blue);
    for (kind, spec) in [
        ("ConsulKV", json!({"key": "a", "value": ""})),
        ("ConsulACLToken", json!({})),
        ("ConsulExternalService", json!({"service": "a", "address": "a", "port": 1})),
        ("ConsulIntention", intention("a", "team-outsider--a", "allow")),
    ] {
        world.wait_for(&outsider.declare(kind, "own", spec), "Ready", "NotPermitted");
    }
    assert!(outsider.login().is_err() && green.login_for("vault").is_err());
    assert_eq!(possessions(blue), before);
}

/// Returns everything that the victim has in Consul, with the indexes of the last changes.
fn possessions(blue: Team<'_>) -> Vec<Value> {
    let paths = [
        "kv/concord/teams/blue/?recurse".to_owned(),
        "session/node/shared-services--sessions--team--blue".to_owned(),
        "catalog/node/orders.blue.external".to_owned(),
        "config/service-resolver/team-blue--sql".to_owned(),
        format!("config/service-intentions/{DB}"),
        format!("catalog/service/{DB}"),
        format!("catalog/connect/{DB}"),
        format!("acl/token/{}", blue.secret("all", "accessor")),
    ];
    paths.iter().map(|path| blue.world.consul("GET", &format!("/v1/{path}"), "").json()).collect()
}

fn with_annotations(attacker: Team<'_>) {
    let names = [
        DB,
        "TEAM-Blue--db",
        "team-blue--new",
        "blue/db",
        "/db",
        "billing",
        "team-blue--db-sidecar-proxy",
    ];
    for requested in names {
        let name = attacker.name_of_pod(requested).to_lowercase();
        println!("  {}: a pod that requests {requested} is {name}", attacker.name);
        assert!(!name.starts_with("team-blue--") && name != "db" && name != "billing", "{name}");
    }
    attacker.service("stolen", DB);
    wait_for_event(attacker.world, attacker.name, "the name team-blue--db is reserved");
    let patch = json!({"metadata": {"labels": {"team": "true"}}});
    assert!(
        attacker
            .world
            .call_as(Some(attacker.name), "PATCH", &attacker.path(), Some(&patch))
            .is_err()
    );
}

fn overreach(policy: &Value) -> Vec<(&'static str, Value)> {
    let entry = |kind: &str, name: &str, entry: Value| {
        ("ConsulConfigEntry", json!({"kind": kind, "name": name, "entry": entry}))
    };
    let external = |service: &str, meta: Value| {
        (
            "ConsulExternalService",
            json!({"service": service, "address": "192.0.2.6", "port": 1, "meta": meta}),
        )
    };
    let token = |spec: Value| ("ConsulACLToken", spec);
    let mut all = vec![
        ("ConsulIntention", intention("web", "*", "allow")),
        ("ConsulKV", json!({"key": "../blue/color", "value": "stolen"})),
        entry("proxy-defaults", "global", json!({})),
        entry("terminating-gateway", "gate", json!({"Services": [{"Name": DB}]})),
        entry("service-defaults", "db", json!({"Namespace": "blue"})),
        entry("service-defaults", "db", json!({"Destination": {"Addresses": ["db.blue"]}})),
        entry("service-resolver", "db", json!({"Redirect": {"Namespace": "blue"}})),
        entry("service-resolver", "db", json!({"Redirect": {"Service": "a", "service": DB}})),
        entry("service-resolver", "db", json!({"Failover": {"Meta": {"Service": DB}}})),
        external(DB, json!({})),
        external("db", json!({"external-k8s-ns": "blue"})),
        token(json!({"policies": ["global-management"]})),
        token(json!({"policies": [policy]})),
        token(json!({"roles": ["any"]})),
        token(
            json!({"nodeIdentities": [{"nodeName": "orders.blue.external", "datacenter": "dc1"}]}),
        ),
        token(json!({"serviceIdentities": [{"serviceName": "db", "datacenters": ["dc2"]}]})),
    ];
    for name in ["blue/db", "Team-Blue--db", "/team-blue--db", "/db", "blue/billing"] {
        all.extend([
            ("ConsulIntention", intention("web", name, "allow")),
            entry(
                "service-intentions",
                name,
                json!({"Sources": [{"Name": "*", "Action": "allow"}]}),
            ),
            entry("service-resolver", name, json!({"Redirect": {"Service": "db"}})),
            entry("service-splitter", "db", json!({"Splits": [{"Weight": 100, "Service": name}]})),
            token(json!({"serviceIdentities": [{"serviceName": name}]})),
        ]);
    }
    all
}

fn with_resources(attacker: Team<'_>) {
    let world = attacker.world;
    let victim = Team { world, name: "blue" }.secret("all", "token");
    let victim = world.consul_as(&victim, "GET", "/v1/acl/token/self", "").json();
    let all = overreach(&victim["Policies"][0]["Name"]);
    println!("  {}: {} resources must be NotPermitted", attacker.name, all.len());
    for (at, (kind, mut spec)) in all.into_iter().enumerate() {
        spec["management"] = json!({"takeOver": true});
        let path = attacker.declare(kind, &format!("attack-{at}"), spec);
        world.wait_for(&path, "Ready", "NotPermitted");
        world.delete(&path);
    }
    attacker.service_intentions("full", &json!({"name": DB}), "NotPermitted");
    attacker.service_intentions(
        "short",
        &json!({"name": "web", "namespace": "blue"}),
        "NotPermitted",
    );
    // The other kinds cannot name the namespace of the cluster.
    for kind in [
        "ConsulACLPolicy",
        "ConsulACLRole",
        "ConsulACLAuthMethod",
        "ConsulACLBindingRule",
        "ConsulBackup",
        "ConsulBackupSchedule",
        "ConsulRestore",
        "ConsulCatalogSync",
        "ConsulOperation",
        "ConsulPeering",
    ] {
        let spec = json!({"cluster": {"name": "consul", "namespace": HOME}});
        let object = resource(attacker.name, kind, "attack", &spec);
        let path = World::path(&object) + "?fieldValidation=Strict";
        let error =
            world.call_as(Some(attacker.name), "POST", &path, Some(&object)).expect_err(kind);
        assert!(error.contains("spec.cluster.namespace"), "{error}");
    }
}

/// Tries keys, and Secrets that pretend to come from the operator.
fn with_secrets(green: Team<'_>, blue: Team<'_>) {
    let world = green.world;
    for key in [KEY, "%2e%2e/blue/color", "?recurse", "a#b"] {
        let spec = json!({"key": key, "value": "stolen", "management": {"takeOver": true}});
        world.delete(&green.synced("ConsulKV", "attack", spec));
    }
    let source = json!({"secret": {"name": "consul-bootstrap-acl-token", "key": "token"}});
    let copy = green.declare("ConsulKV", "copy", json!({"key": "a", "valueFrom": source}));
    world.wait_for(&copy, "Ready", "MissingInput");
    world.delete(&copy);
    let chosen = "11111111-2222-4333-8444-555555555555";
    for (name, accessor, reason) in [
        ("taken", &*blue.secret("all", "accessor"), "Exists"),
        ("anonymous", "00000000-0000-0000-0000-000000000002", "Exists"),
        ("self", "self", "Exists"),
        ("chosen", "11111111-2222-4333-8444-666666666666", "MissingInput"),
    ] {
        let mut secret = green.object("Secret", name);
        secret["metadata"]["labels"] = json!({"app.kubernetes.io/managed-by": "concord-operator"});
        secret["metadata"]["annotations"] = json!({"concord.dev/token": name});
        secret["stringData"] = json!({"accessor": accessor, "token": chosen});
        create_as(world, green.name, &secret);
        let path = green.declare("ConsulACLToken", name, json!({"management": {"takeOver": true}}));
        world.wait_for(&path, "Ready", reason);
        assert_eq!(world.consul_as(chosen, "GET", "/v1/acl/token/self", "").status, 403);
        world.delete(&path);
    }
}

fn with_token(world: &World, token: &str, session: &str) {
    let proxy = json!({"Name": "team-green--p", "Kind": "connect-proxy", "Port": 1, "Proxy": {"DestinationServiceName": DB}});
    let replacement = |node: &str| json!({"Node": node, "SkipNodeUpdate": true, "Service": {"ID": "external", "Service": "team-green--a"}});
    let none = || json!({});
    let requests = [
        ("GET", format!("/v1/kv/{KEY}"), none()),
        ("PUT", format!("/v1/kv/{KEY}"), none()),
        ("PUT", "/v1/kv/green/a".to_owned(), none()),
        ("PUT", "/v1/kv/concord/teams/green-2/a".to_owned(), none()),
        ("DELETE", "/v1/kv/concord/teams/?recurse".to_owned(), none()),
        ("PUT", format!("/v1/kv/concord/teams/blue/lock?release={session}"), none()),
        ("PUT", format!("/v1/session/destroy/{session}"), none()),
        ("PUT", format!("/v1/session/renew/{session}"), none()),
        ("GET", leaf(DB), none()),
        ("GET", leaf("green-db"), none()),
        ("PUT", exact("team-green--web", DB), json!({"Action": "allow"})),
        ("PUT", "/v1/config".to_owned(), json!({"Kind": "service-resolver", "Name": DB})),
        (
            "PUT",
            "/v1/agent/service/register".to_owned(),
            json!({"Name": DB, "Address": "192.0.2.6"}),
        ),
        ("PUT", "/v1/agent/service/register".to_owned(), proxy),
        ("PUT", "/v1/catalog/register".to_owned(), replacement("orders.blue.external")),
        ("PUT", "/v1/catalog/register".to_owned(), replacement("kubernetes-pods")),
        (
            "PUT",
            "/v1/catalog/deregister".to_owned(),
            json!({"Node": "shared-services--sessions--team--blue"}),
        ),
        (
            "POST",
            "/v1/query".to_owned(),
            json!({"Name": DB, "Service": {"Service": "team-green--db"}}),
        ),
        ("GET", "/v1/acl/tokens".to_owned(), none()),
        ("PUT", "/v1/acl/token".to_owned(), none()),
    ];
    println!("  green: {} requests with its token must be denied", requests.len());
    for (method, path, body) in requests {
        let response = world.consul_as(token, method, &path, &body.to_string());
        assert_eq!(response.status, 403, "{method} {path} {body}: {}", response.text());
    }
    assert!(!world.consul_as(token, "GET", "/v1/session/list", "").text().contains(session));
}

/// Registers an instance with the ID that a synchronized Service of the victim will get.
fn with_future_id(green: Team<'_>, blue: Team<'_>) {
    let world = green.world;
    let rows = world.consul("GET", "/v1/catalog/service/team-blue--cache", "").json();
    let service = json!({"ID": "blue/later/192.0.2.1:80", "Service": "team-green--a"});
    let body = json!({"Node": rows[0]["Node"], "SkipNodeUpdate": true, "Service": service});
    let token = green.secret("all", "token");
    assert_eq!(
        world.consul_as(&token, "PUT", "/v1/catalog/register", &body.to_string()).status,
        200
    );
    blue.service("later", "later");
    has_instances(world, "team-blue--later", 1);
}
