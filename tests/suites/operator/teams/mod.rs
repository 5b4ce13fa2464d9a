//! Tests of `spec.teams`. They share one cluster, and act as users with the role `admin`.

pub mod hostile;
pub mod life_cycle;
pub mod size;

use std::sync::atomic::{AtomicU8, Ordering};

use k8s_openapi::ByteString;
use serde_json::{Value, json};
use tests::eventually;

use super::mesh_access::run_pod;
use super::tenants::{bind_levels, create_as, resource};
use super::world::{MANAGEMENT, TIMEOUT, World};

/// Namespace of the cluster.
const HOME: &str = "landlord-of-teams";
const CLUSTER: &str =
    "/apis/concord.dev/v1alpha1/namespaces/landlord-of-teams/consulclusters/consul";

/// Namespace in the mesh, whose administrator is the user with the same name.
#[derive(Clone, Copy)]
struct Team<'a> {
    world: &'a World,
    name: &'a str,
}

impl<'a> Team<'a> {
    fn create(world: &'a World, name: &'a str, is_selected: bool) -> Self {
        let team = Self { world, name };
        team.create_namespace(is_selected);
        bind_levels(world, name, name, &["view", "edit", "admin"]);
        world.create(&team.object("ServiceAccount", "app"));
        team
    }

    fn create_namespace(self, is_selected: bool) {
        let labels = json!({"concord.dev/mesh": "enabled", "team": is_selected.to_string()});
        let metadata = json!({"name": self.name, "labels": labels});
        self.world.create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
    }

    fn path(self) -> String {
        format!("/api/v1/namespaces/{}", self.name)
    }

    fn object(self, kind: &str, name: &str) -> Value {
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": self.name}})
    }

    /// Creates a resource for the cluster. Returns its path.
    fn declare(self, kind: &str, name: &str, mut spec: Value) -> String {
        spec["cluster"] = json!({"name": "consul", "namespace": HOME});
        create_as(self.world, self.name, &resource(self.name, kind, name, &spec))
    }

    fn synced(self, kind: &str, name: &str, spec: Value) -> String {
        let path = self.declare(kind, name, spec);
        self.world.wait_for(&path, "Ready", "Synced");
        path
    }

    /// Creates `ServiceIntentions` of consul-k8s for the `web` of this team and the `job` of
    /// `blue`.
    fn service_intentions(self, name: &str, destination: &Value, reason: &str) {
        let sources = json!([{"name": "web", "action": "allow"}, {"name": "job", "namespace": "blue", "action": "deny"}]);
        let mut object = self.object("ServiceIntentions", name);
        object["apiVersion"] = json!("consul.hashicorp.com/v1alpha1");
        object["spec"] = json!({"destination": destination, "sources": sources});
        let all = World::path(&object);
        eventually("the definition", TIMEOUT, || self.world.call("POST", &all, Some(&object)));
        self.world.wait_for(&format!("{all}/{name}"), "Synced", reason);
    }

    fn secret(self, name: &str, key: &str) -> String {
        let secret = self.world.call("GET", &format!("{}/secrets/{name}", self.path()), None);
        let value = secret.expect("a Secret")["data"][key].take();
        let bytes: ByteString = serde_json::from_value(value).expect("an entry");
        String::from_utf8(bytes.0).expect("text")
    }

    fn token(self, name: &str, spec: Value) -> String {
        self.synced("ConsulACLToken", name, spec);
        self.secret(name, "token")
    }

    /// Exchanges a token of a ServiceAccount with this audience for an ACL token.
    fn login_for(self, audience: &str) -> Result<String, String> {
        let request = json!({"spec": {"audiences": [audience]}});
        let path = format!("{}/serviceaccounts/app/token", self.path());
        let created = self.world.call("POST", &path, Some(&request))?;
        let body =
            json!({"AuthMethod": "concord-teams", "BearerToken": created["status"]["token"]});
        let response = self.world.consul_as("", "POST", "/v1/acl/login", &body.to_string());
        match response.status {
            200 => Ok(response.json()["SecretID"].as_str().expect("a token").to_owned()),
            status => Err(format!("{status} {}", response.text())),
        }
    }

    fn login(self) -> Result<String, String> {
        self.login_for(&format!("concord-teams.consul.{HOME}"))
    }

    /// Runs a pod that requests a name. Returns the registration of its proxy.
    fn run(self, service: &str, mut annotations: Value) -> Value {
        let number = next_number();
        annotations["concord.dev/service-name"] = service.into();
        let metadata = json!({"name": format!("pod-{number}"), "namespace": self.name, "annotations": annotations});
        let pod = run_pod(self.world, &metadata, "n1", &format!("10.244.7.{number}"));
        let id = format!("{}-sidecar-proxy", pod["metadata"]["uid"].as_str().expect("a UID"));
        eventually(&format!("the pod of {service}"), TIMEOUT, || {
            let node = self.world.consul("GET", "/v1/catalog/node/kubernetes-pods", "").json();
            node["Services"][&id].get("Proxy").cloned().ok_or("not registered".to_owned())
        })
    }

