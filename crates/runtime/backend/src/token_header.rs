//! The token in the headers of an HTTP or gRPC request.

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};
use model::Token;

const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");

/// Returns the token in `X-Consul-Token`, or else in `Authorization: Bearer`.
///
/// A value that is not text is still a token, which then matches nothing. If it counted as no
/// token, the request would get the permissions of the agent's default token.
#[must_use]
pub fn read(headers: &HeaderMap) -> Option<Token> {
    let own = headers.get_all(TOKEN).into_iter().map(HeaderValue::as_bytes);
    let bearers = headers.get_all(AUTHORIZATION).into_iter().filter_map(|value| {
        let (scheme, secret) = value.as_bytes().split_at_checked("bearer".len())?;
        scheme.eq_ignore_ascii_case(b"bearer").then(|| secret.trim_ascii())
    });
    let secret = own.chain(bearers).find(|secret| !secret.is_empty())?;
    Some(Token::new(String::from_utf8_lossy(secret)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stated_token_counts() {
        type Lines<'a> = &'a [(&'static str, &'a [u8])];
        let cases: [(Lines<'_>, Option<&str>); 7] = [
            (&[("x-consul-token", b"a"), ("authorization", b"Bearer b")], Some("a")),
            (&[("x-consul-token", b""), ("x-consul-token", b"a")], Some("a")),
            (&[("x-consul-token", b"\xef\xbb\xbfa")], Some("\u{feff}a")),
            (&[("authorization", b"bearer\t \xff")], Some("\u{fffd}")),
            (&[("authorization", b"Basic a"), ("authorization", b"Bearer b")], Some("b")),
            (&[("authorization", b"Basic a")], None),
            (&[("x-consul-token", b""), ("authorization", b"Bearer")], None),
        ];
        for (lines, expected) in cases {
            let mut headers = HeaderMap::new();
            for (name, value) in lines {
                headers.append(*name, HeaderValue::from_bytes(value).unwrap());
            }
            assert_eq!(read(&headers), expected.map(Token::new), "{lines:?}");
        }
    }
}
