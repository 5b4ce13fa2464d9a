//! Locks and semaphores based on keys, compatible with Consul's own clients.
//!
//! A lock is a key that a session has locked. A semaphore stores a list of holders in the key
//! `PREFIX/.lock`, which is only changed with compare-and-set. In addition, each contender has a
//! key locked by its session, which shows that it is alive.
//!
//! A holder that is cut off gives up one TTL after its last renewal, and then needs time to stop
//! its work. The session can end right after that renewal, so its lock-delay covers both.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Key, KvEntry, SessionBehavior, SessionId, format_duration};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::kv::{Condition, PutOptions};
use crate::query::QueryOptions;
use crate::session::SessionRequest;
use crate::transport::Client;

/// Flags of a lock's key.
const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;
/// Flags of a semaphore's keys.
pub const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;
/// Wait time of a blocking query for the keys.
const WAIT: Duration = Duration::from_secs(15);
/// Delay before retrying a lock without a holder, which is within its lock delay.
const DELAY_RETRY: Duration = Duration::from_secs(1);
/// TTL of the sessions.
const SESSION_TTL: Duration = Duration::from_secs(15);
/// Time that a holder has to stop its work after it has lost the lock.
pub const LOCK_STOP_TIME: Duration = Duration::from_secs(5);
/// Lock-delay of the sessions, with a margin for killing what has not stopped in time.
const LOCK_DELAY: Duration =
    Duration::from_secs(SESSION_TTL.as_secs() + LOCK_STOP_TIME.as_secs() + 2);
/// Time between renewals. The rest of the TTL must outlast the replacement of a stuck connection.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after a failed renewal.
const RENEW_RETRY: Duration = Duration::from_secs(1);

/// Options of a lock.
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// Key of a lock, or prefix of the keys of a semaphore without a trailing slash.
    pub path: String,
    /// Maximum number of holders: 1 for a lock, more for a semaphore.
    pub limit: u64,
    /// Human-readable name of the session.
    pub session_name: String,
    /// Number of retries if the lock cannot be monitored.
    pub monitor_retries: u32,
    /// Delay between these retries.
    pub monitor_retry_delay: Duration,
    /// Datacenter of the keys; defaults to the agent's own.
    pub datacenter: String,
}

/// Reason why a lock could not be acquired or cleaned up.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The key is not used for a lock.
    #[error("Existing key does not match lock use")]
    NotALock,
    /// The keys are not used for a semaphore.
    #[error("Existing key does not match semaphore use")]
    NotASemaphore,
    /// The semaphore is in use with a different limit.
    #[error("semaphore limit conflict (lock: {there}, local: {ours})")]
    Limit {
        /// Existing limit.
        there: u64,
        /// Requested limit.
        ours: u64,
    },
    /// The session was invalidated before the lock was acquired.
    #[error("the session has expired because it could not be renewed in time")]
    SessionLost,
    /// The lock is in use and cannot be cleaned up.
    #[error("in use")]
    InUse,
    /// An API request failed.
    #[error(transparent)]
    Call(#[from] Error),
}

/// Value of a semaphore's key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Holders {
    limit: u64,
    #[serde(deserialize_with = "null_as_none")]
    holders: BTreeMap<String, bool>,
}

/// State of a semaphore.
struct Semaphore {
    list: Holders,
    /// Sessions in the list that have ended. Their work may still be stopping.
    ended: Vec<String>,
    /// `ModifyIndex` of the list; 0 if it does not exist.
    modified: u64,
    /// Index for the next blocking query.
    index: u64,
}

fn null_as_none<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, bool>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Contender for a lock, or its holder, with a session. Dropping it does not destroy the session;
/// call [`Contender::release`] for that.
#[derive(Debug)]
pub struct Contender {
    client: Client,
    options: LockOptions,
    session: SessionId,
    /// One TTL after the start of the last request that created or renewed the session.
    valid_until: watch::Sender<Instant>,
}

