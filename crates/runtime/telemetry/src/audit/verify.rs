//! Hash chain of the audit log: creation and verification.
//!
//! A line starts with `{"seq":N,"prev":"HASH",`, followed by the fields of the event and
//! `,"hash":"HASH"}`. The hash is the SHA-256 of everything before `,"hash":`, and `prev` is the
//! hash of the previous line. Anyone who can write the file can still replace the whole chain; to
//! detect that, store the last hash elsewhere.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use model::digest::sha256;
use model::hex;
use serde_json::Value;

/// Maximum length of a line in bytes.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Text before the hash of a line.
const SEAL: &str = ",\"hash\":\"";

/// Position in the hash chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Line number, starting at 1; 0 before the first line.
    pub sequence: u64,
    /// Hash of the line in hexadecimal.
    pub hash: String,
}

impl Default for Link {
    fn default() -> Self {
        Self { sequence: 0, hash: "0".repeat(64) }
    }
}

/// Result of the verification of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// Path of the file.
    pub path: PathBuf,
    /// Number of the first line.
    pub first: u64,
    /// Position of the last line.
    pub last: Link,
    /// Number of events that the agent reported as lost.
    pub lost: u64,
}

fn hash_of(text: &str) -> String {
    hex(sha256(text))
}

/// Returns the next line for an event (a JSON object), including its line feed.
pub(super) fn sealed(event: &str, last: &Link) -> (String, Link) {
    let sequence = last.sequence + 1;
    let fields =
        event.strip_prefix('{').and_then(|event| event.strip_suffix('}')).unwrap_or_default();
    let comma = if fields.is_empty() { "" } else { "," };
    let mut line = format!("{{\"seq\":{sequence},\"prev\":\"{}\"{comma}{fields}", last.hash);
    let hash = hash_of(&line);
    line.push_str(&format!("{SEAL}{hash}\"}}\n"));
    (line, Link { sequence, hash })
}

/// Verifies the hash of a line and returns its position.
pub(super) fn read_link(line: &str) -> Result<Link, String> {
    let (text, hash) = line.rsplit_once(SEAL).ok_or("it has no hash")?;
    let hash = hash.strip_suffix("\"}").ok_or("it does not end with its hash")?;
    if hash_of(text) != hash {
        return Err("it was changed: its hash does not fit".to_owned());
    }
    let fields: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let sequence = fields["seq"].as_u64().ok_or("it has no number")?;
    Ok(Link { sequence, hash: hash.to_owned() })
}

/// Unreadable file or invalid line, with its place and the reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BrokenChain(String);

/// Verifies files, oldest first. The first file may start at any position of the chain; all others
/// must continue it.
///
/// # Errors
/// Returns the first invalid line and the reason.
pub fn verify(paths: &[PathBuf]) -> Result<Vec<Checked>, BrokenChain> {
    let mut before: Option<Link> = None;
    let mut found = Vec::new();
    for path in paths {
        let file = check(path, &mut before).map_err(BrokenChain)?;
        found.extend(file);
    }
    Ok(found)
}

fn check(path: &Path, before: &mut Option<Link>) -> Result<Option<Checked>, String> {
    let rendered = path.display();
    let mut reader =
        BufReader::new(File::open(path).map_err(|error| format!("{rendered}: {error}"))?);
    let mut checked: Option<Checked> = None;
    let mut line = String::new();
    for number in 1_u64.. {
        line.clear();
        let wrong = |reason: String| format!("{rendered}:{number}: {reason}");
        let read = reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line);
        if read.map_err(|error| wrong(error.to_string()))? == 0 {
            break;
        }
        let text =
            line.strip_suffix('\n').ok_or_else(|| wrong("the line is cut off".to_owned()))?;
        let link = read_link(text).map_err(wrong)?;
        let fields: Value = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
        if let Some(before) = before {
            if link.sequence != before.sequence + 1 {
                let is = link.sequence;
                let wanted = before.sequence + 1;
                return Err(wrong(format!("event {wanted} is missing: found {is}")));
            }
            if fields["prev"] != Value::String(before.hash.clone()) {
                return Err(wrong("it does not follow the line before it".to_owned()));
            }
        }
        let lost = if fields["payload"]["type"] == "Lost" {
            fields["payload"]["count"].as_u64().unwrap_or(0)
        } else {
            0
        };
        let file = checked.get_or_insert_with(|| Checked {
            path: path.to_owned(),
            first: link.sequence,
            last: link.clone(),
            lost: 0,
        });
        file.last = link.clone();
        file.lost += lost;
        *before = Some(link);
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log() -> Vec<String> {
        let mut last = Link::default();
        let events = [
            r#"{"a":1}"#,
            r#"{"b":{"c":2}}"#,
            r#"{"payload":{"type":"Lost","count":3}}"#,
            r#"{"d":"}"}"#,
        ];
        let seal = |event: &&str| {
            let (line, link) = sealed(event, &last);
            last = link;
            line
        };
        events.iter().map(seal).collect()
    }

    fn verified(lines: &[String]) -> Result<Vec<Checked>, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), lines.concat()).expect("written");
        verify(&[file.path().to_owned()]).map_err(|error| error.0)
    }

    #[test]
    fn an_unmodified_log_is_valid() {
        let lines = log();
        for line in &lines {
            serde_json::from_str::<Value>(line).expect("JSON");
        }
        let checked = verified(&lines).expect("whole");
        assert_eq!((checked[0].first, checked[0].last.sequence, checked[0].lost), (1, 4, 3));
        assert_eq!(verified(&[]), Ok(Vec::new()));
    }

    #[test]
    fn every_change_is_detected() {
        let good = log();
        let broken = |change: &dyn Fn(&mut Vec<String>)| {
            let mut lines = good.clone();
            change(&mut lines);
            verified(&lines).expect_err("it was changed")
        };
        assert!(
            broken(&|lines| lines[1] = lines[1].replace("2}", "3}")).contains(":2: it was changed")
        );
        assert!(broken(&|lines| drop(lines.remove(1))).contains("event 2 is missing"));
        assert!(broken(&|lines| lines.swap(1, 2)).contains("is missing"));
        assert!(broken(&|lines| lines.insert(2, lines[1].clone())).contains("is missing"));
        assert!(broken(&|lines| lines[3] = lines[3].trim_end().to_owned()).contains("cut off"));
        assert!(broken(&|lines| lines[0] = "{}\n".to_owned()).contains("no hash"));
        // The line has a valid hash, but does not continue the chain.
        let other = Link { sequence: 1, hash: "1".repeat(64) };
        assert!(broken(&|lines| lines[1] = sealed("{}", &other).0).contains("does not follow"));
    }
}
