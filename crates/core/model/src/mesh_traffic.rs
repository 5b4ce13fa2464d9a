//! Connections between services of the mesh, as the node proxies of Kubernetes report them with
//! their metrics.

use std::collections::BTreeMap;

use crate::prometheus::MetricsText;

/// Connections of a caller.
const CALLS: &str = "concord_mesh_connections_total";
/// Callers outside of the mesh.
const OUTSIDE: &str = "concord_mesh_outside_connections";

/// Connections from one service to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    /// Accepted connections.
    pub allowed: u64,
    /// Connections that no intention allows.
    pub denied: u64,
}

/// Connections by caller and called service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshTraffic {
    /// Connections in the mesh, by the names of both services.
    pub calls: BTreeMap<(String, String), Calls>,
    /// New connections from outside of the mesh in the last hour, by the address of the caller and
    /// the called service.
    pub outside: BTreeMap<(String, String), u64>,
}

impl MeshTraffic {
    /// Returns the metrics in the text format of Prometheus.
    #[must_use]
    pub fn to_metrics(&self) -> String {
        let mut text = MetricsText::default();
        text.family(CALLS, "counter", None);
        for ((source, destination), calls) in &self.calls {
            for (result, count) in [("allowed", calls.allowed), ("denied", calls.denied)] {
                let labels =
                    [("source", &**source), ("destination", destination), ("result", result)];
                text.sample(CALLS, &labels, count);
            }
        }
        text.family(OUTSIDE, "gauge", None);
        for ((address, destination), count) in &self.outside {
            text.sample(OUTSIDE, &[("source", address), ("destination", destination)], count);
        }
        text.finish()
    }

    /// Adds the metrics of a node proxy to the metrics of other proxies.
    pub fn add_metrics(&mut self, text: &str) {
        for line in text.lines() {
            let Some((name, labels, count)) = read_line(line) else { continue };
            let key = || Some((labels.get("source")?.clone(), labels.get("destination")?.clone()));
            let Some(key) = key() else { continue };
            match name {
                CALLS if labels.get("result").is_some_and(|result| result == "denied") => {
                    self.calls.entry(key).or_default().denied += count;
                }
                CALLS => self.calls.entry(key).or_default().allowed += count,
                OUTSIDE => *self.outside.entry(key).or_default() += count,
                _ => {}
            }
        }
    }
}

/// Reads `NAME{LABEL="VALUE",...} COUNT`. Values are names and addresses, which contain neither
/// quotes nor commas.
fn read_line(line: &str) -> Option<(&str, BTreeMap<&str, String>, u64)> {
    let (name, rest) = line.split_once('{')?;
    let (labels, count) = rest.split_once("} ")?;
    let labels = labels.split(',').filter_map(|pair| pair.split_once('='));
    let labels = labels.map(|(label, value)| (label, value.trim_matches('"').to_owned()));
    Some((name, labels.collect(), count.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_read_as_they_were_written() {
        let pair = |source: &str| (source.to_owned(), "api".to_owned());
        let traffic = MeshTraffic {
            calls: [(pair("web"), Calls { allowed: 3, denied: 1 })].into(),
            outside: [(pair("10.0.0.1"), 7)].into(),
        };
        let text = traffic.to_metrics();
        let mut read = MeshTraffic::default();
        read.add_metrics(&format!("envoy_rbac_denied{{local_cluster=\"web\"}} 2\n{text}"));
        assert_eq!(read, traffic);
        read.add_metrics(&text);
        assert_eq!(read.calls[&pair("web")].allowed, 6, "the metrics of several proxies are added");
    }
}