impl Client {
    /// Creates a session for acquiring a lock or semaphore.
    pub async fn contend(&self, options: LockOptions) -> Result<Contender, Error> {
        let is_semaphore = options.limit > 1;
        let request = SessionRequest {
            name: options.session_name.clone(),
            ttl: format_duration(SESSION_TTL),
            lock_delay: format_duration(LOCK_DELAY),
            // The key of a semaphore's contender must be deleted with its session; the key of a
            // lock is kept for the next holder.
            behavior: if is_semaphore { SessionBehavior::Delete } else { SessionBehavior::Release },
            ..SessionRequest::default()
        };
        let valid_until = watch::Sender::new(Instant::now() + SESSION_TTL);
        let session = self.session_create(&request, &options.datacenter).await?;
        Ok(Contender { client: self.clone(), options, session, valid_until })
    }
}

impl Contender {
    /// Returns the ID of the session.
    #[must_use]
    pub fn session(&self) -> &SessionId {
        &self.session
    }

    /// Returns the time from which the lock counts as lost. Each renewal moves it.
    #[must_use]
    pub fn valid_until(&self) -> watch::Receiver<Instant> {
        self.valid_until.subscribe()
    }

    fn lock_key(&self) -> Key {
        let suffix = if self.is_semaphore() { "/.lock" } else { "" };
        self.key(suffix)
    }

    fn own_key(&self) -> Key {
        self.key_of(self.session.as_str())
    }

    fn key_of(&self, session: &str) -> Key {
        self.key(&format!("/{session}"))
    }

    /// Drops a leading slash as Consul does, so that its contenders use the same keys.
    fn key(&self, suffix: &str) -> Key {
        Key::from(format!("{}{suffix}", self.options.path).trim_start_matches('/'))
    }

    fn is_semaphore(&self) -> bool {
        self.options.limit > 1
    }

    fn read_options(&self, index: u64, consistent: bool) -> QueryOptions {
        let datacenter = self.options.datacenter.clone();
        QueryOptions { index, wait: Some(WAIT), consistent, datacenter, ..QueryOptions::default() }
    }

    fn put_options(&self, condition: Condition) -> PutOptions {
        let flags = if self.is_semaphore() { SEMAPHORE_FLAGS } else { LOCK_FLAGS };
        PutOptions {
            condition,
            flags,
            datacenter: self.options.datacenter.clone(),
            ..PutOptions::default()
        }
    }

    /// Waits until the lock is acquired, and returns a fencing token, which is higher than the
    /// tokens of all earlier holders; `None` from an agent of Consul. After dropping the future,
    /// call [`Self::release`], because the lock may have been acquired.
    pub async fn acquire(&self) -> Result<Option<u64>, LockError> {
        tokio::select! {
            held = async { if self.is_semaphore() { self.acquire_slot().await } else { self.acquire_lock().await } } => held,
            () = self.renew() => Err(LockError::SessionLost),
        }
    }

    /// Waits until the lock is lost or may have been lost.
    pub async fn lost(&self) {
        tokio::select! {
            () = self.monitor() => {}
            () = self.renew() => {}
        }
    }

    /// Renews the session. Returns when it is lost.
    async fn renew(&self) {
        let remaining = || self.valid_until.borrow().saturating_duration_since(Instant::now());
        let mut delay = (remaining() + RENEW_INTERVAL).saturating_sub(SESSION_TTL);
        loop {
            let renewal = async {
                sleep(delay).await;
                (
                    Instant::now(),
                    self.client.session_renew(&self.session, &self.options.datacenter).await,
                )
            };
            // The session may expire while a renewal gets no response.
            let Ok((asked, response)) = tokio::time::timeout(remaining(), renewal).await else {
                return;
            };
            match response {
                Ok(Some(_)) => {
                    self.valid_until.send_replace(asked + SESSION_TTL);
                    delay = RENEW_INTERVAL;
                }
                Ok(None) => return,
                Err(_) => delay = RENEW_RETRY,
            }
        }
    }

