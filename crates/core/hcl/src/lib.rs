//! Parser for HCL 1, the language of Consul's configuration files and ACL rules, and for JSON.
//! Start reading at [`parse`].
//!
//! This crate exists because HCL 2 parsers reject common files (several settings in one line,
//! quoted keys, `"{{ GetPrivateIP }}"` and `${...}` as plain text) and do not report line numbers
//! of keys. Templates are not evaluated. Repeated blocks and lists are joined. Any other key that
//! is repeated with a different value is an error, because one of the values would be lost.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// Maximum nesting of blocks and lists.
const DEPTH_MAX: usize = 64;

/// Parsed file: its values, and the line number of each key by its path (`ports.http`,
/// `services[0].name`).
#[derive(Debug, Default)]
pub struct Document {
    /// Values in the order of the file.
    pub root: Map<String, Value>,
    /// Line numbers of each key, starting at 1. Only [`parse_with_lines`] records them.
    pub lines: BTreeMap<String, Vec<usize>>,
}

/// Rules by which a text is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// HCL, in which JSON is also valid.
    Hcl,
    /// JSON, which has no way to join the values of a repeated key. Callers check the rest of its
    /// syntax with a strict parser.
    Json,
    /// HCL that was accepted earlier and must keep its meaning. As in Consul, the last value of a
    /// repeated key applies, and only LF ends a comment.
    Stored,
}

/// Position and reason of a syntax error.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("At {line}:{column}: {what}")]
pub struct SyntaxError {
    line: usize,
    column: usize,
    what: String,
}

/// Parses HCL or JSON.
///
/// # Errors
/// The position of the first unexpected character and the expected syntax.
pub fn parse(text: &str) -> Result<Document, SyntaxError> {
    parse_as(text, Dialect::Hcl)
}

/// Like [`parse`], for any dialect.
///
/// # Errors
/// See [`parse`].
pub fn parse_as(text: &str, dialect: Dialect) -> Result<Document, SyntaxError> {
    parse_document(text, dialect, None)
}

/// Like [`parse_as`], and records the lines of keys. The text must be trusted, because their paths
/// can need the square of its size.
///
/// # Errors
/// See [`parse`].
pub fn parse_with_lines(text: &str, dialect: Dialect) -> Result<Document, SyntaxError> {
    parse_document(text, dialect, Some(BTreeMap::new()))
}

fn parse_document(
    text: &str,
    dialect: Dialect,
    lines: Option<BTreeMap<String, Vec<usize>>>,
) -> Result<Document, SyntaxError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut parser = Parser { dialect, lines, ..Parser::new(text) };
    parser.skip_space()?;
    let braced = parser.eat('{');
    parser.is_json = braced;
    let root = parser.items("", braced, 0)?;
    let end = parser.line();
    parser.skip_space()?;
    if parser.peek().is_some() {
        return Err(parser.error(format!("something follows the end of the object in line {end}")));
    }
    Ok(Document { root, lines: parser.lines.unwrap_or_default() })
}

