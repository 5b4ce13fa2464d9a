//! Address templates in the language of go-sockaddr: `{{ GetPrivateIP }}`, or a pipeline that
//! begins with a list of interfaces and narrows it down: `{{ GetAllInterfaces | include "name"
//! "^eth" | sort "size" | limit 1 | attr "address" }}`. `range`, `with` and `if` work as in Go's
//! templates. Pure: the interfaces are facts of the [`Host`].

mod run;
mod syntax;

use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use filter::pattern::{self, Pattern};

use crate::host::{Host, Interface};
use crate::network::{Network, is_private_network};
use crate::rfc::{NOT_FORWARDABLE, networks};
use run::Value;

/// An address template cannot be replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// `}}` is missing.
    #[error("template {0:?} has no closing \"}}}}\"")]
    NotClosed(String),
    /// A function or its arguments are not known.
    #[error(
        "template function {0:?} is not known; there are GetPrivateIP(s), GetPublicIP(s), GetInterfaceIP(s) \"name\", \
         GetAllInterfaces, GetDefaultInterfaces, GetPrivateInterfaces, GetPublicInterfaces, and after a \"|\" include, \
         exclude, sort, unique, limit, offset, math, attr and join; range, with, if, and functions to compare"
    )]
    Unknown(String),
    /// A function got something it cannot work with.
    #[error("template function {function:?}: {cause}")]
    Argument {
        /// The function with its arguments.
        function: String,
        /// Description of the error and its solution.
        cause: String,
    },
    /// A pipeline that ends with interfaces, not with text.
    #[error(
        "template {0:?} gives interfaces; end it with attr \"address\" or join \"address\" \" \""
    )]
    NoText(String),
    /// The host has no such address.
    #[error("template {0:?}: this host has no such address")]
    NoAddress(String),
}

/// Evaluates a template. Parts without an address are empty; a template without any address is an
/// error.
pub(crate) fn evaluate(host: &Host, text: &str) -> Result<String, TemplateError> {
    let done = run::evaluate(host, text)?;
    if done.trim().is_empty() && !text.trim().is_empty() {
        return Err(TemplateError::NoAddress(text.trim().to_owned()));
    }
    Ok(done.trim().to_owned())
}

/// Returns the addresses at the start of a pipeline.
fn source(host: &Host, words: &[&str]) -> Option<Value> {
    let first = |mut found: Vec<IpAddr>| {
        found.truncate(1);
        found
    };
    let text = |found: Vec<IpAddr>| {
        let rendered: Vec<String> = found.iter().map(ToString::to_string).collect();
        Value::Text(rendered.join(" "))
    };
    Some(match *words {
        ["GetPrivateIP"] => text(first(addresses(&usable(host, true)))),
        ["GetPrivateIPs"] => text(addresses(&usable(host, true))),
        ["GetPublicIP"] => text(first(addresses(&usable(host, false)))),
        ["GetPublicIPs"] => text(addresses(&usable(host, false))),
        ["GetInterfaceIP", name] => text(first(of_interface(host, name))),
        ["GetInterfaceIPs", name] => text(of_interface(host, name)),
        ["GetAllInterfaces"] => Value::Interfaces(host.interfaces.clone()),
        ["GetDefaultInterfaces"] => {
            let is_default = |found: &&Interface| found.name == host.default_interface;
            Value::Interfaces(host.interfaces.iter().filter(is_default).cloned().collect())
        }
        ["GetPrivateInterfaces"] => Value::Interfaces(usable(host, true)),
        ["GetPublicInterfaces"] => Value::Interfaces(usable(host, false)),
        _ => return None,
    })
}

/// Returns the reachable private or public addresses: the addresses of the default route first, and
/// IPv4 before IPv6.
fn usable(host: &Host, private: bool) -> Vec<Interface> {
    let wanted = |found: &&Interface| {
        address_has(found.ip, "forwardable") && is_private_network(found.ip) == private
    };
    let mut found: Vec<Interface> = host.interfaces.iter().filter(wanted).cloned().collect();
    found.sort_by_key(|found| (found.name != host.default_interface, found.ip.is_ipv6()));
    found
}

