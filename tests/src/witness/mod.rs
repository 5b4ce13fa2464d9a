//! The witness of planned changes: a busy application on a secured cluster, which notices if a
//! change loses what was stored, held or denied. [`Check`] lists what it verifies.
//!
//! Each part looks all the time for what must never happen, such as a denied request that
//! succeeds. After a change, [`Witness::report`] waits until each agent shows the true state. A
//! change can excuse a check only while it goes on; the end state must always be right.
//!
//! ```text
//! let mut witness = Witness::start(management_token, clients, servers);
//! restart_the_servers();
//! assert_eq!(witness.report(&[]).faults, []);
//! ```

mod access;
mod data;
mod diagnosis;
mod discovery;
mod host;
mod journal;
mod locks;
mod scene;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use self::access::Access;
pub use self::access::{CACHE_EXPIRY, Call, Grant};
use self::data::Data;
use self::discovery::Discovery;
pub use self::host::Host;
use self::journal::Phase;
pub use self::journal::{Check, Report};
use self::locks::Lock;
use self::scene::{Failure, Scene, text};

/// Requests of the application, none of which may fail at the steady agent.
const REQUESTS: [&str; 6] =
    [data::WRITE, data::READ, data::REGISTER, locks::RENEW, discovery::LOOKUP, access::CALL];
const PAUSE: Duration = Duration::from_secs(1);

/// The running witness.
pub struct Witness {
    scene: Arc<Scene>,
    data: Arc<Data>,
    locks: Vec<Arc<Lock>>,
    discovery: Arc<Discovery>,
    access: Arc<Access>,
    /// Names of the agents that have ever been observed.
    observed: Vec<String>,
    /// Number of verifications.
    round: usize,
    /// Time in which the cluster must reach the true state.
    pub patience: Duration,
}

impl Witness {
    /// Starts the application on the machines of the `clients`, and observes them and the `others`.
    /// The first client is the *steady* agent, at which no request may fail. The cluster must deny
    /// by default, and `root` must be a management token.
    ///
    /// # Panics
    /// Panics unless all checks pass before the first change.
    #[must_use]
    pub fn start(root: &str, clients: &[Host], others: &[Host]) -> Self {
        let (_, token) = access::create_token(&clients[0], root, "witness", access::RULES);
        let scene = Arc::new(Scene {
            clients: clients.to_vec(),
            agents: Mutex::new([clients, others].concat()),
            root: root.to_owned(),
            token: text(&token["SecretID"]),
            journal: Mutex::default(),
            is_paused: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
        });
        let mut witness = Self {
            data: Data::start(&scene),
            locks: clients.iter().map(|host| Lock::start(&scene, host)).collect(),
            discovery: Discovery::start(&scene),
            access: Access::start(&scene),
            observed: Vec::new(),
            round: 0,
            // After a restore, an agent of Consul waits for its next anti-entropy run.
            patience: Duration::from_secs(150),
            scene,
        };
        diagnosis::start(&witness.scene);
        for host in [clients, others].concat() {
            witness.observe(&host);
        }
        witness.revoke(witness.grant());
        // The instances have only just passed their first check, and the tokens are new.
        let report = witness.report(&[Check::Dns, Check::Allowed, Check::Requests]);
        assert!(report.faults.is_empty(), "before the first change: {report}");
        witness
    }

    /// Includes an agent in the checks from now on.
    pub fn observe(&mut self, host: &Host) {
        self.ignore(&host.name);
        self.scene.agents.lock().push(host.clone());
        if !self.observed.contains(&host.name) {
            self.observed.push(host.name.clone());
            self.discovery.observe(&self.scene, host);
            self.access.observe(&self.scene, host);
        }
    }

    /// Stops expecting answers from an agent that is removed. It still must not grant anything.
    pub fn ignore(&self, name: &str) {
        self.scene.agents.lock().retain(|it| it.name != name);
    }

    /// Sets the outcome of calls to an upstream's port on the steady machine. Pass `None` while
    /// either outcome is right.
    pub fn expect_call(&self, port: u16, call: Option<Call>) {
        self.access.expect_call(port, call);
    }

    /// Calls an upstream's port on the steady machine once, and returns the response.
    ///
    /// # Errors
    /// Fails if the call reaches no service.
    pub fn call(&self, port: u16) -> Result<String, String> {
        self.scene.steady().fetch(port)
    }

