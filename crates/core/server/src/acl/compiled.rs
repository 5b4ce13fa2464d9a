//! Compiled ACL rules. They are several times as large as their text, so all callers with the same
//! rules share one copy, also those that a cache has forgotten.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use acl::Authorizer;

use crate::limits::{COMPILED_BYTES_MIN, COMPILED_BYTES_PER_BYTE};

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
#[derive(Debug, Default)]
pub struct CompiledRules(Mutex<HashMap<Vec<u8>, Weak<Compiled>>>);

impl CompiledRules {
    /// Returns the rules for the parts of a source. Only one call compiles at a time.
    pub(super) fn get_or_compile<'a, E>(
        &self,
        source: impl IntoIterator<Item = &'a String>,
        compile: impl FnOnce() -> Result<Compiled, E>,
    ) -> Result<Arc<Compiled>, E> {
        let mut digest = model::digest::sha256_context();
        for part in source {
            digest.update(&part.len().to_le_bytes());
            digest.update(part.as_bytes());
        }
        let key = digest.finish().as_ref().to_vec();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(compiled) = all.get(&key).and_then(Weak::upgrade) {
            return Ok(compiled);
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
