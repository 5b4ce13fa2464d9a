//! Options of read requests, and encoding of paths and query strings.

use std::time::Duration;

use model::format_duration;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// Characters that are escaped in a query or a segment of a path.
pub(crate) const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Characters that are escaped in a path.
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// Options of a read. The default is a non-blocking read from the leader of the agent's own
/// datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryOptions {
    /// Datacenter; defaults to the agent's own.
    pub datacenter: String,
    /// Allow any server to respond.
    pub stale: bool,
    /// Require the leader to verify its leadership.
    pub consistent: bool,
    /// Wait until the index of the result is greater than this; 0 does not wait.
    pub index: u64,
    /// Maximum wait time; `None` uses the agent's default (five minutes).
    pub wait: Option<Duration>,
    /// Filter expression.
    pub filter: String,
    /// Node for sorting by distance; `_agent` is the contacted agent.
    pub near: String,
    /// Required node metadata as `key:value`.
    pub node_meta: Vec<String>,
}

impl QueryOptions {
    /// Returns the options of a blocking query, which waits up to `wait` for a result newer than
    /// `index`.
    #[must_use]
    pub fn blocking(index: u64, wait: Duration) -> Self {
        Self { index, wait: Some(wait), ..Self::default() }
    }

    /// Takes the index of a response for the next blocking query. Returns false if the response
    /// repeats the last one, because the wait time has ended.
    ///
    /// A lower index means that the servers were restored from a snapshot or replaced, so the next
    /// query does not wait. Neither does the query after a response with index 0.
    pub fn advance(&mut self, index: u64) -> bool {
        let is_new = self.index == 0 || index != self.index;
        self.index = if index < self.index { 0 } else { index };
        is_new
    }

    pub(crate) fn apply(&self, mut target: Target) -> Target {
        target = target.optional("dc", &self.datacenter);
        if self.stale {
            target = target.key("stale");
        }
        if self.consistent {
            target = target.key("consistent");
        }
        if self.index > 0 {
            target = target.pair("index", &self.index.to_string());
        }
        if let Some(wait) = self.wait {
            target = target.pair("wait", &format_duration(wait));
        }
        target = target.optional("filter", &self.filter).optional("near", &self.near);
        self.node_meta.iter().fold(target, |target, pair| target.pair("node-meta", pair))
    }
}

/// Response with the values of its headers.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryResponse<T> {
    /// Contents of the response.
    pub rows: T,
    /// Index for the next blocking query.
    pub index: u64,
    /// True if the server knows a leader.
    pub known_leader: bool,
    /// Time since the server's last contact with the leader.
    pub last_contact: Duration,
    /// True if ACLs hide a part of the list. Agents do not report that to callers without a token.
    pub is_filtered: bool,
}

/// Escaped path and query string of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    path: String,
    query: String,
}

impl Target {
    pub(crate) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), query: String::new() }
    }

    /// Appends escaped bytes to the path. Slashes are only escaped next to `.` or `..`, which
    /// would lead to another object.
    pub(crate) fn below(mut self, name: &[u8]) -> Self {
        self.path.push('/');
        let is_relative = name.split(|byte| *byte == b'/').any(|it| it == b"." || it == b"..");
        let escaped = if is_relative { RESERVED } else { RESERVED_IN_PATH };
        self.path.extend(percent_encode(name, escaped));
        self
    }

    /// Like [`Self::below`], but escapes all slashes.
    pub(crate) fn segment(mut self, name: &[u8]) -> Self {
        self.path.push('/');
        self.path.extend(percent_encode(name, RESERVED));
        self
    }

    pub(crate) fn key(mut self, name: &str) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        self.query.push_str(name);
        self
    }

    pub(crate) fn pair(mut self, name: &str, value: &str) -> Self {
        self = self.key(name);
        self.query.push('=');
        self.query.extend(percent_encode(value.as_bytes(), RESERVED));
        self
    }

    pub(crate) fn optional(self, name: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.pair(name, value) }
    }

    pub(crate) fn text(&self) -> String {
        format!("{}{}", self.path, self.query)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_escaped() {
        let target = Target::new("/v1/kv")
            .below("a b/ü".as_bytes())
            .key("recurse")
            .pair("dc", "a&b")
            .optional("x", "");
        assert_eq!(target.text(), "/v1/kv/a%20b/%C3%BC?recurse&dc=a%26b");
    }

    #[test]
    fn options_become_a_query() {
        let options = QueryOptions {
            filter: "a == \"b\"".to_owned(),
            stale: true,
            ..QueryOptions::blocking(7, Duration::from_millis(1500))
        };
        let text = options.apply(Target::new("/v1/x")).text();
        assert_eq!(text, "/v1/x?stale&index=7&wait=1.5s&filter=a%20%3D%3D%20%22b%22");
    }

    #[test]
    fn a_lower_index_starts_a_blocking_query_again() {
        let mut options = QueryOptions::default();
        let steps = [0, 7, 7, 9, 3, 3].map(|index| (options.advance(index), options.index));
        assert_eq!(steps, [(true, 0), (true, 7), (false, 7), (true, 9), (true, 0), (true, 3)]);
    }

    #[test]
    fn a_name_cannot_lead_to_another_endpoint() {
        assert_eq!(Target::new("/v1/session").below(b"../kv/a").text(), "/v1/session/..%2Fkv%2Fa");
    }
}
