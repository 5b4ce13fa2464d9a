//! Compiled ACL rules. They are several times as large as their text, so all callers with the same
//! rules share one copy, also those that a cache has forgotten.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use acl::Authorizer;
use parking_lot::Mutex;

use crate::limits::{COMPILED_BYTES_MIN, COMPILED_BYTES_PER_BYTE, LARGE_RULES_BYTES, TOKEN_RULES};
use crate::request::{ErrorKind, RequestError};

/// Rules of a set of policies.
#[derive(Debug)]
pub(super) struct Compiled {
    pub(super) authorizer: Authorizer,
    /// Policies in the current syntax.
    pub(super) texts: Vec<String>,
}

impl Compiled {
    /// Returns its estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let length: usize = self.texts.iter().map(String::len).sum();
        COMPILED_BYTES_MIN + COMPILED_BYTES_PER_BYTE * length
    }
}

/// Compiled rules that are in use, by the digests of their sources.
#[derive(Debug)]
pub struct CompiledRules {
    all: Mutex<HashMap<Vec<u8>, Weak<Compiled>>>,
    bytes_max: usize,
}

impl CompiledRules {
    /// Creates an empty set for a cache of this size, in bytes. Requests in progress can keep
    /// evicted rules, so it compiles no further large ones while it has several times as much.
    #[must_use]
    pub fn for_cache(cache_bytes: usize) -> Self {
        let largest = TOKEN_RULES.max as usize * COMPILED_BYTES_PER_BYTE;
        Self { all: Mutex::default(), bytes_max: cache_bytes.saturating_add(2 * largest) }
    }

    /// Returns the rules for the parts of a source. Only one call compiles at a time.
    pub(super) fn get_or_compile<'a>(
        &self,
        source: impl IntoIterator<Item = &'a String>,
        compile: impl FnOnce() -> Result<Compiled, RequestError>,
    ) -> Result<Arc<Compiled>, RequestError> {
        let mut digest = model::digest::sha256_context();
        let mut length = 0;
        for part in source {
            digest.update(&part.len().to_le_bytes());
            digest.update(part.as_bytes());
            length += part.len();
        }
        let key = digest.finish().as_ref().to_vec();
        let mut all = self.all.lock();
        if let Some(compiled) = all.get(&key).and_then(Weak::upgrade) {
            return Ok(compiled);
        }
        let in_use = || all.values().filter_map(Weak::upgrade).map(|it| it.bytes()).sum::<usize>();
        if length > LARGE_RULES_BYTES && in_use() > self.bytes_max {
            let text = "too many requests with large ACL policies are in progress: try again";
            return Err(RequestError::new(ErrorKind::Busy, text));
        }
        let compiled = Arc::new(compile()?);
        if all.len() == all.capacity() {
            all.retain(|_, it| it.strong_count() > 0);
            // The next search for unused entries comes after as many insertions.
            let count = all.len();
            all.reserve(count);
        }
        all.insert(key, Arc::downgrade(&compiled));
        Ok(compiled)
    }
}