fn addresses(found: &[Interface]) -> Vec<IpAddr> {
    found.iter().map(|found| found.ip).collect()
}

/// Returns the addresses of an interface, with IPv4 first.
fn of_interface(host: &Host, name: &str) -> Vec<IpAddr> {
    let mut ips: Vec<IpAddr> =
        host.interfaces.iter().filter(|i| i.name == name).map(|i| i.ip).collect();
    ips.sort_by_key(IpAddr::is_ipv6);
    ips
}

type Stepped = Result<Value, String>;

/// Applies a function of a pipeline. Returns `None` if it is unknown.
fn step(host: &Host, words: &[&str], found: Vec<Interface>) -> Option<Stepped> {
    let interfaces = |found: Result<Vec<Interface>, String>| found.map(Value::Interfaces);
    Some(match *words {
        ["include", by, value] => interfaces(chosen(found, by, value, true)),
        ["exclude", by, value] => interfaces(chosen(found, by, value, false)),
        ["sort", by] => interfaces(sorted(host, found, by)),
        ["unique", by] => interfaces(unique(found, by)),
        ["limit", number] => {
            interfaces(count(number).map(|count| found.into_iter().take(count).collect()))
        }
        ["offset", number] => interfaces(
            match number.strip_prefix('-') {
                Some(last) => count(last).map(|last| found.len().saturating_sub(last)),
                None => count(number),
            }
            .map(|first| found.into_iter().skip(first).collect()),
        ),
        ["math", what, by] => {
            interfaces(found.into_iter().map(|found| with_offset(found, what, by)).collect())
        }
        ["attr" | "Attr", what] => {
            found.first().map_or(Ok(String::new()), |found| attribute(found, what)).map(Value::Text)
        }
        ["join", what, between] => {
            let all: Result<Vec<String>, String> =
                found.iter().map(|found| attribute(found, what)).collect();
            all.map(|all| Value::Text(all.join(between)))
        }
        _ => return None,
    })
}

fn count(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("{text:?} is not a number"))
}

fn chosen(
    found: Vec<Interface>,
    by: &str,
    value: &str,
    wanted: bool,
) -> Result<Vec<Interface>, String> {
    let fits: Box<dyn Fn(&Interface) -> bool> = match by.to_ascii_lowercase().as_str() {
        "name" => {
            let regex = regex(value)?;
            Box::new(move |found| regex.is_match(&found.name))
        }
        "address" => {
            let regex = regex(value)?;
            Box::new(move |found| regex.is_match(&found.ip.to_string()))
        }
        "network" => {
            let networks: Result<Vec<Network>, _> = value.split('|').map(str::parse).collect();
            let networks = networks.map_err(|error| error.to_string())?;
            Box::new(move |found| networks.iter().any(|network| network.contains(found.ip)))
        }
        "rfc" | "rfcs" => {
            let networks: Result<Vec<&[&str]>, String> = value.split('|').map(networks).collect();
            let networks = networks?.concat();
            Box::new(move |found| is_within(found.ip, &networks))
        }
        "size" => {
            let bits: u8 = value
                .trim_start_matches('/')
                .parse()
                .map_err(|_| format!("{value:?} is not a size as 24"))?;
            Box::new(move |found| found.prefix == bits)
        }
        "type" => {
            let types: Vec<String> = value.split('|').map(str::to_ascii_lowercase).collect();
            if let Some(other) =
                types.iter().find(|found| !["ip", "ipv4", "ipv6"].contains(&found.as_str()))
            {
                return Err(format!("{other:?} is not one of IP, IPv4 and IPv6"));
            }
            Box::new(move |found| {
                types
                    .iter()
                    .any(|wanted| wanted == "ip" || (wanted == "ipv4") == found.ip.is_ipv4())
            })
        }
        "flag" | "flags" => {
            let flags: Vec<String> =
                value.split('|').map(|flag| flag.trim().to_ascii_lowercase()).collect();
            let known = [&INTERFACE_FLAGS[..], &ADDRESS_FLAGS].concat();
            if let Some(other) = flags.iter().find(|flag| !known.contains(&flag.as_str())) {
                return Err(format!("{other:?} is not one of the flags {}", known.join(", ")));
            }
            Box::new(move |found| has_flags(found, &flags))
        }
        _ => {
            return Err(format!(
                "{by:?} is not one of name, address, network, rfc, size, type and flag"
            ));
        }
    };
    Ok(found.into_iter().filter(|found| fits(found) == wanted).collect())
}

