//! Leaf certificates of services on this agent. The agent creates the private keys and returns them
//! only to authorized callers. Each certificate is renewed when its [`Renewal`] is due and when the
//! CA root changes, as long as it is still requested.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use budget::Backoff;
use bytes::Bytes;
use connect_ca::Identity;
use model::Token;
use parking_lot::Mutex;
use server::request::RequestError;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::ca_client::{self, KnownRoots, Roots, Signed, WAIT};
use crate::renewal::{self, Renewal};
use crate::retry::is_refusal;
use crate::{Backend, cache};

/// Bounds of the maximum number of cached certificates. Each dataplane has its own token, and so
/// its own certificate.
const ENTRIES_MAX: (usize, usize) = (4096, 32_768);
/// Part of the memory for the inputs of proxies that allows one certificate, in bytes.
const ENTRY_BYTES: usize = 16 << 10;
/// Maximum number of cached certificates of one token.
const TOKEN_ENTRIES_MAX: usize = 2048;
/// Length of the names for which a certificate counts once more, in bytes.
const ENTRY_NAME_BYTES: usize = 1024;
/// Time in seconds after which a certificate gives way if the cache is full. It exceeds a blocking
/// query.
const UNUSED_SECONDS: u64 = 15 * 60;
/// Time after which an unused certificate is evicted, as in Consul.
const IDLE_MAX: Duration = Duration::from_secs(3 * 24 * 3600);
/// Backoff after a failed renewal.
const RETRY: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_secs(30)).with_jitter(0.5..1.0);
/// Period over which renewals are spread after the CA root has changed.
const ROTATION_SPREAD: Duration = Duration::from_secs(2);

/// Certificate in the format of the HTTP API.
#[derive(Clone)]
pub struct Leaf {
    /// Certificate and private key as JSON.
    pub json: Bytes,
    /// Index for blocking queries.
    pub index: u64,
    /// Time after which it is not served.
    ends: SystemTime,
}

/// Holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Holder {
    /// The service with this name.
    Service(String),
    /// The mesh gateways of the datacenter.
    MeshGateway,
}

impl Holder {
    /// Returns its name in logs and metrics.
    fn name(&self) -> &str {
        match self {
            Self::Service(name) => name,
            Self::MeshGateway => model::ServiceKind::MeshGateway.as_str(),
        }
    }
}

type LatestLeaf = Option<Result<Leaf, RequestError>>;
/// Holder, host names and token.
type Key = (Holder, Vec<String>, Token);

struct Entry {
    seen: watch::Receiver<LatestLeaf>,
    /// Time of the last request, in seconds since the cache was created.
    used: Arc<AtomicU64>,
    /// Makes the task read the wall clock.
    wake: Arc<Notify>,
    /// Number of certificates that it counts as.
    weight: usize,
    task: AbortOnDropHandle<()>,
}

impl Entry {
    /// Returns whether it stays if the cache is full.
    fn is_in_use(&self, now: u64) -> bool {
        !self.task.is_finished()
            && now.saturating_sub(self.used.load(Ordering::Relaxed)) < UNUSED_SECONDS
    }
}

/// Leaf certificates of an agent.
pub struct LeafCertCache {
    datacenter: String,
    entries: Mutex<HashMap<Key, Entry>>,
    entries_max: usize,
    started: Instant,
}

impl LeafCertCache {
    /// Creates an empty cache for services of this datacenter.
    #[must_use]
    pub fn new(datacenter: String) -> Self {
        let fitting = budget::SizeLimits::get().proxy_inputs_bytes_max / ENTRY_BYTES;
        let entries_max = fitting.clamp(ENTRIES_MAX.0, ENTRIES_MAX.1);
        Self { datacenter, entries: Mutex::default(), entries_max, started: Instant::now() }
    }

    /// Returns whether a token has no certificate in the cache, and cannot get one now.
    #[must_use]
    pub fn is_full_for(&self, token: &Token) -> bool {
        let now = self.started.elapsed().as_secs();
        let entries = self.entries.lock();
        entries.len() >= self.entries_max
            && entries.iter().all(|(key, entry)| key.2 != *token && entry.is_in_use(now))
    }

