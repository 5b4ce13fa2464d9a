//! A row of the wide benchmark.
//!
//! An HTTP request is written as `METHOD PATH BODY`. All texts can contain the placeholders of
//! [`super::data::Input`], such as `{service}`.

use std::time::Duration;

/// Type of a DNS record, with its number.
#[derive(Clone, Copy, Debug)]
pub enum Record {
    A = 1,
    Ns = 2,
    Soa = 6,
    Ptr = 12,
    Txt = 16,
    Aaaa = 28,
    Srv = 33,
}

/// The timed part of a row.
#[derive(Clone, Copy)]
pub enum Action {
    /// An HTTP request.
    Http(&'static str),
    /// A DNS query over UDP.
    Dns(&'static str, Record),
    /// A command of the measured program, without `consul`.
    Command(&'static str),
    /// A new proxy that registers and gets its configuration through xDS.
    Proxy,
}

/// Clients that wait for changes while a row runs.
#[derive(Clone, Copy)]
pub enum Audience {
    Nobody,
    /// Blocking queries for this path, each with its own input.
    Watchers(&'static str),
    /// xDS streams, whose upstream is the service `busy`.
    Proxies,
}

impl Audience {
    pub const WATCHERS: usize = 100;
    pub const PROXIES: usize = 20;

    /// Returns the time that a server can take to notify these clients. Consul collects the changes
    /// for a proxy for 200 ms.
    pub fn delay(self) -> Duration {
        Duration::from_millis(match self {
            Self::Nobody => 0,
            Self::Watchers(_) => 20,
            Self::Proxies => 250,
        })
    }
}

/// An operation with the conditions under which it is timed.
#[derive(Clone, Copy)]
pub struct Operation {
    pub action: Action,
    /// Text that each response must contain, besides reporting a success.
    pub expected: &'static str,
    /// Untimed requests before each sample.
    pub preparation: &'static [&'static str],
    /// Untimed requests after the last sample.
    pub cleanup: &'static [&'static str],
    pub audience: Audience,
    /// Words that distinguish rows with the same action.
    note: &'static str,
    pub is_in_consul: bool,
    /// Reason why the row is not timed.
    pub untimed: Option<&'static str>,
}

pub const fn http(request: &'static str, expected: &'static str) -> Operation {
    Operation::new(Action::Http(request), expected)
}

/// Returns a row whose response must have a record, or else be `NXDOMAIN` if that is expected.
pub const fn dns(name: &'static str, kind: Record, expected: &'static str) -> Operation {
    Operation::new(Action::Dns(name, kind), expected)
}

pub const fn command(line: &'static str, expected: &'static str) -> Operation {
    Operation::new(Action::Command(line), expected)
}

impl Operation {
    pub const fn new(action: Action, expected: &'static str) -> Self {
        Self {
            action,
            expected,
            preparation: &[],
            cleanup: &[],
            audience: Audience::Nobody,
            note: "",
            is_in_consul: true,
            untimed: None,
        }
    }

    pub const fn after(self, preparation: &'static [&'static str]) -> Self {
        Self { preparation, ..self }
    }

    pub const fn finally(self, cleanup: &'static [&'static str]) -> Self {
        Self { cleanup, ..self }
    }

    pub const fn among(self, audience: Audience) -> Self {
        Self { audience, ..self }
    }

    pub const fn note(self, note: &'static str) -> Self {
        Self { note, ..self }
    }

    /// Marks an operation that Consul 1.16 does not have.
    pub const fn added(self) -> Self {
        Self { is_in_consul: false, ..self }
    }

    pub const fn untimed(self, reason: &'static str) -> Self {
        Self { untimed: Some(reason), ..self }
    }

    /// Returns whether the data changes before each sample. A write changes the data itself.
    pub fn follows_a_write(&self) -> bool {
        !matches!(self.action, Action::Http(request) if !request.starts_with("GET "))
    }

    /// Returns the name in the results, which is unique.
    pub fn name(&self) -> String {
        let action = match self.action {
            Action::Http(request) => Vec::from_iter(request.split(' ').take(2)).join(" "),
            Action::Dns(name, kind) => format!("DNS {} {name}", format!("{kind:?}").to_uppercase()),
            Action::Command(line) => format!("consul {line}"),
            Action::Proxy => "xDS: a new proxy".to_owned(),
        };
        let note = if self.note.is_empty() { String::new() } else { format!(" ({})", self.note) };
        match self.audience {
            Audience::Nobody => format!("{action}{note}"),
            Audience::Watchers(path) => {
                format!("{action}{note} while {} watch {path}", Audience::WATCHERS)
            }
            Audience::Proxies => format!("xDS: {action}{note} with {} proxies", Audience::PROXIES),
        }
    }
}
