//! User events: named messages to all agents of the datacenter. They are only sent through gossip,
//! and neither stored nor replicated. Each agent buffers the recent events that match it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serf::user_event::{self, FireError, NAME_PREFIX, UserEvent, fire};
use serf::{Pool, PoolEvent};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;

use crate::LocalAgent;
use crate::remote_exec::{self, RemoteExec};

/// Maximum number of buffered events; the oldest ones are evicted first.
const REMEMBERED_MAX: usize = 256;

/// User events of this agent.
pub struct Events {
    lan: Pool,
    admission: budget::AdmissionController,
    local: Arc<LocalAgent>,
    recent: Mutex<VecDeque<Arc<UserEvent>>>,
    count: watch::Sender<u64>,
}

impl Events {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new(
        lan: Pool,
        local: Arc<LocalAgent>,
        admission: budget::AdmissionController,
    ) -> Arc<Self> {
        Arc::new(Self {
            lan,
            admission,
            local,
            recent: Mutex::default(),
            count: watch::Sender::new(0),
        })
    }

    /// Sends an event to all agents of the datacenter.
    ///
    /// # Errors
    /// If its filters are invalid or it is too large.
    pub async fn fire(&self, event: &UserEvent) -> Result<(), FireError> {
        fire(&self.lan, &self.admission, event).await
    }

    /// Returns the buffered events, oldest first, optionally filtered by name.
    #[must_use]
    pub fn list(&self, name: &str) -> Vec<Arc<UserEvent>> {
        self.recent
            .lock()
            .iter()
            .filter(|event| name.is_empty() || event.name == name)
            .cloned()
            .collect()
    }

    /// Returns a receiver that is notified when an event is buffered.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    fn remember(&self, event: UserEvent) {
        {
            let mut recent = self.recent.lock();
            if recent.len() >= REMEMBERED_MAX {
                recent.pop_front();
            }
            recent.push_back(Arc::new(event));
        }
        self.count.send_modify(|count| *count += 1);
    }

    async fn is_for_us(&self, event: &UserEvent) -> bool {
        if event.filters == user_event::Filters::default() {
            return true;
        }
        // The registry must not stay locked during the search.
        let accept = async {
            let services: Vec<_> = self.local.with_registry(|registry| {
                registry.services().values().map(|entry| Arc::clone(&entry.service)).collect()
            });
            let services = services.iter().map(|it| (it.service.as_str(), it.tags.as_slice()));
            event.filters.accept(&self.local.node().node, services)
        };
        let account = self.admission.account(budget::Principal::Internal("received events"));
        let accepted = account.run_expensive(accept).await;
        accepted.unwrap_or_else(|error| {
            tracing::warn!(target: "agent::events", name = event.name, id = %event.id, %error, "ignored a user event");
            false
        })
    }

    /// Receives events from the pool until the task is canceled. `arrived` must be subscribed
    /// before the first event is sent. `exec` runs remote commands if they are enabled.
    pub async fn run(
        self: Arc<Self>,
        mut arrived: tokio::sync::broadcast::Receiver<PoolEvent>,
        exec: Option<Arc<RemoteExec>>,
    ) {
        loop {
            let event = match arrived.recv().await {
                Ok(PoolEvent::UserEvent(event)) => event,
                Ok(_) => continue,
                Err(RecvError::Lagged(missed)) => {
                    tracing::warn!(target: "agent::events", missed, "missed gossip events because there were too many");
                    continue;
                }
                Err(RecvError::Closed) => return,
            };
            if !event.name.starts_with(NAME_PREFIX) {
                continue;
            }
            match user_event::decode_payload(&event.payload, event.ltime) {
                Some(event) if event.name == remote_exec::EVENT_NAME => {
                    if self.is_for_us(&event).await {
                        handle_exec_event(exec.clone(), event);
                    }
                }
                Some(event) if self.is_for_us(&event).await => {
                    tracing::debug!(target: "agent::events", name = event.name, id = %event.id, "new user event");
                    self.remember(event);
                }
                Some(_) => {}
                None => {
                    tracing::debug!(target: "agent::events", name = event.name, "invalid user event");
                }
            }
        }
    }
}

/// Runs a command of `consul exec`, if enabled. These events are not buffered.
fn handle_exec_event(exec: Option<Arc<RemoteExec>>, event: UserEvent) {
    match exec {
        Some(exec) => {
            tracing::debug!(target: "agent::exec", id = %event.id, "received remote exec event");
            tokio::spawn(async move { exec.handle_exec_event(&event.payload).await });
        }
        None => {
            tracing::info!(target: "agent::exec", id = %event.id, "ignoring remote exec event, disabled.");
        }
    }
}