    async fn acquire_lock(&self) -> Result<Option<u64>, LockError> {
        let key = self.lock_key();
        let mut index = 0;
        loop {
            let seen = self.client.kv_get_lock(&key, &self.read_options(index, false)).await?;
            if let Some((entry, fencing_token)) = &seen.rows {
                check_lock(entry)?;
                if entry.session == self.session {
                    return Ok(*fencing_token);
                }
                if !entry.session.is_empty() {
                    index = seen.index;
                    continue;
                }
            }
            index = 0;
            let condition = Condition::Acquire(self.session.clone());
            if self.client.kv_put(&key, "", &self.put_options(condition)).await? {
                continue;
            }
            let now = self.client.kv_get(&key, &self.read_options(0, false)).await?;
            if now.rows.is_none_or(|entry| entry.session.is_empty()) {
                sleep(DELAY_RETRY).await;
            }
        }
    }

    async fn acquire_slot(&self) -> Result<Option<u64>, LockError> {
        self.contenders(0, false).await?;
        self.lock_own_key().await?;
        let mut index = 0;
        loop {
            let mut seen = self.contenders(index, false).await?;
            if seen.list.holders.contains_key(self.session.as_str()) {
                break;
            }
            let is_delayed = self.remove_ended(&mut seen).await?;
            index = 0;
            if (seen.list.holders.len() as u64) < self.options.limit {
                // A new lock has a higher token than all holders in the list that was just read.
                self.client.kv_delete(&self.own_key(), None, &self.options.datacenter).await?;
                self.lock_own_key().await?;
                seen.list.holders.insert(self.session.to_string(), true);
                if self.write_holders(&seen.list, seen.modified).await? {
                    break;
                }
            } else if is_delayed {
                sleep(DELAY_RETRY).await;
            } else {
                index = seen.index;
            }
        }
        let own = self.client.kv_get_lock(&self.own_key(), &self.read_options(0, true)).await?.rows;
        let own = own.filter(|(entry, _)| entry.session == self.session);
        own.map(|(_, fencing_token)| fencing_token).ok_or(LockError::SessionLost)
    }

    async fn lock_own_key(&self) -> Result<(), LockError> {
        let options = self.put_options(Condition::Acquire(self.session.clone()));
        let is_locked = self.client.kv_put(&self.own_key(), "", &options).await?;
        if is_locked { Ok(()) } else { Err(LockError::SessionLost) }
    }

    /// Removes the holders whose session has ended and whose lock-delay is over. Returns whether
    /// others are still within their lock-delay.
    ///
    /// The servers apply that delay to the key of the holder, so it is over once this contender can
    /// lock that key.
    async fn remove_ended(&self, seen: &mut Semaphore) -> Result<bool, Error> {
        let options = self.put_options(Condition::Acquire(self.session.clone()));
        let mut is_delayed = false;
        for session in &seen.ended {
            let key = self.key_of(session);
            if self.client.kv_put(&key, "", &options).await? {
                self.client.kv_delete(&key, None, &self.options.datacenter).await?;
                seen.list.holders.remove(session);
            } else {
                is_delayed = true;
            }
        }
        Ok(is_delayed)
    }

    /// Reads the keys of the semaphore.
    async fn contenders(&self, index: u64, consistent: bool) -> Result<Semaphore, LockError> {
        let prefix = self.key("/");
        let seen = self.client.kv_list(&prefix, &self.read_options(index, consistent)).await?;
        let lock_key = self.lock_key();
        let lock = seen.rows.iter().find(|entry| entry.key == lock_key);
        let (list, modified) = match lock {
            Some(entry) => (read_holders(entry, self.options.limit)?, entry.modify_index),
            None => (Holders { limit: self.options.limit, ..Holders::default() }, 0),
        };
        let lives = |id: &str| seen.rows.iter().any(|entry| entry.session.eq_ignore_ascii_case(id));
        let ended = list.holders.keys().filter(|id| !lives(id)).cloned().collect();
        Ok(Semaphore { list, ended, modified, index: seen.index })
    }

