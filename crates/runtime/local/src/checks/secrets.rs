//! Removal of a definition's secrets from an output. An application can repeat a request in its
//! response, as in `Cannot GET /ping?key=...`, and a script can print its arguments.

use std::cmp::Reverse;

use model::{UrlParts, names_secret};
use percent_encoding::percent_decode_str;

use crate::HttpProbe;

/// Replacement for a secret.
pub(crate) const HIDDEN: &str = "***";
/// Size from which a value counts as a secret if its name says so. Hiding a value such as `1` or
/// `yes` would make the output unreadable.
const NAMED_BYTES_MIN: usize = 4;
/// Size from which any value of a parameter or header counts as a secret.
const UNNAMED_BYTES_MIN: usize = 12;
/// Maximum number of secrets that are searched for, which bounds the time for one output.
const SECRETS_MAX: usize = 64;
/// Headers with long values that are no secrets.
const PLAIN_HEADERS: [&str; 4] = ["host", "accept", "content-type", "user-agent"];

/// Starts of the names of programs, each with its short flag for a password. Other programs use
/// the same flags for ports and more.
const PASSWORD_FLAGS: [(&str, &str); 8] = [
    ("mysql", "-p"),
    ("check_mysql", "-p"),
    ("mariadb", "-p"),
    ("mongo", "-p"),
    ("sshpass", "-p"),
    ("redis-cli", "-a"),
    ("valkey-cli", "-a"),
    ("ldap", "-w"),
];

/// Values of a definition that no output may contain.
#[derive(Debug, Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    /// Returns the secrets in the URL, the headers and the body of a request.
    pub(crate) fn of_request(probe: &HttpProbe) -> Self {
        let mut secrets = Self::default();
        secrets.add_url(&probe.url);
        for (name, values) in &probe.header {
            if !PLAIN_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(name)) {
                // The last word is the credential in `Bearer TOKEN`.
                let words = values.iter().filter_map(|it| it.split_whitespace().next_back());
                words.for_each(|word| secrets.add(word, names_secret(name)));
            }
        }
        secrets.add(&probe.body, false);
        // In JSON and in a form, a value follows its name.
        let words = probe.body.split(['"', '=', '&', ':', ',', '{', '}']).map(str::trim);
        let words = words.filter(|it| !it.is_empty());
        for (name, value) in words.clone().zip(words.skip(1)) {
            if names_secret(name) {
                secrets.add(value, true);
            }
        }
        secrets
    }

    /// Returns the secrets in the arguments of a program: the parts of URLs, and the values of
    /// flags and variables such as `--password` or `TOKEN=`.
    pub(crate) fn of_arguments(args: &[String]) -> Self {
        let mut secrets = Self::default();
        let mut is_announced = false;
        let (mut previous, mut short_flag) = ("", None);
        for word in args.iter().flat_map(|it| it.split_whitespace()) {
            let word = word.trim_matches(['"', '\'', ';']);
            secrets.add_url(word);
            let program = word.rsplit('/').next().unwrap_or_default();
            let known = PASSWORD_FLAGS.iter().find(|(name, _)| program.starts_with(name));
            short_flag = known.map(|(_, flag)| *flag).or(short_flag);
            let password = match previous {
                "-u" | "--user" => word.split_once(':').map(|(_, password)| password),
                _ if short_flag == Some(previous) => Some(word),
                _ => short_flag.and_then(|flag| word.strip_prefix(flag)),
            };
            secrets.add(password.unwrap_or_default().trim_matches(['"', '\'']), true);
            previous = word;
            match word.split_once('=') {
                _ if is_announced && !word.starts_with('-') => secrets.add(word, true),
                Some((name, value)) if names_secret(name) => {
                    secrets.add(value.trim_matches(['"', '\'']), true);
                }
                _ => {}
            }
            let is_name = word.starts_with('-') && !word.contains('=') || word.ends_with(':');
            is_announced = is_name && names_secret(word) || word == "Bearer";
        }
        secrets
    }

    fn add_url(&mut self, url: &str) {
        let Some(UrlParts { user_info, query, .. }) = UrlParts::of(url) else { return };
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        self.add(user, password.is_empty());
        self.add(password, true);
        if !user_info.is_empty() {
            let header = client::proxy::basic_authorization(user_info);
            self.add(header.to_str().unwrap_or_default().trim_start_matches("Basic "), true);
        }
        for parameter in query.split(['?', '&', '#']) {
            let (name, value) = parameter.split_once('=').unwrap_or(("", parameter));
            self.add(value, names_secret(name));
        }
    }

    fn add(&mut self, value: &str, is_named: bool) {
        let bytes_min = if is_named { NAMED_BYTES_MIN } else { UNNAMED_BYTES_MIN };
        if value.len() >= bytes_min && self.0.len() < SECRETS_MAX {
            self.0.extend([value.to_owned(), percent_decode_str(value).decode_utf8_lossy().into()]);
            self.0.dedup();
        }
    }

    /// Returns an output without the secrets.
    pub(crate) fn remove_from(mut self, output: String) -> String {
        // One secret can be a part of another.
        self.0.sort_by_key(|secret| Reverse(secret.len()));
        self.0.iter().fold(output, |text, secret| text.replace(secret, HIDDEN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_request_loses_its_secrets_and_stays_readable() {
        let probe = HttpProbe {
            url: "http://app:s%2Fecret@db/ping?full=true&api_key=k123&x=0123456789ab".to_owned(),
            header: [("Authorization".to_owned(), vec!["Bearer t456".to_owned()])].into(),
            ..HttpProbe::default()
        };
        let output = "app: s/ecret k123 0123456789ab Bearer t456 up=true".to_owned();
        let shown = Secrets::of_request(&probe).remove_from(output);
        assert_eq!(shown, "app: *** *** *** Bearer *** up=true");
    }

    #[test]
    fn short_flags_and_fields_of_a_body_are_secrets() {
        let line = "psql -p 5432; curl -u me:c123; /bin/mysqladmin -pm456; redis-cli -a r789";
        assert_eq!(
            Secrets::of_arguments(&[line.to_owned()]).remove_from(line.to_owned()),
            "psql -p 5432; curl -u me:***; /bin/mysqladmin -p***; redis-cli -a ***"
        );
        for body in [r#"{"user": "demo", "password": "p123"}"#, "user=demo&password=p123"] {
            let probe = HttpProbe { body: body.to_owned(), ..HttpProbe::default() };
            assert_eq!(Secrets::of_request(&probe).remove_from("demo p123".to_owned()), "demo ***");
        }
    }

    #[test]
    fn printed_arguments_lose_their_secrets_and_stay_readable() {
        let line = "check /var --password p123 TOKEN='t456' --passive --host=db01 pg://u:u789@db";
        let secrets = Secrets::of_arguments(&["sh".to_owned(), "-c".to_owned(), line.to_owned()]);
        assert_eq!(
            secrets.remove_from(line.to_owned()),
            "check /var --password *** TOKEN='***' --passive --host=db01 pg://u:***@db"
        );
    }
}
