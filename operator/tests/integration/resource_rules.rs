//! Tests of every validation rule of the resources except `ConsulCluster`, with a valid and an
//! invalid object. The stage `operator` checks that a real API server accepts the same definitions.

use kube::core::cel::ValidationErrors;
use operator_api::backup::{ConsulBackup, ConsulBackupSchedule, ConsulRestore};
use operator_api::catalog_sync::ConsulCatalogSync;
use operator_api::operation::ConsulOperation;
use operator_api::{
    ConsulACLAuthMethod, ConsulACLBindingRule, ConsulACLPolicy, ConsulACLRole, ConsulACLToken,
    ConsulConfigEntry, ConsulIntention, ConsulKV, ConsulPeering,
};

/// Returns the YAML of an object, with `cluster: {name: c}` if the spec names none.
fn text(kind: &str, name: &str, spec: &str) -> String {
    let cluster = if spec.contains("cluster:") { "" } else { "cluster: {name: c}, " };
    format!(
        "{{apiVersion: concord.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{cluster}{spec}}}}}"
    )
}

macro_rules! object {
    ($kind:ident, $spec:expr) => {
        object!($kind, "x", $spec)
    };
    ($kind:ident, $name:expr, $spec:expr) => {{
        let text = text(stringify!($kind), $name, $spec);
        serde_yaml::from_str::<$kind>(&text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }};
}

macro_rules! accepted {
    ($kind:ident, $($spec:expr),+ $(,)?) => {
        $(if let Err(errors) = object!($kind, $spec).validate_cel() {
            panic!("{} was refused: {errors}", $spec);
        })+
    };
}

macro_rules! refused {
    ($kind:ident, $spec:expr, $message:expr) => {
        assert_rejected(object!($kind, $spec).validate_cel(), $message)
    };
}

macro_rules! change {
    ($kind:ident, $old:expr, $new:expr) => {
        object!($kind, $new).validate_cel_update(&object!($kind, $old))
    };
}

fn assert_rejected(result: Result<(), ValidationErrors>, message: &str) {
    let errors = result.expect_err("must be refused").to_string();
    assert!(errors.contains(message), "{errors}");
}

#[test]
fn a_cluster_is_named_or_has_an_address() {
    accepted!(
        ConsulKV,
        "key: a, value: b, cluster: {name: c}",
        "key: a, value: b, cluster: {address: 'http://127.0.0.1:8500', token: {name: s, key: t}}"
    );
    refused!(ConsulKV, "key: a, value: b, cluster: {}", "one of name");
    refused!(
        ConsulKV,
        "key: a, value: b, cluster: {name: c, address: 'http://c:1'}",
        "one of name"
    );
    let (old, new) =
        ("key: a, value: b, cluster: {name: c}", "key: a, value: b, cluster: {name: d}");
    assert!(change!(ConsulKV, old, old).is_ok());
    assert_rejected(change!(ConsulKV, old, new), "spec.cluster.name cannot be changed");
}

#[test]
fn a_key_has_one_value_and_keeps_its_name() {
    accepted!(ConsulKV, "key: a, value: b", "key: a, valueFrom: {secret: {name: s, key: k}}");
    refused!(ConsulKV, "key: a", "one of value and valueFrom");
    refused!(
        ConsulKV,
        "key: a, value: b, valueFrom: {configMap: {name: s, key: k}}",
        "one of value and valueFrom"
    );
    refused!(ConsulKV, "key: a, valueFrom: {}", "one of secret and configMap");
    assert!(change!(ConsulKV, "key: a, value: b", "key: a, value: c").is_ok());
    assert_rejected(
        change!(ConsulKV, "key: a, value: b", "key: b, value: b"),
        "spec.key cannot be changed",
    );
}

#[test]
fn names_in_consul_stay() {
    assert!(change!(ConsulACLPolicy, "rules: a, name: n", "rules: b, name: n").is_ok());
    assert_rejected(
        change!(ConsulACLPolicy, "rules: a", "rules: a, name: n"),
        "spec.name cannot be changed",
    );
    assert!(change!(ConsulACLRole, "policies: [a]", "policies: [b]").is_ok());
    assert_rejected(
        change!(ConsulACLRole, "policies: [a]", "policies: [a], name: n"),
        "spec.name cannot be changed",
    );
    assert!(change!(ConsulACLToken, "policies: [a]", "policies: [b]").is_ok());
    assert_rejected(
        change!(ConsulACLToken, "secretName: a", "secretName: b"),
        "spec.secretName cannot be changed",
    );
    assert_rejected(
        change!(ConsulACLToken, "local: true", "local: false"),
        "spec.local cannot be changed",
    );
    let (old, new) = ("kind: service-defaults, name: a", "kind: service-defaults, name: b");
    assert!(
        change!(ConsulConfigEntry, old, "kind: service-defaults, name: a, entry: {Protocol: http}")
            .is_ok()
    );
    assert_rejected(change!(ConsulConfigEntry, old, new), "cannot be changed");
    let (old, new) =
        ("source: a, destination: b, action: allow", "source: c, destination: b, action: allow");
    assert!(change!(ConsulIntention, old, "source: a, destination: b, action: deny").is_ok());
    assert_rejected(change!(ConsulIntention, old, new), "cannot be changed");
}

#[test]
fn an_intention_has_an_action_or_permissions() {
    accepted!(
        ConsulIntention,
        "source: a, destination: b, action: deny",
        "source: a, destination: b, permissions: [{action: allow}]"
    );
    refused!(
        ConsulIntention,
        "source: a, destination: b",
        "either spec.action or spec.permissions"
    );
    let both = "source: a, destination: b, action: deny, permissions: [{action: allow}]";
    refused!(ConsulIntention, both, "either spec.action or spec.permissions");
}

#[test]
fn a_cluster_in_another_namespace_has_only_a_name() {
    let spec =
        |cluster: &str| format!("source: a, destination: b, action: deny, cluster: {{{cluster}}}");
    let shared = spec("name: c, namespace: n");
    accepted!(ConsulIntention, &shared);
    refused!(ConsulIntention, &spec("address: 'http://c:1', namespace: n"), "cannot be set with");
    refused!(
        ConsulIntention,
        &spec("name: c, namespace: n, token: {name: s, key: t}"),
        "cannot be set with"
    );
    assert!(change!(ConsulIntention, &shared, &shared).is_ok());
    assert_rejected(
        change!(ConsulIntention, &shared, &spec("name: c")),
        "spec.cluster.namespace cannot be changed",
    );
}

#[test]
fn logins_keep_their_auth_method() {
    let (old, new) = ("type: jwt, config: {}", "type: oidc, config: {}");
    assert!(change!(ConsulACLAuthMethod, old, "type: jwt, config: {BoundIssuer: a}").is_ok());
    assert_rejected(change!(ConsulACLAuthMethod, old, new), "spec.type cannot be changed");
    let rule =
        |method: &str| format!("authMethod: {method}, selector: '', bindType: role, bindName: r");
    assert!(change!(ConsulACLBindingRule, &rule("a"), &rule("a")).is_ok());
    assert_rejected(
        change!(ConsulACLBindingRule, &rule("a"), &rule("b")),
        "spec.authMethod cannot be changed",
    );
}

#[test]
fn the_login_example_is_valid() {
    let example = include_str!("../../../examples/login.yaml");
    let (method, rule) = example.split_once("\n---\n").expect("two documents");
    let method: ConsulACLAuthMethod = serde_yaml::from_str(method).expect("an auth method");
    let rule: ConsulACLBindingRule = serde_yaml::from_str(rule).expect("a binding rule");
    method.validate_cel().expect("a valid auth method");
    rule.validate_cel().expect("a valid binding rule");
    assert_eq!(method.metadata.name, Some(rule.spec.auth_method));
}

#[test]
fn a_role_grants_permissions() {
    accepted!(ConsulACLRole, "policies: [a]", "serviceIdentities: [{serviceName: web}]");
    refused!(ConsulACLRole, "description: none", "a role needs");
}

#[test]
fn proxy_defaults_are_global() {
    accepted!(ConsulConfigEntry, "kind: proxy-defaults, name: global");
    refused!(ConsulConfigEntry, "kind: proxy-defaults, name: mine", "is named global");
}

#[test]
fn a_backup_has_one_place_and_is_made_once() {
    accepted!(
        ConsulBackup,
        "store: {volume: {claim: disk}}",
        "store: {s3: {bucket: b, credentials: keys}}"
    );
    refused!(ConsulBackup, "store: {}", "one of volume and s3");
    let long = object!(ConsulBackup, &"a".repeat(53), "store: {volume: {claim: disk}}");
    assert_rejected(long.validate_cel(), "metadata.name");
    let (old, new) = ("store: {volume: {claim: disk}}", "store: {volume: {claim: other}}");
    assert!(change!(ConsulBackup, old, old).is_ok());
    assert_rejected(change!(ConsulBackup, old, new), "made once");
}

#[test]
fn a_schedule_has_a_name_with_space_for_the_time() {
    let spec = "store: {volume: {claim: disk}}, schedule: '0 2 * * *'";
    accepted!(ConsulBackupSchedule, spec);
    assert_rejected(
        object!(ConsulBackupSchedule, &"a".repeat(41), spec).validate_cel(),
        "metadata.name",
    );
}

#[test]
fn a_restore_requires_a_confirmation() {
    let other = "cluster: {address: 'http://c:1'}, confirm: 'http://c:1', backup: b";
    accepted!(
        ConsulRestore,
        "confirm: c, backup: b",
        "confirm: c, store: {volume: {claim: disk}}, file: a.snap",
        other
    );
    refused!(ConsulRestore, "confirm: d, backup: b", "spec.confirm must repeat");
    refused!(ConsulRestore, "confirm: c", "either backup, or store and file");
    refused!(ConsulRestore, "confirm: c, file: a.snap", "either backup, or store and file");
    assert!(change!(ConsulRestore, "confirm: c, backup: b", "confirm: c, backup: b").is_ok());
    assert_rejected(
        change!(ConsulRestore, "confirm: c, backup: b", "confirm: c, backup: d"),
        "done once",
    );
    let long = object!(ConsulRestore, &"a".repeat(53), "confirm: c, backup: b");
    assert_rejected(long.validate_cel(), "metadata.name");
}

#[test]
fn operations_require_a_target() {
    accepted!(
        ConsulOperation,
        "action: TransferLeader",
        "action: Restart",
        "action: ForceLeave, target: n",
        "action: RemovePeer, target: n, confirm: n"
    );
    refused!(ConsulOperation, "action: ForceLeave", "spec.target must name");
    refused!(ConsulOperation, "action: RemovePeer, target: n", "spec.confirm must repeat");
    refused!(
        ConsulOperation,
        "action: Restart, cluster: {address: 'http://c:1'}",
        "spec.cluster.name"
    );
    assert!(change!(ConsulOperation, "action: Restart", "action: Restart").is_ok());
    assert_rejected(
        change!(ConsulOperation, "action: Restart", "action: TransferLeader"),
        "done once",
    );
}

#[test]
fn a_sync_must_enable_a_direction() {
    accepted!(
        ConsulCatalogSync,
        "toConsul: {enabled: true}",
        "toKubernetes: {enabled: true, prefix: consul-}"
    );
    refused!(ConsulCatalogSync, "toConsul: {tags: [a]}", "must be true");
    let long = object!(ConsulCatalogSync, &"a".repeat(64), "toConsul: {enabled: true}");
    assert_rejected(long.validate_cel(), "metadata.name");
}

#[test]
fn a_peering_keeps_its_role_and_metadata() {
    let dial = "role: Dial, token: {name: s, key: t}";
    let set = format!("{dial}, clusterSet: {{namespaces: [a], endpointRanges: [10.0.0.0/8]}}");
    accepted!(ConsulPeering, dial, &set);
    refused!(ConsulPeering, &format!("{set}, cluster: {{address: 'http://c:1'}}"), "cluster.name");
    assert_rejected(object!(ConsulPeering, "a.b", dial).validate_cel(), "no dot");
    assert!(change!(ConsulPeering, dial, &set).is_ok());
    assert_rejected(change!(ConsulPeering, dial, &dial.replace("Dial", "Accept")), "spec.role");
    assert_rejected(change!(ConsulPeering, dial, &format!("{dial}, meta: {{a: b}}")), "spec.meta");
}
