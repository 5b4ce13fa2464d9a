//! The description of one key.

use super::definitions::Field;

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
    /// The setting decides who can reach or use the agent or its data. `consul reload` fails while
    /// a change to it is not in force.
    pub protects_access: bool,
    /// The setting only forms or recovers a cluster, so it can be removed without a restart.
    pub is_used_once: bool,
    /// Support.
    pub support: Support,
}

impl Setting {
    pub(super) const fn new(
        key: &'static str,
        kind: Kind,
        default: &'static str,
        doc: &'static str,
    ) -> Self {
        Self {
            key,
            alias: "",
            kind,
            default,
            flag: "",
            doc,
            reloadable: false,
            protects_access: false,
            is_used_once: false,
            support: Support::Works,
        }
    }

    pub(super) const fn flag(self, flag: &'static str) -> Self {
        Self { flag, ..self }
    }

    pub(super) const fn alias(self, alias: &'static str) -> Self {
        Self { alias, ..self }
    }

    pub(super) const fn reloadable(self) -> Self {
        Self { reloadable: true, ..self }
    }

    pub(super) const fn protective(self) -> Self {
        Self { protects_access: true, ..self }
    }

    pub(super) const fn used_once(self) -> Self {
        Self { is_used_once: true, ..self }
    }

    pub(super) const fn support(self, support: Support) -> Self {
        Self { support, ..self }
    }
}
