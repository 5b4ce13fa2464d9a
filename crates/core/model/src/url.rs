//! URLs in texts that others can read.

/// Replaces the password in a URL, or its user if it has none, because that is often a token. Other
/// texts stay as they are.
#[must_use]
pub fn without_password(text: &str, replacement: &str) -> String {
    let hidden = || {
        let (scheme, rest) = text.split_once("://")?;
        let authority = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
        // A password with an unescaped `/`, `?` or `#` ends the authority early and looks like an
        // invalid port.
        let port = authority.rsplit(['@', ']']).next().and_then(|host| host.split_once(':'));
        let is_cut = port.is_some_and(|(_, port)| port.parse::<u16>().is_err());
        let (user_info, _) = if is_cut { rest } else { authority }.rsplit_once('@')?;
        let user = user_info.find(':').map_or("", |colon| &user_info[..=colon]);
        Some(format!("{scheme}://{user}{replacement}{}", &rest[user_info.len()..]))
    };
    hidden().unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_passwords_are_replaced() {
        for password in ["secret", "se/cret", "se#cret", "se?cret", "se@cret"] {
            assert_eq!(
                without_password(&format!("https://u:{password}@host:1/a"), "*"),
                "https://u:*@host:1/a"
            );
        }
        assert_eq!(without_password("https://token@host", "*"), "https://*@host");
        for text in ["https://host:1/a@b", "https://[::1]/a@b", "a:b"] {
            assert_eq!(without_password(text, "*"), text);
        }
    }
}
