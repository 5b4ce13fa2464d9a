//! `/v1/kv`.

use std::convert::identity;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use model::{Key, KvCopy, KvEntry, SessionId, Timestamp, TxnError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::{Client, Method, Reply, decode_response};

/// Number of rows in the first page of a list. Later pages adapt to the size of the rows.
const PAGE_ROWS: usize = 16;
/// Size of a page below which the next one has twice the rows, in bytes.
const PAGE_BYTES: usize = 4 << 20;

/// List that may have been read in pages.
#[derive(Clone, Debug)]
pub struct KvScan<T> {
    /// Rows, sorted by key. Each key that existed the whole time appears once.
    pub rows: Vec<T>,
    /// True if keys changed between the pages, so that the rows are not from one point in time.
    pub is_mixed: bool,
    /// See [`QueryResponse::is_filtered`].
    pub is_filtered: bool,
}

/// Condition for writing a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// Write unconditionally.
    #[default]
    Always,
    /// Write if the key has this `ModifyIndex`; 0 means that it must not exist.
    Index(u64),
    /// Write if the session can acquire the lock.
    Acquire(SessionId),
    /// Write if the session holds the lock, and release it.
    Release(SessionId),
}

/// Options for writing a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// Condition.
    pub condition: Condition,
    /// Flags to store.
    pub flags: u64,
    /// Lifetime of the entry, such as `30s`; empty for no expiration. Not in Consul.
    pub ttl: String,
    /// Datacenter; defaults to the agent's own.
    pub datacenter: String,
}

/// Effect of a [`KvWrite`]. With an index, the transaction fails if the key has another
/// `ModifyIndex`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KvAction {
    /// Write unconditionally.
    #[default]
    Set,
    /// Write; the index 0 means that the key must not exist.
    Replace(u64),
    /// Delete. It also succeeds if the key does not exist.
    Delete(u64),
    /// Change nothing. The key must exist.
    Check(u64),
}

/// Operation on a key in a transaction.
#[derive(Clone, Debug, Default)]
pub struct KvWrite<'a> {
    /// Name. Unlike in a URL, each slash and dot keeps its place.
    pub key: &'a str,
    /// Effect.
    pub action: KvAction,
    /// Value.
    pub value: &'a [u8],
    /// Flags to store.
    pub flags: u64,
    /// Time at which the entry expires. Not in Consul.
    pub expire_time: Option<Timestamp>,
}

impl KvWrite<'_> {
    /// Returns the remaining lifetime, rounded up to seconds; empty if the entry is permanent.
    #[must_use]
    pub fn ttl(&self) -> String {
        let Some(time) = self.expire_time else { return String::new() };
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        format!("{}s", Duration::from_nanos(time.0).saturating_sub(now).as_secs() + 1)
    }
}

/// Operation in the body of a transaction. Empty fields are omitted, so that more keys fit.
#[derive(Serialize)]
#[serde(rename_all_fields = "PascalCase")]
enum Operation<'a> {
    #[serde(rename = "KV")]
    Kv {
        verb: &'static str,
        key: &'a str,
        #[serde(skip_serializing_if = "String::is_empty")]
        value: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        flags: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        index: Option<u64>,
        #[serde(rename = "TTL", skip_serializing_if = "String::is_empty")]
        ttl: String,
    },
}

impl<'a> From<&KvWrite<'a>> for Operation<'a> {
    fn from(write: &KvWrite<'a>) -> Self {
        let (verb, index) = match write.action {
            KvAction::Set => ("set", 0),
            KvAction::Replace(index) => ("cas", index),
            KvAction::Delete(index) => ("delete-cas", index),
            KvAction::Check(index) => ("check-index", index),
        };
        let [flags, index] = [write.flags, index].map(|number| (number != 0).then_some(number));
        let value = model::encode_base64(write.value);
        Self::Kv { verb, key: write.key, value, flags, index, ttl: write.ttl() }
    }
}

