//! Flags in the style of Go: `-name value`, `-name=value`, one dash or two.
//!
//! The parser is pure: it takes a table of flags and the arguments, and returns the values or an
//! error message.

use std::fmt;

use anyhow::{Context as _, Result, anyhow, bail};

/// Type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// Nothing, or `=true` and `=false`.
    Bool,
    /// Text; the word names it in the help.
    Text(&'static str),
    /// A whole number.
    Int,
    /// A whole number of at least zero.
    Uint,
}

/// One flag of a command. It is a constant that both the table of the command and the lookup in
/// [`Parsed`] use, so that a misspelled name does not compile.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// Name without the dash.
    pub name: &'static str,
    /// Type of its value.
    pub takes: ValueKind,
    /// Description.
    pub help: &'static str,
}

impl Flag {
    /// Creates a flag.
    #[must_use]
    pub const fn new(name: &'static str, takes: ValueKind, help: &'static str) -> Self {
        Self { name, takes, help }
    }
}

impl fmt::Display for Flag {
    /// Writes the name without the dash.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

/// Parsed command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parsed {
    /// Flags with their values, in order. A flag can be repeated.
    pub flags: Vec<(&'static str, String)>,
    /// Arguments after the flags.
    pub args: Vec<String>,
}

impl Parsed {
    /// Returns the last value of a flag.
    #[must_use]
    pub fn value(&self, flag: Flag) -> Option<&str> {
        self.flags
            .iter()
            .rev()
            .find(|(name, _)| *name == flag.name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns all values of a flag.
    pub fn values(&self, flag: Flag) -> impl Iterator<Item = &str> {
        self.flags
            .iter()
            .filter(move |(name, _)| *name == flag.name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns whether a flag without a value was given (and not as `=false`).
    #[must_use]
    pub fn is_set(&self, flag: Flag) -> bool {
        self.value(flag).and_then(config::parse_bool).unwrap_or_default()
    }

    /// Returns the last value of a whole-number flag; `None` where it was not given.
    #[must_use]
    pub fn uint(&self, flag: Flag) -> Option<u64> {
        self.value(flag).and_then(parse_uint)
    }

    /// Returns the last value of a text flag that is not empty.
    #[must_use]
    pub fn text(&self, flag: Flag) -> Option<&str> {
        self.value(flag).filter(|value| !value.is_empty())
    }
}

/// `-h` or `-help` in the place of a flag.
#[derive(Debug, thiserror::Error)]
#[error("flag: help requested")]
pub(crate) struct HelpRequested;

pub(crate) fn is_help(word: &str) -> bool {
    matches!(word, "-h" | "-help" | "--help")
}

/// Reads the flags before the first argument. All other words are arguments.
pub fn parse(table: &[Flag], words: &[String]) -> Result<Parsed> {
    let mut parsed = Parsed::default();
    let rest = take_flags(table, words, &mut parsed)?;
    parsed.args.extend_from_slice(&rest[usize::from(ends_flags(rest))..]);
    Ok(parsed)
}

/// Returns whether the words begin with `--`, after which all are arguments.
pub(crate) fn ends_flags(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == "--")
}

/// Adds the flags at the start of `words` to `parsed`, and returns the remaining words.
pub(crate) fn take_flags<'w>(
    table: &[Flag],
    words: &'w [String],
    parsed: &mut Parsed,
) -> Result<&'w [String]> {
    let is_flag = |word: &&String| word.starts_with('-') && !matches!(word.as_str(), "-" | "--");
    let mut rest = words.iter();
    while let Some(word) = rest.as_slice().first().filter(is_flag) {
        rest.next();
        if is_help(word) {
            return Err(HelpRequested.into());
        }
        let bare = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).unwrap_or(word);
        if bare.is_empty() || bare.starts_with(['-', '=']) {
            // After a name the value may be a secret.
            let rendered = if bare.starts_with('-') {
                word.split('=').next().unwrap_or_default()
            } else {
                word
            };
            bail!("bad flag syntax: {rendered}");
        }
        let (name, given) = match bare.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (bare, None),
        };
        let Some(flag) = table.iter().find(|flag| flag.name == name) else {
            bail!("flag provided but not defined: -{name}{}", suggestion(table, name));
        };
        let value = match (flag.takes, given) {
            (_, Some(value)) => value,
            (ValueKind::Bool, None) => "true".to_owned(),
            (_, None) => {
                rest.next().cloned().with_context(|| format!("flag needs an argument: -{name}"))?
            }
        };
        check(flag, &value)?;
        parsed.flags.push((flag.name, value));
    }
    Ok(rest.as_slice())
}

