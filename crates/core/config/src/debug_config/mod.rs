//! Effective configuration for `/v1/agent/self`, without secrets. It has the fields of Consul 1.8
//! and later ones. The agent adds the runtime values: node ID, version and Raft timing.

mod definitions;
mod secrets;
mod table;

use model::{format_duration, parse_nanos};
use serde_json::{Map, Value, json};

use crate::config::Config;
use crate::load::{Loaded, MergedValues};
use crate::schema::{Kind, setting};
use secrets::{HIDDEN, is_secret};
use table::{From, ROWS};

/// Computed fields that a reload changes.
const RELOADED: [&str; 6] = [
    "Checks",
    "ConfigEntryBootstrap",
    "Services",
    "Telemetry.AllowedPrefixes",
    "Telemetry.BlockedPrefixes",
    "Watches",
];

impl Loaded {
    /// Returns the configuration for `/v1/agent/self`, without runtime values.
    #[must_use]
    pub fn debug_config(&self) -> Value {
        let mut rendered = Map::new();
        for (name, from) in ROWS {
            put(&mut rendered, name, value(from, &self.config, &self.settings));
        }
        Value::Object(rendered)
    }

    /// Replaces the values that a reload applies in the result of [`Self::debug_config`]. The
    /// others keep showing what the agent runs with.
    pub fn refresh_debug_config(&self, rendered: &mut Value) {
        let Value::Object(rendered) = rendered else { return };
        for (name, from) in ROWS {
            let is_applied = match from {
                From::Key(key) | From::UnlessDefault(key) => {
                    setting(key).is_some_and(|it| it.reloadable)
                }
                _ => RELOADED.contains(name),
            };
            if is_applied {
                put(rendered, name, value(from, &self.config, &self.settings));
            }
        }
    }
}

/// Puts a value at a name with dots.
fn put(rendered: &mut Map<String, Value>, name: &str, value: Value) {
    match name.split_once('.') {
        Some((group, rest)) => {
            let group = rendered.entry(group).or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(group) = group {
                put(group, rest, value);
            }
        }
        None => {
            rendered.insert(name.to_owned(), value);
        }
    }
}

fn value(from: &From, config: &Config, settings: &MergedValues) -> Value {
    match from {
        From::Key(key) => of_key(key, settings.get(key)),
        From::UnlessDefault(key) if settings.is_default(key) => zero(key),
        From::UnlessDefault(key) => of_key(key, settings.get(key)),
        From::Hidden => HIDDEN.into(),
        From::Fixed(text) => serde_json::from_str(text).unwrap_or_default(),
        From::Of(function) => function(config),
        From::With(function) => function(config, settings),
    }
}

fn kind_of(key: &str) -> Kind {
    setting(key).map_or(Kind::Any, |setting| setting.kind)
}

/// Returns the value of a key, with durations in Go's format.
fn of_key(key: &str, value: &Value) -> Value {
    match (kind_of(key), value) {
        (_, Value::Null) => zero(key),
        (Kind::Duration, Value::String(text)) => duration(text),
        (Kind::DurationMap, Value::Object(map)) => map
            .iter()
            .map(|(name, text)| (name.clone(), duration(text.as_str().unwrap_or_default())))
            .collect(),
        (Kind::TextMap, Value::Object(map)) => {
            let hidden = |(name, text): (&String, &Value)| {
                (name.clone(), if is_secret(name) { HIDDEN.into() } else { text.clone() })
            };
            map.iter().map(hidden).collect()
        }
        (Kind::Text, Value::String(text)) => model::without_password(text, HIDDEN).into(),
        (Kind::TextList, Value::Array(items)) => items.iter().map(without_secrets).collect(),
        _ => value.clone(),
    }
}

fn zero(key: &str) -> Value {
    match kind_of(key) {
        Kind::Bool => false.into(),
        Kind::Int | Kind::Float => 0.into(),
        Kind::Text => "".into(),
        Kind::Duration => "0s".into(),
        Kind::TextList | Kind::Definitions(_) => json!([]),
        Kind::TextMap | Kind::DurationMap | Kind::Any => json!({}),
    }
}

fn duration(text: &str) -> Value {
    let nanos =
        parse_nanos(text).ok().and_then(|nanos| u64::try_from(nanos).ok()).unwrap_or_default();
    format_duration(std::time::Duration::from_nanos(nanos)).into()
}

/// Hides the secret values in an entry such as `provider=aws secret_access_key=...`.
fn without_secrets(item: &Value) -> Value {
    let Some(text) = item.as_str().filter(|text| text.contains("provider=")) else {
        return item.clone();
    };
    secrets::hide_arguments(text).into()
}

#[cfg(test)]
mod tests {
    use crate::{Format, Host, Inputs, Source, load};

    #[test]
    fn the_oldest_tls_version_follows_the_tls_block() {
        let host = Host { name: "a".to_owned(), ..Host::default() };
        for (block, wanted) in [("defaults", "tls13"), ("https", "tls12")] {
            let tls = format!(r#"tls {{ {block} {{ tls_min_version = "TLSv1_3" }} }}"#);
            let text = format!(r#"data_dir = "/d" bind_addr = "10.0.0.5" {tls}"#);
            let files = vec![Source { name: "x".to_owned(), format: Format::Hcl, text }];
            let loaded = load(&Inputs { files, ..Inputs::default() }, &host).unwrap();
            assert_eq!(loaded.debug_config()["TLSMinVersion"], wanted);
        }
    }
}
