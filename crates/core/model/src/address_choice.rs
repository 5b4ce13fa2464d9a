//! Selection among the tagged addresses of nodes and services, for DNS and HTTP.

use crate::{Node, NodeService};

/// Tag of the address for other datacenters.
pub const WAN_ADDRESS_TAG: &str = "wan";

/// Address family that a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Only IPv4.
    Ipv4,
    /// Only IPv6.
    Ipv6,
    /// Any address.
    Any,
}

/// Tagged addresses that take precedence over the plain one.
#[derive(Clone, Copy, Debug)]
pub struct AddressChoice {
    /// Requested family.
    pub family: Family,
    /// True for rows of another datacenter with `translate_wan_addrs`.
    pub is_wan: bool,
}

impl AddressChoice {
    /// Returns the first address that is set, in order of preference.
    fn tagged<'a>(self, address: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
        let tags: &[&str] = match (self.family, self.is_wan) {
            (Family::Ipv4, false) => &["lan_ipv4"],
            (Family::Ipv6, false) => &["lan_ipv6"],
            (Family::Any, false) => &["lan_ipv6", "lan_ipv4"],
            (Family::Ipv4, true) => &["wan_ipv4", WAN_ADDRESS_TAG],
            (Family::Ipv6, true) => &["wan_ipv6", WAN_ADDRESS_TAG],
            (Family::Any, true) => &["wan_ipv6", "wan_ipv4", WAN_ADDRESS_TAG],
        };
        tags.iter().filter_map(|tag| address(tag)).find(|address| !address.is_empty())
    }

    /// Returns the address of a node.
    #[must_use]
    pub fn of_node(self, node: &Node) -> &str {
        self.tagged(|tag| Some(node.tagged_addresses.as_ref()?.get(tag)?.as_str()))
            .unwrap_or(&node.address)
    }

    /// Returns the address of a service instance, or an empty string if it uses the address of its
    /// node.
    #[must_use]
    pub fn of_service(self, service: &NodeService) -> &str {
        self.tagged(|tag| Some(service.tagged_addresses.get(tag)?.address.as_str()))
            .unwrap_or(&service.address)
    }

    /// Returns the port of a service instance: the port of its WAN address if it applies and has
    /// one.
    #[must_use]
    pub fn port(self, service: &NodeService) -> i64 {
        let wan =
            service.tagged_addresses.get(WAN_ADDRESS_TAG).filter(|it| self.is_wan && it.port != 0);
        wan.map_or(service.port, |wan| wan.port)
    }
}
