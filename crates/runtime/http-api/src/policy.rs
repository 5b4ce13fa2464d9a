//! Rules from the configuration that apply to all requests: blocked endpoints, networks that can
//! write, web pages that can use the agent, and additional response headers.

use std::net::IpAddr;

use config::{Http, Network};
use http::header::{
    ACCEPT_ENCODING, ACCEPT_LANGUAGE, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, HeaderName, HeaderValue,
    ORIGIN, USER_AGENT,
};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};

use super::reply::Failure;

const DEFAULT_ACL_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");

/// Parsed settings.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Path prefixes, after [`fold_case`].
    blocked: Vec<String>,
    writers: Vec<Network>,
    headers: Vec<(HeaderName, HeaderValue)>,
    /// Host names for browsers in lowercase, each of which can start with `*.`.
    hosts: Vec<String>,
}

/// Configured header that HTTP forbids. The message has its name, but not its value.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {name:?}: the {part} cannot be sent")]
pub struct InvalidHeader {
    setting: &'static str,
    name: String,
    part: &'static str,
}

/// Parses a header of a setting.
pub(crate) fn configured_header(
    setting: &'static str,
    name: &str,
    value: &str,
) -> Result<(HeaderName, HeaderValue), InvalidHeader> {
    let wrong = |part| InvalidHeader { setting, name: name.to_owned(), part };
    Ok((name.parse().map_err(|_| wrong("name"))?, value.parse().map_err(|_| wrong("value"))?))
}

/// Returns the same characters for all spellings that [`model::same_name`] accepts, also in a
/// prefix.
fn fold_case(text: &str) -> impl Iterator<Item = char> {
    // The lowercase form of a sigma depends on its position in the word.
    text.chars().flat_map(char::to_lowercase).map(|it| if it == 'ς' { 'σ' } else { it })
}

/// Returns whether a browser has sent a request for a page of another origin.
fn is_cross_origin(head: &Parts) -> bool {
    let headers = &head.headers;
    if let Some(site) = headers.get(const { HeaderName::from_static("sec-fetch-site") }) {
        return site != "same-origin" && site != "none";
    }
    // Over plain HTTP, browsers only send the origin.
    let Some(origin) = headers.get(ORIGIN) else { return false };
    // A reverse proxy may have replaced the host. A page can only add this header for its own
    // origin, or after a CORS preflight has allowed it. Android's WebView adds it with other
    // values.
    if headers.get("x-requested-with").is_some_and(|it| it == "fetch" || it == "XMLHttpRequest") {
        return false;
    }
    let Some((_, page)) = origin.to_str().ok().and_then(|it| it.split_once("://")) else {
        return true;
    };
    let hosts = ["host", "x-forwarded-host"]
        .into_iter()
        .filter_map(|name| headers.get(name)?.to_str().ok());
    let hosts = hosts.chain(head.uri.authority().map(http::uri::Authority::as_str));
    !hosts.flat_map(|list| list.split(',')).any(|host| host.trim().eq_ignore_ascii_case(page))
}

/// Returns whether a browser has sent a request.
///
/// A page's `GET` for its own origin over plain HTTP has neither `Origin` nor `Sec-Fetch-*`. The
/// page can omit `Referer`, and in some browsers replace `User-Agent`. It can also change
/// `Accept-Language`, but not remove it, and it has no control over `Accept-Encoding`.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default();
    // The `fetch` of Node.js and Deno accepts any language. Node.js sends `Sec-Fetch-Mode` without
    // `Sec-Fetch-Site`, and Deno has other encodings, so no page can imitate either of them.
    let is_runtime = || {
        text(ACCEPT_LANGUAGE) == "*"
            && (headers.contains_key("sec-fetch-mode")
                || !["gzip, deflate", "identity"]
                    .iter()
                    .any(|it| text(ACCEPT_ENCODING).contains(it)))
    };
    // PowerShell and monitoring tools also call themselves Mozilla.
    let agent = text(USER_AGENT);
    let is_tool = || agent.contains("PowerShell") || agent.contains("compatible;");
    headers.contains_key(ORIGIN)
        || headers.contains_key(const { HeaderName::from_static("sec-fetch-site") })
        || headers.contains_key(ACCEPT_LANGUAGE) && !is_runtime()
        || agent.starts_with("Mozilla/") && !is_tool()
}

