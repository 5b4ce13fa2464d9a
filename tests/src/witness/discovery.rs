//! A service whose instances fail and recover, and the lookups and watches that follow it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;

use super::host::{Host, success};
use super::journal::Check;
use super::scene::{Failure, Scene, rows, same, text};
use crate::http::Response;

pub(super) const LOOKUP: &str = "lookup";

const SERVICE: &str = "witness-web";
const PASSING: &str = "/v1/health/service/witness-web?passing";
/// Key that changes with each verification.
const ROUND: &str = "/v1/kv/witness/round?raw";
/// Port of the check of the first instance.
const FIRST_PORT: u16 = 9100;
const PAUSE: Duration = Duration::from_secs(1);

/// An instance, whose check calls a server of the witness.
struct Instance {
    /// Its address in the catalog, which nobody connects to.
    address: String,
    is_up: Arc<AtomicBool>,
}

/// The true state of the service, and what the watchers believe.
pub(super) struct Discovery {
    /// An instance that never fails, one that always does, and one that alternates on each machine.
    instances: Vec<Instance>,
    /// Last result of each watch, by agent and path.
    seen: Mutex<BTreeMap<(String, &'static str), String>>,
}

fn addresses(response: &Response) -> Vec<String> {
    let mut list = Vec::from_iter(rows(response).iter().map(|it| text(&it["Service"]["Address"])));
    list.sort();
    list
}

impl Discovery {
    pub(super) fn start(scene: &Arc<Scene>) -> Arc<Self> {
        let hosts = [scene.steady(); 2].into_iter().chain(&scene.clients);
        let instances = hosts.zip(0..).map(|(host, number)| {
            let (is_up, port) = (Arc::new(AtomicBool::new(number != 1)), FIRST_PORT + number);
            let state = Arc::clone(&is_up);
            host.serve(port, move || state.load(Ordering::Relaxed).then(String::new));
            let address = format!("192.0.2.{}", 10 + number);
            let check = json!({"HTTP": format!("http://127.0.0.1:{port}/"), "Interval": "2s"});
            let id = format!("{SERVICE}-{number}");
            let service = json!({"ID": id, "Name": SERVICE, "Address": address, "Check": check});
            host.insist(&scene.token, "PUT /v1/agent/service/register", &service);
            Instance { address, is_up }
        });
        let discovery = Arc::new(Self { instances: instances.collect(), seen: Mutex::default() });
        let this = Arc::clone(&discovery);
        scene.repeat(Duration::from_secs(5), move |scene| {
            if !scene.is_paused.load(Ordering::Relaxed) {
                this.alternate();
            }
        });
        discovery
    }

    /// Makes the alternating instances fail if they work, and work if they fail.
    pub(super) fn alternate(&self) {
        for instance in &self.instances[2..] {
            instance.is_up.fetch_not(Ordering::Relaxed);
        }
    }

    /// Starts the lookups and the watches at an agent. They rest while it is not in the cluster.
    pub(super) fn observe(self: &Arc<Self>, scene: &Arc<Scene>, host: &Host) {
        let is_member = |scene: &Scene, name: &str| scene.agents().iter().any(|it| it.name == name);
        let (this, at) = (Arc::clone(self), host.clone());
        scene.repeat(PAUSE, move |scene| {
            if is_member(scene, &at.name) {
                this.look_up(scene, &at);
            }
        });
        for path in [PASSING, ROUND] {
            let (this, at, mut index) = (Arc::clone(self), host.clone(), 0);
            scene.repeat(PAUSE, move |scene| {
                if is_member(scene, &at.name) {
                    index = this.watch(scene, &at, path, index);
                }
            });
        }
    }

    fn look_up(&self, scene: &Scene, host: &Host) {
        let Some(answer) = scene.attempt(host, LOOKUP, host.look_up(SERVICE)) else { return };
        let [working, failing] = [0, 1].map(|it| answer.contains(&self.instances[it].address));
        if !working || failing {
            scene.violation(Check::Dns, host, &format!("the answer is {answer:?}"));
        }
    }

    /// Sends one blocking query, and returns the index for the next. Like Consul's libraries, it
    /// keeps the index after an error, and starts again if the index has fallen.
    fn watch(&self, scene: &Scene, host: &Host, path: &'static str, index: u64) -> u64 {
        let response = match host.wait(&scene.token, path, index) {
            Ok(response) if response.status == 404 => response,
            response => match response.and_then(success) {
                Ok(response) => response,
                Err(_) => return index,
            },
        };
        let result = if path == PASSING { addresses(&response).join(" ") } else { response.text() };
        self.seen.lock().insert((host.name.clone(), path), result);
        if response.index() < index { 0 } else { response.index() }
    }

    /// Compares the catalog, DNS and the watchers at each agent with the instances.
    pub(super) fn verify(&self, scene: &Scene, round: usize) -> Vec<Failure> {
        let working = self.instances.iter().filter(|it| it.is_up.load(Ordering::Relaxed));
        let truth = Vec::from_iter(working.map(|it| it.address.clone()));
        let mut failures = scene.at_each_agent(Check::Health, |host| {
            same(&addresses(&scene.call(host, &format!("GET {PASSING}"), "")?), &truth)
        });
        failures.extend(scene.at_each_agent(Check::Dns, |it| same(&it.look_up(SERVICE)?, &truth)));
        failures.extend(scene.at_each_agent(Check::Watches, |host| {
            let seen = |path| self.seen.lock().get(&(host.name.clone(), path)).cloned();
            same(&seen(PASSING), &Some(truth.join(" ")))?;
            same(&seen(ROUND), &Some(round.to_string()))
        }));
        failures
    }

    /// Changes the watched key.
    pub(super) fn announce(scene: &Scene, round: usize) -> Result<(), String> {
        scene.call(scene.steady(), "PUT /v1/kv/witness/round", &round.to_string()).map(drop)
    }
}
