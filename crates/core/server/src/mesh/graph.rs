//! Validation of config entries in combination: all affected discovery chains must compile, and gateways must support
//! the protocols of the services.

use std::collections::BTreeSet;

use model::{ConfigEntry, EntryKind, IngressFields, Json, ServiceName, WILDCARD};
use state::View;

use super::chain::compile;
use crate::request::mesh::Overrides;

/// Config entries of a view, optionally with one change applied.
pub(super) struct Entries<'a> {
    view: &'a View,
    change: Option<(EntryKind, &'a str, Option<&'a ConfigEntry>)>,
}

impl<'a> Entries<'a> {
    /// Returns the current entries.
    pub(super) fn of(view: &'a View) -> Self {
        Self { view, change: None }
    }

    /// Returns an entry.
    pub(super) fn get(&self, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        match self.change {
            Some((changed, of, entry)) if changed == kind && of.eq_ignore_ascii_case(name) => entry,
            _ => self.view.config_entry(kind, name).map(AsRef::as_ref),
        }
    }

    fn all(&self, kind: EntryKind) -> Vec<&ConfigEntry> {
        let changed = self.change.filter(|(changed, ..)| *changed == kind);
        let stored = self.view.config_entries_of(kind).map(AsRef::as_ref);
        let stored = stored.filter(|entry| changed.is_none_or(|(_, name, _)| !name.eq_ignore_ascii_case(&entry.name)));
        stored.chain(changed.and_then(|(_, _, entry)| entry)).collect()
    }

    /// Returns the configured protocol of a service.
    pub(super) fn protocol(&self, service: &str) -> String {
        let own = self.get(EntryKind::ServiceDefaults, service).map(|entry| entry.text("Protocol"));
        let global = || self.get(EntryKind::ProxyDefaults, "global")?.fields.get("Config")?.get("protocol")?.as_str();
        own.filter(|own| !own.is_empty()).or_else(global).filter(|text| !text.is_empty()).unwrap_or("tcp").to_owned()
    }

    /// Returns the mesh gateway mode of an entry; empty if it is not set.
    pub(super) fn gateway_mode(&self, kind: EntryKind, name: &str) -> String {
        let mode = |entry: &ConfigEntry| entry.fields.get("MeshGateway")?.get("Mode")?.as_str().map(str::to_owned);
        self.get(kind, name).and_then(mode).unwrap_or_default()
    }
}

/// Validates a new entry in combination with the existing ones.
pub(super) fn check_put(view: &View, entry: &ConfigEntry) -> Result<(), String> {
    let other = match entry.kind {
        EntryKind::IngressGateway => Some(EntryKind::TerminatingGateway),
        EntryKind::TerminatingGateway => Some(EntryKind::IngressGateway),
        _ => None,
    };
    if let Some(other) = other.filter(|other| view.config_entry(*other, &entry.name).is_some()) {
        return Err(format!(
            "cannot create a \"{}\" config entry with name \"{}\", a \"{other}\" config entry with that name already exists",
            entry.kind, entry.name
        ));
    }
    let is_permissive = |entry: &ConfigEntry| entry.text("MutualTLSMode") == "permissive";
    let allows = |mesh: &ConfigEntry| mesh.fields.get("AllowEnablingPermissiveMutualTLS") == Some(&Json::Bool(true));
    if is_permissive(entry)
        && !view.config_entry(entry.kind, &entry.name).is_some_and(|old| is_permissive(old))
        && !view.config_entry(EntryKind::Mesh, "mesh").is_some_and(|mesh| allows(mesh))
    {
        let needed = "AllowEnablingPermissiveMutualTLS=true in the mesh config entry";
        return Err(format!("cannot set MutualTLSMode=permissive without {needed}"));
    }
    check(view, entry.kind, &entry.name, Some(entry))
}

/// Validates that the remaining entries are valid without the deleted one.
pub(super) fn check_delete(view: &View, kind: EntryKind, name: &str) -> Result<(), String> {
    if view.config_entry(kind, name).is_none() { Ok(()) } else { check(view, kind, name, None) }
}

fn check(view: &View, kind: EntryKind, name: &str, entry: Option<&ConfigEntry>) -> Result<(), String> {
    let entries = Entries { view, change: Some((kind, name, entry)) };
    match kind {
        EntryKind::TerminatingGateway => return Ok(()),
        EntryKind::IngressGateway => return check_ingress(&entries),
        EntryKind::ProxyDefaults if name != "global" => return Ok(()),
        EntryKind::ProxyDefaults
        | EntryKind::ServiceDefaults
        | EntryKind::ServiceResolver
        | EntryKind::ServiceRouter
        | EntryKind::ServiceSplitter => {}
        // Other kinds do not affect discovery chains.
        _ => return Ok(()),
    }
    // The chain of the entry itself comes first, so that its error is the one returned.
    let mut names: Vec<String> = Vec::new();
    if kind != EntryKind::ProxyDefaults {
        names.push(name.to_owned());
    }
    let kinds = [EntryKind::ServiceRouter, EntryKind::ServiceSplitter, EntryKind::ServiceResolver];
    let others: BTreeSet<&str> =
        kinds.iter().flat_map(|kind| entries.all(*kind)).map(|entry| entry.name.as_str()).collect();
    names.extend(others.into_iter().filter(|other| *other != name).map(str::to_owned));
    for name in names {
        compile(&entries, &ServiceName::from(name), "dc1", "dc1", &Overrides::default())?;
    }
    check_ingress(&entries)
}

/// Checks that each listener of an ingress gateway uses the protocol of its services.
fn check_ingress(entries: &Entries<'_>) -> Result<(), String> {
    for gateway in entries.all(EntryKind::IngressGateway) {
        for listener in gateway.read::<IngressFields>().listeners {
            for service in listener.services.iter().filter(|service| service.name != WILDCARD) {
                let name = ServiceName::from(service.name.as_str());
                let chain = compile(entries, &name, "dc1", "dc1", &Overrides::default())?;
                if chain.protocol != listener.protocol {
                    return Err(format!(
                        "service \"{name}\" has protocol \"{}\", which does not match defined listener protocol \"{}\"",
                        chain.protocol, listener.protocol
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Returns a text field of a JSON object; empty if it is absent.
pub(super) fn text<'j>(object: &'j Json, field: &str) -> &'j str {
    object.get(field).and_then(Json::as_str).unwrap_or_default()
}