    /// Gives a guest access, and uses it at each agent.
    #[must_use]
    pub fn grant(&self) -> Grant {
        self.access.grant(&self.scene)
    }

    /// Deletes a token of the guest, and narrows a policy and a binding rule. From then on, the
    /// guest's requests must be denied.
    pub fn revoke(&self, grant: Grant) {
        self.access.revoke(&self.scene, grant);
    }

    /// Stops expecting the revocations after a time, and returns them for [`Self::revoke`].
    #[must_use]
    pub fn forget_revocations(&self, since: Instant) -> Vec<Grant> {
        self.access.forget(since)
    }

    /// Stops expecting the writes that were acknowledged between a time and now.
    pub fn forget_writes(&self, since: Instant) {
        self.data.forget_writes(since);
    }

    /// Stops expecting the lock of one machine. Its holder takes it again after the change.
    pub fn forget_lock(&self, name: &str) {
        self.locks.iter().for_each(|lock| lock.abandon(name));
    }

    /// Returns the numbers of the acknowledged writes. Write 7 stores `7` in `witness/data/7`.
    #[must_use]
    pub fn acknowledged(&self) -> Vec<u64> {
        self.data.acknowledged()
    }

    /// Waits until this number of further writes is acknowledged.
    pub fn await_writes(&self, count: usize) {
        let goal = self.acknowledged().len() + count;
        crate::eventually("further writes", self.patience + PAUSE * count as u32, || {
            let count = self.acknowledged().len();
            if count >= goal { Ok(()) } else { Err(format!("{count} of {goal}")) }
        });
    }

    /// Waits until `consul troubleshoot cluster` finds no problem, unless the steady agent is
    /// Consul's, which has no diagnosis.
    ///
    /// # Errors
    /// Returns the findings that remain.
    pub fn await_green(&self) -> Result<(), String> {
        if self.scene.steady().is_consul() {
            return Ok(());
        }
        // A refused address stays in the diagnosis for two minutes.
        let deadline = Instant::now() + self.patience;
        loop {
            match diagnosis::is_green(&self.scene, self.scene.steady()) {
                Err(_) if Instant::now() < deadline => std::thread::sleep(2 * PAUSE),
                result => return result,
            }
        }
    }

    /// Verifies the end state of a change, and returns all violations since the last report. The
    /// `excused` checks may have failed during the change.
    pub fn report(&mut self, excused: &[Check]) -> Report {
        self.scene.is_paused.store(true, Ordering::Relaxed);
        // The second round shows that the cluster follows changes, whatever state it was left in.
        let mut failures = self.settle();
        if failures.is_empty() {
            self.discovery.alternate();
            failures = self.settle();
        }
        if let Some((_, host, reason)) = failures.first().cloned()
            && diagnosis::is_green(&self.scene, &host).is_ok()
        {
            failures.push((Check::Diagnosis, host, format!("green despite this: {reason}")));
        }
        self.scene.is_paused.store(false, Ordering::Relaxed);
        let mut journal = std::mem::take(&mut *self.scene.journal.lock());
        for (check, host, reason) in failures {
            journal.violation(check, Phase::After, &host.name, &reason);
        }
        journal.report(&self.scene.steady().name, &REQUESTS, excused)
    }

    /// Repeats all checks until they pass. Returns the failures that remain.
    fn settle(&mut self) -> Vec<Failure> {
        self.round += 1;
        let (scene, deadline) = (&self.scene, Instant::now() + self.patience);
        // A server may lag, so the writes after this moment are left to the next verification.
        let writes = self.acknowledged();
        let mut is_announced = false;
        loop {
            let is_last = Instant::now() >= deadline;
            is_announced = is_announced || Discovery::announce(scene, self.round).is_ok();
            let mut failures = self.discovery.verify(scene, self.round);
            // The other checks cost more, so they wait for the first.
            if failures.is_empty() || is_last {
                failures.extend(self.locks.iter().filter_map(|lock| lock.verify(scene)));
                failures.extend(self.data.verify(scene, &writes));
                failures.extend(self.access.verify(scene));
            }
            if failures.is_empty() || is_last {
                return failures;
            }
            std::thread::sleep(PAUSE);
        }
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.scene.is_stopped.store(true, Ordering::Relaxed);
    }
}
