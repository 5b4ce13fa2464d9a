//! Values given on the command line: plain, from a file (`@path`), or from the standard input
//! (`-`); and pairs.

use std::io::Read as _;

use anyhow::{Context as _, Result, anyhow, bail};
use client::os_error_text;
use model::{Json, TextMap};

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
    let text = text_file::decode(&data(argument)?);
    text.with_context(|| format!("Failed to read {}", source(argument)))
}

/// Returns the token in a data argument.
pub fn token(argument: &str) -> Result<String> {
    let token = text_file::token(&text(argument)?).map(str::to_owned);
    token.with_context(|| format!("Failed to read {}", source(argument)))
}

/// Returns the name of a data argument for messages. The argument itself can be a secret.
fn source(argument: &str) -> &str {
    argument.strip_prefix('@').unwrap_or(if argument == "-" { "stdin" } else { "the argument" })
}

/// Returns the text of the file at a path, or of the standard input for `-`.
pub fn file_text(path: &str) -> Result<String> {
    if path == "-" { text(path) } else { text(&format!("@{path}")) }
}

/// Parses JSON. Unlike `serde_json`, it refuses a second value for a key.
pub fn json(text: &str) -> Result<Json> {
    let json: Json = serde_json::from_str(text)?;
    if json.is_object() {
        hcl::parse_as(text, hcl::Dialect::Json)?;
    }
    Ok(json)
}

/// Returns the values of a flag `-meta`, each of which must be `key=value`.
pub fn meta<'a>(texts: impl Iterator<Item = &'a str>) -> Result<TextMap> {
    let mut meta = TextMap::new();
    for text in texts {
        let Some((key, value)) = text.split_once('=') else {
            bail!("invalid value {text:?} for flag -meta: Missing \"=\" value in argument: {text}");
        };
        meta.insert(key.to_owned(), value.to_owned());
    }
    Ok(meta)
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
