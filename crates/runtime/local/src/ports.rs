//! Ports that the agent chooses: those of sidecars, and those on which proxies expose checks.
//!
//! A running proxy listens on its port, so a choice is stored and outlasts its registration. The
//! port only goes to another owner when the range has no unused one left.
//!
//! A port that is chosen at the start of the agent is a *guess*, because a proxy can still have one
//! from Consul, from an earlier version, or from a choice that could not be stored. The catalog or
//! the proxy itself can then correct it once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use model::{CheckId, NodeService, ServiceId};
use serde::{Deserialize, Serialize};

use crate::build::BuiltCheck;
use crate::check_runner::Start;
use crate::commit::Registration;
use crate::compare::Dump;
use crate::limits::PORTS_RETRY;
use crate::{LocalAgent, LocalError, Registry, sidecar};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Choice {
    port: u16,
    /// Position among the choices; the oldest unused port is the first to be reused.
    order: u64,
    #[serde(skip)]
    is_guess: bool,
}

/// Ports of one range, by the IDs of their owners.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Choices(BTreeMap<String, Choice>);

impl Choices {
    fn port_of(&self, owner: &str, range: &RangeInclusive<u16>) -> Option<u16> {
        self.0.get(owner).map(|it| it.port).filter(|port| range.contains(port))
    }

    fn is_guess(&self, owner: &str) -> bool {
        self.0.get(owner).is_some_and(|it| it.is_guess)
    }

    /// Returns the first port that never had an owner, or else the oldest one whose owner is gone.
    fn unused(
        &self,
        range: &RangeInclusive<u16>,
        used: &BTreeSet<u16>,
        is_present: impl Fn(&str) -> bool,
    ) -> Option<u16> {
        let chosen = BTreeSet::from_iter(self.0.values().map(|it| it.port));
        range.clone().find(|port| !used.contains(port) && !chosen.contains(port)).or_else(|| {
            let left = self.0.iter().filter(|(owner, it)| {
                range.contains(&it.port) && !used.contains(&it.port) && !is_present(owner)
            });
            left.min_by_key(|(_, it)| it.order).map(|(_, it)| it.port)
        })
    }

    /// Takes a port from the owners that are gone. Returns whether there was one.
    fn release(&mut self, port: u16, is_present: impl Fn(&str) -> bool) -> bool {
        let count = self.0.len();
        self.0.retain(|owner, it| it.port != port || is_present(owner));
        self.0.len() < count
    }

    /// Records the port of an owner. Returns whether that is news.
    fn record(&mut self, owner: &str, port: u16, is_guess: bool) -> bool {
        if self.0.get(owner).is_some_and(|it| it.port == port) {
            return false;
        }
        let order = self.0.values().map(|it| it.order.saturating_add(1)).max().unwrap_or(0);
        self.0.insert(owner.to_owned(), Choice { port, order, is_guess });
        true
    }

    fn confirm(&mut self, owner: &str) {
        self.0.get_mut(owner).into_iter().for_each(|it| it.is_guess = false);
    }

    /// Replaces a guess with the port that its owner really has, unless that one belongs to another
    /// owner for certain. Another guess of that port gets the freed one. Returns who has moved.
    fn correct(&mut self, owner: &str, port: u16, range: &RangeInclusive<u16>) -> Vec<String> {
        let Some(guess) = self.0.get(owner).copied().filter(|it| it.is_guess) else {
            return Vec::new();
        };
        self.confirm(owner);
        if !range.contains(&port) || self.0.values().any(|it| it.port == port && !it.is_guess) {
            return Vec::new();
        }
        let moving = self.0.iter_mut().filter(|(id, it)| it.port == port || *id == owner);
        let moved = moving.map(|(id, it)| {
            it.port = if id == owner { port } else { guess.port };
            id.clone()
        });
        moved.collect()
    }
}

/// Content of the file with the chosen ports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredPorts {
    sidecars: Choices,
    checks: Choices,
}

