//! Values given on the command line: plain, from a file (`@path`), or from the standard input
//! (`-`); and pairs.

use std::io::Read as _;

use anyhow::{Result, anyhow};
use client::os_error_text;
use model::TextMap;

/// Returns the contents of a data argument.
pub fn data(argument: &str) -> Result<Vec<u8>> {
    if argument == "-" {
        let mut bytes = Vec::new();
        let read = std::io::stdin().lock().read_to_end(&mut bytes);
        return read
            .map(|_| bytes)
            .map_err(|error| anyhow!("Failed to read stdin: {}", os_error_text(&error)));
    }
    match argument.strip_prefix('@') {
        Some(path) => std::fs::read(path).map_err(|error| {
            anyhow!("Failed to read file: open {path}: {}", os_error_text(&error))
        }),
        None => Ok(argument.as_bytes().to_vec()),
    }
}

/// Returns the text of a data argument that is parsed, such as rules or JSON.
pub fn text(argument: &str) -> Result<String> {
    let name = match argument.strip_prefix('@') {
        Some(path) => path,
        None if argument == "-" => "stdin",
        None => "the argument",
    };
    text_file::decode(&data(argument)?).map_err(|error| anyhow!("Failed to read {name}: {error}"))
}

/// Returns the text of the file at a path, or of the standard input for `-`.
pub fn file_text(path: &str) -> Result<String> {
    if path == "-" { text(path) } else { text(&format!("@{path}")) }
}

/// `key=value` pairs; a key alone has an empty value.
pub fn pairs<'a>(texts: impl Iterator<Item = &'a str>) -> TextMap {
    texts
        .map(|text| text.split_once('=').unwrap_or((text, "")))
        .map(|(k, v)| (k.to_owned(), v.to_owned()))
        .collect()
}

/// Returns Consul's error for too many arguments.
#[must_use]
pub fn too_many(expected: &str, got: usize) -> String {
    format!("Too many arguments (expected {expected}, got {got})")
}

/// Surplus words for a message. From the first flag on they are left out: a token may follow.
#[must_use]
pub fn surplus(words: &[String]) -> String {
    let rendered: Vec<&str> =
        words.iter().map(String::as_str).take_while(|word| !word.starts_with('-')).collect();
    rendered.join(" ")
}
