//! Tests of the resources of consul-k8s. They continue each other, and begin with a migration.

use serde_json::{Value, json};
use tests::eventually;

use super::world::{MANAGEMENT, TIMEOUT, World};

/// Namespace of the cluster.
const HOME: &str = "k8s-platform";
/// Namespace that owns the services `till` and `stock`.
const TEAM: &str = "k8s-team";
/// Namespace in `adminNamespaces`.
const ADMIN: &str = "k8s-admin";
const CLUSTER: &str = "/apis/concord.dev/v1alpha1/namespaces/k8s-platform/consulclusters/consul";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/serviceintentions.consul.hashicorp.com";
const OLD_FINALIZER: &str = "finalizers.consul.hashicorp.com";

fn collection(namespace: &str, kind: &str) -> String {
    let ending = match kind {
        "Mesh" => "es",
        _ if kind.ends_with('s') => "",
        _ => "s",
    };
    format!(
        "/apis/consul.hashicorp.com/v1alpha1/namespaces/{namespace}/{}{ending}",
        kind.to_lowercase()
    )
}

/// Creates a resource as soon as its kind is served. Returns its path.
fn create(world: &World, namespace: &str, kind: &str, name: &str, spec: &str) -> String {
    let object = json!({
        "apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind,
        "metadata": {"name": name}, "spec": yaml(spec),
    });
    let path = collection(namespace, kind);
    eventually(&path, TIMEOUT, || world.call("POST", &path, Some(&object)));
    format!("{path}/{name}")
}

fn yaml(text: &str) -> Value {
    serde_yaml::from_str(text).expect("YAML")
}

fn denial(world: &World, name: &str, destination: &str) -> String {
    let spec = format!(
        "{{destination: {{name: '{destination}'}}, sources: [{{name: evil, action: deny}}]}}"
    );
    create(world, TEAM, "ServiceIntentions", name, &spec)
}

/// Returns the action of an intention; `null` if it does not exist.
fn action(world: &World, source: &str, destination: &str) -> Value {
    let path = format!("/v1/connect/intentions/exact?source={source}&destination={destination}");
    let response = world.consul("GET", &path, "");
    if response.status == 404 { Value::Null } else { response.json()["Action"].clone() }
}

fn wait_for_field(world: &World, path: &str, pointer: &str, value: &Value) -> Value {
    eventually(&format!("{path}: {pointer} {value}"), TIMEOUT, || {
        let object = world.call("GET", path, None)?;
        let found = object.pointer(pointer).cloned().unwrap_or_default();
        if found == *value { Ok(object) } else { Err(found.to_string()) }
    })
}

fn wait_for_phase(world: &World, cluster: &str, phase: &str) {
    wait_for_field(world, cluster, "/status/consulK8s/phase", &json!(phase));
}

fn wait_synced(world: &World, path: &str) -> Value {
    world.wait_for(path, "Synced", "Synced")
}

fn wait_for_no_generated(world: &World) {
    let path = format!("/apis/concord.dev/v1alpha1/namespaces/{TEAM}/consulconfigentries");
    wait_for_field(world, &path, "/items", &json!([]));
}

fn enable(world: &World, is_enabled: bool) {
    world.patch(CLUSTER, &json!({"spec": {"consulK8s": {"enabled": is_enabled}}}));
}

/// Removes the finalizers in the namespace of the team, as the chart does when it is uninstalled.
fn release(world: &World) {
    let mut command = std::process::Command::new(world.operator().get_program());
    command.env("KUBECONFIG", world.dir.path().join("operator"));
    let output = command.args(["release", "--namespace", TEAM]).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
}

