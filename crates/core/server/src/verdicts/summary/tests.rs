//! Comparison of kept summaries with a fresh evaluation.

use model::{ConfigEntry, Deregistration};
use proptest::prelude::*;
use serde_json::{Value, json};
use state::{Command, PutConfigEntry, Store};
use verdict::sync::SyncFailure;

use super::*;
use crate::acl::Caller;
use crate::verdicts::observations::Observations;
use crate::verdicts::overview;

const NAMES: [&str; 6] = ["web", "Web", "db", "hidden", "exit", "web-proxy"];
const NODES: [&str; 3] = ["a", "B", "hidden"];
const STATES: [&str; 3] = ["passing", "warning", "critical"];

struct World {
    store: Store,
    index: u64,
    observed: Observations,
    caller: Caller,
}

impl World {
    fn new() -> Self {
        let rules = r#"service "hidden" { policy = "deny" } node "hidden" { policy = "deny" }"#;
        let caller = Caller::with_rules(&[rules.to_owned()], "", acl::Default::Allow).unwrap();
        Self { store: Store::new(), index: 0, observed: Observations::default(), caller }
    }

    fn apply(&mut self, command: &Command) {
        self.index += 1;
        self.store.apply(self.index, &command.encode());
        self.store.publish();
    }

    fn register(&mut self, node: &str, service: Value, check: &str, status: &str) {
        let check = json!({
            "Node": node, "CheckID": check, "ServiceID": service["ID"].as_str().unwrap_or_default(),
            "Status": status, "Type": "http", "Interval": "1s",
        });
        let mut registration = json!({"Node": node, "Address": "10.0.0.1", "Check": check});
        registration["Service"] = service;
        self.apply(&Command::Register(serde_json::from_value(registration).unwrap()));
    }

    fn put(&mut self, kind: EntryKind, name: &str, fields: &Value) {
        let entry = ConfigEntry::from_fields(kind, name, fields).unwrap();
        self.apply(&Command::PutConfigEntry(PutConfigEntry { entry, cas: None }));
    }

    fn change(&mut self, [kind, a, b, c]: [usize; 4]) {
        let (node, name, other) = (NODES[a % 3], NAMES[b % 6], NAMES[c % 6]);
        let (id, status) = (format!("i{}", a / 3 % 3), STATES[c / 6 % 3]);
        match kind {
            0..4 => self.register(node, json!({"ID": id, "Service": name}), &id, status),
            4 | 5 => {
                let proxy = json!({"DestinationServiceName": other});
                let service =
                    json!({"ID": id, "Service": name, "Kind": "connect-proxy", "Proxy": proxy});
                self.register(node, service, &id, status);
            }
            6 => self.register(node, Value::Null, ["own", "_node_maintenance"][b % 2], status),
            7 | 8 => {
                let service_id = if b % 4 == 0 { "" } else { &id }.into();
                let node = node.into();
                self.apply(&Command::Deregister(Deregistration {
                    node,
                    service_id,
                    ..Deregistration::default()
                }));
            }
            9 => {
                self.put(
                    EntryKind::ServiceResolver,
                    name,
                    &json!({"Redirect": {"Service": other}}),
                );
            }
            10 => self.put(
                EntryKind::TerminatingGateway,
                "exit",
                &json!({"Services": [{"Name": other}]}),
            ),
            _ => {
                let mut reports = SyncReports::default();
                reports.add(SyncFailure::Silent, (b % 4 == 0).then_some((node, "")).into_iter());
                let now = Duration::from_secs(self.index * 10);
                self.observed = self.observed.next(Some(&self.store.reader().view()), reports, now);
            }
        }
    }

    fn overview(&self, caller: &Caller) -> Value {
        let view = self.store.reader().view();
        json!(overview::of(&HealthEvaluator::new(&view, caller, "dc1", &self.observed)))
    }

    /// Compares each entry with the lists of all services and nodes, which keep nothing.
    fn compare(&self, caller: &Caller) {
        let view = self.store.reader().view();
        let health = HealthEvaluator::new(&view, caller, "dc1", &self.observed);
        let services = health.services().into_iter().filter(|it| !it.is_sidecar);
        let services = BTreeSet::from_iter(
            services.map(|it| (it.health, it.name.to_lowercase(), it.healthy, it.instances)),
        );
        let nodes = view.nodes().filter_map(|it| health.node(it));
        let nodes = BTreeSet::from_iter(
            nodes.map(|it| (it.health, it.node.node.to_lowercase(), it.instances)),
        );
        self.observed.summaries.with(&health, |summary| {
            let kept = summary.services.0.iter().flat_map(|(health, group)| {
                group.iter().map(|(key, it)| (*health, key.name.clone(), it.healthy, it.instances))
            });
            assert_eq!(BTreeSet::from_iter(kept), services);
            let kept = summary.nodes.0.iter().flat_map(|(health, group)| {
                group.iter().map(|(name, instances)| (*health, name.clone(), *instances))
            });
            assert_eq!(BTreeSet::from_iter(kept), nodes);
        });
    }
}

proptest! {
    #[test]
    fn a_kept_summary_equals_a_fresh_evaluation(
        changes in prop::collection::vec([0..13_usize, 0..9_usize, 0..12_usize, 0..18_usize], 1..40),
    ) {
        let mut world = World::new();
        for (number, change) in changes.into_iter().enumerate() {
            world.change(change);
            world.compare(&Caller::everything());
            // This summary gets several changes at once.
            if number % 3 == 0 {
                world.compare(&world.caller);
            }
        }
    }
}

#[test]
fn the_work_after_a_change_does_not_grow_with_the_catalog() {
    let work = |services: usize| {
        let mut world = World::new();
        let register = |world: &mut World, number: usize, status: &str| {
            let service = json!({"ID": "i", "Service": format!("s{number}")});
            world.register(&format!("n{number}"), service, "c", status);
        };
        for number in 0..services {
            register(&mut world, number, "passing");
            world.put(EntryKind::ServiceResolver, &format!("s{number}"), &json!({}));
        }
        world.overview(&world.caller);
        register(&mut world, 7, "critical");
        let before = state::visited_rows();
        let overview = world.overview(&world.caller);
        assert_eq!(overview["Services"], json!({"passing": services - 1, "critical": 1}));
        assert_eq!(overview["FailingServices"][0]["Service"]["Name"], "s7");
        state::visited_rows() - before
    };
    let (small, large) = (work(30), work(300));
    assert!(large <= 2 * small, "{small} and {large} visited rows");
}

#[test]
fn an_unused_summary_is_dropped() {
    let world = World::new();
    let summaries = &world.observed.summaries;
    for (seconds, is_used, kept) in [(0, true, 1), (59, true, 1), (100, false, 1), (120, false, 0)]
    {
        if is_used {
            world.overview(&world.caller);
        }
        summaries.expire(Duration::from_secs(seconds));
        assert_eq!(summaries.0.lock().len(), kept, "after {seconds} s");
    }
}
