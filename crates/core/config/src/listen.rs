//! Addresses on which the agent listens, and addresses that it advertises.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::config::{Addresses, Config, Ports, UnixSockets};
use crate::host::Host;
use crate::read::Reader;

pub(crate) fn addresses(reader: &mut Reader<'_>, client_addrs: &[IpAddr]) -> Addresses {
    let (http, http_sockets) = reader.ips_and_sockets("addresses.http");
    let or_default =
        |given: Vec<IpAddr>| if given.is_empty() { client_addrs.to_vec() } else { given };
    Addresses {
        dns: or_default(reader.ips("addresses.dns")),
        // If only a Unix socket is configured, no port is opened.
        http: if http_sockets.is_empty() { or_default(http) } else { http },
        https: or_default(reader.ips("addresses.https")),
        http_sockets,
    }
}

pub(crate) fn unix_sockets(reader: &mut Reader<'_>) -> UnixSockets {
    let mode = reader.some_text("unix_sockets.mode").and_then(|text| {
        let mode = u32::from_str_radix(&text, 8).ok().filter(|mode| *mode <= 0o7777);
        if mode.is_none() {
            reader.refuse(
                "unix_sockets.mode",
                &format!("unix_sockets.mode: {text:?} is no octal mode such as \"0770\""),
            );
        }
        mode
    });
    UnixSockets {
        user: reader.text("unix_sockets.user"),
        group: reader.text("unix_sockets.group"),
        mode,
    }
}

pub(crate) fn bind_address(reader: &mut Reader<'_>) -> IpAddr {
    let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    match reader.ips("bind_addr").as_slice() {
        [ip] => *ip,
        [] => {
            if !reader.has_refused("bind_addr") {
                reader.refuse("bind_addr", "bind_addr cannot be empty");
            }
            any
        }
        _ => {
            let text = "bind_addr cannot contain multiple addresses. Use 'addresses.{dns,http,https}' instead.";
            reader.refuse("bind_addr", text);
            any
        }
    }
}

/// Returns the address to bind, so that others reach the advertised one. `0.0.0.0` includes IPv6 in
/// Consul.
pub(crate) fn reachable_at(bind: IpAddr, advertised: IpAddr) -> IpAddr {
    if bind.is_unspecified() && advertised.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { bind }
}

/// Returns the configured address, or the bind address, or the only private (or global IPv6)
/// address of the host.
pub(crate) fn advertise_address(reader: &mut Reader<'_>, bind: IpAddr, host: &Host) -> IpAddr {
    if let Some(ip) = reader.one_ip("advertise_addr") {
        if ip.is_unspecified() {
            reader.refuse("advertise_addr", "Advertise address cannot be 0.0.0.0, :: or [::]");
        }
        return ip;
    }
    if !bind.is_unspecified() {
        return bind;
    }
    let (kind, found): (&str, Vec<IpAddr>) = match bind {
        IpAddr::V4(_) => {
            ("private IPv4", host.private_ipv4().into_iter().map(IpAddr::V4).collect())
        }
        IpAddr::V6(_) => ("public IPv6", host.global_ipv6()),
    };
    match found.as_slice() {
        [ip] => return *ip,
        [] => reader.refuse(
            "advertise_addr",
            &format!("No {kind} address found. Please configure one with 'bind' and/or 'advertise'."),
        ),
        _ => reader.refuse(
            "advertise_addr",
            &format!("Multiple {kind} addresses found. Please configure one with 'bind' and/or 'advertise'."),
        ),
    }
    if bind.is_ipv4() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { IpAddr::V6(Ipv6Addr::LOCALHOST) }
}

pub(crate) fn other_addresses(reader: &mut Reader<'_>) -> BTreeMap<&'static str, IpAddr> {
    let keys = [
        ("lan_ipv4", "advertise_addr_ipv4"),
        ("lan_ipv6", "advertise_addr_ipv6"),
        ("wan_ipv4", "advertise_addr_wan_ipv4"),
        ("wan_ipv6", "advertise_addr_wan_ipv6"),
    ];
    let mut found = BTreeMap::new();
    for (tag, key) in keys {
        let Some(ip) = reader.one_ip(key) else { continue };
        if ip.is_ipv4() != tag.ends_with('4') {
            let family = if ip.is_ipv4() { "an IPv4" } else { "an IPv6" };
            reader.refuse(key, &format!("{key} cannot be {ip}, which is {family} address"));
        }
        found.insert(tag, ip);
    }
    found
}

pub(crate) fn ports(reader: &mut Reader<'_>) -> Ports {
    let mut needed = |key: &'static str| {
        reader.port(key).unwrap_or_else(|| {
            if !reader.has_refused(key) {
                reader.refuse(key, &format!("{key} cannot be turned off"));
            }
            0
        })
    };
    let serf_lan = needed("ports.serf_lan");
    let server = needed("ports.server");
    Ports {
        dns: reader.port("ports.dns"),
        http: reader.port("ports.http"),
        https: reader.port("ports.https"),
        serf_lan,
        serf_lan_advertised: reader.port("ports.serf_lan_advertised").unwrap_or(serf_lan),
        serf_wan: reader.port("ports.serf_wan"),
        server,
        sidecars: sidecar_ports(reader),
        exposed: exposed_ports(reader),
    }
}

fn sidecar_ports(reader: &mut Reader<'_>) -> Option<(u16, u16)> {
    let first = reader.port("ports.sidecar_min_port")?;
    let last = reader.port("ports.sidecar_max_port")?;
    if first == 0 || last == 0 {
        return None;
    }
    if first > last {
        let text =
            format!("sidecar_min_port must be less than sidecar_max_port: {first} is above {last}");
        reader.refuse("ports.sidecar_min_port", &text);
    }
    Some((first, last))
}

fn exposed_ports(reader: &mut Reader<'_>) -> (u16, u16) {
    let mut port = |key| reader.port(key).unwrap_or(0);
    let first = port("ports.expose_min_port");
    let last = port("ports.expose_max_port");
    if first > last {
        let text =
            format!("expose_min_port must be less than expose_max_port: {first} is above {last}");
        reader.refuse("ports.expose_min_port", &text);
    }
    (first, last)
}

/// Checks that no two TCP listeners have the same address.
pub(crate) fn check_listeners(reader: &mut Reader<'_>, config: &Config) {
    let mut taken: Vec<(IpAddr, u16, &str)> = Vec::new();
    let ports = &config.ports;
    let addresses = &config.addresses;
    let listeners = [
        ("DNS", &addresses.dns[..], ports.dns),
        ("HTTP", &addresses.http[..], ports.http),
        ("HTTPS", &addresses.https[..], ports.https),
        ("RPC Advertise", &[config.advertise_addr][..], Some(ports.server)),
        ("Serf Advertise LAN", &[config.advertise_addr][..], Some(ports.serf_lan)),
        (
            "Serf Advertise WAN",
            &[config.advertise_addr_wan][..],
            ports.serf_wan.filter(|_| config.server),
        ),
    ];
    for (name, ips, port) in listeners {
        let Some(port) = port.filter(|port| *port != 0) else { continue };
        for ip in ips {
            match taken.iter().find(|(other, other_port, _)| other == ip && *other_port == port) {
                Some((_, _, owner)) => {
                    let address = std::net::SocketAddr::new(*ip, port);
                    reader.refuse(
                        "ports",
                        &format!("{name} address {address} already configured for {owner}"),
                    );
                }
                None => taken.push((*ip, port, name)),
            }
        }
    }
}