/// Chosen ports of an agent.
#[derive(Debug, Default)]
pub(crate) struct Ports {
    pub(crate) chosen: StoredPorts,
    /// The file lacks a change.
    is_unsaved: bool,
    /// The agent is still loading its registrations.
    pub(crate) is_starting: bool,
    /// Sidecars of the configuration files that are being registered.
    pub(crate) awaited: BTreeSet<ServiceId>,
    /// The catalog has had its one chance to correct guesses. It has this agent's ports afterwards.
    is_compared: bool,
}

/// Ports that proxies already listen on.
#[derive(Debug, Default)]
pub struct OpenPorts {
    /// Ports of sidecars.
    pub sidecars: Vec<(ServiceId, u16)>,
    /// Ports of exposed checks.
    pub checks: Vec<(CheckId, u16)>,
}

impl Registry {
    /// Returns the port for a sidecar: its current or last one, or else an unused one.
    ///
    /// # Errors
    /// If there is no range, or all its ports are in use.
    pub(crate) fn sidecar_port(
        &self,
        id: &ServiceId,
        range: Option<&RangeInclusive<u16>>,
    ) -> Result<u16, LocalError> {
        let range = range.ok_or(LocalError::NoSidecarPorts)?;
        let Ports { chosen, awaited, .. } = &self.ports;
        let current = self.services.get(id).and_then(|it| port_in(&it.service, range));
        let port = current.or_else(|| chosen.sidecars.port_of(id, range)).or_else(|| {
            let used = self.services.values().filter_map(|it| port_in(&it.service, range));
            let is_present = |id: &str| awaited.contains(id) && !self.services.contains_key(id);
            chosen.sidecars.unused(range, &used.collect(), is_present)
        });
        port.ok_or_else(|| LocalError::SidecarPortsUsed(range.clone()))
    }

    /// Records the port of a registered service, if it is in the range for sidecars. `may_guess` is
    /// true if the agent has chosen it for a sidecar from a file.
    pub(crate) fn note_port(
        &mut self,
        id: &ServiceId,
        range: Option<&RangeInclusive<u16>>,
        may_guess: bool,
    ) {
        let Self { services, ports, .. } = self;
        let sidecars = &mut ports.chosen.sidecars;
        if !may_guess {
            sidecars.confirm(id);
        }
        let Some(entry) = services.get(id) else { return };
        let Some(port) = range.and_then(|range| port_in(&entry.service, range)) else { return };
        let is_present = |id: &str| {
            services
                .get(id)
                .map_or(ports.awaited.contains(id), |it| it.service.port == i64::from(port))
        };
        ports.is_unsaved |= sidecars.release(port, is_present);
        ports.is_unsaved |=
            entry.is_sidecar && sidecars.record(id, port, may_guess && ports.is_starting);
    }

    /// Returns the port on which a proxy exposes a check; `None` if all ports are in use.
    pub(crate) fn exposed_port(
        &mut self,
        id: &CheckId,
        range: &RangeInclusive<u16>,
    ) -> Option<u16> {
        let Self { checks, exposed, ports, .. } = self;
        let choices = &mut ports.chosen.checks;
        if let Some(port) = choices.port_of(id, range) {
            return Some(port);
        }
        let is_present = |id: &str| {
            ports.is_starting
                || checks.get(id).is_some_and(|it| exposed.address_for(&it.check).is_some())
        };
        let port = choices.unused(range, &BTreeSet::new(), is_present)?;
        choices.release(port, |_| false);
        ports.is_unsaved |= choices.record(id, port, ports.is_starting);
        Some(port)
    }

    /// Returns the registration that moves a sidecar to its recorded port.
    fn moved_sidecar(&self, id: &str) -> Option<Registration> {
        let entry = self.services.get(id)?;
        let (old, new) =
            (entry.defined.port, i64::from(self.ports.chosen.sidecars.0.get(id)?.port));
        let mut registration = Registration::of(entry);
        registration.may_guess_port = true;
        let service = &mut registration.service;
        service.port = new;
        service
            .tagged_addresses
            .values_mut()
            .filter(|it| it.port == old)
            .for_each(|it| it.port = new);
        let checks = self.entries_of(&entry.service.id).filter_map(|it| {
            let spec = sidecar::moved_check(it.spec.as_ref()?, old, new)?;
            Some(BuiltCheck { check: (*it.check).clone(), spec })
        });
        registration.checks = checks.collect();
        Some(registration)
    }
}

