//! Valid forms of IDs, names, ports and hosts.
//!
//! The stored types accept any value, because logs, snapshots and migrated data must always load.
//! New input must pass these checks, and proxies only connect to a [`Host`] and a [`Port`].

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;

use crate::{HealthCheck, Node, NodeService};

/// Maximum length of a host name, in bytes.
const HOST_BYTES_MAX: usize = 253;
/// Maximum number of characters of a value that an error repeats.
const SHOWN_CHARS_MAX: usize = 80;
/// Metadata services of clouds that are not link-local.
const METADATA: [IpAddr; 8] = [
    // Alibaba Cloud
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200)),
    // Azure
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    // Google Cloud
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    // Linode
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1)),
    // Oracle Cloud
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)),
    // Scaleway
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42)),
];
/// Prefix of the services that AWS offers to an instance, such as metadata and credentials of pods.
const AWS_SERVICES: [u16; 4] = [0xfd00, 0xec2, 0, 0];
/// Prefix under which a NAT64 gateway offers all IPv4 addresses (RFC 6052).
const NAT64: [u16; 6] = [0x64, 0xff9b, 0, 0, 0, 0];

/// Invalid value, with the name of its field.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Invalid {
    /// An ID is not a UUID.
    #[error("Invalid {0} {1:?}: it must be a UUID")]
    Id(&'static str, String),
    /// A name cannot be part of a URL.
    #[error("Invalid {0} {1:?}: remove control characters and relative paths such as \"../\"")]
    Name(&'static str, String),
    /// A port is out of range.
    #[error("Invalid port {0}: it must be between 0 and 65535")]
    Port(i64),
    /// An address is malformed.
    #[error("Invalid address {0:?}: use an IP address or a host name")]
    Address(String),
    /// A write names a node of shared registrations.
    #[error(
        "Invalid node name {0:?}: it is reserved for shared registrations, which only /v1/agent can write"
    )]
    SharedNode(String),
    /// A name can never match, or a setting can never work.
    #[error("Invalid {field} {value:?}: {remedy}")]
    Setting {
        /// Name of the field.
        field: &'static str,
        /// Start of the value.
        value: String,
        /// Rule that the value breaks, or its fix.
        remedy: &'static str,
    },
}

/// Returns the start of a value, for an error or a log message.
#[must_use]
pub fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

/// Returns whether a text is a UUID with hyphens.
#[must_use]
pub fn is_uuid(text: &str) -> bool {
    let is_group_end = |at: usize| matches!(at, 8 | 13 | 18 | 23);
    text.len() == 36
        && text.bytes().enumerate().all(|(at, byte)| {
            if is_group_end(at) { byte == b'-' } else { byte.is_ascii_hexdigit() }
        })
}

/// Checks an ID that an agent has generated.
///
/// # Errors
/// Returns an error if it is not a UUID.
pub fn id(field: &'static str, text: &str) -> Result<(), Invalid> {
    if is_uuid(text) { Ok(()) } else { Err(Invalid::Id(field, shown(text))) }
}

/// Checks a name that tools put into URLs and print.
///
/// # Errors
/// Returns an error if it could lead to another endpoint or control a terminal.
pub fn name(field: &'static str, text: &str) -> Result<(), Invalid> {
    let is_relative = text.split('/').any(|segment| matches!(segment, "." | ".."));
    if is_relative || text.contains(char::is_control) {
        return Err(Invalid::Name(field, shown(text)));
    }
    Ok(())
}

/// Checks an address in the catalog. As in Consul, it need not be a [`Host`]: some are URLs.
///
/// # Errors
/// Returns an error if it contains a control character.
pub fn address(text: &str) -> Result<(), Invalid> {
    if text.contains(char::is_control) { Err(Invalid::Address(shown(text))) } else { Ok(()) }
}

