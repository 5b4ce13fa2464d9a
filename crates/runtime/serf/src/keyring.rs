//! Gossip keyring operations on a whole pool. An operation is sent to every member with a query,
//! and the responses are aggregated as in Consul.

use std::collections::BTreeMap;

use ::gossip::wire::serf::SerfMessage;
use ::gossip::{QueryRequest, QueryResponses};
use serde::{Deserialize, Serialize};
pub use server::request::KeyOperation;

use crate::Pool;

/// Maximum relay factor of a query.
pub const RELAY_FACTOR_MAX: u8 = 5;

/// Returns the name of the query for an operation.
fn query(operation: KeyOperation) -> &'static str {
    match operation {
        KeyOperation::Install => "_serf_install-key",
        KeyOperation::Use => "_serf_use-key",
        KeyOperation::Remove => "_serf_remove-key",
        KeyOperation::List => "_serf_list-keys",
    }
}

/// Result of a keyring operation in one pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyReport {
    /// True if this is the WAN pool.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// Datacenter of the server that ran the operation.
    pub datacenter: String,
    /// Network segment; always empty because segments are not supported.
    pub segment: String,
    /// Errors by member.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub messages: BTreeMap<String, String>,
    /// Number of members per installed key.
    pub keys: BTreeMap<String, usize>,
    /// Number of members per primary key.
    pub primary_keys: BTreeMap<String, usize>,
    /// Number of members that received the operation.
    pub num_nodes: usize,
    /// Reason for a failure on some members.
    #[serde(skip)]
    pub error: Option<String>,
}

/// Wire format of a report between servers, which includes the error.
#[derive(Debug, Serialize, Deserialize)]
pub struct WireReport {
    report: KeyReport,
    error: Option<String>,
}

impl From<KeyReport> for WireReport {
    fn from(report: KeyReport) -> Self {
        Self { error: report.error.clone(), report }
    }
}

impl From<WireReport> for KeyReport {
    fn from(report: WireReport) -> Self {
        Self { error: report.error, ..report.report }
    }
}

/// Runs an operation on one pool. `key` is base64-encoded, and empty when listing keys.
pub async fn run(pool: &Pool, operation: KeyOperation, key: &str, relay_factor: u8) -> KeyReport {
    let failed = |error: String| KeyReport { error: Some(error), ..KeyReport::default() };
    let key = match model::decode_base64(key) {
        Ok(key) => key,
        Err(error) => return failed(error.to_string()),
    };
    let question = QueryRequest {
        name: query(operation).to_owned(),
        payload: SerfMessage::KeyRequest { key }.encode(),
        relay_factor,
        ..QueryRequest::default()
    };
    match pool.send_query(question).await {
        Ok(responses) => sum_up(&responses),
        Err(error) => failed(error.to_string()),
    }
}

fn sum_up(responses: &QueryResponses) -> KeyReport {
    let mut report = KeyReport { num_nodes: responses.asked, ..KeyReport::default() };
    let mut failures = 0;
    for (node, payload) in &responses.responses {
        let (result, message) = match SerfMessage::decode(payload) {
            Ok(SerfMessage::KeyResponse { result, message, keys, primary }) => {
                for key in keys {
                    *report.keys.entry(key).or_default() += 1;
                }
                if !primary.is_empty() {
                    *report.primary_keys.entry(primary).or_default() += 1;
                }
                (result, message)
            }
            Ok(_) | Err(_) => (false, "Invalid key query response".to_owned()),
        };
        failures += usize::from(!result);
        if !result || !message.is_empty() {
            report.messages.insert(node.clone(), message);
        }
    }
    let asked = report.num_nodes;
    let answered = responses.responses.len();
    if failures > 0 {
        report.error = Some(format!("{failures}/{asked} nodes reported failure"));
    } else if answered != asked {
        report.error = Some(format!("{answered}/{asked} nodes reported success"));
    }
    report
}

/// Returns all errors, one line each.
#[must_use]
pub fn errors(reports: &[KeyReport]) -> Vec<String> {
    let mut lines = Vec::new();
    for report in reports {
        if let Some(error) = &report.error {
            let pool =
                if report.wan { "WAN".to_owned() } else { format!("{} (LAN)", report.datacenter) };
            lines.push(format!("{pool} error: {error}"));
            lines
                .extend(report.messages.iter().map(|(node, message)| format!("{node}: {message}")));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_response(result: bool, message: &str, keys: &[&str]) -> Vec<u8> {
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        let primary = keys.first().cloned().unwrap_or_default();
        SerfMessage::KeyResponse { result, message: message.to_owned(), keys, primary }.encode()
    }

    #[test]
    fn failures_and_silence_are_errors() {
        let responses = |list: &[(&str, Vec<u8>)]| QueryResponses {
            asked: 2,
            acks: [].into(),
            responses: list
                .iter()
                .map(|(node, key_response)| ((*node).to_owned(), key_response.clone()))
                .collect(),
        };
        let good = sum_up(&responses(&[
            ("a", key_response(true, "", &["k1", "k2"])),
            ("b", key_response(true, "", &["k1"])),
        ]));
        assert_eq!(
            (good.error.as_deref(), good.keys["k1"], good.keys["k2"], good.primary_keys["k1"]),
            (None, 2, 1, 2)
        );
        let silent = sum_up(&responses(&[("a", key_response(true, "", &[]))]));
        assert_eq!(silent.error.as_deref(), Some("1/2 nodes reported success"));
        let bad = sum_up(&responses(&[
            ("a", key_response(true, "", &[])),
            ("b", key_response(false, "no", &[])),
        ]));
        assert_eq!(bad.error.as_deref(), Some("1/2 nodes reported failure"));
        let bad = KeyReport { datacenter: "dc1".to_owned(), ..bad };
        assert_eq!(errors(&[bad, good]), ["dc1 (LAN) error: 1/2 nodes reported failure", "b: no"]);
        assert_eq!(
            sum_up(&responses(&[("a", vec![1, 2])])).messages["a"],
            "Invalid key query response"
        );
    }
}
