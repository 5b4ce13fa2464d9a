//! URLs in texts that others can read.

/// Replaces the password in a URL. Other texts stay as they are.
#[must_use]
pub fn without_password(text: &str, replacement: &str) -> String {
    let hidden = || {
        let (scheme, rest) = text.split_once("://")?;
        let (user_info, _) = rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())].rsplit_once('@')?;
        Some(format!("{scheme}://{}:{replacement}{}", user_info.split_once(':')?.0, &rest[user_info.len()..]))
    };
    hidden().unwrap_or_else(|| text.to_owned())
}