fn port_in(service: &NodeService, range: &RangeInclusive<u16>) -> Option<u16> {
    u16::try_from(service.port).ok().filter(|port| range.contains(port))
}

impl LocalAgent {
    /// Corrects guessed ports, and returns whether one has changed. Other ports stay as they are.
    pub async fn keep_open_ports(&self, open: &OpenPorts) -> bool {
        let has_guess = self.with_registry(|registry| {
            let StoredPorts { sidecars, checks } = &registry.ports.chosen;
            open.sidecars.iter().any(|(id, _)| sidecars.is_guess(id))
                || open.checks.iter().any(|(id, _)| checks.is_guess(id))
        });
        if !has_guess {
            return false;
        }
        let _alone = self.alone().await;
        let (is_moved, sidecars) = self.with_registry_mut(|registry| {
            let (mut sidecars, mut checks) = (BTreeSet::new(), BTreeSet::new());
            let chosen = &mut registry.ports.chosen;
            if let Some(range) = &self.settings.sidecar_ports {
                for (id, port) in &open.sidecars {
                    sidecars.extend(chosen.sidecars.correct(id, *port, range));
                }
            }
            for (id, port) in &open.checks {
                checks.extend(chosen.checks.correct(id, *port, &self.settings.expose_ports));
            }
            for id in &checks {
                registry.expose(&id.as_str().into(), &self.settings.expose_ports);
            }
            let is_moved = !sidecars.is_empty() || !checks.is_empty();
            registry.ports.is_unsaved |= is_moved;
            (is_moved, Vec::from_iter(sidecars.iter().filter_map(|id| registry.moved_sidecar(id))))
        });
        // The result of a check on the guessed port must not last for an interval.
        self.runner.set_start(Start::Outage);
        for registration in sidecars {
            let NodeService { id, port, .. } = &registration.service;
            tracing::info!(target: "agent::local", service = %id, port, "corrected the port of a sidecar, to keep those from before the start");
            self.apply(registration, &[]);
        }
        self.runner.set_start(Start::Registration);
        if is_moved {
            self.notify();
        }
        is_moved
    }

    /// Corrects guessed ports with the first records of this node that the servers return.
    pub(crate) async fn keep_ports_of_catalog(&self, dump: &Dump) {
        if self.with_registry_mut(|it| std::mem::replace(&mut it.ports.is_compared, true)) {
            return;
        }
        let Some((node, checks)) = dump else { return };
        let port = |port: i64| u16::try_from(port).ok().filter(|port| *port > 0);
        let sidecars =
            node.services.values().filter_map(|it| Some((it.id.clone(), port(it.port)?)));
        let checks =
            checks.iter().filter_map(|it| Some((it.check_id.clone(), port(it.exposed_port)?)));
        let open = OpenPorts { sidecars: sidecars.collect(), checks: checks.collect() };
        if self.keep_open_ports(&open).await {
            self.runner.first_results().await;
        }
    }

    /// Stores the chosen ports if they have changed. Returns false if that fails, which is no error
    /// for the caller: the next start corrects the missing ports as guesses.
    pub(crate) async fn save_ports(&self) -> bool {
        let _saving = self.saving_ports.lock().await;
        let unsaved = self.with_registry(|it| it.ports.is_unsaved.then(|| it.ports.chosen.clone()));
        let Some(ports) = unsaved else { return true };
        let written = ports.clone();
        if let Err(error) = self.on_disk(move |store| store.put_ports(&written)).await {
            tracing::warn!(target: "agent::local", %error, "cannot store the chosen ports, will retry");
            return false;
        }
        self.with_registry_mut(|Registry { ports: current, .. }| {
            current.is_unsaved = (&current.chosen.sidecars, &current.chosen.checks)
                != (&ports.sidecars, &ports.checks);
        });
        true
    }

    /// Stores the ports that no request waits for, and retries after failures. Runs until dropped.
    pub(crate) async fn keep_ports_saved(&self) {
        let mut changes = self.watch();
        loop {
            if !self.save_ports().await {
                tokio::time::sleep(PORTS_RETRY).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
