//! Tests of the translation, the generated resources and the status.

use operator_api::ConsulConfigEntry;
use serde_json::{Value, from_value, json};

use crate::generated::{ObjectKey, Target};
use crate::status::{Outcome, Status};
use crate::{APPLIED, Kind, is_controller_webhook, set_fields, translate};

fn kind(name: &str) -> Kind {
    Kind::named(name).unwrap()
}

fn target(cluster: &str) -> Target {
    let cluster = json!({
        "metadata": {"name": cluster, "namespace": "platform"},
        "spec": {"consulK8s": {"enabled": true, "adminNamespaces": ["old"]}},
    });
    Target::of(&from_value(cluster).unwrap()).unwrap()
}

fn generate(namespace: &str, name: &str) -> ConsulConfigEntry {
    let kind = kind("ServiceDefaults");
    let source = ObjectKey { namespace: namespace.to_owned(), name: name.to_owned() };
    let entry = translate(kind, name, &Value::Null).unwrap();
    target("consul").generate(kind, &source, &entry, None).unwrap()
}

#[test]
fn each_kind_has_a_definition() {
    for kind in APPLIED {
        assert_eq!(kind.definition().spec.names.kind, kind.name);
    }
}

#[test]
fn empty_fields_are_dropped_and_empty_subsets_are_not() {
    let fields = |name, spec| json!(set_fields(&translate(kind(name), "a", &spec).unwrap().entry));
    let spec = json!({"protocol": "http", "expose": {}, "meshGateway": {}});
    assert_eq!(fields("ServiceDefaults", spec), json!({"Protocol": "http"}));
    let spec = json!({"connectTimeout": "0s", "subsets": {"canary": {}}});
    assert_eq!(fields("ServiceResolver", spec), json!({"Subsets": {"canary": {}}}));
}

#[test]
fn the_spec_cannot_choose_another_entry() {
    let spec = json!({"kind": "mesh", "name": "db"});
    let found = translate(kind("ServiceDefaults"), "web", &spec).unwrap();
    assert_eq!((found.entry.kind().as_str(), &*found.entry.name), ("service-defaults", "web"));
    assert!(found.warning.unwrap().contains("spec.name"));
}

#[test]
fn a_lost_protection_is_refused_by_name() {
    let intentions = |source| json!({"destination": {"name": "db"}, "sources": [source]});
    for (name, spec, cause) in [
        ("ServiceIntentions", intentions(json!({"samenessGroup": "a"})), "SamenessGroup"),
        ("ServiceIntentions", intentions(json!({"partition": "a"})), "Enterprise"),
        ("ServiceIntentions", json!({"destination": {"name": null}}), "destination.name"),
        ("ServiceDefaults", json!({"rateLimits": {"global": 1}}), "global"),
        ("ProxyDefaults", json!({}), "must be global"),
    ] {
        let error = translate(kind(name), "web", &spec).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn only_administrators_get_the_namespace_of_the_cluster() {
    let key = |namespace, name: &str| ObjectKey::of(&generate(namespace, name));
    assert_eq!(key("shop", "web").to_string(), "shop/servicedefaults.shop.web");
    assert_eq!(key("old", "web").to_string(), "platform/servicedefaults.old.web");
    let [one, other] = [252, 253].map(|length| key("shop", &"a".repeat(length)).name);
    assert!(one != other && other.len() <= 253);
}

#[test]
fn a_forged_or_outdated_resource_has_no_source() {
    let (kind, mut generated) = (kind("ServiceDefaults"), generate("shop", "web"));
    assert_eq!(target("consul").source_of(kind, &generated).unwrap().to_string(), "shop/web");
    assert_eq!(target("other").source_of(kind, &generated), None);
    generated.metadata.namespace = Some("thief".to_owned());
    assert_eq!(target("consul").source_of(kind, &generated), None);
}

#[test]
fn synced_describes_the_current_spec_and_has_the_time_of_the_last_sync() {
    let mut status = Status::default();
    for (generation, observed, now, state, time) in [
        (1, 1, "t1", "True", "t1"),
        (1, 1, "t2", "True", "t1"),
        (2, 1, "t3", "Unknown", "t1"),
        (2, 2, "t4", "True", "t4"),
    ] {
        let conditions = ["Effective", "Ready"].map(|name| {
            json!({"type": name, "status": "True", "reason": "", "message": "", "observedGeneration": observed})
        });
        let mut generated = generate("shop", "web");
        generated.metadata.generation = Some(generation);
        generated.status = from_value(json!({"conditions": conditions})).unwrap();
        status = status.after(&Outcome::Generated(Box::new(generated), None), generation, now);
        let all = json!(status.conditions);
        assert_eq!(all[0]["status"], state);
        assert_eq!(status.last_synced_time.as_deref(), Some(time));
        assert_eq!(all[0]["lastTransitionTime"] == time, state == "True");
        assert_eq!(all[1]["type"] == "Effective", state == "True");
    }
}

#[test]
fn a_policy_engine_is_not_the_old_controller() {
    for (name, resource, expected) in [
        ("mutate-servicedefaults.consul.hashicorp.com", "servicedefaults", true),
        ("consul-connect-injector.consul.hashicorp.com", "pods", false),
        ("mutate.policies.example", "servicedefaults", false),
    ] {
        let webhook = from_value(json!({"name": name, "rules": [{"resources": [resource]}]}));
        assert_eq!(is_controller_webhook(&webhook.unwrap()), expected, "{name}");
    }
}

#[test]
fn namespaces_stay_with_their_services() {
    let sources = json!([{"name": "*"}, {"name": "web", "namespace": "default"}]);
    let spec = json!({"destination": {"name": "db", "namespace": "bank"}, "sources": sources});
    let fields = translate(kind("ServiceIntentions"), "a", &spec).unwrap().fields();
    let web = &fields["Sources"][1];
    assert_eq!([&fields["Namespace"], &web["Name"], &web["Namespace"]], ["bank", "web", "default"]);
    let spec = json!({"failover": {"*": {"targets": [{"namespace": "bank"}]}}});
    let fields = translate(kind("ServiceResolver"), "a", &spec).unwrap().fields();
    assert_eq!(fields["Failover"]["*"]["Targets"][0]["Namespace"], "bank");
}