    /// Returns the certificate of a holder, which may also have host names, and whether it was
    /// already cached. With `min_index`, waits until the index of the certificate is greater, but
    /// no longer than `deadline`.
    ///
    /// # Errors
    /// Returns the servers' error, or an error if no server is reachable.
    pub async fn get(
        &self,
        backend: &Backend,
        subject: (Holder, &[String]),
        token: &Token,
        min_index: u64,
        deadline: Instant,
    ) -> Result<(Leaf, bool), RequestError> {
        let mut seen = self.follow(backend, subject, token)?;
        let mut is_first = true;
        loop {
            let is_late = Instant::now() >= deadline;
            match &*seen.borrow_and_update() {
                // Its renewal has started.
                Some(Ok(leaf)) if leaf.ends <= SystemTime::now() && is_late => {
                    return Err(RequestError::failed(
                        "the certificate has expired and is not renewed yet; try again",
                    ));
                }
                Some(Ok(leaf)) if leaf.ends <= SystemTime::now() => {}
                Some(Ok(leaf)) if is_late || leaf.index > min_index => {
                    cache::count("connect_ca_leaf", if is_first { "hit" } else { "miss_new" });
                    return Ok((leaf.clone(), is_first));
                }
                Some(Err(error)) => return Err(error.clone()),
                _ => {}
            }
            is_first = false;
            match timeout_at(deadline, seen.changed()).await {
                Err(_) if seen.borrow().is_none() => {
                    return Err(RequestError::failed(
                        "timed out waiting for the servers to sign the certificate; try again",
                    ));
                }
                Ok(Err(_)) => {
                    return Err(RequestError::failed(
                        "the certificate expired from the cache; try again",
                    ));
                }
                Ok(Ok(())) | Err(_) => {}
            }
        }
    }

    /// Returns the first expiry of the cached certificates of each service.
    #[must_use]
    pub fn expiries(&self) -> HashMap<String, SystemTime> {
        let mut first: HashMap<String, SystemTime> = HashMap::new();
        for ((holder, ..), entry) in self.entries.lock().iter() {
            if let Some(Ok(leaf)) = &*entry.seen.borrow() {
                first
                    .entry(holder.name().to_owned())
                    .and_modify(|ends| *ends = leaf.ends.min(*ends))
                    .or_insert(leaf.ends);
            }
        }
        first
    }

    /// Returns the number of certificates.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.lock().len()
    }

    /// Returns whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a receiver for the certificate, and starts to renew it if necessary.
    fn follow(
        &self,
        backend: &Backend,
        (holder, host_names): (Holder, &[String]),
        token: &Token,
    ) -> Result<watch::Receiver<LatestLeaf>, RequestError> {
        let now = self.started.elapsed().as_secs();
        let key = (holder.clone(), host_names.to_vec(), token.clone());
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&key).filter(|entry| !entry.task.is_finished()) {
            entry.used.store(now, Ordering::Relaxed);
            if matches!(&*entry.seen.borrow(), Some(Ok(leaf)) if leaf.ends <= SystemTime::now()) {
                entry.wake.notify_one();
            }
            return Ok(entry.seen.clone());
        }
        entries.retain(|_, entry| !entry.task.is_finished());
        let is_full = |entries: &HashMap<Key, Entry>| {
            let all: usize = entries.values().map(|entry| entry.weight).sum();
            let own = entries.iter().filter(|(key, _)| key.2 == *token).map(|(_, it)| it.weight);
            all >= self.entries_max
                || all >= TOKEN_ENTRIES_MAX
                    && !token.secret().is_empty()
                    && own.sum::<usize>() >= TOKEN_ENTRIES_MAX
        };
        if is_full(&entries) {
            entries.retain(|_, entry| entry.is_in_use(now));
        }
        if is_full(&entries) {
            return Err(RequestError::failed(format!(
                "this agent reached its limit of {} cached certificates, or {TOKEN_ENTRIES_MAX} for this token; use another agent",
                self.entries_max
            )));
        }
        let (sender, seen) = watch::channel(None);
        let used = Arc::new(AtomicU64::new(now));
        let wake = Arc::new(Notify::new());
        let renewer = Renewer {
            backend: backend.clone(),
            datacenter: self.datacenter.clone(),
            holder,
            host_names: host_names.to_vec(),
            token: token.clone(),
            sender,
            used: Arc::clone(&used),
            wake: Arc::clone(&wake),
            started: self.started,
        };
        let task = AbortOnDropHandle::new(tokio::spawn(renewer.run()));
        let weight = 1 + bounded_cache::key_bytes(&key) / ENTRY_NAME_BYTES;
        entries.insert(key, Entry { seen: seen.clone(), used, wake, weight, task });
        Ok(seen)
    }
}

/// Current certificate with its expiration and renewal times.
struct CurrentLeaf {
    roots: Roots,
    index: u64,
    renewal: Renewal,
    ends: SystemTime,
}

/// Background task that renews one certificate.
struct Renewer {
    backend: Backend,
    datacenter: String,
    holder: Holder,
    host_names: Vec<String>,
    token: Token,
    sender: watch::Sender<LatestLeaf>,
    used: Arc<AtomicU64>,
    wake: Arc<Notify>,
    started: Instant,
}

impl Renewer {
    async fn run(self) {
        let mut held = None;
        let mut roots_index = 0;
        let mut backoff = RETRY;
        while !self.is_idle() {
            match self.step(&mut held, roots_index).await {
                Ok(index) => (roots_index, backoff) = (index, RETRY),
                Err(error) if held.is_none() || is_refusal(&error) => {
                    self.sender.send_replace(Some(Err(error)));
                    return;
                }
                Err(error) => {
                    let service = self.holder.name();
                    tracing::warn!(target: "agent::leaf", %error, service, "failed to renew a certificate, will retry");
                    if held
                        .as_ref()
                        .is_some_and(|held: &CurrentLeaf| held.ends <= SystemTime::now())
                    {
                        self.sender.send_replace(Some(Err(error)));
                    }
                    // Fetch the CA roots again instead of waiting for a change.
                    roots_index = 0;
                    self.backend.outage().pause(backoff.advance()).await;
                }
            }
        }
    }