fn regex(text: &str) -> Result<Pattern, String> {
    pattern::compile(text).map_err(|error| format!("{text:?} is not a regular expression: {error}"))
}

/// Flags of interfaces. An interface that is down has no address here.
const INTERFACE_FLAGS: [&str; 6] =
    ["up", "down", "broadcast", "loopback", "point-to-point", "multicast"];
/// Flags of addresses.
const ADDRESS_FLAGS: [&str; 8] = [
    "loopback",
    "multicast",
    "forwardable",
    "global unicast",
    "link-local unicast",
    "link-local multicast",
    "interface-local multicast",
    "unspecified",
];

/// Returns whether the interface has all given interface flags, or the address any given address
/// flag, as in go-sockaddr.
fn has_flags(found: &Interface, wanted: &[String]) -> bool {
    let of_interface: Vec<&String> =
        wanted.iter().filter(|flag| INTERFACE_FLAGS.contains(&flag.as_str())).collect();
    let of_address = wanted.iter().filter(|flag| ADDRESS_FLAGS.contains(&flag.as_str()));
    let interface_has = |flag: &str| match flag {
        "up" | "down" => true,
        "loopback" => found.ip.is_loopback(),
        other => found.flags.contains(&other),
    };
    (!of_interface.is_empty() && of_interface.iter().all(|flag| interface_has(flag)))
        || of_address.into_iter().any(|flag| address_has(found.ip, flag))
}

fn address_has(ip: IpAddr, flag: &str) -> bool {
    let link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let multicast =
        |local: &str| local.parse::<Network>().is_ok_and(|network| network.contains(ip));
    match flag {
        "loopback" => ip.is_loopback(),
        "multicast" => ip.is_multicast(),
        "unspecified" => ip.is_unspecified(),
        "link-local unicast" => link_local,
        "link-local multicast" => multicast("224.0.0.0/24") || multicast("ff02::/16"),
        "interface-local multicast" => multicast("ff01::/16"),
        "global unicast" => {
            !ip.is_loopback() && !link_local && !ip.is_multicast() && !ip.is_unspecified()
        }
        _ => !is_within(ip, NOT_FORWARDABLE),
    }
}

fn is_within(ip: IpAddr, networks: &[&str]) -> bool {
    networks
        .iter()
        .filter_map(|text| text.parse::<Network>().ok())
        .any(|network| network.contains(ip))
}

fn sorted(host: &Host, mut found: Vec<Interface>, by: &str) -> Result<Vec<Interface>, String> {
    type Compare<'a> = Box<dyn Fn(&Interface, &Interface) -> Ordering + 'a>;
    let mut compares: Vec<Compare<'_>> = Vec::new();
    for word in by.split(',').map(str::trim) {
        let descending = word.starts_with('-');
        let word = word.trim_start_matches(['+', '-']).to_ascii_lowercase();
        let compare: Compare<'_> = match word.as_str() {
            "address" => Box::new(|a, b| a.ip.cmp(&b.ip)),
            "name" => Box::new(|a, b| a.name.cmp(&b.name)),
            "type" => Box::new(|a, b| a.ip.is_ipv6().cmp(&b.ip.is_ipv6())),
            // A longer prefix is a smaller network, which comes first.
            "size" => Box::new(|a, b| b.prefix.cmp(&a.prefix)),
            "private" => Box::new(|a, b| is_private_network(b.ip).cmp(&is_private_network(a.ip))),
            "default" => Box::new(|a, b| {
                (b.name == host.default_interface).cmp(&(a.name == host.default_interface))
            }),
            other => {
                return Err(format!(
                    "{other:?} is not one of address, default, name, private, size and type"
                ));
            }
        };
        compares.push(if descending { Box::new(move |a, b| compare(b, a)) } else { compare });
    }
    found.sort_by(|a, b| {
        compares.iter().fold(Ordering::Equal, |known, compare| known.then_with(|| compare(a, b)))
    });
    Ok(found)
}

