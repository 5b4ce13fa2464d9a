//! Writer for the text format 0.0.4 of Prometheus, which all programs use for their metrics. See
//! <https://prometheus.io/docs/instrumenting/exposition_formats/>.
//!
//! The crate `prometheus-client` writes OpenMetrics, in which the name of every counter ends with
//! `_total`. Consul's and Envoy's names do not.

use std::fmt::{Display, Write as _};

/// Value of the `Content-Type` header.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Metrics as text. Callers pass valid names; label values are escaped.
#[derive(Debug, Default)]
pub struct MetricsText(String);

impl MetricsText {
    /// Begins a metric. `kind` is `counter`, `gauge` or `summary`, and `help` is a single line.
    pub fn family(&mut self, name: &str, kind: &str, help: Option<&str>) {
        // Writing to a string cannot fail.
        if let Some(help) = help {
            let _ = writeln!(self.0, "# HELP {name} {help}");
        }
        let _ = writeln!(self.0, "# TYPE {name} {kind}");
    }

    /// Adds a value of the current metric.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let pair = |(label, value): &(&str, &str)| {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            format!("{label}=\"{value}\"")
        };
        let pairs = labels.iter().map(pair).collect::<Vec<_>>().join(",");
        // Writing to a string cannot fail.
        let _ = match labels {
            [] => writeln!(self.0, "{name} {value}"),
            _ => writeln!(self.0, "{name}{{{pairs}}} {value}"),
        };
    }

    /// Returns the text.
    #[must_use]
    pub fn finish(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_backslashes_quotes_and_line_feeds_are_escaped() {
        let mut text = MetricsText::default();
        text.family("a", "gauge", Some("Help."));
        text.sample("a", &[], 0.5);
        text.sample("a", &[("b", "\\\"\n\tä"), ("c", "")], 1);
        let lines = "# HELP a Help.\n# TYPE a gauge\na 0.5\na{b=\"\\\\\\\"\\n\tä\",c=\"\"} 1\n";
        assert_eq!(text.finish(), lines);
    }
}