/// Returns whether an address leads to the machine that uses it, to its link, or to the metadata
/// service of its cloud. This is the only list of the targets that others must not choose for
/// checks, proxies and endpoints. IPv4-mapped and NAT64 addresses count as IPv4.
#[must_use]
pub fn is_local_address(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_on_link = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
        IpAddr::V6(ip) if ip.segments().starts_with(&NAT64) => {
            is_local_address(Ipv4Addr::from_bits(ip.to_bits() as u32).into())
        }
        IpAddr::V6(ip) => {
            ip.is_unicast_link_local()
                || ip.is_unspecified()
                || ip.segments().starts_with(&AWS_SERVICES)
        }
    };
    is_on_link || ip.is_loopback() || ip.is_multicast() || METADATA.contains(&ip)
}

/// Returns whether a text means "all addresses", such as `0.0.0.0` or `[::]`. A program can listen
/// there, but it cannot be the address of a service.
#[must_use]
pub fn is_unspecified(text: &str) -> bool {
    text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

/// Port to which a connection is possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Port(NonZeroU16);

impl Port {
    /// Parses the port of a registration. Clients of Consul use 0 and -1 for none.
    ///
    /// # Errors
    /// Returns an error if it is out of range.
    pub fn parse(number: i64) -> Result<Option<Self>, Invalid> {
        match u16::try_from(number) {
            Ok(port) => Ok(NonZeroU16::new(port).map(Self)),
            Err(_) if number == -1 => Ok(None),
            Err(_) => Err(Invalid::Port(number)),
        }
    }
}

impl From<Port> for i64 {
    fn from(port: Port) -> Self {
        port.0.get().into()
    }
}

/// IP address or host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host<'a>(&'a str);

impl<'a> Host<'a> {
    /// Parses a host, and removes the brackets of an IPv6 address.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        let is_name = || {
            text.len() <= HOST_BYTES_MAX
                && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
        };
        (bare.parse::<IpAddr>().is_ok() || is_name()).then_some(Self(bare))
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Returns whether the host may mean the machine that connects to it, or a neighbor on its
    /// link, such as the metadata service of a cloud. Names are not resolved.
    #[must_use]
    pub fn is_local(self) -> bool {
        match self.0.parse::<IpAddr>() {
            Ok(ip) => is_local_address(ip),
            Err(_) => {
                let name = self.0.trim_end_matches('.').to_ascii_lowercase();
                let last = name.rsplit('.').next().unwrap_or_default();
                // Resolvers take `127.1` and `0x7f000001` for addresses.
                let is_number =
                    last.starts_with("0x") || last.bytes().all(|it| it.is_ascii_digit());
                is_number || last == "ip6-loopback" || name.contains("localhost")
            }
        }
    }
}

/// Returns whether a text can be a label of a host name.
#[must_use]
pub fn is_label(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

impl Node {
    /// Checks the ID, the name and the addresses.
    ///
    /// # Errors
    /// Returns the first invalid value.
    pub fn validate(&self) -> Result<(), Invalid> {
        if !self.id.is_empty() {
            id("node ID", &self.id)?;
        }
        name("node name", &self.node)?;
        let tagged = self.tagged_addresses.iter().flat_map(|tagged| tagged.values());
        tagged.chain([&self.address]).try_for_each(|text| address(text))
    }
}

impl NodeService {
    /// Checks the names, addresses and ports that others use to reach the instance.
    ///
    /// # Errors
    /// Returns the first invalid value.
    pub fn validate(&self) -> Result<(), Invalid> {
        name("service name", &self.service)?;
        name("service ID", &self.id)?;
        name("destination of a proxy", &self.proxy.destination_service_name)?;
        let tagged = self.tagged_addresses.values().map(|it| (&it.address, it.port));
        for (text, port) in tagged.chain([(&self.address, self.port)]) {
            address(text)?;
            Port::parse(port)?;
        }
        self.ports.iter().try_for_each(|named| Port::parse(named.port).map(drop))
    }
}

impl HealthCheck {
    /// Checks the ID.
    ///
    /// # Errors
    /// Returns the invalid value.
    pub fn validate(&self) -> Result<(), Invalid> {
        name("check ID", &self.check_id)
    }
}
