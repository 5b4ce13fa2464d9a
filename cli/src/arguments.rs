//! The command line of a command: which words are flags, and the checks that apply to all commands.
//!
//! A command never receives a word that it would drop. Its help is the declaration: a command takes
//! arguments if its usage line names some, and a flag takes several values if its description says
//! [`REPEATABLE`].

use std::collections::HashMap;

use anyhow::{Result, bail};

use crate::command::Command;
use crate::flags::{Flag, Parsed, ValueKind, ends_flags, is_help, take_flags};
use crate::input::too_many;
use crate::output;

/// Sentence in the description of each flag that takes several values.
const REPEATABLE: &str = "May be repeated.";

/// Commands that run a program, with the number of their arguments up to the program's name. Later
/// words belong to the program, such as `-h` in `consul exec df -h`.
const RUN_A_PROGRAM: [(&str, usize); 4] =
    [("connect envoy", 1), ("exec", 1), ("lock", 2), ("watch", 1)];

/// Command whose second argument is a value, which may begin with a dash, such as `-5`.
const STORES_A_VALUE: &str = "kv put";

/// Flags whose values are `KEY=VALUE` pairs of one map.
const MAPS: [&str; 4] = ["bind-address", "bind-vars", "meta", "tagged-address"];

/// Reads the words after the name of a command. Flags can stand before, between and after the
/// arguments, until `--`.
pub(crate) fn parse(command: &Command, words: &[String]) -> Result<Parsed> {
    let table = command.all_flags();
    let program_at = RUN_A_PROGRAM.iter().find(|(name, _)| *name == command.name);
    let mut parsed = Parsed::default();
    let mut rest = words;
    while program_at.is_none_or(|(_, count)| parsed.args.len() < *count) {
        // As the last word, `--` is the value itself.
        let is_value = !(ends_flags(rest) && rest.len() > 1);
        if command.name == STORES_A_VALUE && parsed.args.len() == 1 && is_value {
            refuse_flag_as_value(&table, rest.first().map_or("", String::as_str))?;
        } else {
            rest = take_flags(&table, rest, &mut parsed)?;
            if ends_flags(rest) {
                rest = &rest[1..];
                break;
            }
        }
        let Some((argument, later)) = rest.split_first() else { break };
        parsed.args.push(argument.clone());
        rest = later;
    }
    parsed.args.extend_from_slice(rest);
    Ok(parsed)
}

/// Refuses a word that can be both a flag and a value, as in `consul kv put key -cas`.
fn refuse_flag_as_value(table: &[Flag], word: &str) -> Result<()> {
    let name = word.split('=').next().unwrap_or_default();
    let bare = name.strip_prefix("--").or_else(|| name.strip_prefix('-'));
    if is_help(word) || table.iter().any(|flag| Some(flag.name) == bare) {
        bail!("{name} stands in the place of DATA: put flags before KEY, or -- to store this text");
    }
    Ok(())
}

/// Checks what all commands have in common, before they have any effect.
pub(crate) fn check(command: &Command, parsed: &Parsed) -> Result<()> {
    if matches!(command.usage, "" | "[options]") && !parsed.args.is_empty() {
        bail!(too_many("0", parsed.args.len()));
    }
    let table = command.all_flags();
    for flag in &table {
        let Some(repetition) = repetition(&table, *flag, parsed) else { continue };
        if !can_override(command, *flag) {
            bail!("{repetition}; keep only one");
        }
        eprintln!("Warning: {repetition}; the last one applies");
    }
    output::format(parsed).map(drop)
}

/// Returns whether a later value may replace an earlier one. Wrappers set defaults for the connection
/// and the log that their callers override, as in `consul kv get -token=$READER "$@"`.
fn can_override(command: &Command, flag: Flag) -> bool {
    flag.name == "log-level" || command.flags.iter().all(|own| own.name != flag.name)
}

