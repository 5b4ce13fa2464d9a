//! Median and range of the values of all rounds.

/// Median, minimum and maximum.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Summary {
    /// Median; for an even number of values, the upper one of the two in the middle.
    pub median: f64,
    /// Minimum.
    pub least: f64,
    /// Maximum.
    pub greatest: f64,
    count: usize,
}

impl Summary {
    /// Summarizes values. Returns `None` if there are none.
    pub fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (least, greatest) = (*sorted.first()?, *sorted.last()?);
        Some(Self { median: sorted[sorted.len() / 2], least, greatest, count: sorted.len() })
    }

    /// Formats the summary as `median [min..max]`, or as its only value.
    pub fn text(self) -> String {
        if self.count == 1 {
            return digits(self.median);
        }
        format!("{} [{}..{}]", digits(self.median), digits(self.least), digits(self.greatest))
    }
}

/// Formats a number with two or three significant digits, and without decimals from 100 on.
pub fn digits(value: f64) -> String {
    match value.abs() {
        _ if value >= 100.0 => grouped(value.round() as usize),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 0.1 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// Formats a number with commas between the thousands.
pub fn grouped(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

/// Formats a number with a regular noun, such as `1 key` or `2,000 keys`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_of_sorted_values() {
        let summary = Summary::of(&[3.0, 1.0, 2050.0]).unwrap();
        assert_eq!(summary.text(), "3.00 [1.00..2,050]");
        assert_eq!(Summary::of(&[]), None);
    }
}
