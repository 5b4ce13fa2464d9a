//! View of a result on a client agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use model::CheckServiceNode;

use super::summary::{is_kept, summarize};
use crate::limits::SUMMARY_BUCKETS_MAX;
use crate::request::views::{Base, Delta, EncodedRow, Version};
use crate::request::{Body, Form, Query, RequestError, Rows, failure};

/// Limit on the nesting of a row, which wraps a service that is within the limit for commands.
const ROW_NESTING_MAX: usize = 2 * state::limits::NESTING_MAX;

enum Data {
    Json(Bytes),
    Health(CheckServiceNode),
}

struct Row {
    hash: u128,
    size: usize,
    data: Data,
}

/// Result of a query, which deltas update in a time that depends on their size.
pub struct LocalView {
    form: Form,
    /// True if an empty result means that nothing was found.
    needs_rows: bool,
    rows: BTreeMap<Bytes, Row>,
    version: Version,
    bytes: usize,
    /// Body for the current rows, once a caller has asked for it.
    body: Option<Body>,
}

impl LocalView {
    /// Creates a view without rows.
    #[must_use]
    pub fn new(query: &Query, form: Form) -> Self {
        let needs_rows = matches!(query, Query::KvList { .. } | Query::KvKeys { .. });
        Self {
            form,
            needs_rows,
            rows: BTreeMap::new(),
            version: Version::default(),
            bytes: 0,
            body: None,
        }
    }

    /// Returns the version of its contents.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the memory of the rows and the body, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the summary for a server that does not know the version.
    #[must_use]
    pub fn summary(&self) -> Bytes {
        let buckets = self.rows.len().min(SUMMARY_BUCKETS_MAX);
        summarize(self.rows.values().map(|row| row.hash), buckets).into()
    }

    /// Applies a delta. Returns false and changes nothing if that would not yield its version,
    /// for example because the reply to another read has overtaken it.
    ///
    /// # Errors
    /// Returns an error if a row cannot be decoded. Nothing is changed.
    pub fn apply(&mut self, delta: Delta) -> Result<bool, RequestError> {
        let dropped = |equal: &[u8]| {
            let rows = self.rows.iter().filter(|(_, row)| !is_kept(row.hash, equal));
            rows.map(|(key, _)| (key.clone(), None)).collect()
        };
        let mut changes: BTreeMap<Bytes, Option<EncodedRow>> = match &delta.base {
            _ if delta.version == self.version => return Ok(true),
            Base::Unknown => return Ok(false),
            Base::Held => BTreeMap::new(),
            Base::Buckets(equal) => dropped(equal),
            Base::Empty => dropped(&[]),
        };
        changes.extend(delta.changes);
        let mut version = Version { index: delta.version.index, ..self.version };
        let mut decoded = Vec::new();
        for (key, row) in changes {
            let old = self.rows.get(&key).map(|it| it.hash);
            let new = row.as_ref().map(|it| it.hash);
            if old != new {
                old.into_iter().for_each(|hash| version.remove(hash));
                new.into_iter().for_each(|hash| version.add(hash));
                decoded.push((key, row.map(|row| self.decode(row)).transpose()?));
            }
        }
        if version != delta.version {
            return Ok(false);
        }
        self.version = version;
        for (key, row) in decoded {
            self.bytes += row.as_ref().map_or(0, |row| row.size);
            let old = match row {
                Some(row) => self.rows.insert(key, row),
                None => self.rows.remove(&key),
            };
            self.bytes -= old.map_or(0, |row| row.size);
            self.body = None;
        }
        Ok(true)
    }

    fn decode(&self, row: EncodedRow) -> Result<Row, RequestError> {
        let data = match self.form {
            Form::Json => Data::Json(row.data),
            Form::Rows => Data::Health(
                msgpack::decode(&row.data, ROW_NESTING_MAX)
                    .map_err(|error| failure!("failed to decode a row from the server: {error}"))?,
            ),
        };
        Ok(Row { hash: row.hash, size: row.size, data })
    }

    /// Returns the body that a server would send without a view. All callers share it until a row
    /// changes.
    pub fn body(&mut self) -> Body {
        let body = self.body.take().unwrap_or_else(|| self.join());
        self.body.insert(body).clone()
    }

    fn join(&self) -> Body {
        let mut json = vec![b'['];
        let mut instances = Vec::new();
        for row in self.rows.values() {
            match &row.data {
                Data::Health(instance) => instances.push(instance.clone()),
                Data::Json(row) => {
                    if json.len() > 1 {
                        json.push(b',');
                    }
                    json.extend_from_slice(row);
                }
            }
        }
        json.push(b']');
        let found = !self.needs_rows || !self.rows.is_empty();
        match self.form {
            Form::Json => Body::Json { found, json: json.into_boxed_slice().into() },
            Form::Rows => Body::Rows(Rows::Health(Arc::new(instances))),
        }
    }
}