/// Installs a definition whose status has only the fields of consul-k8s, and a webhook like that
/// of its controller. Returns the path of the webhook.
fn install_old_chart(world: &World) -> String {
    let (text, time) =
        (json!({"type": "string"}), json!({"type": "string", "format": "date-time"}));
    let object = |fields: Value| json!({"type": "object", "properties": fields});
    let condition = object(
        json!({"type": text, "status": text, "reason": text, "message": text, "lastTransitionTime": time}),
    );
    let schema = object(json!({
        "spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        "status": object(json!({"conditions": {"type": "array", "items": condition}, "lastSyncedTime": time})),
    }));
    world.create(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "serviceintentions.consul.hashicorp.com"},
        "spec": {
            "group": "consul.hashicorp.com", "scope": "Namespaced",
            "names": {"kind": "ServiceIntentions", "plural": "serviceintentions"},
            "versions": [{
                "name": "v1alpha1", "served": true, "storage": true,
                "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema},
            }],
        },
    }));
    let rule = "{apiGroups: [consul.hashicorp.com], apiVersions: ['*'], operations: [CREATE], resources: [serviceintentions]}";
    let webhook = world.create(&json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "old"},
        "webhooks": [{
            "name": "mutate-serviceintentions.consul.hashicorp.com", "rules": [yaml(rule)],
            "clientConfig": {"url": "https://127.0.0.1:1"}, "failurePolicy": "Ignore",
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
        }],
    }));
    format!("{}/old", World::path(&webhook))
}

pub fn migration(world: &World) {
    for name in [HOME, TEAM, ADMIN] {
        world.namespace(name);
    }
    // The operator can be uninstalled where these kinds are unknown.
    release(world);
    let webhook = install_old_chart(world);
    let path = denial(world, "till", "till");
    let before = world.patch(&path, &json!({"metadata": {"finalizers": [OLD_FINALIZER]}}));
    let entry = json!({
        "Kind": "service-intentions", "Name": "till", "Sources": [{"Name": "evil", "Action": "allow"}],
        "Meta": {"external-source": "kubernetes", "consul.hashicorp.com/source-datacenter": "dc1"},
    });
    assert_eq!(world.consul("PUT", "/v1/config", &entry.to_string()).status, 200);
    world.secret(HOME, "consul-bootstrap-acl-token", &json!({"token": MANAGEMENT}));
    let services = ["till", "stock"]
        .map(|name| json!({"name": name, "serviceAccounts": [format!("{TEAM}/*")]}));
    world.create(&json!({
        "apiVersion": "concord.dev/v1alpha1", "kind": "ConsulCluster",
        "metadata": {"name": "consul", "namespace": HOME},
        "spec": {
            "server": {"replicas": 1}, "mesh": {"enabled": true, "services": services},
            "consulK8s": {"enabled": true, "adminNamespaces": [ADMIN]},
        },
    }));
    super::operations::start_pod(world, HOME);
    wait_for_phase(world, CLUSTER, "Standby");
    world.wait_for(CLUSTER, "MeshSecure", "NoACLs");
    assert_eq!(world.call("GET", &path, None), Ok(before));

    world.delete(&webhook);
    wait_for_phase(world, CLUSTER, "Active");
    wait_synced(world, &path);
    assert_eq!(action(world, "evil", "till"), "deny");
    wait_for_field(world, DEFINITION, "/metadata/generation", &json!(1));
}

pub fn removed_definition(world: &World) {
    let path = format!("{}/till", collection(TEAM, "ServiceIntentions"));
    // First the definition of the old chart, and then the one of the operator.
    for is_down in [true, false] {
        if is_down {
            world.stop_operator();
        }
        let old = world.call("DELETE", DEFINITION, None).expect("a definition");
        if is_down {
            wait_for_field(world, &path, "/metadata/deletionGracePeriodSeconds", &json!(0));
            world.restart_operator();
        }
        eventually("a new definition", TIMEOUT, || {
            let new = world.call("GET", DEFINITION, None)?;
            if new["metadata"]["uid"] == old["metadata"]["uid"] {
                Err(new["status"].to_string())
            } else {
                Ok(())
            }
        });
        wait_for_no_generated(world);
        assert_eq!(action(world, "evil", "till"), "deny");
        wait_synced(world, &denial(world, "till", "till"));
    }
    world.stop_operator();
    world.call("DELETE", &path, None).expect("a resource");
    world.restart_operator();
    world.wait_gone(&path);
    assert!(action(world, "evil", "till").is_null());
}

