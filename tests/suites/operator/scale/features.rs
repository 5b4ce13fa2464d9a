//! Load beside the pods: teams with their resources, logins and Gateways.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tests::eventually;

use super::cluster::HOME;
use super::workload::Workload;
use super::{GROWTH_MAX, Plan, Table};
use crate::declared::decoded;
use crate::gateways::definition;
use crate::tenants::resource;
use crate::world::World;

/// Label that makes a namespace a team.
pub const TEAM_LABEL: &str = "team";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
/// Interval for polling a result whose delay is measured.
const POLL: Duration = Duration::from_millis(50);

/// Returns the fields of the cluster's spec that turn on the features of a plan.
pub fn spec(world: &World, plan: &Plan) -> Vec<(&'static str, Value)> {
    let mut fields = Vec::new();
    if plan.teams > 0 {
        let selector = json!({"matchLabels": {TEAM_LABEL: "true"}});
        fields.push(("teams", json!({"namespaceSelector": selector, "login": true})));
    }
    if plan.gateways > 0 {
        for plural in ["gatewayclasses", "gateways", "httproutes"] {
            world.create(&definition(plural));
        }
        fields.push(("gatewayAPI", json!({"enabled": true, "serviceType": "ClusterIP"})));
    }
    fields
}

/// Creates the resources, Gateways and logins, and waits until they are ready.
pub fn create(world: &World, plan: &Plan, workload: &Workload<'_>) {
    let place = |number: usize| workload.first_service_of(number);
    let mut awaited = Vec::new();
    for number in 0..plan.resources {
        let name = format!("resource-{number}");
        let (kind, spec) = match number % 4 {
            0 => ("ConsulKV", json!({"key": name, "value": "a"})),
            1 => (
                "ConsulIntention",
                json!({"source": "web", "destination": name, "action": "allow"}),
            ),
            2 => ("ConsulACLToken", json!({"serviceIdentities": [{"serviceName": name}]})),
            _ => (
                "ConsulConfigEntry",
                json!({"kind": "service-defaults", "name": name, "entry": {"Protocol": "http"}}),
            ),
        };
        awaited.push((declare(world, &place(number / 4).0, kind, &name, spec), "Ready", "Synced"));
    }
    for number in 0..plan.gateways {
        let ((namespace, service), name) = (place(number), format!("gateway-{number}"));
        let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
        let rules = json!([{"backendRefs": [{"name": service, "port": 80}]}]);
        let all = |plural| format!("/apis/{GATEWAY_API}/namespaces/{namespace}/{plural}");
        for (kind, plural, spec) in [
            ("Gateway", "gateways", json!({"gatewayClassName": "concord", "listeners": listeners})),
            ("HTTPRoute", "httproutes", json!({"parentRefs": [{"name": name}], "rules": rules})),
        ] {
            let object = json!({"apiVersion": GATEWAY_API, "kind": kind, "metadata": {"name": name}, "spec": spec});
            world.call("POST", &all(plural), Some(&object)).expect("created");
        }
        awaited.push((format!("{}/{name}", all("gateways")), "Accepted", "Accepted"));
    }
    for (path, condition, reason) in awaited {
        world.wait_for(&path, condition, reason);
    }
    let teams = 0..plan.teams.min(plan.tokens).min(workload.namespaces());
    let logins = Vec::from_iter(teams.map(|team| login_body(world, &place(team).0)));
    for body in logins.iter().cycle().take(plan.tokens) {
        eventually("a login", GROWTH_MAX, || {
            let response = world.consul_as("", "POST", "/v1/acl/login", body);
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        });
    }
}

fn declare(world: &World, namespace: &str, kind: &str, name: &str, mut spec: Value) -> String {
    spec["cluster"] = json!({"name": "consul", "namespace": HOME});
    let object = world.create(&resource(namespace, kind, name, &spec));
    format!("{}/{name}", World::path(&object))
}

/// Creates a ServiceAccount, and returns the body of its logins.
fn login_body(world: &World, namespace: &str) -> String {
    let metadata = json!({"name": "login", "namespace": namespace});
    world.create(&json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}));
    let request = json!({"spec": {"audiences": [format!("concord-teams.consul.{HOME}")]}});
    let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/login/token");
    let created = world.call("POST", &path, Some(&request)).expect("a token");
    json!({"AuthMethod": "concord-teams", "BearerToken": created["status"]["token"]}).to_string()
}

/// Measures the time until the token of a new team gets a certificate, and until it gets none after
/// the withdrawal.
pub fn measure_team(world: &World, name: &str, table: &mut Table) {
    let namespace = format!("/api/v1/namespaces/{name}");
    let status = || {
        let secret = world.call("GET", &format!("{namespace}/secrets/app"), None).ok()?;
        let token = decoded(secret["data"]["token"].as_str()?);
        let path = format!("/v1/agent/connect/ca/leaf/team-{name}--web");
        Some(world.consul_as(&token, "GET", &path, "").status)
    };
    let mut measure = |row: &str, wanted: u16, start: Instant| {
        while status() != Some(wanted) {
            assert!(start.elapsed() < GROWTH_MAX, "{row}: no status {wanted}");
            sleep(POLL);
        }
        table.add(row, format!("{:.1}", start.elapsed().as_secs_f64()));
    };
    let start = Instant::now();
    let metadata = json!({"name": name, "labels": {TEAM_LABEL: "true"}});
    world.create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
    let spec = json!({"serviceIdentities": [{"serviceName": "web"}]});
    declare(world, name, "ConsulACLToken", "app", spec);
    measure("addition of a team, s", 200, start);
    let start = Instant::now();
    world.patch(&namespace, &json!({"metadata": {"labels": {TEAM_LABEL: null}}}));
    measure("withdrawal of a team, s", 403, start);
}
