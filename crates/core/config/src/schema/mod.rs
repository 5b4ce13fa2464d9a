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
mod setting;
mod settings;
mod tls;

use lenient::same_name;

pub(crate) use definitions::field_named;
pub use definitions::{CHECK, Field, FieldKind, HEADER, SERVICE, WATCH};
pub(crate) use renamed::renamed;
pub use renamed::{RENAMED, Renamed};
pub use setting::{Kind, Setting, Support};

/// Returns all rows.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    let own = settings::SETTINGS.iter().chain(auto_config::INTRODUCTION);
    own.chain(peering::PEERING)
        .chain(tls::FLAT)
        .chain(tls::BLOCKS.as_flattened())
        .chain(ignored::FOREIGN)
}

/// Returns the row of a key or of its alias, in any letter case, with or without underscores.
#[must_use]
pub fn setting(key: &str) -> Option<&'static Setting> {
    settings()
        .find(|row| same_name(row.key, key) || (!row.alias.is_empty() && same_name(row.alias, key)))
}

/// Returns the row that a flag of `consul agent` sets.
#[must_use]
pub fn setting_of_flag(flag: &str) -> Option<&'static Setting> {
    settings().find(|row| !row.flag.is_empty() && row.flag == flag)
}

/// Returns whether there are keys below this one, as for `dns_config`.
#[must_use]
pub(crate) fn is_section(path: &str) -> bool {
    let keys = settings().map(|row| row.key).chain(RENAMED.iter().map(|row| row.old));
    keys.flat_map(|key| key.match_indices('.').map(|(end, _)| &key[..end]))
        .any(|section| same_name(section, path))
}

/// Settings of dev mode, laid over the defaults.
pub(crate) const DEV_OVERLAY: &str = r#"{
    "bind_addr": "127.0.0.1", "server": true, "log_level": "DEBUG", "enable_debug": true,
    "ui_config": {"enabled": true}, "disable_anonymous_signature": true, "disable_keyring_file": true, "connect": {"enabled": true},
    "ports": {"grpc": 8502},
    "gossip_lan": {"gossip_interval": "100ms", "probe_interval": "100ms", "probe_timeout": "100ms", "suspicion_mult": 3},
    "gossip_wan": {"gossip_interval": "100ms", "probe_interval": "100ms", "probe_timeout": "100ms", "suspicion_mult": 3}
}"#;