    /// Runs a pod that requests a name. Returns the name that it gets.
    fn name_of_pod(self, service: &str) -> String {
        self.run(service, json!({}))["DestinationServiceName"].as_str().expect("a name").to_owned()
    }

    /// Creates a Service that requests a name, with the address 192.0.2.1:80.
    fn service(self, name: &str, requested: &str) {
        let mut service = self.object("Service", name);
        service["metadata"]["annotations"] =
            json!({"consul.hashicorp.com/service-name": requested});
        service["spec"] = json!({"ports": [{"port": 80}]});
        create_as(self.world, self.name, &service);
        let labels = json!({"kubernetes.io/service-name": name});
        self.world.create(&json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "namespace": self.name, "labels": labels},
            "ports": [{"port": 80}], "endpoints": [{"addresses": ["192.0.2.1"]}],
        }));
    }

    /// Waits until the team's row in the status of the cluster contains a text.
    fn wait_for(self, text: &str) {
        eventually(&format!("{text} for {}", self.name), TIMEOUT, || {
            let status = self.world.call("GET", CLUSTER, None)?["status"]["teams"].take();
            let mut rows = status["namespaces"].as_array().into_iter().flatten();
            let found = rows.any(|it| it["name"] == self.name && it.to_string().contains(text));
            if found && status["problem"].is_null() { Ok(()) } else { Err(status.to_string()) }
        });
    }
}