/// Removes consecutive duplicates.
fn unique(found: Vec<Interface>, by: &str) -> Result<Vec<Interface>, String> {
    let mut selected: Vec<(String, Interface)> = Vec::new();
    for interface in found {
        let key = attribute(&interface, by)?;
        if selected.last().is_none_or(|(last, _)| *last != key) {
            selected.push((key, interface));
        }
    }
    Ok(selected.into_iter().map(|(_, interface)| interface).collect())
}

fn attribute(found: &Interface, what: &str) -> Result<String, String> {
    let network = Network::of(found.ip, found.prefix);
    let widest = if found.ip.is_ipv4() { 32 } else { 128 };
    Ok(match what.to_ascii_lowercase().as_str() {
        "address" | "host" => found.ip.to_string(),
        "string" => format!("{}/{}", found.ip, found.prefix),
        "name" => found.name.clone(),
        "type" => if found.ip.is_ipv4() { "IPv4" } else { "IPv6" }.to_owned(),
        "mask_bits" => found.prefix.to_string(),
        "size" => match 1_u128.checked_shl(widest - u32::from(found.prefix)) {
            Some(size) => size.to_string(),
            None => "340282366920938463463374607431768211456".to_owned(),
        },
        "network" => network.to_string(),
        "broadcast" if found.ip.is_ipv4() => network.last().to_string(),
        "flags" => found.flags.join("|"),
        _ => {
            let known =
                "address, broadcast, flags, mask_bits, name, network, size, string and type";
            return Err(format!("{what:?} is not one of {known}"));
        }
    })
}

/// Applies an offset to the address of an interface: `address +1`, `network +10` (from its first
/// address), `network -1` (from its last) or `mask 24`.
fn with_offset(mut found: Interface, what: &str, by: &str) -> Result<Interface, String> {
    let number: i128 = by.parse().map_err(|_| format!("{by:?} is not a number as +1"))?;
    let network = Network::of(found.ip, found.prefix);
    let what = &*what.to_ascii_lowercase();
    let from = match what {
        "address" => found.ip,
        "network" if number >= 0 => network.first(),
        "network" => network.last(),
        "mask" => {
            let widest = if found.ip.is_ipv4() { 32 } else { 128 };
            let bits = u8::try_from(number).ok().filter(|bits| *bits <= widest);
            found.prefix = bits.ok_or_else(|| format!("{by:?} is not a prefix length"))?;
            found.ip = Network::of(found.ip, found.prefix).first();
            return Ok(found);
        }
        other => return Err(format!("{other:?} is not one of address, network and mask")),
    };
    let number = if what == "network" && number < 0 { number + 1 } else { number };
    let outside = || format!("{by:?} leads out of all addresses");
    found.ip = match from {
        IpAddr::V4(ip) => {
            let moved = i128::from(ip.to_bits())
                .checked_add(number)
                .and_then(|bits| u32::try_from(bits).ok());
            Ipv4Addr::from_bits(moved.ok_or_else(outside)?).into()
        }
        IpAddr::V6(ip) => {
            let moved = if number >= 0 {
                ip.to_bits().checked_add(number.unsigned_abs())
            } else {
                ip.to_bits().checked_sub(number.unsigned_abs())
            };
            Ipv6Addr::from_bits(moved.ok_or_else(outside)?).into()
        }
    };
    Ok(found)
}

