//! Every key of the configuration, declared once: name, type, default, meaning, flag, and how far
//! Concord has it.
//!
//! `schema/settings.rs` lists the supported settings, `schema/ignored.rs` Consul's other settings,
//! and `schema/renamed.rs` their old names. `schema/definitions.rs` has the fields of service and
//! check definitions. Files, flags, help and output all use these tables.

mod auto_config;
mod definitions;
mod ignored;
mod peering;
mod renamed;
mod settings;
mod tls;

pub(crate) use definitions::field_named;
pub use definitions::{CHECK, Field, FieldKind, HEADER, SERVICE, WATCH};
pub(crate) use renamed::renamed;
pub use renamed::{RENAMED, Renamed};

/// The type of a setting's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A whole number.
    Int,
    /// A number.
    Float,
    /// Text.
    Text,
    /// A duration as Go writes it.
    Duration,
    /// A list of texts; the lists of all sources are joined.
    TextList,
    /// Texts by name; the maps of all sources are joined.
    TextMap,
    /// Durations by name; the maps of all sources are joined.
    DurationMap,
    /// Definitions with these fields, one or a list; the lists of all sources are joined.
    Definitions(&'static [Field]),
    /// Any value: a key that is only recognised.
    Any,
}

/// Support for a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// It works.
    Works,
    /// Accepted without a warning, because it requires no action.
    NoOp,
    /// Accepted with a warning that gives this reason, unless it has the default value.
    NoEffect(&'static str),
    /// An error that gives this reason, unless it has the default value, because ignoring it would
    /// grant access.
    Refused(&'static str),
}

/// One key.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Full name with dots, as `dns_config.allow_stale`.
    pub key: &'static str,
    /// Alternative name, or empty.
    pub alias: &'static str,
    /// Type.
    pub kind: Kind,
    /// Default as JSON; `null` when there is none.
    pub default: &'static str,
    /// Command line flag of `consul agent` without the dash; empty when there is none.
    pub flag: &'static str,
    /// Description for the help and the documentation.
    pub doc: &'static str,
    /// A reload applies changes.
    pub reloadable: bool,
    /// Support.
    pub support: Support,
}

impl Setting {
    const fn new(key: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Self {
        Self {
            key,
            alias: "",
            kind,
            default,
            flag: "",
            doc,
            reloadable: false,
            support: Support::Works,
        }
    }

    const fn flag(self, flag: &'static str) -> Self {
        Self { flag, ..self }
    }

    const fn alias(self, alias: &'static str) -> Self {
        Self { alias, ..self }
    }

    const fn reloadable(self) -> Self {
        Self { reloadable: true, ..self }
    }

    const fn support(self, support: Support) -> Self {
        Self { support, ..self }
    }
}

/// Returns all rows.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    let own = settings::SETTINGS.iter().chain(auto_config::INTRODUCTION);
    own.chain(peering::PEERING)
        .chain(tls::FLAT)
        .chain(tls::BLOCKS.as_flattened())
        .chain(ignored::FOREIGN)
}

/// Returns the row of a key (ignoring case) or of its alias.
#[must_use]
pub fn setting(key: &str) -> Option<&'static Setting> {
    settings().find(|row| {
        row.key.eq_ignore_ascii_case(key)
            || (!row.alias.is_empty() && row.alias.eq_ignore_ascii_case(key))
    })
}

/// Returns the row that a flag of `consul agent` sets.
#[must_use]
pub fn setting_of_flag(flag: &str) -> Option<&'static Setting> {
    settings().find(|row| !row.flag.is_empty() && row.flag == flag)
}

/// Returns whether there are keys below this one, as for `dns_config`.
#[must_use]
pub(crate) fn is_section(path: &str) -> bool {
    settings().map(|row| row.key).chain(RENAMED.iter().map(|row| row.old)).any(|key| {
        key.len() > path.len()
            && key.as_bytes()[path.len()] == b'.'
            && key.get(..path.len()).is_some_and(|head| head.eq_ignore_ascii_case(path))
    })
}

/// Settings of dev mode, laid over the defaults.
pub(crate) const DEV_OVERLAY: &str = r#"{
    "bind_addr": "127.0.0.1", "server": true, "bootstrap": true, "log_level": "DEBUG", "enable_debug": true,
    "ui_config": {"enabled": true}, "disable_anonymous_signature": true, "disable_keyring_file": true, "connect": {"enabled": true},
    "ports": {"grpc": 8502},
    "gossip_lan": {"gossip_interval": "100ms", "probe_interval": "100ms", "probe_timeout": "100ms", "suspicion_mult": 3},
    "gossip_wan": {"gossip_interval": "100ms", "probe_interval": "100ms", "probe_timeout": "100ms", "suspicion_mult": 3}
}"#;
