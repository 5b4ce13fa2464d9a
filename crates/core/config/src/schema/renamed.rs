//! Old names of settings, and how their values become the values of today's settings.

use serde_json::{Map, Value};

/// A setting that has another name now.
#[derive(Clone, Copy, Debug)]
pub struct Renamed {
    /// The old name.
    pub old: &'static str,
    /// Key of today's setting.
    pub new: &'static str,
    /// Turns the old value into the new one.
    pub(crate) convert: fn(&Value) -> Value,
}

const fn same(old: &'static str, new: &'static str) -> Renamed {
    Renamed { old, new, convert: Value::clone }
}

const fn with(old: &'static str, new: &'static str, convert: fn(&Value) -> Value) -> Renamed {
    Renamed { old, new, convert }
}

/// The rows.
pub static RENAMED: &[Renamed] = &[
    with("advertise_addrs.serf_lan", "advertise_addr", host),
    with("advertise_addrs.serf_wan", "advertise_addr_wan", host),
    with("advertise_addrs.rpc", "advertise_addr", host),
    same("recursor", "recursors"),
    with("retry_join_ec2", "retry_join", |given| provider("aws", given)),
    with("retry_join_gce", "retry_join", |given| provider("gce", given)),
    with("retry_join_azure", "retry_join", |given| provider("azure", given)),
    same("http_api_response_headers", "http_config.response_headers"),
    same("disable_hostname", "telemetry.disable_hostname"),
    same("mass_failure_brake_percent", "mass_failure_limit_percent"),
    same("dogstatsd_addr", "telemetry.dogstatsd_addr"),
    same("dogstatsd_tags", "telemetry.dogstatsd_tags"),
    same("statsd_addr", "telemetry.statsd_address"),
    same("statsite_addr", "telemetry.statsite_address"),
    same("statsite_prefix", "telemetry.metrics_prefix"),
    same("telemetry.statsite_prefix", "telemetry.metrics_prefix"),
];

/// Returns the row of an old name, in any spelling.
pub(crate) fn renamed(key: &str) -> Option<&'static Renamed> {
    RENAMED.iter().find(|row| lenient::same_name(row.old, key))
}

/// Returns the host of `host:port`.
fn host(given: &Value) -> Value {
    let Some(text) = given.as_str() else { return given.clone() };
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    host.trim_matches(['[', ']']).into()
}

/// Converts a block of arguments to an entry of `retry_join`.
fn provider(name: &str, given: &Value) -> Value {
    let blocks: Vec<&Map<String, Value>> = match given {
        Value::Array(items) => items.iter().filter_map(Value::as_object).collect(),
        other => other.as_object().into_iter().collect(),
    };
    let argument = |(key, value): (&String, &Value)| {
        let value = value.as_str().filter(|value| !value.is_empty())?;
        Some(format!(" {key}={value:?}"))
    };
    let arguments: String = blocks.into_iter().flatten().filter_map(argument).collect();
    match arguments.as_str() {
        "" => Value::Array(Vec::new()),
        _ => vec![Value::from(format!("provider={name}{arguments}"))].into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn old_values_become_new_ones() {
        for (old, given, wanted) in [
            ("advertise_addrs.serf_lan", json!("10.0.0.1:8301"), json!("10.0.0.1")),
            ("Advertise_Addrs.rpc", json!("[::1]:8300"), json!("::1")),
            ("recursor", json!(["8.8.8.8"]), json!(["8.8.8.8"])),
            (
                "retry_join_ec2",
                json!({"tag_key": "a", "region": ""}),
                json!(["provider=aws tag_key=\"a\""]),
            ),
            ("retry_join_gce", json!([{}]), json!([])),
            ("statsd_addr", json!("h:1"), json!("h:1")),
        ] {
            let row = renamed(old).expect("a row");
            assert_eq!((row.convert)(&given), wanted, "{old}");
        }
    }

    #[test]
    fn every_new_name_exists_and_no_old_one_does() {
        for row in RENAMED {
            assert!(
                super::super::setting(row.new).is_some_and(|setting| setting.key == row.new),
                "{}",
                row.new
            );
            assert!(super::super::setting(row.old).is_none(), "{}", row.old);
        }
    }
}