    async fn write_holders(&self, holders: &Holders, modified: u64) -> Result<bool, Error> {
        let value = serde_json::to_vec(holders).unwrap_or_default();
        self.client
            .kv_put(&self.lock_key(), value, &self.put_options(Condition::Index(modified)))
            .await
    }

    /// Monitors the lock until it is no longer held.
    async fn monitor(&self) {
        let mut index = 0;
        let mut failures = 0;
        loop {
            match self.is_held(index).await {
                Ok((true, seen)) => (index, failures) = (seen, 0),
                Ok((false, _)) => return,
                Err(LockError::Call(_)) if failures < self.options.monitor_retries => {
                    failures += 1;
                    index = 0;
                    sleep(self.options.monitor_retry_delay).await;
                }
                Err(_) => return,
            }
        }
    }

    async fn is_held(&self, index: u64) -> Result<(bool, u64), LockError> {
        if self.is_semaphore() {
            let seen = self.contenders(index, true).await?;
            let own = self.session.to_string();
            let is_held = seen.list.holders.contains_key(&own) && !seen.ended.contains(&own);
            return Ok((is_held, seen.index));
        }
        let seen = self.client.kv_get(&self.lock_key(), &self.read_options(index, true)).await?;
        Ok((seen.rows.is_some_and(|entry| entry.session == self.session), seen.index))
    }

    /// Releases the lock and destroys the session.
    pub async fn release(&self) -> Result<(), LockError> {
        let given_up =
            if self.is_semaphore() { self.release_slot().await } else { self.give_up_lock().await };
        // Destroy the session in any case, because other contenders wait for it.
        self.client.session_destroy(&self.session, &self.options.datacenter).await?;
        given_up
    }

    async fn give_up_lock(&self) -> Result<(), LockError> {
        let condition = Condition::Release(self.session.clone());
        self.client.kv_put(&self.lock_key(), "", &self.put_options(condition)).await?;
        Ok(())
    }

    async fn release_slot(&self) -> Result<(), LockError> {
        loop {
            let mut seen = self.contenders(0, false).await?;
            if seen.list.holders.remove(self.session.as_str()).is_none() {
                break;
            }
            // This fails if the own session has ended. The next contender then removes them.
            let _ = self.remove_ended(&mut seen).await;
            if self.write_holders(&seen.list, seen.modified).await? {
                break;
            }
        }
        self.client.kv_delete(&self.own_key(), None, &self.options.datacenter).await?;
        Ok(())
    }

    /// Deletes the keys if they are no longer used.
    pub async fn clean_up(&self) -> Result<(), LockError> {
        let modified = if self.is_semaphore() {
            let seen = self.contenders(0, false).await?;
            if !seen.list.holders.is_empty() {
                return Err(LockError::InUse);
            }
            seen.modified
        } else {
            let seen = self.client.kv_get(&self.lock_key(), &self.read_options(0, false)).await?;
            let Some(entry) = seen.rows else { return Ok(()) };
            check_lock(&entry)?;
            if !entry.session.is_empty() {
                return Err(LockError::InUse);
            }
            entry.modify_index
        };
        let is_gone = modified == 0
            || self
                .client
                .kv_delete(&self.lock_key(), Some(modified), &self.options.datacenter)
                .await?;
        if is_gone { Ok(()) } else { Err(LockError::InUse) }
    }
}

fn check_lock(entry: &KvEntry) -> Result<(), LockError> {
    if entry.flags == LOCK_FLAGS { Ok(()) } else { Err(LockError::NotALock) }
}

fn read_holders(entry: &KvEntry, ours: u64) -> Result<Holders, LockError> {
    if entry.flags != SEMAPHORE_FLAGS {
        return Err(LockError::NotASemaphore);
    }
    let holders: Holders =
        serde_json::from_slice(&entry.value.0).map_err(|_| LockError::NotASemaphore)?;
    if holders.limit != ours {
        return Err(LockError::Limit { there: holders.limit, ours });
    }
    Ok(holders)
}
