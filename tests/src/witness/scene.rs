//! What all parts of the witness share: the agents, the journal, and the way to run a task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::host::{Host, success};
use super::journal::{Check, Journal, Phase};
use crate::http::Response;

/// Shared state of the witness.
pub(super) struct Scene {
    /// Client agents on whose machines the application runs. The first is the steady one.
    pub(super) clients: Vec<Host>,
    /// All agents that belong to the cluster.
    pub(super) agents: Mutex<Vec<Host>>,
    /// Management token.
    pub(super) root: String,
    /// Token of the application.
    pub(super) token: String,
    pub(super) journal: Mutex<Journal>,
    /// Whether instances stay as they are, so that the cluster can catch up with them.
    pub(super) is_paused: AtomicBool,
    pub(super) is_stopped: AtomicBool,
}

/// A check that fails at an agent, and the reason.
pub(super) type Failure = (Check, Host, String);

impl Scene {
    pub(super) fn steady(&self) -> &Host {
        &self.clients[0]
    }

    pub(super) fn agents(&self) -> Vec<Host> {
        self.agents.lock().clone()
    }

    pub(super) fn violation(&self, check: Check, host: &Host, text: &str) {
        self.journal.lock().violation(check, Phase::During, &host.name, text);
    }

    /// Records the outcome of a request, and returns its result.
    pub(super) fn attempt<T>(
        &self,
        host: &Host,
        kind: &'static str,
        result: Result<T, String>,
    ) -> Option<T> {
        let error = result.as_ref().err().map(String::as_str);
        self.journal.lock().attempt(Instant::now(), (host.name.clone(), kind), error);
        result.ok()
    }

    /// Sends a request of the application. An outage can make it fail, but nothing may refuse it.
    pub(super) fn request(&self, host: &Host, line: &str, body: &str) -> Result<Response, String> {
        let response = host.request(&self.token, line, body)?;
        // An agent that has just started denies its own endpoints until it reaches a server.
        let is_cut_off = || {
            line.contains("/v1/agent/")
                && (response.text().contains("cannot verify the token") || host.is_consul())
        };
        if response.status == 403 && !is_cut_off() {
            self.violation(Check::Allowed, host, &format!("{line}: {}", response.text().trim()));
        }
        Ok(response)
    }

    /// Like [`Self::request`], for a request that must have the status 200.
    pub(super) fn call(&self, host: &Host, line: &str, body: &str) -> Result<Response, String> {
        self.request(host, line, body).and_then(success)
    }

    /// Repeats a task in a thread until the witness stops, with a pause after each run. Nobody
    /// joins the thread, because a blocking query only ends with its agent.
    pub(super) fn repeat(
        self: &Arc<Self>,
        pause: Duration,
        mut task: impl FnMut(&Self) + Send + 'static,
    ) {
        let scene = Arc::clone(self);
        std::thread::spawn(move || {
            let run = std::panic::AssertUnwindSafe(|| {
                while !scene.is_stopped.load(Ordering::Relaxed) {
                    task(&scene);
                    std::thread::sleep(pause);
                }
            });
            // A part that has stopped looking must not pass for one that has seen nothing.
            if std::panic::catch_unwind(run).is_err() {
                let text = "a task of the witness has panicked";
                scene.journal.lock().violation(Check::Requests, Phase::After, "", text);
            }
        });
    }

    /// Returns the failures of a check at each agent.
    pub(super) fn at_each_agent(
        &self,
        check: Check,
        verify: impl Fn(&Host) -> Result<(), String>,
    ) -> Vec<Failure> {
        let failure = |host: Host| verify(&host).err().map(|reason| (check, host, reason));
        self.agents().into_iter().filter_map(failure).collect()
    }
}

/// Returns the elements of a JSON list, and none of `null`.
pub(super) fn rows(response: &Response) -> Vec<serde_json::Value> {
    response.json().as_array().cloned().unwrap_or_default()
}

/// Returns the text of a JSON string.
pub(super) fn text(value: &serde_json::Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// Fails unless two values are equal.
pub(super) fn same<T: PartialEq + std::fmt::Debug>(seen: &T, truth: &T) -> Result<(), String> {
    if seen == truth { Ok(()) } else { Err(format!("{seen:?} instead of {truth:?}")) }
}
