//! URLs and commands in texts that others can read.

/// Parts of a URL. The user, the password and the query can each be a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrlParts<'a> {
    /// Text before `://`.
    pub scheme: &'a str,
    /// User and password; empty if the URL has none.
    pub user_info: &'a str,
    /// Host, port and path.
    pub location: &'a str,
    /// Query and fragment, with the leading `?` or `#`.
    pub query: &'a str,
}

impl<'a> UrlParts<'a> {
    /// Splits a text that contains `://`. An invalid URL is split too, because errors show it.
    #[must_use]
    pub fn of(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        // Parsers of URLs skip further slashes before the host.
        let start = rest.len() - rest.trim_start_matches('/').len();
        let authority =
            &rest[..rest[start..].find(['/', '?', '#']).map_or(rest.len(), |it| start + it)];
        // A password with an unescaped `/`, `?` or `#` ends the authority early and looks like an
        // invalid port.
        let port = authority.rsplit(['@', ']']).next().and_then(|host| host.split_once(':'));
        let is_cut = port.is_some_and(|(_, port)| port.parse::<u16>().is_err());
        let at = if is_cut { rest } else { authority }.rfind('@');
        let (user_info, rest) = at.map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let (location, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        Some(Self { scheme, user_info, location, query })
    }
}

/// Replaces the user, the password and the query of a URL. Other texts stay as they are.
#[must_use]
pub fn without_password(text: &str, replacement: &str) -> String {
    let Some(UrlParts { scheme, user_info, location, query }) = UrlParts::of(text) else {
        return text.to_owned();
    };
    let user = if user_info.is_empty() { String::new() } else { format!("{replacement}@") };
    let query = query.get(..1).map(|mark| format!("{mark}{replacement}")).unwrap_or_default();
    format!("{scheme}://{user}{location}{query}")
}

/// Like [`without_password`], for a text that is meant as a URL but may lack its scheme.
#[must_use]
pub fn shown_url(url: &str, replacement: &str) -> String {
    let has_scheme = url.split_once("://").is_some_and(|(start, _)| !start.contains(['?', '@']));
    if has_scheme {
        return without_password(url, replacement);
    }
    without_password(&format!("://{url}"), replacement).split_off("://".len())
}

/// Returns the program of a command line, without the arguments and the variables before it:
/// `mysql` for `PASSWORD=x mysql -h db`. A line that quotes a variable has no such word.
#[must_use]
pub fn program_of(line: &str) -> &str {
    let mut words = line.split_whitespace().take_while(|it| !it.contains(['"', '\'', '\\']));
    words.find(|it| !it.contains('=')).unwrap_or_default()
}

/// Returns whether a parameter, header, flag or variable with this name holds a secret.
#[must_use]
pub fn names_secret(name: &str) -> bool {
    const WORDS: [&str; 10] =
        ["key", "token", "secret", "pass", "pwd", "auth", "cookie", "credential", "jwt", "sig"];
    let name = name.to_ascii_lowercase();
    WORDS.iter().any(|word| name.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_and_queries_are_replaced() {
        for password in ["secret", "se/cret", "se#cret", "se?cret", "se@cret"] {
            assert_eq!(
                without_password(&format!("https://u:{password}@host:1/a"), "*"),
                "https://*@host:1/a"
            );
        }
        assert_eq!(without_password("https://token@host?key=a@b", "*"), "https://*@host?*");
        for text in ["https://host:1/a@b", "https://[::1]/a@b", "a:b", "up?"] {
            assert_eq!(without_password(text, "*"), text);
        }
        assert_eq!(without_password("http:///u:p@host/a", "*"), "http://*@host/a");
        assert_eq!(shown_url("u:p@host/a?key=x&next=http://b", "*"), "*@host/a?*");
    }

    #[test]
    fn a_command_line_is_reduced_to_its_program() {
        for (line, program) in [("/bin/a -pX", "/bin/a"), ("P=x a b", "a"), ("P='x y z' a", "")] {
            assert_eq!(program_of(line), program);
        }
    }
}
