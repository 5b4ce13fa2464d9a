//! Bar chart of the ratios on a logarithmic scale, with a line at 1 and a mark at each target.

use std::fmt::Write as _;

use crate::report::Report;
use crate::side::Side;
use crate::summary::digits;
use crate::targets::target;

const WIDTH: f64 = 960.0;
/// Horizontal position of the bars; the names are left of it.
const LEFT: f64 = 430.0;
const ROW: f64 = 22.0;
const TOP: f64 = 64.0;
/// Minimum and maximum of the scale.
const LEAST: f64 = 0.25;
const GREATEST: f64 = 256.0;

/// Returns an SVG of all metrics measured for both programs.
pub fn svg(report: &Report) -> String {
    let rows: Vec<(&str, f64)> = report
        .rows()
        .iter()
        .filter_map(|row| Some((row.name.as_str(), row.ratio(Side::Consul)?)))
        .collect();
    let height = TOP + ROW * rows.len() as f64 + 24.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n\
         <text x=\"16\" y=\"24\" font-size=\"16\" font-weight=\"bold\">How many times better than Consul 1.8.7</text>\n"
    );
    for mark in [0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0] {
        let colour = if mark == 1.0 { "#444" } else { "#ddd" };
        let _ = writeln!(
            svg,
            "<line x1=\"{0:.1}\" x2=\"{0:.1}\" y1=\"{TOP}\" y2=\"{1}\" stroke=\"{colour}\"/>\
             <text x=\"{0:.1}\" y=\"{2}\" text-anchor=\"middle\" fill=\"#555\">{mark}</text>",
            at(mark),
            height - 20.0,
            TOP - 8.0
        );
    }
    for (number, (name, ratio)) in rows.iter().enumerate() {
        let y = TOP + ROW * number as f64;
        let (from, to) = (at(1.0).min(at(*ratio)), at(1.0).max(at(*ratio)));
        let colour = if *ratio >= 1.0 { "#2a7f62" } else { "#b5483a" };
        let _ = writeln!(
            svg,
            "<text x=\"{0}\" y=\"{1}\" text-anchor=\"end\">{2}</text>\
             <rect x=\"{from:.1}\" y=\"{3}\" width=\"{4:.1}\" height=\"14\" fill=\"{colour}\"/>\
             <text x=\"{5:.1}\" y=\"{1}\" fill=\"#222\">{6}</text>",
            LEFT - 10.0,
            y + 15.0,
            shorten(name),
            y + 4.0,
            to - from,
            to + 5.0,
            digits(*ratio),
        );
        if let Some(target) = target(name, Side::Consul) {
            let _ = writeln!(
                svg,
                "<line x1=\"{0:.1}\" x2=\"{0:.1}\" y1=\"{1}\" y2=\"{2}\" stroke=\"#d08a00\" stroke-width=\"3\"/>",
                at(target),
                y + 2.0,
                y + 20.0
            );
        }
    }
    let _ = writeln!(
        svg,
        "<text x=\"16\" y=\"{}\" fill=\"#555\">Orange marks: the aims.</text>\n</svg>",
        height - 6.0
    );
    svg
}

/// Returns the horizontal position of a ratio.
fn at(ratio: f64) -> f64 {
    let part = (ratio.clamp(LEAST, GREATEST) / LEAST).log2() / (GREATEST / LEAST).log2();
    LEFT + part * (WIDTH - LEFT - 50.0)
}

/// Truncates long names. They contain no characters that XML would require to escape.
fn shorten(name: &str) -> String {
    const LONGEST: usize = 64;
    if name.chars().count() <= LONGEST {
        name.to_owned()
    } else {
        name.chars().take(LONGEST - 1).chain(['…']).collect()
    }
}