/// Each kind with the kind of its entry, a name and a spec. Teams can use the first five.
#[rustfmt::skip]
const KINDS: [[&str; 4]; 10] = [
    ["ServiceRouter", "service-router", "till", "routes: [{match: {http: {pathPrefix: /a}}, destination: {requestTimeout: 5s, namespace: default}}]"],
    ["ServiceSplitter", "service-splitter", "till", "splits: [{weight: 100, serviceSubset: stable}, {serviceSubset: canary}]"],
    ["ServiceResolver", "service-resolver", "till", "{connectTimeout: 0s, subsets: {stable: {filter: Service.Meta.version == 1}, canary: {}}}"],
    ["ServiceIntentions", "service-intentions", "till", "{destination: {name: till}, sources: [{name: a, peer: b, action: deny}, {name: web, permissions: [{action: allow, http: {methods: [GET]}}]}]}"],
    ["ServiceDefaults", "service-defaults", "till", "{protocol: http, expose: {}, meshGateway: {}}"],
    ["ProxyDefaults", "proxy-defaults", "global", "config: {local_connect_timeout_ms: 1000}"],
    ["Mesh", "mesh", "mesh", "tls: {incoming: {tlsMinVersion: TLSv1_2}}"],
    ["ExportedServices", "exported-services", "default", "services: [{name: ledger, consumers: [{peer: west}]}]"],
    ["TerminatingGateway", "terminating-gateway", "exit", "services: [{name: bank, caFile: /ca.pem, sni: bank.example}]"],
    ["JWTProvider", "jwt-provider", "login", "{issuer: a, jsonWebKeySet: {remote: {uri: 'https://login.example/keys', cacheDuration: 30m}}}"],
];

pub fn all_kinds(world: &World) {
    let mut paths = Vec::new();
    for (at, [kind, _, name, spec]) in KINDS.into_iter().enumerate() {
        paths.push(create(
            world,
            if at < 5 { TEAM } else { [HOME, ADMIN][at % 2] },
            kind,
            name,
            spec,
        ));
    }
    let statuses = || {
        KINDS.map(|[_, kind, name, _]| {
            world.consul("GET", &format!("/v1/config/{kind}/{name}"), "").status
        })
    };
    for path in &paths {
        wait_synced(world, path);
    }
    assert_eq!(statuses(), [200; 10]);

    // The steps of a rollout, with the check of the plug-in of Argo Rollouts.
    for weight in [10, 100] {
        let splits = json!([{"weight": 100 - weight, "serviceSubset": "stable"}, {"weight": weight, "serviceSubset": "canary"}]);
        let changed = world.patch(&paths[1], &json!({"spec": {"splits": splits}}));
        wait_for_field(
            world,
            &paths[1],
            "/status/conditions/0/observedGeneration",
            &changed["metadata"]["generation"],
        );
        let status = &wait_synced(world, &paths[1])["status"];
        assert_eq!(status["lastSyncedTime"], status["conditions"][0]["lastTransitionTime"]);
        let entry = world.consul("GET", "/v1/config/service-splitter/till", "").json();
        assert_eq!(entry["Splits"][1]["Weight"], weight);
    }
    wait_for_field(world, &paths[1], "/status/conditions/1/type", &json!("Effective"));

    // The deletion of a namespace also deletes the generated resources, in any order.
    let generated = format!("/apis/concord.dev/v1alpha1/namespaces/{TEAM}/consulconfigentries");
    for path in [&generated].into_iter().chain(paths.iter().rev()) {
        world.call("DELETE", path, None).expect("a resource");
    }
    paths.iter().for_each(|path| world.wait_gone(path));
    assert_eq!(statuses(), [404; 10]);
}

pub fn hostile_team(world: &World) {
    let deep = (0..200).fold(json!(1), |inner, _| json!({"a": inner}));
    let unreadable = json!({
        "apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceRouter",
        "metadata": {"name": "deep"}, "spec": deep,
    });
    let error = world.call("POST", &collection(TEAM, "ServiceRouter"), Some(&unreadable));
    assert!(error.is_err_and(|text| text.contains("recursion")));
    world.restart_operator();
    let lua = "envoyExtensions: [{name: builtin/lua, arguments: {listener: inbound, script: a}}]";
    let mut paths = vec![
        denial(world, "other", "ledger"),
        denial(world, "all", "*"),
        create(world, TEAM, "ServiceDefaults", "ledger", "name: till"),
        create(world, TEAM, "ServiceDefaults", "till", lua),
        create(world, TEAM, "ServiceRouter", "till", "routes: [{destination: {service: ledger}}]"),
    ];
    paths.extend(
        KINDS[5..].iter().map(|[kind, _, name, spec]| create(world, TEAM, kind, name, spec)),
    );
    for path in paths {
        world.wait_for(&path, "Synced", "NotPermitted");
        world.delete(&path);
    }
}

