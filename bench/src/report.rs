//! Results of a run as a table, JSON and a chart.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::json;

use crate::machine::Floors;
use crate::metric::{Metric, Unit};
use crate::side::Side;
use crate::summary::{Summary, digits};
use crate::targets::target;

/// Measured values by metric, in the order in which they were added.
#[derive(Default)]
pub struct Report {
    rows: Vec<Row>,
    floors: Vec<Floors>,
    /// Notes about values that are missing or not fully comparable.
    notes: Vec<String>,
    /// Description of the measurement.
    setting: String,
}

/// A metric with its values.
pub struct Row {
    /// Name of the metric.
    pub name: String,
    unit: Unit,
    values: BTreeMap<Side, Vec<f64>>,
}

impl Row {
    fn summary(&self, side: Side) -> Option<Summary> {
        Summary::of(self.values.get(&side)?)
    }

    /// Returns the factor by which Concord is better than `side`.
    pub fn ratio(&self, side: Side) -> Option<f64> {
        Some(self.unit.ratio(self.summary(Side::Concord)?.median, self.summary(side)?.median))
            .filter(|ratio| ratio.is_finite())
    }
}

impl Report {
    /// Creates an empty report with a description of the measurement.
    pub fn new(setting: String) -> Self {
        Self { setting, ..Self::default() }
    }

    /// Adds the performance limits of the machine in a round.
    pub fn floors(&mut self, floors: Floors) {
        self.floors.push(floors);
    }

    /// Adds a note for interpreting the values. Duplicates are ignored.
    pub fn add_note(&mut self, text: String) {
        if !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    /// Adds values of one program.
    pub fn add(&mut self, side: Side, metrics: Vec<Metric>) {
        for Metric { name, unit, value, is_floor } in metrics {
            let side = if is_floor { Side::Floor } else { side };
            let at = self.rows.iter().position(|row| row.name == name).unwrap_or_else(|| {
                self.rows.push(Row { name, unit, values: BTreeMap::new() });
                self.rows.len() - 1
            });
            self.rows[at].values.entry(side).or_default().push(value);
        }
    }

    /// Returns the median of a performance limit of the machine.
    fn floor(&self, of: fn(&Floors) -> f64) -> f64 {
        let values: Vec<f64> = self.floors.iter().map(of).collect();
        Summary::of(&values).map_or(f64::NAN, |summary| summary.median)
    }

    /// Returns the report in Markdown.
    pub fn markdown(&self) -> String {
        let mut text = format!("{}\n\n", self.setting);
        let _ = writeln!(
            text,
            "The machine in the same minutes: {} `fdatasync` of 512 appended bytes per second, {} UDP echoes per second, a TCP \
             round trip of {} µs.\n",
            digits(self.floor(|floors| floors.syncs)),
            digits(self.floor(|floors| floors.udp_echoes)),
            digits(self.floor(|floors| floors.tcp_round_trip_us)),
        );
        text.push_str(
            "| what | Concord | Consul 1.8.7 | others | times better than Consul | aim |\n|---|---|---|---|---|---|\n",
        );
        for row in &self.rows {
            let cell = |side| row.summary(side).map(Summary::text).unwrap_or_default();
            let others = [Side::Before, Side::Floor, Side::Etcd, Side::Unbound]
                .into_iter()
                .filter_map(|side| {
                    let ratio = row
                        .ratio(side)
                        .map_or(String::new(), |ratio| format!(" ({}x)", digits(ratio)));
                    Some(format!("{} {}{ratio}", side.name(), row.summary(side)?.text()))
                });
            let _ = writeln!(
                text,
                "| {}, {} | {} | {} | {} | {} | {} |",
                row.name,
                row.unit.text(),
                cell(Side::Concord),
                cell(Side::Consul),
                others.collect::<Vec<_>>().join(", "),
                row.ratio(Side::Consul).map(digits).unwrap_or_default(),
                row.verdict(),
            );
        }
        if !self.notes.is_empty() {
            text.push('\n');
        }
        for note in &self.notes {
            let _ = writeln!(text, "- {note}");
        }
        text
    }

    /// Returns all values of all rounds.
    pub fn json(&self) -> serde_json::Value {
        let floors = self.floors.iter().map(|one| {
            json!({"syncs_per_second": one.syncs, "udp_echoes_per_second": one.udp_echoes, "tcp_round_trip_us": one.tcp_round_trip_us})
        });
        let rows = self.rows.iter().map(|row| {
            let values: serde_json::Map<_, _> = row
                .values
                .iter()
                .map(|(side, values)| (side.name().to_owned(), json!(values)))
                .collect();
            json!({"name": row.name, "unit": row.unit.text(), "values": values})
        });
        json!({
            "setting": self.setting,
            "remarks": self.notes,
            "floors": floors.collect::<Vec<_>>(),
            "rows": rows.collect::<Vec<_>>(),
        })
    }
}

impl Row {
    /// Returns the targets for this metric and whether they were reached.
    fn verdict(&self) -> String {
        let sides = [Side::Consul, Side::Floor, Side::Etcd, Side::Unbound].into_iter();
        let verdicts = sides.filter_map(|side| {
            let (target, ratio) = (target(&self.name, side)?, self.ratio(side)?);
            let other =
                if side == Side::Consul { String::new() } else { format!("{}: ", side.name()) };
            Some(format!(
                "{other}{}x {}",
                digits(target),
                if ratio >= target { "reached" } else { "missed" }
            ))
        });
        verdicts.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_factors_for_every_unit() {
        let mut report = Report::new("A test.".to_owned());
        for (side, rate, ms) in [(Side::Concord, 4000.0, 2.0), (Side::Consul, 1000.0, 10.0)] {
            report.add(
                side,
                vec![
                    Metric::new("put, 64 clients", Unit::PerSecond, rate),
                    Metric::new("p", Unit::Ms, ms),
                ],
            );
        }
        let ratios: Vec<_> = report.rows.iter().map(|row| row.ratio(Side::Consul)).collect();
        assert_eq!(ratios, [Some(4.0), Some(5.0)]);
        let text = report.markdown();
        assert!(
            text.contains("| put, 64 clients, /s | 4000 [4000..4000] | 1000 [1000..1000] |  | 4.00 | 3.00x reached |"),
            "{text}"
        );
    }
}
