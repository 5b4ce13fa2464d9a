//! Selection of the address of a node or instance for a response.

use std::net::IpAddr;

use model::{AddressChoice, Family};

use crate::Name;
use crate::question::RecordType;

/// Address in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    /// IP address.
    Ip(IpAddr),
    /// Hostname.
    Host(Name),
}

impl Address {
    /// Parses a catalog address. Returns `None` if it is empty or neither an IP address nor a
    /// hostname. An IPv4-mapped address such as `::ffff:10.0.0.1` is an IPv4 address, as in Consul.
    pub(crate) fn read(text: &str) -> Option<Self> {
        if text.is_empty() {
            return None;
        }
        match text.parse::<IpAddr>() {
            Ok(ip) => Some(Self::Ip(ip.to_canonical())),
            Err(_) => Name::parse(text).ok().map(Self::Host),
        }
    }
}

/// Returns the choice among tagged addresses for a record type. `is_wan` selects the WAN addresses
/// of rows in another datacenter.
pub(crate) fn preference(record_type: RecordType, is_wan: bool) -> AddressChoice {
    let family = match record_type {
        RecordType::A => Family::Ipv4,
        RecordType::Aaaa => Family::Ipv6,
        _ => Family::Any,
    };
    AddressChoice { family, is_wan }
}