/// Response to a transaction that was rolled back.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Refusals {
    errors: Vec<TxnError>,
}

/// Version of a key.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KvPast {
    /// Entry; for a deletion only its key and index.
    #[serde(flatten)]
    pub entry: KvEntry,
    /// True if this version is a deletion.
    pub deleted: bool,
}

impl Client {
    /// Returns an entry, or `None` if it does not exist.
    pub async fn kv_get(
        &self,
        key: &Key,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Option<KvEntry>>, Error> {
        let found: QueryResponse<Vec<KvEntry>> = self.kv_rows(target(key), options).await?;
        Ok(found.first(identity))
    }

    /// Like [`Self::kv_get`], with the fencing token of the lock. An agent of Consul sends none. The
    /// `ModifyIndex` is no substitute, because the tokens of other holders can be far higher.
    pub(crate) async fn kv_get_lock(
        &self,
        key: &Key,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Option<(KvEntry, Option<u64>)>>, Error> {
        let (found, reply) = self.kv_page::<KvEntry>(target(key), options).await?;
        let token = reply.header("x-concord-fencing-token").parse().ok();
        Ok(found.first(|entry| (entry, token)))
    }

    /// Returns an entry as of an index, or `None` if it did not exist. Not in Consul.
    pub async fn kv_get_at(
        &self,
        key: &Key,
        index: u64,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Option<KvEntry>>, Error> {
        let found: QueryResponse<Vec<KvEntry>> =
            self.kv_rows(target(key).pair("at-index", &index.to_string()), options).await?;
        Ok(found.first(identity))
    }

    /// Returns all entries with a prefix, optionally as of an index, which Consul does not support.
    /// Unlike [`Self::kv_list`], it includes their times, and reads pages if they do not fit into
    /// one response.
    pub async fn kv_scan(
        &self,
        prefix: &Key,
        at_index: Option<u64>,
        options: &QueryOptions,
    ) -> Result<KvScan<KvEntry>, Error> {
        let at = at_index.map(|index| index.to_string()).unwrap_or_default();
        let to = target(prefix).key("recurse").key("times").optional("at-index", &at);
        let found = self.scan(to, options, |row: &KvEntry| row.key.to_text().into_owned()).await?;
        Ok(KvScan { is_mixed: found.is_mixed && at_index.is_none(), ..found })
    }

    /// Returns all entries that a prefix had at a past time. The token must be able to read the
    /// whole prefix. Not in Consul.
    pub async fn kv_scan_at_time(
        &self,
        prefix: &Key,
        time: Timestamp,
        options: &QueryOptions,
    ) -> Result<Vec<KvEntry>, Error> {
        let to = target(prefix).key("recurse").key("times").pair("at-time", &time.to_rfc3339());
        let name = |row: &KvEntry| row.key.to_text().into_owned();
        Ok(self.scan(to, options, name).await?.rows)
    }

    /// Like [`Self::kv_keys`], but reads pages if the keys do not fit into one response.
    pub async fn kv_scan_keys(
        &self,
        prefix: &Key,
        separator: &str,
        options: &QueryOptions,
    ) -> Result<KvScan<String>, Error> {
        let to = target(prefix).key("keys").optional("separator", separator);
        self.scan(to, options, String::clone).await
    }

    /// Returns the entries with a prefix that a session has locked.
    pub async fn kv_locked(
        &self,
        prefix: &Key,
        options: &QueryOptions,
    ) -> Result<KvScan<KvEntry>, Error> {
        // Consul ignores `locked`, and returns all entries.
        let to = target(prefix).key("recurse").key("locked");
        let name = |row: &KvEntry| row.key.to_text().into_owned();
        let mut found = self.scan(to, options, name).await?;
        found.rows.retain(|row| !row.session.is_empty());
        Ok(found)
    }

    /// Returns all known versions of a key, newest first. Not in Consul.
    pub async fn kv_history(
        &self,
        key: &Key,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<KvPast>>, Error> {
        self.kv_rows(target(key).key("history"), options).await
    }

    /// Returns all entries with a prefix.
    pub async fn kv_list(
        &self,
        prefix: &Key,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<KvEntry>>, Error> {
        self.kv_rows(target(prefix).key("recurse"), options).await
    }

    /// Returns the keys with a prefix, truncated after the first separator. An empty separator
    /// returns complete keys.
    pub async fn kv_keys(
        &self,
        prefix: &Key,
        separator: &str,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<String>>, Error> {
        self.kv_rows(target(prefix).key("keys").optional("separator", separator), options).await
    }

    /// Writes a key. Returns false if the condition is not met.
    pub async fn kv_put(
        &self,
        key: &Key,
        value: impl Into<Bytes>,
        options: &PutOptions,
    ) -> Result<bool, Error> {
        let mut to = target(key).optional("dc", &options.datacenter).optional("ttl", &options.ttl);
        if options.flags != 0 {
            to = to.pair("flags", &options.flags.to_string());
        }
        to = match &options.condition {
            Condition::Always => to,
            Condition::Index(index) => to.pair("cas", &index.to_string()),
            Condition::Acquire(session) => to.pair("acquire", session),
            Condition::Release(session) => to.pair("release", session),
        };
        self.change(Method::Put, &to, value).await
    }

    /// Deletes a key. If `index` is set and differs from its `ModifyIndex`, returns false.
    pub async fn kv_delete(
        &self,
        key: &Key,
        index: Option<u64>,
        datacenter: &str,
    ) -> Result<bool, Error> {
        let mut to = target(key).optional("dc", datacenter);
        if let Some(index) = index {
            to = to.pair("cas", &index.to_string());
        }
        self.change(Method::Delete, &to, Bytes::new()).await
    }

    /// Deletes all keys with a prefix.
    pub async fn kv_delete_tree(&self, prefix: &Key, datacenter: &str) -> Result<bool, Error> {
        let to = target(prefix).key("recurse").optional("dc", datacenter);
        self.change(Method::Delete, &to, Bytes::new()).await
    }

    /// Copies or moves a key and the keys in its folder, atomically. Returns false if there are
    /// none. Not in Consul.
    pub async fn kv_copy(&self, copy: &KvCopy, datacenter: &str) -> Result<bool, Error> {
        let verb = if copy.is_move { "move-from" } else { "copy-from" };
        let mut to = target(&copy.to).pair(verb, &copy.from.to_string()).optional("dc", datacenter);
        if copy.overwrites {
            to = to.key("overwrite");
        }
        self.change(Method::Put, &to, Bytes::new()).await
    }

    /// Writes keys in one transaction. Returns the first refused write, in which case none is made.
    /// A trial only looks for such a refusal: it ends with a condition that cannot be met.
    pub async fn kv_transact(
        &self,
        writes: &[KvWrite<'_>],
        is_trial: bool,
        datacenter: &str,
    ) -> Result<Option<TxnError>, Error> {
        let never = writes.last().filter(|_| is_trial).map(|last| KvWrite {
            key: last.key,
            action: KvAction::Check(u64::MAX),
            ..KvWrite::default()
        });
        let operations = Vec::from_iter(writes.iter().chain(&never).map(Operation::from));
        let path = Target::new("/v1/txn").optional("dc", datacenter).text();
        let body = serde_json::to_vec(&operations)
            .map_err(|error| Error::Decode { url: path.clone(), cause: error.to_string() })?;
        let reply = self.send(Method::Put, &path, body).await?;
        if reply.status != 409 {
            return reply.ok().map(|_| None);
        }
        let Refusals { errors } = decode_response(&path, &reply)?.rows;
        match errors.into_iter().find(|error| error.op_index < writes.len()) {
            None if !is_trial => reply.ok().map(|_| None),
            refusal => Ok(refusal),
        }
    }

    /// Reads a list in one response if possible, and otherwise in pages.
    async fn scan<T: DeserializeOwned>(
        &self,
        to: Target,
        options: &QueryOptions,
        name: impl Fn(&T) -> String,
    ) -> Result<KvScan<T>, Error> {
        let too_large = match self.kv_rows(to.clone(), options).await {
            Err(error) if error.is_too_large() => error,
            whole => {
                let QueryResponse { rows, is_filtered, .. } = whole?;
                return Ok(KvScan { rows, is_mixed: false, is_filtered });
            }
        };
        let mut scan = KvScan { rows: Vec::new(), is_mixed: false, is_filtered: false };
        let mut limit = PAGE_ROWS;
        let mut first_index = None;
        loop {
            let after = scan.rows.last().map(&name).unwrap_or_default();
            let page = to.clone().pair("limit", &limit.to_string()).optional("after", &after);
            let (mut found, reply) = match self.kv_page::<T>(page, options).await {
                Err(error) if error.is_too_large() && limit > 1 => {
                    limit /= 2;
                    continue;
                }
                found => found?,
            };
            scan.is_mixed |= *first_index.get_or_insert(found.index) != found.index;
            scan.is_filtered |= found.is_filtered;
            if found.rows.len() < limit {
                scan.rows.append(&mut found.rows);
                return Ok(scan);
            }
            // JSON replaces invalid UTF-8, so such a key cannot mark the start of the next page.
            let is_exact = |row: &T| !name(row).contains(char::REPLACEMENT_CHARACTER);
            match found.rows.iter().rposition(is_exact) {
                Some(last) if name(&found.rows[last]) > after => {
                    scan.rows.extend(found.rows.drain(..=last));
                }
                _ => return Err(too_large),
            }
            limit *= if reply.body.len() < PAGE_BYTES { 2 } else { 1 };
        }
    }

    /// Reads entries. Status 404 means that there are none.
    async fn kv_rows<T: DeserializeOwned>(
        &self,
        to: Target,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<T>>, Error> {
        Ok(self.kv_page(to, options).await?.0)
    }

    /// Like [`Self::kv_rows`], and also returns the response.
    async fn kv_page<T: DeserializeOwned>(
        &self,
        to: Target,
        options: &QueryOptions,
    ) -> Result<(QueryResponse<Vec<T>>, Reply), Error> {
        let path = to.text();
        let mut reply = self.get(to, options).await?;
        if reply.status == 404 && reply.body.is_empty() {
            reply.status = 200;
            reply.body = Bytes::from_static(b"[]");
        }
        let reply = reply.ok()?;
        let found: QueryResponse<Option<Vec<T>>> = decode_response(&path, &reply)?;
        Ok((found.or_empty(), reply))
    }
}

impl<T> QueryResponse<Vec<T>> {
    fn first<U>(self, convert: impl FnOnce(T) -> U) -> QueryResponse<Option<U>> {
        QueryResponse {
            rows: self.rows.into_iter().next().map(convert),
            is_filtered: self.is_filtered,
            index: self.index,
            known_leader: self.known_leader,
            last_contact: self.last_contact,
        }
    }
}

impl<T> QueryResponse<Option<Vec<T>>> {
    /// Replaces `null`, which the API returns for empty lists.
    pub(crate) fn or_empty(self) -> QueryResponse<Vec<T>> {
        QueryResponse {
            rows: self.rows.unwrap_or_default(),
            is_filtered: self.is_filtered,
            index: self.index,
            known_leader: self.known_leader,
            last_contact: self.last_contact,
        }
    }
}

/// Returns the URL of exactly this key.
fn target(key: &Key) -> Target {
    let (root, bytes) = (Target::new("/v1/kv"), key.as_bytes());
    // Agents redirect `/v1/kv//a` to the key `a`.
    if bytes.starts_with(b"/") { root.segment(bytes) } else { root.below(bytes) }
}