/// Returns the length in bytes of the quoted text or heredoc at the start of the text.
///
/// # Errors
/// If there is no such literal, or it is not terminated.
pub fn literal_length(text: &str) -> Result<usize, SyntaxError> {
    let mut parser = Parser::new(text);
    match parser.peek() {
        Some('"') => parser.text_value()?,
        _ => parser.heredoc()?,
    };
    Ok(parser.at)
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    /// True if `${` has no special meaning.
    is_json: bool,
    /// `None` if neither lines nor paths are needed.
    lines: Option<BTreeMap<String, Vec<usize>>>,
    dialect: Dialect,
    /// Last position whose line number was computed, so that no line is counted twice.
    counted: Cell<(usize, usize)>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            text,
            at: 0,
            is_json: false,
            lines: None,
            dialect: Dialect::Hcl,
            counted: Cell::new((0, 1)),
        }
    }

    /// Returns a path, which is empty unless lines are recorded.
    fn path(&self, path: std::fmt::Arguments<'_>) -> String {
        if self.lines.is_some() { path.to_string() } else { String::new() }
    }

    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.at += next.len_utf8();
        Some(next)
    }

    fn eat(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.at += wanted.len_utf8();
        }
        found
    }

    fn line(&self) -> usize {
        let (at, line) =
            Some(self.counted.get()).filter(|(at, _)| *at <= self.at).unwrap_or((0, 1));
        let more = self.text.as_bytes()[at..self.at].iter().filter(|byte| **byte == b'\n').count();
        self.counted.set((self.at, line + more));
        line + more
    }

    fn error(&self, what: impl Into<String>) -> SyntaxError {
        let before = &self.text[..self.at];
        let column = 1 + before.rsplit('\n').next().unwrap_or("").chars().count();
        SyntaxError { line: self.line(), column, what: what.into() }
    }

    fn unexpected(&self, wanted: &str) -> SyntaxError {
        match self.peek() {
            Some(found) => self.error(format!("{wanted} expected, found {found:?}")),
            None => self.error(format!("{wanted} expected, found the end of the file")),
        }
    }

    fn skip_space(&mut self) -> Result<(), SyntaxError> {
        loop {
            let rest = &self.text[self.at..];
            if rest.starts_with('#') || rest.starts_with("//") {
                let comment = &rest[..rest.find('\n').unwrap_or(rest.len())];
                // An editor shows the text after a CR as the next line, not as part of the comment.
                if self.dialect != Dialect::Stored && comment.trim_end().contains('\r') {
                    return Err(self.error(
                        "the text has CR line ends, so this comment hides the lines after it; \
                         save it with LF or CRLF",
                    ));
                }
                self.at += comment.len();
            } else if rest.starts_with("/*") {
                match rest.find("*/") {
                    Some(end) => self.at += end + 2,
                    None => return Err(self.error("comment not closed, \"*/\" expected")),
                }
            } else if rest.starts_with(char::is_whitespace) {
                self.bump();
            } else {
                return Ok(());
            }
        }
    }

    /// Parses keys and values up to the closing brace, or up to the end of the file at the top
    /// level.
    fn items(
        &mut self,
        path: &str,
        braced: bool,
        depth: usize,
    ) -> Result<Map<String, Value>, SyntaxError> {
        let mut object = Map::new();
        // Line of each key of the object, in the same order.
        let mut first_lines = Vec::new();
        loop {
            self.skip_space()?;
            match self.peek() {
                Some('}') if braced => {
                    self.at += 1;
                    return Ok(object);
                }
                None if !braced => return Ok(object),
                None => return Err(self.unexpected("\"}\"")),
                Some(_) => {}
            }
            let (start, line) = (self.at, self.line());
            let key = self.key()?;
            let dot = if path.is_empty() { "" } else { "." };
            let key_path = self.path(format_args!("{path}{dot}{key}"));
            if let Some(lines) = &mut self.lines {
                lines.entry(key_path.clone()).or_default().push(line);
            }
            self.skip_space()?;
            let value = if self.eat('=') || self.eat(':') {
                self.skip_space()?;
                self.value(&key_path, depth + 1)?
            } else {
                self.block(&key_path, depth + 1)?
            };
            let is_ambiguous = match self.dialect {
                Dialect::Hcl => insert(&mut object, &key, value),
                Dialect::Json => {
                    object.insert(key.clone(), value).is_some_and(|old| old != object[&key])
                }
                Dialect::Stored => {
                    insert(&mut object, &key, value);
                    false
                }
            };
            first_lines.resize(object.len(), line);
            if is_ambiguous {
                let first = object.keys().zip(first_lines).find(|(other, _)| **other == key);
                let first = first.map_or(line, |(_, first)| first);
                self.at = start;
                return Err(self.error(format!(
                    "{key:?} is set more than once, in lines {first} and {line}; keep only one"
                )));
            }
            self.skip_space()?;
            self.eat(',');
        }
    }

    fn key(&mut self) -> Result<String, SyntaxError> {
        if self.peek() == Some('"') {
            return self.text_value();
        }
        let rest = &self.text[self.at..];
        let end =
            rest.find(|c: char| !(c.is_alphanumeric() || "_-.".contains(c))).unwrap_or(rest.len());
        if end == 0 {
            return Err(self.unexpected("key"));
        }
        self.at += end;
        Ok(rest[..end].to_owned())
    }

    /// Parses a block after its key: labels, then an object. Each label becomes a key of a nested
    /// object.
    fn block(&mut self, path: &str, depth: usize) -> Result<Value, SyntaxError> {
        if depth > DEPTH_MAX {
            return Err(self.error(format!("nested deeper than {DEPTH_MAX}")));
        }
        match self.peek() {
            Some('{') => {
                self.at += 1;
                Ok(Value::Object(self.items(path, true, depth)?))
            }
            Some(first) if first == '"' || first == '_' || first.is_alphabetic() => {
                let label = self.key()?;
                self.skip_space()?;
                let path = self.path(format_args!("{path}.{label}"));
                let inner = self.block(&path, depth + 1)?;
                Ok(Value::Object(Map::from_iter([(label, inner)])))
            }
            _ => Err(self.unexpected("\"=\" or \"{\"")),
        }
    }

    fn value(&mut self, path: &str, depth: usize) -> Result<Value, SyntaxError> {
        if depth > DEPTH_MAX {
            return Err(self.error(format!("nested deeper than {DEPTH_MAX}")));
        }
        match self.peek() {
            Some('"') => Ok(Value::String(self.text_value()?)),
            Some('<') => Ok(Value::String(self.heredoc()?)),
            Some('{') => self.block(path, depth),
            Some('[') => self.list(path, depth),
            _ => self.word(),
        }
    }

    fn list(&mut self, path: &str, depth: usize) -> Result<Value, SyntaxError> {
        self.at += 1;
        let mut items = Vec::new();
        loop {
            self.skip_space()?;
            if self.eat(']') {
                return Ok(Value::Array(items));
            }
            let path = self.path(format_args!("{path}[{}]", items.len()));
            items.push(self.value(&path, depth + 1)?);
            self.skip_space()?;
            if !self.eat(',') && self.peek() != Some(']') {
                return Err(self.unexpected("\",\" or \"]\""));
            }
        }
    }

    fn word(&mut self) -> Result<Value, SyntaxError> {
        let rest = &self.text[self.at..];
        let end = rest
            .find(|c: char| !(c.is_ascii_alphanumeric() || "_-+.".contains(c)))
            .unwrap_or(rest.len());
        let word = &rest[..end];
        // A long word can be a token, and errors are logged.
        let shown = if word.len() > 12 {
            format!("{}...", &word[..4]).into()
        } else {
            std::borrow::Cow::from(word)
        };
        let value = match word {
            "" => return Err(self.unexpected("value")),
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "null" => Value::Null,
            _ => number(word)
                .ok_or_else(|| self.error(format!("{shown:?} is no value; text needs quotes")))?,
        };
        self.at += end;
        Ok(value)
    }

    fn text_value(&mut self) -> Result<String, SyntaxError> {
        let start = self.at;
        self.at += 1;
        let mut text = String::new();
        // Quotes inside `${...}` do not end the text.
        let mut braces = 0_usize;
        loop {
            let Some(next) = self.bump().filter(|c| *c != '\n' || braces > 0) else {
                self.at = start;
                return Err(self.error("literal not terminated, '\"' expected"));
            };
            match next {
                '"' if braces == 0 => return Ok(text),
                '$' if !self.is_json && self.peek() == Some('{') => {
                    self.at += 1;
                    braces += 1;
                    text.push_str("${");
                    continue;
                }
                '{' if braces > 0 => braces += 1,
                '}' if braces > 0 => braces -= 1,
                '\\' if braces == 0 => {
                    match self.escaped_bytes() {
                        bytes if bytes.is_empty() => text.push(self.escape()?),
                        bytes => text.push_str(&bytes),
                    }
                    continue;
                }
                _ => {}
            }
            text.push(next);
        }
    }

    /// Parses the escapes `\xc3` and `\303` from the last backslash on. They are bytes, which
    /// together form UTF-8.
    fn escaped_bytes(&mut self) -> String {
        let byte = |escape: &str| match escape.strip_prefix('\\')? {
            digits if digits.contains('+') => None,
            digits if let Some(hex) = digits.strip_prefix('x') => u8::from_str_radix(hex, 16).ok(),
            digits => u8::from_str_radix(digits, 8).ok(),
        };
        let start = self.at - 1;
        let bytes: Vec<u8> =
            (start..).step_by(4).map_while(|at| self.text.get(at..at + 4).and_then(byte)).collect();
        self.at = self.at.max(start + 4 * bytes.len());
        // Stored ACL rules may contain bytes that are not UTF-8. Each of those is the character
        // with its number.
        String::from_utf8(bytes)
            .unwrap_or_else(|error| error.as_bytes().iter().copied().map(char::from).collect())
    }

    fn escape(&mut self) -> Result<char, SyntaxError> {
        let Some(next) = self.bump() else { return Err(self.unexpected("escape")) };
        Ok(match next {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'a' => '\u{7}',
            'v' => '\u{b}',
            '"' | '\\' | '/' => next,
            'u' => self.code_point(4)?,
            'U' => self.code_point(8)?,
            _ => return Err(self.error(format!("unknown escape \\{next}"))),
        })
    }

    fn code_point(&mut self, digits: usize) -> Result<char, SyntaxError> {
        let number = self.hex(digits)?;
        if (0xd800..0xdc00).contains(&number) && self.text[self.at..].starts_with("\\u") {
            self.at += 2;
            let low = self.hex(4)?;
            let joined = 0x1_0000 + ((number - 0xd800) << 10) + (low.wrapping_sub(0xdc00) & 0x3ff);
            return Ok(char::from_u32(joined).unwrap_or(char::REPLACEMENT_CHARACTER));
        }
        Ok(char::from_u32(number).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn hex(&mut self, digits: usize) -> Result<u32, SyntaxError> {
        let number = self
            .text
            .get(self.at..self.at + digits)
            .and_then(|text| u32::from_str_radix(text, 16).ok());
        let Some(number) = number else {
            return Err(self.error(format!("expected {digits} hexadecimal digits")));
        };
        self.at += digits;
        Ok(number)
    }

    /// Parses a heredoc: `<<EOF` up to a line that contains only `EOF`. `<<-EOF` removes the common
    /// indentation.
    fn heredoc(&mut self) -> Result<String, SyntaxError> {
        let start = self.at;
        let rest = &self.text[self.at..];
        let Some((head, _)) = rest.strip_prefix("<<").and_then(|rest| rest.split_once('\n')) else {
            return Err(self.error("value expected"));
        };
        let (indented, marker) = head.strip_prefix('-').map_or((false, head), |head| (true, head));
        let marker = marker.trim();
        self.at += 2 + head.len() + 1;
        let mut lines = Vec::new();
        loop {
            let rest = &self.text[self.at..];
            if rest.is_empty() || marker.is_empty() {
                self.at = start;
                return Err(self.error("heredoc not terminated"));
            }
            let line = rest.split('\n').next().unwrap_or(rest);
            self.at += line.len();
            if line.trim() == marker {
                break;
            }
            self.eat('\n');
            lines.push(line);
        }
        let indent = lines
            .iter()
            .map(|line| line.len() - line.trim_start_matches([' ', '\t']).len())
            .min()
            .unwrap_or(0);
        let cut = if indented { indent } else { 0 };
        Ok(lines.iter().flat_map(|line| [&line[cut..], "\n"]).collect())
    }
}

/// Adds a value. Lists and blocks with the same key are joined. Returns whether it has replaced a
/// different value.
fn insert(object: &mut Map<String, Value>, key: &str, value: Value) -> bool {
    let Some(old) = object.get_mut(key) else {
        object.insert(key.to_owned(), value);
        return false;
    };
    match (old, value) {
        (Value::Array(items), Value::Array(more)) => items.extend(more),
        (Value::Array(items), more @ Value::Object(_)) => items.push(more),
        (old @ Value::Object(_), more @ Value::Object(_)) => {
            *old = Value::Array(vec![old.take(), more]);
        }
        (old, last) => return std::mem::replace(old, last) != *old,
    }
    false
}

fn number(word: &str) -> Option<Value> {
    if let Some(Ok(number)) = word.strip_prefix('0').map(|digits| u32::from_str_radix(digits, 8)) {
        return Some(Value::from(number));
    }
    if let Ok(number) = word.parse::<i64>() {
        return Some(Value::from(number));
    }
    if let Some(digits) = word.strip_prefix("0x").or_else(|| word.strip_prefix("0X")) {
        return i64::from_str_radix(digits, 16).ok().map(Value::from);
    }
    if !word.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    let number = word.parse::<f64>().ok()?;
    serde_json::Number::from_f64(number).map(Value::Number)
}

#[cfg(test)]
mod tests {
    use super::{Dialect, parse, parse_as};
    use serde_json::{Value, json};

    fn root(text: &str) -> Value {
        Value::Object(parse(text).unwrap().root)
    }

    #[test]
    fn reads_what_real_files_hold() {
        let text = r#"
            # a comment
            data_dir = "/opt/consul" // another
            ports { http = 1 dns = -1 } /* and
            a third */ "quoted-key" = [1, 2.5, true,]
            bind_addr = "{{ GetInterfaceIP \"eth0\" }}"
            text = "${env("X")}/a"
            service "web" { port = 0x50 }
            checks = [ { id = "a" }, { id = "b" } ]
            here = <<-EOF
              one
               two
              EOF
        "#;
        assert_eq!(
            root(text),
            json!({
                "data_dir": "/opt/consul", "ports": {"http": 1, "dns": -1}, "quoted-key": [1, 2.5, true],
                "bind_addr": "{{ GetInterfaceIP \"eth0\" }}", "text": "${env(\"X\")}/a",
                "service": {"web": {"port": 80}}, "checks": [{"id": "a"}, {"id": "b"}], "here": "one\n two\n",
            })
        );
    }

    #[test]
    fn reads_the_rare_forms_of_hcl_1() {
        assert_eq!(
            root("key web { a = 0640 b = 0 c = 0.5 }"),
            json!({"key": {"web": {"a": 416, "b": 0, "c": 0.5}}})
        );
        assert_eq!(root(r#"a = "\101\xc3\xa9\303\251\n""#), json!({"a": "Aéé\n"}));
        assert_eq!(root(r#"{"a": "${x", "b": "${\"y\"}"}"#), json!({"a": "${x", "b": "${\"y\"}"}));
    }

    #[test]
    fn collects_repeated_blocks() {
        assert_eq!(
            root("s { a = 1 } s { a = 2 } x = 2 x = 2"),
            json!({"s": [{"a": 1}, {"a": 2}], "x": 2})
        );
    }

    #[test]
    fn only_stored_text_may_lose_a_value() {
        for (text, message, stored) in [
            (
                "a = 0\nx = 1\na = 0\nx = 2",
                "At 4:1: \"x\" is set more than once, in lines 2 and 4",
                json!({"a": 0, "x": 2}),
            ),
            ("x {}\n x = []", "At 2:2: \"x\" is set more than once", json!({"x": []})),
            ("a = 1 # note\rx = 2\r", "At 1:7: the text has CR line ends", json!({"a": 1})),
            ("// note\rx = 2\r\n", "At 1:1: the text has CR line ends", json!({})),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(message), "{error}");
            assert_eq!(Value::Object(parse_as(text, Dialect::Stored).unwrap().root), stored);
        }
        assert_eq!(root("# note\r\r\na = 1\rb = 2 # last\r"), json!({"a": 1, "b": 2}));
    }

    #[test]
    fn json_joins_nothing() {
        assert!(parse_as(r#"{"a": [1], "a": [1]}"#, Dialect::Json).is_ok());
        for text in [r#"{"a": [1], "a": [2]}"#, r#"{"b": [{"a": {"x": 1}, "a": {"y": 1}}]}"#] {
            assert!(parse(text).is_ok() && parse_as(text, Dialect::Json).is_err(), "{text}");
        }
    }

    #[test]
    fn tells_the_lines_of_keys() {
        let text = "a = 1\nb {\n c = 2\n}\nd = [\n {\n e = 1 }]";
        assert!(parse(text).unwrap().lines.is_empty());
        let document = super::parse_with_lines(text, Dialect::Hcl).unwrap();
        assert_eq!(document.lines["b.c"], [3]);
        assert_eq!(document.lines["d[0].e"], [7]);
    }

    #[test]
    fn says_where_it_stopped() {
        for (text, message) in [
            ("a = ", "At 1:5: value expected, found the end of the file"),
            ("a = 1\nb = = 3", "At 2:5: value expected, found '='"),
            ("a = \"x", "At 1:5: literal not terminated, '\"' expected"),
            ("a {\n b = 1\n", "At 3:1: \"}\" expected, found the end of the file"),
            ("a: b", "At 1:4: \"b\" is no value; text needs quotes"),
            ("a = 5ec2e700-0000-4000", "At 1:5: \"5ec2...\" is no value; text needs quotes"),
            ("a = [1 2]", "At 1:8: \",\" or \"]\" expected, found '2'"),
            ("/* x", "At 1:1: comment not closed, \"*/\" expected"),
            ("a = 1 }", "At 1:7: key expected, found '}'"),
            ("a = <<EOF\nx", "At 1:5: heredoc not terminated"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), message, "{text}");
        }
        assert!(parse(&"a {".repeat(100)).unwrap_err().to_string().contains("nested deeper"));
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "[a{}\\[\\]\"=,<\\\\x\\n$# 1é-]{0,40}") {
            let _outcome = parse(&text);
        }
    }
}
