//! Decides whether an object must be applied again, from what the API server returned for it.
//!
//! The API server does not store what it is sent: it normalizes quantities (`1000m` becomes `1`),
//! adds defaults and drops fields. So the object that was sent is never compared with the stored
//! one. An object is applied again when another one is wanted, or when the stored one differs from
//! what the API server returned after the last apply.

use std::collections::HashMap;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use crate::hash::hash;

/// Maximum number of remembered objects. When it is reached, the cache is cleared and each object
/// is applied once more.
const OBJECTS_MAX: usize = 100_000;

/// Hashes of the object that was sent and of the one that the API server returned, by UID.
#[derive(Debug, Default)]
pub struct Applied(Mutex<HashMap<String, [String; 2]>>);

impl Applied {
    /// Reports whether `desired` was applied before and the object has not changed since.
    pub fn is_current(&self, desired: &Value, live: &impl Serialize) -> bool {
        let Some((uid, state)) = fingerprint(live) else { return false };
        let objects = self.0.lock();
        objects.get(&uid).is_some_and(|known| *known == [hash(desired), state])
    }

    /// Stores what the API server returned when `desired` was applied.
    pub fn note(&self, desired: &Value, returned: &impl Serialize) {
        let Some((uid, state)) = fingerprint(returned) else { return };
        let mut objects = self.0.lock();
        if objects.len() >= OBJECTS_MAX {
            objects.clear();
        }
        objects.insert(uid, [hash(desired), state]);
    }
}

/// Returns the UID of an object and the hash of all fields except those that change on their own.
fn fingerprint(object: &impl Serialize) -> Option<(String, String)> {
    let mut object = serde_json::to_value(object).ok()?;
    let uid = object["metadata"]["uid"].as_str()?.to_owned();
    object.as_object_mut()?.remove("status");
    let metadata = object["metadata"].as_object_mut()?;
    for field in ["managedFields", "resourceVersion", "generation"] {
        metadata.remove(field);
    }
    Some((uid, hash(&object)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_changed_objects_are_applied_again() {
        let applied = Applied::default();
        let desired = json!({"spec": {"cpu": "1000m", "dropped": true}});
        let live = |cpu: &str, version: &str, ready: i32| json!({"metadata": {"uid": "u", "resourceVersion": version}, "spec": {"cpu": cpu}, "status": {"ready": ready}});
        assert!(!applied.is_current(&desired, &live("1", "7", 0)), "nothing is known yet");
        applied.note(&desired, &live("1", "7", 0));
        assert!(applied.is_current(&desired, &live("1", "9", 3)), "a status is no change");
        assert!(!applied.is_current(&desired, &live("2", "9", 3)), "somebody changed it");
        assert!(
            !applied.is_current(&json!({"spec": {"cpu": "2"}}), &live("1", "9", 3)),
            "something else is wanted"
        );
    }
}
