//! Named ports of a service instance with several ports.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of ports per instance.
const PORTS_MAX: usize = 64;
/// Maximum length of a port name in bytes, because it is used as a DNS label.
const NAME_MAX: usize = 63;

/// Named port of an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServicePort {
    /// Port name, unique on the instance.
    pub name: String,
    /// Port number, 1 to 65535.
    pub port: i64,
    /// Default port for requests without a port name. If none is marked, it is the first one.
    pub default: bool,
}

/// Reason for rejecting named ports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPorts {
    /// There are too many ports.
    #[error("a service can have at most {PORTS_MAX} ports")]
    TooMany,
    /// The name is not a valid DNS label.
    #[error("port name {0:?} must have 1 to {NAME_MAX} letters, digits or dashes")]
    Name(String),
    /// Two ports have the same name.
    #[error("port name {0:?} is given twice")]
    Twice(String),
    /// The port number is out of range.
    #[error("port {0:?} has the number {1}, which is not between 1 and 65535")]
    Number(String, i64),
    /// Several ports are marked as default.
    #[error("only one port can be the default")]
    Defaults,
    /// The field `Port` differs from the default port.
    #[error("Port is {0}, but the default of Ports is {1}; leave Port out")]
    Other(i64, i64),
}

/// Returns the default port, or 0 if there are no ports.
#[must_use]
pub fn default_port(ports: &[ServicePort]) -> i64 {
    ports.iter().find(|port| port.default).or(ports.first()).map_or(0, |port| port.port)
}

/// Validates named ports. `beside` is the value of the field `Port`, or 0 if it is not set.
///
/// # Errors
/// Returns the first violated rule.
pub fn validate_ports(ports: &[ServicePort], beside: i64) -> Result<(), InvalidPorts> {
    if ports.len() > PORTS_MAX {
        return Err(InvalidPorts::TooMany);
    }
    for (at, port) in ports.iter().enumerate() {
        let name = &port.name;
        let is_label = (1..=NAME_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if !is_label {
            return Err(InvalidPorts::Name(name.clone()));
        }
        if ports[..at].iter().any(|before| before.name.eq_ignore_ascii_case(name)) {
            return Err(InvalidPorts::Twice(name.clone()));
        }
        if !(1..=i64::from(u16::MAX)).contains(&port.port) {
            return Err(InvalidPorts::Number(name.clone(), port.port));
        }
    }
    if ports.iter().filter(|port| port.default).count() > 1 {
        return Err(InvalidPorts::Defaults);
    }
    let meant = default_port(ports);
    if beside != 0 && !ports.is_empty() && beside != meant {
        return Err(InvalidPorts::Other(beside, meant));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(name: &str, port: i64, default: bool) -> ServicePort {
        ServicePort { name: name.to_owned(), port, default }
    }

    #[test]
    fn the_default_port_is_the_marked_one_or_the_first() {
        assert_eq!(default_port(&[]), 0);
        assert_eq!(default_port(&[port("a", 1, false), port("b", 2, false)]), 1);
        assert_eq!(default_port(&[port("a", 1, false), port("b", 2, true)]), 2);
    }

    #[test]
    fn mistakes_are_named() {
        let wrong = |ports: &[ServicePort], beside| {
            validate_ports(ports, beside).expect_err("wrong").to_string()
        };
        assert!(wrong(&[port("a.b", 1, false)], 0).starts_with("port name \"a.b\" must have"));
        assert_eq!(
            wrong(&[port("a", 1, false), port("A", 2, false)], 0),
            "port name \"A\" is given twice"
        );
        assert!(wrong(&[port("a", 70_000, false)], 0).contains("not between 1 and 65535"));
        assert_eq!(
            wrong(&[port("a", 1, true), port("b", 2, true)], 0),
            "only one port can be the default"
        );
        assert!(wrong(&[port("a", 1, false)], 2).contains("leave Port out"));
        assert!(wrong(&vec![port("a", 1, false); PORTS_MAX + 1], 0).contains("at most"));
        assert_eq!(validate_ports(&[port("a", 1, false), port("b", 2, true)], 2), Ok(()));
    }
}
