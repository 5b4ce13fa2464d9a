//! AWS Signature Version 4, required by Amazon's services and by S3-compatible storage.
//!
//! This module is pure: it computes the value of the `Authorization` header from the request and
//! the time.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::SystemTime;

use model::digest::sha256;
use model::hex;
use ring::hmac;

pub use crate::aws_role::Credentials;

/// Time in the two formats used in signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// `20130524T000000Z`.
    pub full: String,
    /// `20130524`.
    pub day: String,
}

impl Stamp {
    /// Formats a time.
    pub fn of(time: SystemTime) -> Self {
        let text = humantime::format_rfc3339_seconds(time).to_string();
        let full: String =
            text.chars().filter(|character| !matches!(character, '-' | ':')).collect();
        let day = full.get(..8).unwrap_or_default().to_owned();
        Self { full, day }
    }
}

/// Request to sign. Path and query must be escaped, and the query parameters sorted.
pub struct Signed<'a> {
    /// HTTP method.
    pub method: &'a str,
    /// Escaped path.
    pub path: &'a str,
    /// Escaped query string without the question mark.
    pub query: &'a str,
    /// Signed headers by lower-case name.
    pub headers: &'a BTreeMap<&'static str, String>,
    /// SHA-256 of the body in hexadecimal.
    pub sum: &'a str,
}

/// Returns the `Authorization` header of a request to a service in a region.
pub fn authorization(
    request: &Signed<'_>,
    credentials: &Credentials,
    region: &str,
    service: &str,
    time: &Stamp,
) -> String {
    let Signed { method, path, query, headers, sum } = request;
    let names = headers.keys().copied().collect::<Vec<_>>().join(";");
    let lines: String =
        headers.iter().map(|(name, value)| format!("{name}:{}\n", value.trim())).collect();
    let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{sum}");
    let scope = format!("{}/{region}/{service}/aws4_request", time.day);
    let text = format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{}", time.full, hex(sha256(canonical)));
    let signature =
        hex(sign(signing_key(&credentials.secret_key, &time.day, region, service), &text));
    let key = &credentials.access_key;
    format!("AWS4-HMAC-SHA256 Credential={key}/{scope},SignedHeaders={names},Signature={signature}")
}

fn signing_key(secret: &str, day: &str, region: &str, service: &str) -> hmac::Tag {
    let key = sign(format!("AWS4{secret}"), day);
    sign(sign(sign(key, region), service), "aws4_request")
}

fn sign(key: impl AsRef<[u8]>, text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_ref()), text.as_bytes())
}

/// Percent-encodes all characters that are not unreserved, as required for signatures.
pub fn escape(text: &str, keeps_slash: bool) -> String {
    let mut escaped = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || (keeps_slash && byte == b'/')
        {
            escaped.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    fn signature(
        method: &str,
        path: &str,
        query: &str,
        sum: &str,
        more: &[(&'static str, &str)],
    ) -> String {
        // Credentials, bucket and time of the examples in Amazon's documentation.
        let credentials = Credentials {
            access_key: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: String::new(),
        };
        let time = Stamp::of(SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600));
        let mut headers = BTreeMap::from([
            ("host", "examplebucket.s3.amazonaws.com".to_owned()),
            ("x-amz-content-sha256", sum.to_owned()),
            ("x-amz-date", time.full.clone()),
        ]);
        headers.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let request = Signed { method, path, query, headers: &headers, sum };
        let all = authorization(&request, &credentials, "us-east-1", "s3", &time);
        let (rest, signature) = all.rsplit_once("Signature=").expect("it has one");
        let scope = "Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request";
        assert!(rest.starts_with(&format!("AWS4-HMAC-SHA256 {scope},SignedHeaders=")), "{rest}");
        signature.to_owned()
    }

    #[test]
    fn signatures_are_those_of_the_published_examples() {
        let range = ("range", "bytes=0-9");
        assert_eq!(
            signature("GET", "/test.txt", "", EMPTY, &[range]),
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
        );
        let (date, class) = (
            ("date", "Fri, 24 May 2013 00:00:00 GMT"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        );
        let sum = hex(sha256(b"Welcome to Amazon S3."));
        assert_eq!(
            signature("PUT", "/test%24file.text", "", &sum, &[date, class]),
            "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"
        );
        assert_eq!(
            signature("GET", "/", "lifecycle=", EMPTY, &[]),
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"
        );
        assert_eq!(
            signature("GET", "/", "max-keys=2&prefix=J", EMPTY, &[]),
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
        );
    }

    #[test]
    fn paths_and_times_have_one_form() {
        assert_eq!(escape("test$file.text", true), "test%24file.text");
        assert_eq!(escape("a b/ü", true), "a%20b/%C3%BC");
        assert_eq!(escape("a/b", false), "a%2Fb");
        let long = sign([0xaa; 131], "Test Using Larger Than Block-Size Key - Hash Key First");
        // RFC 4231, test case 6.
        assert_eq!(hex(long), "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54");
    }
}