fn next_number() -> u8 {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

fn has_instances(world: &World, service: &str, count: usize) {
    let path = format!("/v1/catalog/service/{service}");
    world.wait_for_consul(&path, |it| it.json().as_array().map(Vec::len) == Some(count));
}

/// Waits until a token gets a status. That can take one repair interval of the operator.
fn gets(world: &World, token: &str, method: &str, path: &str, status: u16) {
    eventually(&format!("{status} for {method} {path}"), TIMEOUT, || {
        let response = world.consul_as(token, method, path, "");
        if response.status == status { Ok(()) } else { Err(response.status.to_string()) }
    });
}

fn intention(source: &str, destination: &str, action: &str) -> Value {
    json!({"source": source, "destination": destination, "action": action})
}

fn exact(source: &str, destination: &str) -> String {
    format!("/v1/connect/intentions/exact?source={source}&destination={destination}")
}

fn leaf(service: &str) -> String {
    format!("/v1/agent/connect/ca/leaf/{service}")
}

/// Creates the cluster, and applies the same resources in two namespaces.
pub fn equal_names(world: &World) {
    world.namespace(HOME);
    world.secret(HOME, "consul-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
    let services = json!([{"name": "db"}, {"name": "billing", "serviceAccounts": ["blue/*"]}, {"name": "vm", "serviceAccounts": ["delegate/*"]}, {"name": "receipts", "serviceAccounts": ["old/*"]}]);
    let spec = json!({
        "server": {"replicas": 1}, "acl": {"enabled": true}, "consulK8s": {"enabled": true},
        "mesh": {"enabled": true, "services": services},
        "teams": {"namespaceSelector": {"matchLabels": {"team": "true"}}, "login": true},
    });
    world.create(&resource(HOME, "ConsulCluster", "consul", &spec));
    super::operations::start_pod(world, HOME);
    let sync =
        json!({"cluster": {"name": "consul"}, "toConsul": {"enabled": true, "namespaces": ["*"]}});
    world.ours(HOME, "ConsulCatalogSync", "sync", sync);
    let long = "long--".repeat(10) + "one";
    for name in ["blue", "green", &long] {
        deploy(Team::create(world, name, true));
    }
    let [blue, green] = ["blue", "green"].map(|name| Team { world, name });
    assert_eq!(
        [blue, green].map(|it| it.name_of_pod("billing")),
        ["billing", "team-green--billing"]
    );
    blue.synced("ConsulIntention", "listed", intention("green/web", "billing", "allow"));
    gets(world, MANAGEMENT, "GET", &exact("team-green--web", "billing"), 200);
    let typo = blue.declare("ConsulIntention", "typo", intention("gren/web", "web", "deny"));
    assert!(
        world.wait_for(&typo, "Ready", "NotEnforced").to_string().contains("belongs to no team")
    );
}

/// Denies a caller in a namespace of the mesh that is not a team, before it has a pod.
pub fn ordinary_caller(world: &World) {
    let (blue, plain) = (Team { world, name: "blue" }, Team::create(world, "no-team", false));
    let mut spec = intention("no-team/crawler", "cache", "deny");
    spec["management"] = json!({"repairSeconds": 5});
    let denial = blue.declare("ConsulIntention", "crawler", spec);
    world.wait_for(&denial, "Ready", "NotEnforced");
    assert_eq!(plain.name_of_pod("crawler"), "crawler");
    world.wait_for(&denial, "Ready", "Synced");
    let [present, future] =
        ["crawler", "team-no-team--crawler"].map(|it| exact(it, "team-blue--cache"));
    assert_eq!(world.consul("GET", &present, "").json()["Action"], "deny");
    gets(world, MANAGEMENT, "GET", &future, 404);
    world.delete(&denial);
    gets(world, MANAGEMENT, "GET", &present, 404);

    // Outside of teams, a namespace has no meaning in a name.
    let mut spec = intention("no-team/crawler", "billing", "deny");
    spec["cluster"] = json!({"name": "consul"});
    let literal = world.ours(HOME, "ConsulIntention", "literal", spec);
    let status = world.wait_for(&literal, "Ready", "Refused");
    assert!(status.to_string().contains("without a namespace"), "{status}");
    world.delete(&literal);
}

/// Uses the same names for pods and for synchronized Services, in both orders.
pub fn synchronized_names(world: &World) {
    let [first, second] = ["first-owner", "second-owner"].map(|it| Team::create(world, it, false));
    first.service("search", "search");
    has_instances(world, "search", 1);
    assert_eq!(second.name_of_pod("search"), "search__second-owner");
    assert_eq!(first.name_of_pod("search"), "search");
    assert_eq!(first.name_of_pod("index"), "index");
    second.service("index", "index");
    eventually("the event", TIMEOUT, || {
        let events = world.call("GET", &format!("{}/events", second.path()), None)?.to_string();
        if events.contains("the name index belongs") { Ok(()) } else { Err(events) }
    });
    has_instances(world, "index", 1);
}

fn deploy(team: Team<'_>) {
    let world = team.world;
    let db = team.name_of_pod("db");
    team.service("cache", "cache");
    let token = team.token("all", json!({"policies": ["write-keys", "services"]}));
    let own = |name: &str| team.secret("all", "servicePrefix") + name;
    let key = format!("/v1/kv/{}color", team.secret("all", "keyPrefix"));
    assert_eq!(db, own("db"));
    has_instances(world, &own("cache"), 1);
    let annotations = json!({
        "concord.dev/proxy-status": "envoy",
        "consul.hashicorp.com/connect-service-upstreams": "db:1, blue/db:2:dc2, /db:3",
    });
    let upstreams = team.run("web", annotations)["Upstreams"].take();
    assert_eq!(
        [0, 1, 2].map(|at| &upstreams[at]["DestinationName"]),
        [&*db, "team-blue--db", "db"]
    );

    team.synced("ConsulIntention", "web", intention("web", "db", "allow"));
    let sources = json!([{"Name": "job", "Namespace": "blue", "Action": "deny"}, {"Name": "/vm", "Action": "allow"}]);
    let entry = json!({"kind": "service-intentions", "name": "db", "entry": {"Sources": sources}});
    team.synced("ConsulConfigEntry", "db", entry);
    for source in [&*own("web"), "team-blue--job", "vm"] {
        assert_eq!(world.consul("GET", &exact(source, &db), "").status, 200, "{source}");
    }
    team.service_intentions("cache", &json!({"name": "cache", "namespace": team.name}), "Synced");
    for source in [&*own("web"), "team-blue--job"] {
        assert_eq!(world.consul("GET", &exact(source, &own("cache")), "").status, 200, "{source}");
    }
    let redirect = json!({"kind": "service-resolver", "name": "sql", "entry": {"Redirect": {"Service": "db"}}});
    team.synced("ConsulConfigEntry", "sql", redirect);
    let resolver = world.consul("GET", &format!("/v1/config/service-resolver/{}", own("sql")), "");
    assert_eq!(resolver.json()["Redirect"]["Service"], *db);
    team.synced("ConsulKV", "color", json!({"key": "color", "value": team.name}));
    team.synced(
        "ConsulExternalService",
        "orders",
        json!({"service": "orders", "address": "192.0.2.2", "port": 1}),
    );
    has_instances(world, &own("orders"), 1);

    let narrow = json!({"policies": ["read-keys"], "serviceIdentities": [{"serviceName": "web"}]});
    let narrow = team.token("narrow", narrow);
    team.wait_for("Active");
    for (token, more) in [(token, 200), (team.login().expect("a login"), 200), (narrow, 403)] {
        let send = |method, path: &str, body| world.consul_as(&token, method, path, body);
        assert_eq!(send("GET", &format!("{key}?raw"), "").text(), team.name);
        assert_eq!(send("GET", &leaf(&own("web")), "").status, 200);
        assert_eq!(send("GET", &leaf(&db), "").status, more);
        assert_eq!(send("PUT", &format!("{key}-2"), "").status, more);
        assert_eq!(send("PUT", "/v1/session/create", r#"{"TTL": "1h"}"#).status, more);
    }
}
