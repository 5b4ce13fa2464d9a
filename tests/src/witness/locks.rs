//! A lock on each machine, held the way Consul's Go client does, and a rival who wants them all.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;

use super::host::{Host, success};
use super::journal::Check;
use super::scene::{Failure, Scene, same, text};

pub(super) const RENEW: &str = "renewal";

/// TTL of a holder's session, which is the default of Consul's Go client.
const TTL: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(1);

/// A lock and its holder.
pub(super) struct Lock {
    host: Host,
    /// Session that holds the lock; `None` after the holder has lost it.
    session: Mutex<Option<String>>,
}

impl Lock {
    pub(super) fn start(scene: &Arc<Scene>, host: &Host) -> Arc<Self> {
        let lock = Arc::new(Self { host: host.clone(), session: Mutex::new(None) });
        let (this, mut due) = (Arc::clone(&lock), Instant::now());
        scene.repeat(RETRY, move |scene| {
            if due <= Instant::now() && this.renew(scene) {
                due = Instant::now() + TTL / 2;
            }
        });
        let (this, mut index) = (Arc::clone(&lock), 0);
        scene.repeat(RETRY, move |scene| index = this.monitor(scene, index));
        let (this, mut rival) = (Arc::clone(&lock), None);
        scene.repeat(RETRY, move |scene| rival = this.compete(scene, rival.take()));
        lock
    }

    fn path(&self) -> String {
        format!("/v1/kv/witness/locks/{}", self.host.name)
    }

    fn holder(&self) -> Option<String> {
        self.session.lock().clone()
    }

    /// Gives up the lock of a machine until the next verification.
    pub(super) fn abandon(&self, name: &str) {
        self.session.lock().take_if(|_| self.host.name == name);
    }

    /// Records that a session has lost the lock, unless that is known.
    fn lose(&self, scene: &Scene, session: &str, reason: &str) {
        if self.session.lock().take_if(|holder| holder == session).is_some() {
            scene.violation(Check::Locks, &self.host, reason);
        }
    }

    fn renew(&self, scene: &Scene) -> bool {
        let Some(session) = self.holder() else { return false };
        match scene.request(&self.host, &format!("PUT /v1/session/renew/{session}"), "") {
            Ok(response) if response.status == 404 => {
                self.lose(scene, &session, "the holder's session has ended");
                false
            }
            response => scene.attempt(&self.host, RENEW, response.and_then(success)).is_some(),
        }
    }

    /// Waits for a change of the lock, and returns the index for the next query.
    fn monitor(&self, scene: &Scene, index: u64) -> u64 {
        let Some(session) = self.holder() else { return 0 };
        let path = format!("{}?consistent", self.path());
        let Ok(response) = self.host.wait(&scene.token, &path, index) else { return 0 };
        if response.status == 404
            || (response.status == 200 && response.json()[0]["Session"] != session)
        {
            self.lose(scene, &session, "the holder was told that its lock is gone");
        }
        response.index()
    }

    /// Tries to take the lock from its holder. Returns the rival's session if it is still valid.
    fn compete(&self, scene: &Scene, rival: Option<String>) -> Option<String> {
        let Some(holder) = self.holder() else { return rival };
        let put = |path: String, body| scene.call(scene.steady(), &format!("PUT {path}"), body);
        let rival = rival.or_else(|| {
            let response = put("/v1/session/create".to_owned(), r#"{"TTL": "10m"}"#).ok()?;
            Some(text(&response.json()["ID"]))
        })?;
        match put(format!("{}?acquire={rival}", self.path()), "") {
            Ok(response) if response.json() == true => {
                self.lose(scene, &holder, "a rival has got the lock while it was held");
                None
            }
            Err(error) if error.contains("invalid session") => None,
            _ => Some(rival),
        }
    }

    /// Compares the lock with its holder's belief. A holder that has lost it takes it again.
    pub(super) fn verify(&self, scene: &Scene) -> Option<Failure> {
        let call = |line: &str, body: &str| scene.call(&self.host, line, body);
        let verify = || {
            if let Some(session) = self.holder() {
                let lock = call(&format!("GET {}?consistent", self.path()), "")?;
                return same(&lock.json()[0]["Session"], &json!(session));
            }
            call(&format!("DELETE {}", self.path()), "")?;
            let body = json!({"TTL": format!("{}s", TTL.as_secs())}).to_string();
            let session = text(&call("PUT /v1/session/create", &body)?.json()["ID"]);
            same(
                &call(&format!("PUT {}?acquire={session}", self.path()), "")?.json(),
                &json!(true),
            )?;
            *self.session.lock() = Some(session);
            Ok(())
        };
        verify().err().map(|reason| (Check::Locks, self.host.clone(), reason))
    }
}
