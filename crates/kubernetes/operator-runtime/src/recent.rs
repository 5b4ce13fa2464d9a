//! Results of reads from the API server that many passes repeat, for objects without a watch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Greatest age of a result that a pass accepts if its own resource has not changed.
pub const AGE_MAX: Duration = Duration::from_secs(5);

/// Value with the time at which its read began.
type Slot<V> = Arc<tokio::sync::Mutex<Option<(Instant, V)>>>;

/// Values by a key. Concurrent callers share a read, and failures are not kept.
pub struct Recent<V>(Mutex<HashMap<String, Slot<V>>>);

impl<V> Default for Recent<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V: Clone> Recent<V> {
    /// Returns a value whose read began at most `age_max` before this call.
    ///
    /// # Errors
    /// Returns the error of `read`.
    pub async fn get<E>(
        &self,
        key: String,
        age_max: Duration,
        read: impl Future<Output = Result<V, E>>,
    ) -> Result<V, E> {
        let (called, slot) = (Instant::now(), self.slot(key));
        let mut slot = slot.lock().await;
        if let Some((_, value)) = slot.as_ref().filter(|(time, _)| *time + age_max > called) {
            return Ok(value.clone());
        }
        let (time, value) = (Instant::now(), Box::pin(read).await?);
        *slot = Some((time, value.clone()));
        Ok(value)
    }

    /// Forgets a value, unless `is_valid` accepts it. Later calls ignore a read in progress.
    pub fn check(&self, key: &str, is_valid: impl FnOnce(&V) -> bool) {
        let mut all = self.0.lock();
        let slot = all.get(key).and_then(|slot| slot.try_lock().ok());
        if !slot.is_some_and(|it| it.as_ref().is_some_and(|(_, value)| is_valid(value))) {
            all.remove(key);
        }
    }

    /// Returns the slot of a key, and removes the outdated ones.
    fn slot(&self, key: String) -> Slot<V> {
        let is_current = |(time, _): &(Instant, V)| time.elapsed() < AGE_MAX;
        let mut all = self.0.lock();
        all.retain(|_, slot| {
            Arc::strong_count(slot) > 1
                || slot.try_lock().is_ok_and(|it| it.as_ref().is_some_and(is_current))
        });
        Arc::clone(all.entry(key).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_value_is_read_again_when_it_is_too_old_or_invalid() {
        let (recent, reads) = (Recent::default(), Cell::new(0));
        let get = async |age_max| {
            let read = async {
                sleep(Duration::from_millis(10)).await;
                Ok::<_, ()>(reads.replace(reads.get() + 1))
            };
            recent.get("key".to_owned(), age_max, read).await.unwrap()
        };
        assert_eq!(join_all((0..1000).map(|_| get(AGE_MAX))).await, [0; 1000]);
        assert_eq!(get(Duration::ZERO).await, 1);
        recent.check("key", |_| true);
        assert_eq!(get(AGE_MAX).await, 1);
        recent.check("key", |_| false);
        assert_eq!(get(AGE_MAX).await, 2);
        sleep(AGE_MAX).await;
        assert_eq!(get(AGE_MAX).await, 3);
    }
}
