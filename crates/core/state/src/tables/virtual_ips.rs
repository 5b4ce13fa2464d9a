//! Virtual addresses: one for each service with mesh endpoints or config entries, and those
//! assigned by users.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use model::{EntryKind, MigrationPhase, ServiceName, VirtualIpChange, VirtualIps, WILDCARD};

use super::{Draft, Tables};
use crate::key::key;
use crate::level::Level;
use crate::source::Table;

/// First address of the range, 240.0.0.1.
const FIRST: u32 = 0xF000_0001;
/// Number of addresses in the range, up to 255.255.255.254.
const COUNT: u32 = 0x0FFF_FFFE;
/// Kinds of config entries that give their service an address, as in Consul since 1.16. Such a
/// service may have no instances, and fail over or redirect to another service.
const ADDRESSED_KINDS: [EntryKind; 5] = [
    EntryKind::ServiceDefaults,
    EntryKind::ServiceIntentions,
    EntryKind::ServiceResolver,
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
];

impl Tables {
    /// Returns whether a config entry gives a service a virtual address.
    fn is_configured(&self, service: &str) -> bool {
        self.level >= Level::BASELINE
            && service != WILDCARD
            && ADDRESSED_KINDS.iter().any(|kind| self.config_entry(*kind, service).is_some())
    }

    /// Returns the services that have an address, as an allocated or an assigned one.
    fn with_virtual_ip(&self, address: &str) -> impl Iterator<Item = &ServiceName> {
        self.lookups.virtual_addresses.prefix(&key([address])).map(|it| &it.0)
    }

    /// Returns the virtual addresses of a service.
    pub(crate) fn virtual_ips_of(&self, service: &str) -> Option<&Arc<VirtualIps>> {
        self.virtual_ips.get(&key([service]))
    }

    /// Returns the other services to which some of these addresses are assigned.
    pub(crate) fn holders(
        &self,
        service: &str,
        addresses: &BTreeSet<String>,
    ) -> BTreeSet<ServiceName> {
        let rows = addresses.iter().flat_map(|address| {
            let rows = self.with_virtual_ip(address).filter_map(|it| self.virtual_ips_of(it));
            rows.filter(|it| it.manual.contains(address))
        });
        rows.map(|it| it.service.clone()).filter(|it| !it.eq_ignore_ascii_case(service)).collect()
    }
}

/// Returns the offset in the range at which the search for a free address starts. It only depends
/// on the name, so a service has the same address in every datacenter and after it is registered
/// again.
fn preferred(service: &str) -> u32 {
    const BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    let hash = service.bytes().fold(BASIS, |hash, byte| {
        (hash ^ u32::from(byte.to_ascii_lowercase())).wrapping_mul(PRIME)
    });
    hash % COUNT
}

impl Draft {
    /// Allocates or releases the address of a service after a change of one of its config entries.
    pub(super) fn update_virtual_ip(&mut self, index: u64, kind: EntryKind, service: &str) {
        if self.tables.level < Level::BASELINE || !ADDRESSED_KINDS.contains(&kind) {
            return;
        }
        if self.tables.is_configured(service) {
            self.allocate_virtual_ip(index, &service.into());
        } else if self.tables.mesh_instances.prefix(&key([service])).next().is_none() {
            self.release_virtual_ip(index, service);
        }
    }

    /// Allocates the addresses for config entries from a lower feature level or from Consul.
    pub(crate) fn allocate_configured_virtual_ips(&mut self, index: u64) {
        // Until a migration ends, the state must equal the state of Consul.
        if self.tables.migration.is_some_and(|it| it.phase != MigrationPhase::Switched) {
            return;
        }
        let entries = self.tables.config_entries.clone();
        for entry in entries.iter() {
            if self.tables.is_configured(&entry.name) {
                self.allocate_virtual_ip(index, &entry.name.as_str().into());
            }
        }
    }

    /// Returns the virtual address of a service, and allocates one if necessary.
    pub(crate) fn allocate_virtual_ip(&mut self, index: u64, service: &ServiceName) -> Ipv4Addr {
        let existing = self.tables.virtual_ips_of(service);
        if let Some(allocated) = existing.and_then(|existing| existing.allocated) {
            return allocated;
        }
        let existing = existing.map(|existing| VirtualIps::clone(existing)).unwrap_or_default();
        let start = preferred(service);
        let mut candidates = (0..COUNT).map(|step| Ipv4Addr::from(FIRST + (start + step) % COUNT));
        let free =
            candidates.find(|it| self.tables.with_virtual_ip(&it.to_string()).next().is_none());
        let address = free.unwrap_or(Ipv4Addr::from(FIRST));
        self.insert_virtual_ips(VirtualIps {
            service: service.clone(),
            allocated: Some(address),
            ..existing
        });
        self.bump(Table::VirtualIps, index);
        address
    }

