//! Writes of keys and registrations of services, which must exist once they are acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde_json::json;

use super::host::{Host, success};
use super::journal::Check;
use super::scene::{Failure, Scene, rows, text};

pub(super) const WRITE: &str = "write";
pub(super) const READ: &str = "read";
pub(super) const REGISTER: &str = "registration";

/// Number of instances that each machine keeps registered.
const INSTANCES: u64 = 3;

/// The acknowledged changes.
#[derive(Default)]
pub(super) struct Data {
    next: AtomicU64,
    /// Time at which each write was acknowledged. Write 7 stores `7` in the key `witness/data/7`.
    writes: Mutex<BTreeMap<u64, Instant>>,
    /// Whether an instance is registered, by its ID. It is missing while the outcome is unknown.
    instances: Mutex<BTreeMap<String, bool>>,
}

impl Data {
    pub(super) fn start(scene: &Arc<Scene>) -> Arc<Self> {
        let data = Arc::new(Self::default());
        for host in &scene.clients {
            let (this, at) = (Arc::clone(&data), host.clone());
            scene.repeat(Duration::from_millis(400), move |scene| this.write_and_read(scene, &at));
            let (this, at, mut step) = (Arc::clone(&data), host.clone(), 0);
            scene.repeat(Duration::from_secs(2), move |scene| {
                step += u64::from(this.register(scene, &at, step));
            });
        }
        data
    }

    /// Reads the last acknowledged write of any machine, and adds another.
    fn write_and_read(&self, scene: &Scene, host: &Host) {
        let last = self.writes.lock().last_key_value().map(|(number, _)| *number);
        if let Some(last) = last {
            match scene.request(host, &format!("GET /v1/kv/witness/data/{last}?consistent"), "") {
                Ok(response) if response.status == 404 => {
                    scene.violation(Check::Writes, host, &format!("write {last} is missing"));
                }
                response => drop(scene.attempt(host, READ, response.and_then(success))),
            }
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let line = format!("PUT /v1/kv/witness/data/{number}");
        if scene.attempt(host, WRITE, scene.call(host, &line, &number.to_string())).is_some() {
            self.writes.lock().insert(number, Instant::now());
        }
    }

    /// Registers an instance in an even step, and removes an older one in an odd step. Returns
    /// whether the step is done.
    fn register(&self, scene: &Scene, host: &Host, step: u64) -> bool {
        if scene.is_paused.load(Ordering::Relaxed) {
            return false;
        }
        let is_added = step.is_multiple_of(2);
        let age = if is_added { 0 } else { INSTANCES };
        let Some(number) = (step / 2).checked_sub(age) else { return true };
        let id = format!("witness-job-{}-{number}", host.name);
        self.instances.lock().remove(&id);
        let response = if is_added {
            let body = json!({"ID": id, "Name": "witness-job"}).to_string();
            scene.request(host, "PUT /v1/agent/service/register", &body)
        } else {
            scene.request(host, &format!("PUT /v1/agent/service/deregister/{id}"), "")
        };
        // An earlier attempt may have removed the instance.
        let result = response.and_then(|it| if it.status == 404 { Ok(it) } else { success(it) });
        let is_done = scene.attempt(host, REGISTER, result).is_some();
        if is_done {
            self.instances.lock().insert(id, is_added);
        }
        is_done
    }

    /// Returns the numbers of the acknowledged writes.
    pub(super) fn acknowledged(&self) -> Vec<u64> {
        self.writes.lock().keys().copied().collect()
    }

    /// Stops expecting the writes that were acknowledged after a time.
    pub(super) fn forget_writes(&self, since: Instant) {
        self.writes.lock().retain(|_, time| *time < since);
    }

    /// Compares each agent with the registrations, and with some acknowledged writes.
    pub(super) fn verify(&self, scene: &Scene, writes: &[u64]) -> Vec<Failure> {
        let instances = self.instances.lock().clone();
        let mut failures = scene.at_each_agent(Check::Writes, |it| has_keys(scene, it, writes));
        failures.extend(scene.at_each_agent(Check::Registrations, |host| {
            self.has_instances(scene, host, &instances)
        }));
        failures
    }

    /// Checks the instances that have not changed since `before`.
    fn has_instances(
        &self,
        scene: &Scene,
        host: &Host,
        before: &BTreeMap<String, bool>,
    ) -> Result<(), String> {
        let catalog = scene.call(host, "GET /v1/catalog/service/witness-job", "")?;
        let listed = BTreeSet::from_iter(rows(&catalog).iter().map(|it| text(&it["ServiceID"])));
        let after = self.instances.lock();
        let unchanged = before.iter().filter(|(id, state)| after.get(*id) == Some(*state));
        match Vec::from_iter(unchanged.filter(|(id, state)| listed.contains(*id) != **state))[..] {
            [] => Ok(()),
            [(id, true), ..] => Err(format!("{id} is missing")),
            [(id, false), ..] => Err(format!("{id} is listed after its removal")),
        }
    }
}

/// Checks the writes with a stale read, which a server answers from its own state.
fn has_keys(scene: &Scene, host: &Host, writes: &[u64]) -> Result<(), String> {
    let response = scene.call(host, "GET /v1/kv/witness/data/?recurse&stale", "")?;
    let stored: BTreeMap<String, String> =
        rows(&response).iter().map(|row| (text(&row["Key"]), text(&row["Value"]))).collect();
    let is_lost = |number: &&u64| {
        stored.get(&format!("witness/data/{number}")) != Some(&STANDARD.encode(number.to_string()))
    };
    match Vec::from_iter(writes.iter().filter(is_lost))[..] {
        [] => Ok(()),
        ref lost => Err(format!("{} writes are lost, from number {} on", lost.len(), lost[0])),
    }
}
