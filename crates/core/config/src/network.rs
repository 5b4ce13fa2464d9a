//! Networks in CIDR form, and which addresses are not of the public internet (RFC 6890).

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipnet::IpNet;

/// A network: an address and the length of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

/// Text that is no network in CIDR form.
#[derive(Debug, thiserror::Error)]
#[error("invalid CIDR address: {0}")]
pub struct InvalidNetwork(String);

/// Networks that are not globally routable (RFC 6890), except those that no host can use.
pub(crate) const SPECIAL: &[&str] = &[
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::1/128",
    "2001:db8::/32",
    "fc00::/7",
    "fe80::/10",
];

/// Returns whether an address is private.
pub(crate) fn is_private_network(ip: IpAddr) -> bool {
    SPECIAL
        .iter()
        .filter_map(|text| text.parse::<Network>().ok())
        .any(|network| network.contains(ip))
}

impl Network {
    /// Returns the network that an address is in.
    pub(crate) fn of(ip: IpAddr, bits: u8) -> Self {
        Self(IpNet::new(ip, bits).unwrap_or_else(|_| ip.into()).trunc())
    }

    /// Returns its first address.
    pub(crate) fn first(self) -> IpAddr {
        self.0.network()
    }

    /// Returns its last address.
    pub(crate) fn last(self) -> IpAddr {
        self.0.broadcast()
    }

    /// Returns all addresses of the network.
    #[must_use]
    pub fn range(self) -> RangeInclusive<IpAddr> {
        self.first()..=self.last()
    }

    /// Returns whether it contains an address. IPv4-mapped IPv6 addresses count as IPv4.
    #[must_use]
    pub fn contains(self, ip: IpAddr) -> bool {
        self.0.contains(&ip.to_canonical())
    }
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        // The parser of `ipnet` accepts leading zeros, which other programs read as octal numbers.
        let parse =
            |(ip, bits): (&str, &str)| IpNet::new(ip.parse().ok()?, bits.parse().ok()?).ok();
        let network = text.trim().split_once('/').and_then(parse);
        network.map(|it| Self(it.trunc())).ok_or_else(|| InvalidNetwork(text.to_owned()))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns the addresses with a port; none if the port is off.
pub(crate) fn with_port(ips: &[IpAddr], port: Option<u16>) -> Vec<SocketAddr> {
    port.map(|port| ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_hold_their_addresses() {
        for (network, inside, outside) in [
            ("10.1.2.3/8", "10.255.0.1", "11.0.0.1"),
            ("0.0.0.0/0", "8.8.8.8", "::1"),
            ("1.2.3.4/32", "1.2.3.4", "1.2.3.5"),
            ("fc00::/7", "fd12::1", "fe80::1"),
            ("::/0", "2001::1", "1.1.1.1"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{network} {inside}");
            assert!(!network.contains(outside.parse().unwrap()), "{network} {outside}");
        }
        let network: Network = "10.1.2.3/8".parse().unwrap();
        assert_eq!(
            (network.to_string(), network.last().to_string()),
            ("10.0.0.0/8".to_owned(), "10.255.255.255".to_owned())
        );
        assert!(
            "10.0.0.0".parse::<Network>().is_err() && "10.0.0.0/33".parse::<Network>().is_err()
        );
    }
}