    /// Releases the allocated address of a service without mesh endpoints, unless a config entry
    /// keeps it.
    pub(crate) fn release_virtual_ip(&mut self, index: u64, service: &str) {
        if self.tables.is_configured(service) {
            return;
        }
        let Some(existing) =
            self.tables.virtual_ips_of(service).map(|existing| VirtualIps::clone(existing))
        else {
            return;
        };
        self.keep_or_remove(VirtualIps { allocated: None, ..existing });
        self.bump(Table::VirtualIps, index);
    }

    /// Assigns addresses to a service. Returns false if this would remove them from other services
    /// than expected.
    pub(crate) fn assign_virtual_ips(&mut self, index: u64, change: VirtualIpChange) -> bool {
        let VirtualIpChange { service, addresses, taken_from } = change;
        if self.tables.holders(&service, &addresses) != taken_from {
            return false;
        }
        for other in &taken_from {
            if let Some(other) =
                self.tables.virtual_ips_of(other).map(|other| VirtualIps::clone(other))
            {
                let manual = other.manual.difference(&addresses).cloned().collect();
                self.keep_or_remove(VirtualIps { manual, ..other });
            }
        }
        let allocated =
            self.tables.virtual_ips_of(&service).and_then(|existing| existing.allocated);
        self.keep_or_remove(VirtualIps { service, allocated, manual: addresses });
        self.bump(Table::VirtualIps, index);
        true
    }

    fn keep_or_remove(&mut self, addresses: VirtualIps) {
        if addresses.allocated.is_none() && addresses.manual.is_empty() {
            let old = self.tables.virtual_ips.remove(&key([&addresses.service]), &mut self.changes);
            let versions = [old.as_deref(), None];
            self.tables.lookups.replace_virtual_ips(versions, &mut self.changes);
        } else {
            self.insert_virtual_ips(addresses);
        }
    }

    /// Adds virtual addresses to their tree. Indexes do not change.
    pub(crate) fn insert_virtual_ips(&mut self, addresses: VirtualIps) {
        let (key, new) = (key([&addresses.service]), Arc::new(addresses));
        let old = self.tables.virtual_ips.insert(&key, Arc::clone(&new), &mut self.changes);
        let versions = [old.as_deref(), Some(&*new)];
        self.tables.lookups.replace_virtual_ips(versions, &mut self.changes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_service_has_a_unique_address_derived_from_its_name() {
        let mut draft = Draft::default();
        let names: Vec<ServiceName> =
            (0..200).map(|number| ServiceName::from(format!("s{number}").as_str())).collect();
        let addresses: BTreeSet<_> =
            names.iter().map(|name| draft.allocate_virtual_ip(1, name)).collect();
        assert_eq!(addresses.len(), names.len());
        assert!(addresses.iter().all(|address| address.octets()[0] >= 240));
        let before = draft.allocate_virtual_ip(2, &names[7]);
        draft.release_virtual_ip(3, &names[7]);
        assert!(draft.tables.virtual_ips_of(&names[7]).is_none());
        assert_eq!(draft.allocate_virtual_ip(4, &names[7]), before);
    }

    #[test]
    fn an_address_in_use_is_skipped_until_it_is_free() {
        let name = ServiceName::from("web");
        let first = Draft::default().allocate_virtual_ip(1, &name);
        let [second, third] = [1, 2].map(|step| Ipv4Addr::from(u32::from(first) + step));
        let mut draft = Draft::default();
        let manual = BTreeSet::from([first.to_string()]);
        draft.insert_virtual_ips(VirtualIps { service: "a".into(), allocated: None, manual });
        let allocated = VirtualIps { allocated: Some(second), ..VirtualIps::default() };
        draft.insert_virtual_ips(VirtualIps { service: "b".into(), ..allocated });
        assert_eq!(draft.allocate_virtual_ip(1, &name), third);
        assert!(draft.tables.holders("c", &BTreeSet::from([second.to_string()])).is_empty());
        for released in ["web", "B"] {
            draft.release_virtual_ip(2, released);
        }
        assert_eq!(draft.allocate_virtual_ip(3, &name), second);
    }

    #[test]
    fn an_assigned_address_moves_when_its_holder_is_known() {
        let mut draft = Draft::default();
        let change = |service: &str, addresses: &[&str], taken_from: &[&str]| VirtualIpChange {
            service: service.into(),
            addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
            taken_from: taken_from.iter().map(|name| ServiceName::from(*name)).collect(),
        };
        assert!(draft.assign_virtual_ips(1, change("one", &["1.1.1.1", "2.2.2.2"], &[])));
        assert!(!draft.assign_virtual_ips(2, change("two", &["2.2.2.2"], &[])));
        assert!(draft.assign_virtual_ips(3, change("two", &["2.2.2.2"], &["one"])));
        let manual = |name: &str| {
            draft
                .tables
                .virtual_ips_of(name)
                .map(|it| it.manual.iter().cloned().collect::<Vec<_>>())
        };
        assert_eq!(manual("one"), Some(vec!["1.1.1.1".to_owned()]));
        assert_eq!(manual("two"), Some(vec!["2.2.2.2".to_owned()]));
    }
}