    /// Waits until the CA roots change or the certificate is due for renewal, and renews it if
    /// necessary. Returns the index of the roots.
    async fn step(
        &self,
        held: &mut Option<CurrentLeaf>,
        roots_index: u64,
    ) -> Result<u64, RequestError> {
        let renewal = held.as_ref().filter(|_| roots_index > 0).map(|held| held.renewal.clone());
        let due = async {
            match renewal {
                Some(renewal) => renewal.due(SystemTime::now, &self.wake).await,
                // The servers return the roots immediately.
                None => sleep(WAIT).await,
            }
        };
        let update = tokio::select! {
            update = ca_client::roots(&self.backend, &self.token, roots_index) => update,
            // The roots have not changed.
            () = due => return self.renew(held, None).await.map(|()| roots_index),
        };
        let KnownRoots { roots, index, .. } = update?;
        if let Some(held) = held.as_ref().filter(|held| held.roots != roots) {
            let spread = ROTATION_SPREAD
                .min(held.ends.duration_since(SystemTime::now()).unwrap_or_default());
            sleep(spread.mul_f64(rand::random())).await;
        }
        self.renew(held, Some(roots)).await?;
        Ok(index)
    }

    /// Requests a new certificate if there is none, if it is due for renewal, or if the CA root has
    /// changed.
    async fn renew(
        &self,
        held: &mut Option<CurrentLeaf>,
        roots: Option<Roots>,
    ) -> Result<(), RequestError> {
        let roots = match (roots, &*held) {
            (Some(roots), _) => roots,
            (None, Some(held)) => held.roots.clone(),
            (None, None) => {
                return Err(RequestError::failed(
                    "timed out waiting for the CA roots from the servers; try again",
                ));
            }
        };
        let is_good =
            |held: &CurrentLeaf| held.roots == roots && !held.renewal.is_due(SystemTime::now());
        if held.as_ref().is_some_and(is_good) {
            return Ok(());
        }
        let Signed { mut issued, validity } = self.issue(&roots).await?;
        cache::fetched("connect_ca_leaf");
        let now = SystemTime::now();
        if held.as_mut().is_some_and(|it| it.roots == roots && it.renewal.outlasts(&validity, now))
        {
            return Ok(());
        }
        // The index must increase even if the index of the state does not, so that blocking queries
        // see the new certificate.
        let index = issued.modify_index.max(held.as_ref().map_or(0, |held| held.index) + 1);
        issued.modify_index = index;
        let json = model::to_json(&issued).map_err(|error| {
            RequestError::failed(format!("failed to encode the certificate: {error}"))
        })?;
        let renewal = Renewal::new(&validity, held.as_ref().map(|held| &held.renewal), now);
        // If the clocks disagree, the servers have no better certificate until the next attempt.
        let ends = validity.end.max(now + 2 * renewal::RETRY.max);
        *held = Some(CurrentLeaf { roots, index, renewal, ends });
        self.sender.send_replace(Some(Ok(Leaf { json: json.into(), index, ends })));
        Ok(())
    }

    /// Creates a private key and requests its certificate.
    async fn issue(&self, roots: &Roots) -> Result<Signed, RequestError> {
        let (trust_domain, datacenter) = (roots.trust_domain.clone(), self.datacenter.clone());
        let identity = match self.holder.clone() {
            Holder::Service(name) => Identity::Service { trust_domain, datacenter, name },
            Holder::MeshGateway => Identity::MeshGateway { trust_domain, datacenter },
        };
        ca_client::sign(&self.backend, &self.token, &identity, &self.host_names, &[]).await
    }

    fn is_idle(&self) -> bool {
        let used = Duration::from_secs(self.used.load(Ordering::Relaxed));
        used + IDLE_MAX < self.started.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_full_cache_only_refuses_new_tokens() {
        let cache = LeafCertCache { entries_max: 2, ..LeafCertCache::new(String::new()) };
        for secret in ["a", "b"] {
            assert!(!cache.is_full_for(&Token::new(secret)));
            let entry = Entry {
                seen: watch::channel(None).1,
                used: Arc::default(),
                wake: Arc::default(),
                weight: 1,
                task: AbortOnDropHandle::new(tokio::spawn(std::future::pending())),
            };
            let key = (Holder::MeshGateway, Vec::new(), Token::new(secret));
            cache.entries.lock().insert(key, entry);
        }
        assert!(!cache.is_full_for(&Token::new("a")));
        assert!(cache.is_full_for(&Token::new("c")));
        tokio::time::advance(Duration::from_secs(UNUSED_SECONDS)).await;
        assert!(!cache.is_full_for(&Token::new("c")));
    }
}
