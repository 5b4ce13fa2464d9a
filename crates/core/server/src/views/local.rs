//! View of a result on a client agent.

use std::sync::Arc;

use bytes::Bytes;
use model::CheckServiceNode;

use super::rows::{VersionedRows, decode_instance};
use crate::request::views::{Delta, EncodedRow, Version};
use crate::request::{Body, Form, Query, RequestError, Rows};

enum Data {
    Json(Bytes),
    Health(CheckServiceNode),
}

struct Row {
    size: usize,
    data: Data,
}

/// Result of a query, which deltas update in a time that depends on their size.
pub struct LocalView {
    form: Form,
    /// True if an empty result means that nothing was found.
    needs_rows: bool,
    rows: VersionedRows<Row>,
    bytes: usize,
    /// Body for the current rows, once a caller has asked for it.
    body: Option<Body>,
}

impl LocalView {
    /// Creates a view without rows.
    #[must_use]
    pub fn new(query: &Query, form: Form) -> Self {
        let needs_rows = matches!(query, Query::KvList { .. } | Query::KvKeys { .. });
        Self { form, needs_rows, rows: VersionedRows::default(), bytes: 0, body: None }
    }

    /// Returns the version of its contents.
    #[must_use]
    pub fn version(&self) -> Version {
        self.rows.version()
    }

    /// Returns the memory of the rows and the body, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the summary for a server that does not know the version.
    #[must_use]
    pub fn summary(&self) -> Bytes {
        self.rows.summary()
    }

    /// Applies a delta. Returns false and changes nothing if that would not yield its version,
    /// for example because the reply to another read has overtaken it.
    ///
    /// # Errors
    /// Returns an error if a row cannot be decoded. Nothing is changed.
    pub fn apply(&mut self, delta: Delta) -> Result<bool, RequestError> {
        let index = delta.version.index;
        let Some(changes) = self.rows.changes(delta) else { return Ok(false) };
        let mut decoded = Vec::new();
        for (key, row) in changes {
            decoded.push((key, row.map(|row| self.decode(row)).transpose()?));
        }
        self.rows.set_index(index);
        for (key, row) in decoded {
            self.bytes += row.as_ref().map_or(0, |(_, row)| row.size);
            let old = self.rows.set(key, row);
            self.bytes -= old.map_or(0, |row| row.size);
            self.body = None;
        }
        Ok(true)
    }

    fn decode(&self, row: EncodedRow) -> Result<(u128, Row), RequestError> {
        let data = match self.form {
            Form::Json => Data::Json(row.data),
            Form::Rows => Data::Health(decode_instance(&row)?),
        };
        Ok((row.hash, Row { size: row.size, data }))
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
        let found = !self.needs_rows || self.version().rows > 0;
        match self.form {
            Form::Json => Body::Json { found, json: json.into_boxed_slice().into() },
            Form::Rows => Body::Rows(Rows::Health(Arc::new(instances))),
        }
    }
}