pub fn refused_change(world: &World) {
    let path = denial(world, "stock", "stock");
    wait_synced(world, &path);
    for (spec, reason, cause) in [
        (
            "sources: [{name: evil, action: allow, samenessGroup: a}]",
            "NotEnforced",
            "SamenessGroup",
        ),
        ("sources: [{name: evil, action: allow, namespace: a}]", "Refused", "Enterprise"),
        ("destination: {name: till}", "InvalidSpec", "cannot be changed"),
    ] {
        world.patch(&path, &json!({"spec": yaml(spec)}));
        let status = world.wait_for(&path, "Synced", reason)["status"].to_string();
        assert!(status.contains(cause), "{status}");
        assert_eq!(action(world, "evil", "stock"), "deny");
    }
    world.delete(&path);
    assert!(action(world, "evil", "stock").is_null());

    let path = create(world, TEAM, "ServiceDefaults", "stock", "name: other");
    wait_synced(world, &path);
    world.wait_for(&path, "FieldsSupported", "IgnoredFields");
    world.patch(&path, &json!({"spec": {"favoriteColor": "blue"}}));
    let status = world.wait_for(&path, "Synced", "NotEnforced")["status"].to_string();
    assert!(status.contains("favoriteColor"), "{status}");
    world.delete(&path);
}

pub fn single_intentions(world: &World) {
    let intention = |namespace: &str, source: &str| {
        let spec = json!({
            "cluster": {"name": "consul", "namespace": HOME}, "management": {"takeOver": true},
            "source": source, "destination": "stock", "action": "deny",
        });
        let path = world.ours(namespace, "ConsulIntention", source, spec);
        world.wait_for(&path, "Ready", "Synced");
        path
    };
    let own = intention(TEAM, "batch");
    let old = denial(world, "old", "stock");
    wait_synced(world, &old);
    let created = || {
        world.consul("GET", "/v1/config/service-intentions/stock", "").json()["CreateIndex"].clone()
    };
    let before = created();
    let renamed = denial(world, "renamed", "stock");
    world.wait_for(&renamed, "Synced", "Conflict");
    world.delete(&old);
    assert_eq!((action(world, "evil", "stock"), created()), (json!("deny"), before));

    let of_admin = intention(HOME, "banned");
    let spec = yaml("sources: [{name: banned, action: allow}, {name: web, action: allow}]");
    world.patch(&renamed, &json!({"spec": spec}));
    world.wait_for(&renamed, "Synced", "Overridden");
    let actions = || json!(["batch", "banned", "web"].map(|source| action(world, source, "stock")));
    assert_eq!(actions(), json!(["deny", "deny", "allow"]));
    world.delete(&renamed);
    assert_eq!(actions(), json!(["deny", "deny", null]));
    // The administrator's denial does not keep the team from installing its chart again.
    let again = denial(world, "again", "stock");
    wait_synced(world, &again);
    assert_eq!(actions(), json!(["deny", "deny", null]));
    world.delete(&again);
    world.delete(&own);
    world.delete(&of_admin);
}

pub fn setting(world: &World) {
    let path = denial(world, "stock", "stock");
    wait_synced(world, &path);
    let second = world.create(&json!({
        "apiVersion": "concord.dev/v1alpha1", "kind": "ConsulCluster",
        "metadata": {"name": "second", "namespace": ADMIN}, "spec": {"consulK8s": {"enabled": true}},
    }));
    let second = format!("{}/second", World::path(&second));
    wait_for_phase(world, &second, "Conflict");
    world.delete(&second);

    enable(world, false);
    world.wait_for(&path, "Synced", "NotManaged");
    wait_for_field(world, &path, "/metadata/finalizers", &Value::Null);
    wait_for_field(world, CLUSTER, "/status/consulK8s", &Value::Null);
    wait_for_no_generated(world);
    assert_eq!(action(world, "evil", "stock"), "deny");
    world.wait_for(&create(world, TEAM, "ServiceDefaults", "till", "{}"), "Synced", "NotManaged");
    enable(world, true);
    wait_synced(world, &path);

    world.stop_operator();
    enable(world, false);
    world.call("DELETE", &path, None).expect("a resource");
    world.restart_operator();
    world.wait_gone(&path);
    wait_for_no_generated(world);
    assert_eq!(action(world, "evil", "stock"), "deny");
    world.delete(CLUSTER);
}