fn suggestion(table: &[Flag], name: &str) -> String {
    let names = || table.iter().map(|flag| flag.name);
    let meant: Vec<&str> = match config::closest(name, names()) {
        _ if ["json", "o", "output"].contains(&name) && names().any(|it| it == "format") => {
            vec!["format=json"]
        }
        Some(closest) => vec![closest],
        None if name == "dc" => names().filter(|it| *it == "datacenter").collect(),
        // A part of a longer name, as `-interval` is of `-check-interval`.
        None => names().filter(|it| it.split('-').any(|part| part == name)).collect(),
    };
    if meant.is_empty() {
        String::new()
    } else {
        format!(" (did you mean -{}?)", meant.join(", -"))
    }
}

fn check(flag: &Flag, value: &str) -> Result<()> {
    let name = flag.name;
    match flag.takes {
        ValueKind::Bool if config::parse_bool(value).is_none() => {
            Err(anyhow!("invalid boolean value {value:?} for -{name}: use true or false"))
        }
        ValueKind::Int if value.parse::<i64>().is_err() => {
            Err(anyhow!("invalid value {value:?} for flag -{name}: parse error"))
        }
        ValueKind::Uint if parse_uint(value).is_none() => {
            Err(anyhow!("invalid value {value:?} for flag -{name}: parse error"))
        }
        _ => Ok(()),
    }
}

fn parse_uint(text: &str) -> Option<u64> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOOL: Flag = Flag::new("bool", ValueKind::Bool, "b");
    const TEXT: Flag = Flag::new("text", ValueKind::Text("value"), "t");
    const COUNT: Flag = Flag::new("count", ValueKind::Uint, "c");
    const PORT: Flag = Flag::new("port", ValueKind::Int, "p");
    const TABLE: &[Flag] = &[BOOL, TEXT, COUNT, PORT];

    #[test]
    fn flags_of_other_programs_lead_to_ours() {
        let table = ["format", "datacenter", "check-http", "check-interval"]
            .map(|name| Flag::new(name, ValueKind::Text("value"), ""));
        for (name, meant) in [
            ("json", "-format=json"),
            ("dc", "-datacenter"),
            ("interval", "-check-interval"),
            ("check", "-check-http, -check-interval"),
        ] {
            assert_eq!(suggestion(&table, name), format!(" (did you mean {meant}?)"));
        }
        assert_eq!(suggestion(TABLE, "json"), "");
    }

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn reads_what_go_reads() {
        let parsed =
            parse(TABLE, &words("-bool --text=a -text b -count 3 -port=-1 x -bool")).unwrap();
        assert!(parsed.is_set(BOOL));
        assert_eq!(parsed.values(TEXT).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((parsed.uint(COUNT), parsed.value(PORT)), (Some(3), Some("-1")));
        assert_eq!(parsed.args, ["x", "-bool"]);
        assert!(!parse(TABLE, &words("-bool=false")).unwrap().is_set(BOOL));
        assert_eq!(parse(TABLE, &words("-bool -- -text")).unwrap().args, ["-text"]);
        assert_eq!(parse(TABLE, &words("-bool - -text")).unwrap().args, ["-", "-text"]);
    }

    #[test]
    fn refuses_in_gos_words() {
        for (line, message) in [
            ("-bogus", "flag provided but not defined: -bogus"),
            ("-txt=1", "flag provided but not defined: -txt (did you mean -text?)"),
            ("-text", "flag needs an argument: -text"),
            ("-=x", "bad flag syntax: -=x"),
            ("---x", "bad flag syntax: ---x"),
            ("-count=x", "invalid value \"x\" for flag -count: parse error"),
            ("-count=-1", "invalid value \"-1\" for flag -count: parse error"),
            ("-bool=maybe", "invalid boolean value \"maybe\" for -bool: use true or false"),
        ] {
            assert_eq!(parse(TABLE, &words(line)).unwrap_err().to_string(), message);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_words_are_read_or_refused(line in proptest::collection::vec("[-=a-z0 ]{0,6}", 0..6)) {
            let _outcome = parse(TABLE, &line);
        }

        #[test]
        fn values_come_through_whole(value in "\\PC{0,20}", text in "\\PC{0,20}") {
            let line = vec![format!("--text={value}"), "-text".to_owned(), text.clone(), "end".to_owned()];
            let parsed = parse(TABLE, &line).unwrap();
            proptest::prop_assert_eq!(parsed.values(TEXT).collect::<Vec<_>>(), [&value, &text]);
            proptest::prop_assert_eq!(parsed.args, ["end"]);
        }
    }
}
