//! Text for terminals.

use model::printable;

/// Width of the output, in characters.
pub const COLUMNS: usize = 100;
/// Characters of a check's output that a line shows.
const EXCERPT_CHARS_MAX: usize = 200;
/// Items of a list that a sentence names.
const LISTED_MAX: usize = 5;

/// Columns padded to their widest cell, two spaces apart, nothing after the last. Widths count
/// characters. Each row takes one line, whatever its cells contain.
#[must_use]
pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let header: Vec<String> = header.iter().map(ToString::to_string).collect();
    let escaped =
        |row: &Vec<String>| row.iter().map(|it| printable::line(it).into_owned()).collect();
    let all: Vec<Vec<String>> = std::iter::once(&header).chain(rows).map(escaped).collect();
    let width = |column: usize| {
        all.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or_default()
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let last = row.len().saturating_sub(1);
        let padded = row.iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
            if column == last { cell.clone() } else { format!("{cell:width$}  ") }
        });
        padded.collect::<String>()
    };
    all.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns `prefix` and a text in lines of at most [`COLUMNS`], without a final line break. Further
/// lines start with `indent` spaces. Only a word that is longer than a line is split.
#[must_use]
pub fn wrap(prefix: &str, indent: usize, text: &str) -> String {
    let mut lines = prefix.to_owned();
    let mut column = prefix.chars().count();
    let mut separator = "";
    for word in text.split_whitespace() {
        let characters = Vec::from_iter(printable::line(word).chars());
        for part in characters.chunks(COLUMNS.saturating_sub(indent).max(1)) {
            if column + separator.len() + part.len() > COLUMNS {
                lines.push('\n');
                lines.push_str(&" ".repeat(indent));
                (column, separator) = (indent, "");
            }
            lines.push_str(separator);
            lines.extend(part);
            column += separator.len() + part.len();
            separator = " ";
        }
    }
    lines
}

/// Returns the start of a text on one line.
#[must_use]
pub fn excerpt(text: &str) -> String {
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    match line.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}

/// Returns the first items with commas, and the number of the others.
pub fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter();
    let named = Vec::from_iter(items.by_ref().take(LISTED_MAX).map(|it| it.to_string())).join(", ");
    match items.count() {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

/// Returns a number of seconds as a duration in a suitable unit.
pub(crate) fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}
