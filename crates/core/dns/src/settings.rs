//! Settings of DNS responses.

use crate::Name;

/// DNS settings of the agent.
#[derive(Clone, Debug)]
pub struct DnsSettings {
    /// Domain of the DNS zone; `consul.` by default.
    pub domain: Name,
    /// Alternative domain.
    pub alt_domain: Option<Name>,
    /// Datacenter of this agent, used for names without a datacenter.
    pub datacenter: String,
    /// TTL of node, NS and `.addr` records in seconds.
    pub node_ttl: u32,
    /// TTLs of service records in seconds.
    pub service_ttls: ServiceTtls,
    /// Omit instances with warnings as well.
    pub only_passing: bool,
    /// Set the TC flag if records were omitted.
    pub enable_truncate: bool,
    /// Disable name compression.
    pub disable_compression: bool,
    /// Maximum number of service records in a UDP response to a client without EDNS.
    pub udp_answer_limit: usize,
    /// Maximum number of service addresses in any response; 0 disables the limit.
    pub a_record_limit: usize,
    /// Add the node's metadata as TXT records to responses about other types.
    pub additional_node_meta: bool,
    /// Prefer the WAN addresses of nodes and instances in other datacenters.
    pub translate_wan_addresses: bool,
    /// Forward names outside the zone to recursors.
    pub has_recursors: bool,
    /// Values of the SOA record.
    pub soa: Soa,
}

impl Default for DnsSettings {
    fn default() -> Self {
        Self {
            domain: Name::parse("consul").unwrap_or_else(|_| Name::root()),
            alt_domain: None,
            datacenter: "dc1".to_owned(),
            node_ttl: 0,
            service_ttls: ServiceTtls::default(),
            only_passing: false,
            enable_truncate: false,
            disable_compression: false,
            udp_answer_limit: 3,
            a_record_limit: 0,
            additional_node_meta: true,
            translate_wan_addresses: false,
            has_recursors: false,
            soa: Soa::default(),
        }
    }
}

/// Values of the SOA record, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Soa {
    /// Refresh interval of a secondary server.
    pub refresh: u32,
    /// Retry interval after a failure.
    pub retry: u32,
    /// Time for which a secondary server answers without contact to the primary.
    pub expire: u32,
    /// TTL of negative responses, and of the record itself.
    pub min_ttl: u32,
}

impl Default for Soa {
    fn default() -> Self {
        Self { refresh: 3600, retry: 600, expire: 86400, min_ttl: 0 }
    }
}

/// TTLs by service name. Keys are exact names or prefixes with a trailing `*`; the longest match
/// applies.
#[derive(Clone, Debug, Default)]
pub struct ServiceTtls {
    exact: Vec<(String, u32)>,
    prefixes: Vec<(String, u32)>,
}

impl ServiceTtls {
    /// Returns the TTL of a service, or 0 if no key matches. Ignores case.
    #[must_use]
    pub fn get(&self, service: &str) -> u32 {
        if self.exact.is_empty() && self.prefixes.is_empty() {
            return 0;
        }
        let service = service.to_ascii_lowercase();
        let exact = self.exact.iter().find(|(name, _)| *name == service);
        let found =
            exact.or_else(|| self.prefixes.iter().find(|(prefix, _)| service.starts_with(prefix)));
        found.map_or(0, |(_, ttl)| *ttl)
    }
}

impl FromIterator<(String, u32)> for ServiceTtls {
    fn from_iter<I: IntoIterator<Item = (String, u32)>>(entries: I) -> Self {
        let mut ttls = Self::default();
        for (name, ttl) in entries {
            let name = name.to_ascii_lowercase();
            match name.strip_suffix('*') {
                Some(prefix) => ttls.prefixes.push((prefix.to_owned(), ttl)),
                None => ttls.exact.push((name, ttl)),
            }
        }
        ttls.prefixes.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        ttls
    }
}