/// Describes a value that a later one would replace, without the values, which may be secrets.
fn repetition(table: &[Flag], flag: Flag, parsed: &Parsed) -> Option<String> {
    let mut earlier = HashMap::new();
    for text in parsed.values(flag) {
        let (key, value) = match flag.takes {
            ValueKind::Bool if config::parse_bool(text) == Some(true) => (None, "true"),
            ValueKind::Bool => (None, "false"),
            _ if !is_repeatable(table, flag) => (None, text),
            _ if MAPS.contains(&flag.name) => (text.split('=').next(), text),
            _ => return None,
        };
        if earlier.insert(key, value).is_some_and(|other| other != value) {
            let of_key = key.map(|key| format!(" for {key:?}")).unwrap_or_default();
            return Some(format!("-{flag} is set more than once{of_key}, with different values"));
        }
    }
    None
}

/// Returns whether a flag takes several values. `-append-NAME` works like `-NAME`.
fn is_repeatable(table: &[Flag], flag: Flag) -> bool {
    let name = flag.name.trim_start_matches("append-");
    table.iter().any(|other| other.name == name && other.help.contains(REPEATABLE))
}

/// Returns the exit code for a command line that is refused.
pub(crate) fn refusal_code(command: &Command) -> u8 {
    // The code 1 of this command means "denied".
    if command.name == "intention check" { 2 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::COMMANDS;

    fn read(name: &str, line: &str) -> Result<Parsed> {
        let command = COMMANDS.iter().find(|command| command.name == name).unwrap();
        let parsed = parse(command, &Vec::from_iter(line.split(' ').map(str::to_owned)))?;
        check(command, &parsed).map(|()| parsed)
    }

    #[test]
    fn flags_stand_anywhere_except_in_programs_and_values() {
        for (name, line, flags, arguments) in [
            ("kv delete", "app/ -recurse", "recurse", "app/"),
            ("kv copy", "a -token=t b -stale", "token stale", "a b"),
            ("kv copy", "a -- -stale", "", "a -stale"),
            ("kv put", "k -5 -flags=1", "flags", "k -5"),
            ("kv put", "k --", "", "k --"),
            ("kv put", "k -- -base64", "", "k -base64"),
            ("kv put", "-- k -cas", "", "k -cas"),
            ("exec", "-verbose df -h -verbose", "verbose", "df -h -verbose"),
            ("lock", "p -n=2 ls -n -- x", "n", "p ls -n -- x"),
            ("connect envoy", "-- -l debug", "", "-l debug"),
            ("acl policy create", "-description -h", "description", ""),
            ("members", "-wan -wan=1 -token=t -token=other", "wan wan token token", ""),
            ("services register", "-meta=a=1 -meta=b=2 -tag=a -tag=b", "meta meta tag tag", ""),
            (
                "acl token update",
                "-append-role-id=a -append-role-id=b",
                "append-role-id append-role-id",
                "",
            ),
        ] {
            let parsed = read(name, line).unwrap();
            let names = Vec::from_iter(parsed.flags.iter().map(|(name, _)| *name)).join(" ");
            assert_eq!((&*names, &*parsed.args.join(" ")), (flags, arguments), "{name} {line}");
        }
    }

    #[test]
    fn words_that_would_be_dropped_are_refused() {
        for (name, line, message) in [
            ("kv put", "k -cas", "-cas stands in the place of DATA"),
            ("kv put", "k --token=secret", "--token stands in the place of DATA"),
            ("kv put", "k -h", "-h stands in the place of DATA"),
            ("intention create", "web -dney", "not defined: -dney"),
            ("kv put", "-acquire -session=secret -session=b k", "-session is set more than once"),
            ("members", "-wan -wan=false", "-wan is set more than once"),
            ("services register", "-meta=a=1 -meta=a=2", "more than once for \"a\""),
        ] {
            let error = read(name, line).unwrap_err().to_string();
            assert!(error.contains(message) && !error.contains("secret"), "{line}: {error}");
        }
    }

    #[test]
    fn the_named_commands_exist() {
        for name in RUN_A_PROGRAM.map(|(name, _)| name).into_iter().chain([STORES_A_VALUE]) {
            assert!(COMMANDS.iter().any(|command| command.name == name), "{name}");
        }
    }
}