/// Returns a host name in the form in which it is compared.
fn normalize_host(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

impl Policy {
    /// Parses the settings. `allows_by_default` is the ACL default policy, which every response
    /// contains as a header.
    ///
    /// # Errors
    /// If a header is invalid; the message contains its name.
    pub fn new(settings: &Http, allows_by_default: bool) -> Result<Self, InvalidHeader> {
        let header = |(name, value): (&String, &String)| {
            configured_header("http_config.response_headers", name, value)
        };
        let default = HeaderValue::from_static(if allows_by_default { "allow" } else { "deny" });
        let configured = settings.response_headers.iter().map(header);
        Ok(Self {
            blocked: settings.block_endpoints.iter().map(|it| fold_case(it).collect()).collect(),
            // Invalid networks were rejected when the configuration was loaded.
            writers: settings
                .allow_write_http_from
                .iter()
                .filter_map(|network| network.parse().ok())
                .collect(),
            headers: std::iter::once(Ok((DEFAULT_ACL_POLICY, default)))
                .chain(configured)
                .collect::<Result<_, _>>()?,
            hosts: settings.allowed_hosts.iter().map(|it| normalize_host(it)).collect(),
        })
    }

    /// Also allows browsers to use the name of the node, and the names in the DNS domains of the
    /// agent.
    #[must_use]
    pub fn with_own_names(mut self, config: &config::Config) -> Self {
        let domains = config.alt_domain.iter().chain([&config.domain]);
        self.hosts.extend(domains.map(|it| format!("*.{}", normalize_host(it))));
        self.hosts.push(normalize_host(&config.node_name));
        self
    }

    /// Rejects a browser that uses a host name which a stranger may control. After the owner of a
    /// name points it at the agent (DNS rebinding), their page has the same origin as the agent.
    /// Programs can use any name.
    pub fn check_host(&self, head: &Parts) -> Result<(), Failure> {
        if !is_from_browser(&head.headers) || self.allows_origin(head) {
            return Ok(());
        }
        let host = match (head.uri.authority(), head.headers.get(HOST)) {
            (Some(authority), _) => authority.as_str().into(),
            (None, host) => String::from_utf8_lossy(host.map_or(&[], HeaderValue::as_bytes)),
        };
        let name = normalize_host(host.split(':').next().unwrap_or_default());
        let matches = |allowed: &str| match allowed.strip_prefix('*') {
            Some(domain) => name.ends_with(domain),
            None => name == allowed,
        };
        // Nobody can register a name without a dot. That also covers the start of an IPv6 address.
        if !name.contains('.')
            || name.parse::<IpAddr>().is_ok()
            || self.hosts.iter().map(String::as_str).chain(["*.localhost"]).any(matches)
        {
            return Ok(());
        }
        Err(Failure::new(
            StatusCode::FORBIDDEN,
            format!(
                "A browser cannot use this agent under the host name {name:?}, which may be DNS \
                 rebinding: if the name is yours, such as that of a reverse proxy, add it to \
                 http_config.allowed_hosts and restart the agent"
            ),
        ))
    }

    /// Returns whether the configured CORS header allows the page that has sent a request.
    fn allows_origin(&self, head: &Parts) -> bool {
        self.headers.iter().any(|(name, value)| {
            name == ACCESS_CONTROL_ALLOW_ORIGIN
                && (value == "*" || head.headers.get(ORIGIN) == Some(value))
        })
    }

    /// Rejects a blocked endpoint, regardless of the method. `path` is decoded. Its case is
    /// ignored, as in the names of services.
    pub fn check_blocked(&self, path: &[u8]) -> Result<(), Failure> {
        let is_prefix = |prefix: &String| {
            let path = String::from_utf8_lossy(path);
            let mut path = fold_case(&path);
            prefix.chars().all(|it| path.next() == Some(it))
        };
        if self.blocked.iter().any(is_prefix) {
            Err(Failure::new(StatusCode::FORBIDDEN, "Endpoint is blocked by agent configuration"))
        } else {
            Ok(())
        }
    }

    /// Rejects writes from clients outside of the allowed networks. Clients of a Unix socket have
    /// no address and are controlled by its permissions.
    pub fn check_writer(&self, method: &Method, client: Option<IpAddr>) -> Result<(), Failure> {
        let reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let may_write = |ip: IpAddr| self.writers.iter().any(|network| network.contains(ip));
        if !reads && !self.writers.is_empty() && !client.is_none_or(may_write) {
            return Err(Failure::new(StatusCode::FORBIDDEN, "Access is restricted"));
        }
        Ok(())
    }

    /// Rejects a write that a browser sends for a page of another origin, unless the configured
    /// CORS header allows that origin. Any web page could otherwise use an agent that its visitor
    /// reaches.
    pub fn check_origin(&self, head: &Parts) -> Result<(), Failure> {
        if head.method.is_safe() || !is_cross_origin(head) || self.allows_origin(head) {
            return Ok(());
        }
        Err(Failure::new(
            StatusCode::FORBIDDEN,
            "A web page of another origin cannot write: to allow it, set \
             Access-Control-Allow-Origin in http_config.response_headers",
        ))
    }

    /// Adds the configured headers to a response.
    pub fn add_headers(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.headers {
            headers.insert(name.clone(), value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy() -> Policy {
        let settings = Http {
            block_endpoints: vec!["/v1/acl".to_owned()],
            allow_write_http_from: vec!["10.0.0.0/8".to_owned()],
            response_headers: [("X-A".to_owned(), "b".to_owned())].into(),
            ..Http::default()
        };
        Policy::new(&settings, false).unwrap()
    }

    #[test]
    fn writes_are_limited_to_the_configured_networks() {
        let may =
            |method: Method, ip: &str| policy().check_writer(&method, ip.parse().ok()).is_ok();
        assert!(
            may(Method::GET, "8.8.8.8")
                && may(Method::PUT, "10.1.1.1")
                && may(Method::PUT, "::ffff:10.1.1.1")
        );
        assert!(!may(Method::PUT, "8.8.8.8") && !may(Method::DELETE, "::1"));
        assert!(may(Method::PUT, "a unix socket"));
    }

    #[test]
    fn blocked_endpoints_are_refused_to_all() {
        assert!(
            policy().check_blocked(b"/v1/acl/tokens").is_err()
                && policy().check_blocked(b"/v1/kv/").is_ok()
        );
    }

    #[test]
    fn all_spellings_of_a_blocked_name_are_blocked() {
        let block_endpoints = ["/kafka", "/Åland", "/ΟΔΟΣ"].map(str::to_owned).into();
        let policy = Policy::new(&Http { block_endpoints, ..Http::default() }, true).unwrap();
        for path in
            ["/KAFKA", "/\u{212a}af\u{212a}a/x", "/åland", "/\u{212b}land", "/οδος", "/οδοσα"]
        {
            assert!(policy.check_blocked(path.as_bytes()).is_err(), "{path}");
        }
        assert!(policy.check_blocked(b"/kafka\xff").is_err());
        for path in ["/kafk", "/aland", "/käfka"] {
            assert!(policy.check_blocked(path.as_bytes()).is_ok(), "{path}");
        }
    }

    #[test]
    fn pages_of_other_origins_need_the_cors_header_to_write() {
        let allows = |cors: &str, method: &str, headers: &str| {
            let response_headers =
                [("Access-Control-Allow-Origin".to_owned(), cors.to_owned())].into();
            let policy = Policy::new(&Http { response_headers, ..Http::default() }, true).unwrap();
            let mut request = http::Request::builder().method(method).header("host", "agent:8500");
            for (name, value) in headers.split(' ').filter_map(|it| it.split_once('=')) {
                request = request.header(name, value);
            }
            policy.check_origin(&request.body(()).unwrap().into_parts().0).is_ok()
        };
        for (headers, is_allowed) in [
            ("", true),
            ("origin=http://agent:8500", true),
            ("origin=https://friend sec-fetch-site=cross-site", true),
            ("origin=https://proxy sec-fetch-site=same-origin", true),
            ("origin=http://proxy x-forwarded-host=proxy", true),
            ("origin=http://proxy x-requested-with=fetch", true),
            ("origin=http://proxy x-requested-with=com.example.app", false),
            ("origin=http://proxy x-consul-token=added-by-a-proxy", false),
            ("origin=http://other", false),
            ("origin=http://other x-forwarded-host=proxy", false),
            ("origin=http://agent:8080", false),
            ("origin=https://friend.other", false),
            ("origin=null", false),
            ("origin=http://agent:8500 sec-fetch-site=cross-site", false),
            ("sec-fetch-site=same-site", false),
        ] {
            for method in ["POST", "PUT", "DELETE"] {
                assert_eq!(allows("https://friend", method, headers), is_allowed, "{headers}");
                assert!(allows("*", method, headers), "{headers}");
            }
            assert!(allows("https://friend", "GET", headers), "{headers}");
        }
    }

    #[test]
    fn headers_that_cannot_be_sent_are_named() {
        let settings = Http {
            response_headers: [("a b".to_owned(), String::new())].into(),
            ..Http::default()
        };
        assert!(
            Policy::new(&settings, true)
                .unwrap_err()
                .to_string()
                .contains("\"a b\": the name cannot be sent")
        );
        let mut headers = HeaderMap::new();
        policy().add_headers(&mut headers);
        assert_eq!(headers["x-a"], "b");
        assert_eq!(headers["x-consul-default-acl-policy"], "deny");
    }
}