impl Host {
    /// Replaces `{{ ... }}` by the addresses it names, separated by spaces; other text is returned
    /// as it is.
    ///
    /// # Errors
    /// Fails when the template is invalid or its result is empty.
    pub fn expand(&self, text: &str) -> Result<String, TemplateError> {
        if text.contains("{{") { evaluate(self, text) } else { Ok(text.trim().to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> Host {
        let interface = |name: &str, ip: &str, prefix, flags: &[&'static str]| Interface {
            name: name.to_owned(),
            ip: ip.parse().unwrap(),
            prefix,
            mtu: if name == "tun0" { 1420 } else { 1500 },
            flags: flags.to_vec(),
        };
        Host {
            name: "h".to_owned(),
            interfaces: vec![
                interface("lo", "127.0.0.1", 8, &[]),
                interface("lo", "::1", 128, &[]),
                interface("eth0", "fe80::1", 64, &["broadcast", "multicast"]),
                interface("eth0", "10.1.2.3", 16, &["broadcast", "multicast"]),
                interface("eth1", "8.8.4.4", 24, &["broadcast"]),
                interface("eth2", "172.20.0.9", 12, &["broadcast"]),
                interface("tun0", "192.168.9.2", 30, &["point-to-point"]),
            ],
            default_interface: "eth1".to_owned(),
        }
    }

    #[test]
    fn pipelines_give_addresses() {
        for (pipeline, wanted) in [
            ("GetPrivateIP", "10.1.2.3"),
            ("GetPrivateIPs", "10.1.2.3 172.20.0.9 192.168.9.2"),
            ("GetPublicIP", "8.8.4.4"),
            ("GetInterfaceIP \"eth0\"", "10.1.2.3"),
            ("GetInterfaceIPs `eth0`", "10.1.2.3 fe80::1"),
            (
                "GetAllInterfaces | include \"name\" \"^eth\" | include \"type\" \"IPv4\" | attr \"address\"",
                "10.1.2.3",
            ),
            (
                "GetAllInterfaces|include \"network\" \"172.16.0.0/12\"|attr \"address\"",
                "172.20.0.9",
            ),
            (
                "GetAllInterfaces | include \"rfc\" \"1918\" | sort \"-address\" | limit 1 | attr \"address\"",
                "192.168.9.2",
            ),
            ("GetAllInterfaces | include \"flags\" \"up|point-to-point\" | attr \"name\"", "tun0"),
            ("GetPrivateInterfaces | exclude \"rfc\" \"1122\" | attr \"address\"", "10.1.2.3"),
            ("GetAllInterfaces | include \"RFC\" \"1122\" | attr \"address\"", "127.0.0.1"),
            (
                "GetAllInterfaces | include \"rfc\" \"3330|4291\" | exclude \"flags\" \"loopback\" | join \"address\" \" \"",
                "fe80::1 10.1.2.3 172.20.0.9 192.168.9.2",
            ),
            ("GetDefaultInterfaces | attr \"size\"", "256"),
            ("GetDefaultInterfaces | attr \"broadcast\"", "8.8.4.255"),
            ("GetDefaultInterfaces | attr \"string\"", "8.8.4.4/24"),
            (
                "GetPrivateInterfaces | exclude \"name\" \"tun.*\" | join \"address\" \",\"",
                "10.1.2.3,172.20.0.9",
            ),
            ("GetPrivateInterfaces | sort \"size\" | offset 1 | attr \"address\"", "10.1.2.3"),
            ("GetDefaultInterfaces | attr \"address\"", "8.8.4.4"),
            ("GetAllInterfaces | sort \"default,address\" | attr \"name\"", "eth1"),
            ("GetPublicInterfaces | attr \"network\"", "8.8.4.0/24"),
            ("GetInterfaceIP \"eth1\"", "8.8.4.4"),
            (
                "GetAllInterfaces | include \"name\" \"eth1\" | math \"network\" \"+1\" | attr \"address\"",
                "8.8.4.1",
            ),
            (
                "GetAllInterfaces | include \"name\" \"eth1\" | math \"address\" \"-2\" | attr \"address\"",
                "8.8.4.2",
            ),
            ("GetAllInterfaces | unique \"name\" | join \"name\" \" \"", "lo eth0 eth1 eth2 tun0"),
            ("GetAllInterfaces | include \"size\" \"16\" | attr \"address\"", "10.1.2.3"),
            ("GetPrivateInterfaces | offset -2 | limit 1 | join \"address\" \" \"", "172.20.0.9"),
        ] {
            let template = format!("{{{{ {pipeline} }}}}");
            assert_eq!(evaluate(&host(), &template).as_deref(), Ok(wanted), "{pipeline}");
        }
    }

    #[test]
    fn blocks_are_those_of_go() {
        for (template, wanted) in [
            (
                "{{range GetAllInterfaces | include \"name\" \"^eth\" | include \"type\" \"IPv4\" }}{{. | attr \"address\" }} {{end}}",
                "10.1.2.3 8.8.4.4 172.20.0.9",
            ),
            (
                "127.0.0.1 {{range $i, $e := GetPrivateInterfaces }}{{if eq $e.MTU 1420 }}{{if $i}} {{end}}{{attr \"address\" $e}}{{end}}{{end}}",
                "127.0.0.1  192.168.9.2",
            ),
            (
                "{{ with $local := GetAllInterfaces | include \"flags\" \"loopback\" -}}\n\t{{- $local | join \"address\" \" \" -}}\n{{- end }}",
                "127.0.0.1 ::1",
            ),
            (
                "{{ if GetInterfaceIP \"eth9\" }}x{{ else if GetInterfaceIP \"eth1\" }}{{ GetPublicIP }}{{ else }}y{{ end }}",
                "8.8.4.4",
            ),
            ("{{ with GetInterfaceIP \"eth9\" }}{{ . }}{{ else }}0.0.0.0{{ end }}", "0.0.0.0"),
            (
                "{{ $found := GetPrivateIP }}{{/* not the first */}}{{ if and (ne $found \"\") (gt (len $found) 3) }}{{ $found }}{{ end }}",
                "10.1.2.3",
            ),
            (
                "{{ range . }}{{ if eq .Name \"eth2\" \"tun0\" }}{{ Attr \"address\" . }} {{ end }}{{ end }}",
                "172.20.0.9 192.168.9.2",
            ),
            ("127.0.0.1 {{ GetInterfaceIP \"docker0\" }}", "127.0.0.1"),
            ("a }} b", "a }} b"),
        ] {
            assert_eq!(evaluate(&host(), template).as_deref(), Ok(wanted), "{template}");
        }
        let nested = "{{ $all := . }}".to_owned()
            + &"{{ range $all }}".repeat(9)
            + "x"
            + &"{{ end }}".repeat(9);
        for (template, part) in [
            ("{{ if GetPrivateIP }}x", "needs one end"),
            ("{{ end }}", "needs one end"),
            ("{{ range GetPrivateIP }}x{{ end }}", "no list of interfaces"),
            ("{{ $nobody }}", "is not known"),
            ("{{ range . }}{{ .Colour }}{{ end }}", "\".Colour\" is not known"),
            ("{{ range . }}{{ . }}{{ end }}", "gives interfaces"),
            (&nested, "more than 10000 steps"),
            (&"{{ if . }}".repeat(40), "needs one end"),
        ] {
            let message = evaluate(&host(), template).unwrap_err().to_string();
            assert!(message.contains(part), "{template}: {message}");
        }
    }

    #[test]
    fn says_why_it_cannot() {
        for (pipeline, part) in [
            ("GetInterfaceIP \"eth9\"", "this host has no such address"),
            (
                "GetAllInterfaces | include \"name\" \"none\" | attr \"address\"",
                "this host has no such address",
            ),
            ("GetAllInterfaces | sort", "\"sort\" is not known; there are GetPrivateIP(s)"),
            ("GetAllInterfaces | sort \"colour\"", "not one of address, default"),
            ("GetAllInterfaces", "gives interfaces; end it with attr"),
            ("GetPrivateIP | limit 1", "it comes after a text"),
            ("GetAllInterfaces | limit x | attr \"address\"", "\"x\" is not a number"),
            (
                "GetAllInterfaces | include \"name\" \"(\" | attr \"address\"",
                "is not a regular expression",
            ),
            (
                "GetAllInterfaces | include \"network\" \"10\" | attr \"address\"",
                "invalid CIDR address: 10",
            ),
            (
                "GetAllInterfaces | include \"flag\" \"red\" | attr \"address\"",
                "not one of the flags up",
            ),
            (
                "GetAllInterfaces | math \"mask\" \"33\" | attr \"address\"",
                "is not a prefix length",
            ),
            ("printf \"%s\" .", "is not known"),
            ("", "is not known"),
        ] {
            let message =
                evaluate(&host(), &format!("{{{{ {pipeline} }}}}")).unwrap_err().to_string();
            assert!(message.contains(part), "{pipeline}: {message}");
        }
    }
}
