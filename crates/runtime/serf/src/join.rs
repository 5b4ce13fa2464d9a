//! Joining: resolution of the configured addresses, and the retry loops.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use budget::Backoff;
use config::Provider;
use futures::FutureExt as _;
use rand::seq::SliceRandom as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::{JoinCondition, Pool};

/// Maximum number of addresses per join entry; further ones are ignored.
const ADDRESSES_PER_ENTRY_MAX: usize = 64;

/// Initial retry delay. It is short because other agents are often started at the same time.
const FIRST_WAIT: Duration = Duration::from_millis(100);

/// Time for which one address of an entry is contacted before the others.
const HEAD_START: Duration = Duration::from_millis(500);

/// Interval at which a member checks whether it must join again.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reason why an entry cannot be joined.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The entry is not a valid address.
    #[error(
        "{entry:?} is not an address: {reason}; write host, host:port, ip, ip:port or [ipv6]:port"
    )]
    Malformed {
        /// Configured entry, up to its first `=`.
        entry: String,
        /// Cause of the error.
        reason: &'static str,
    },
    /// Discovery through a provider failed.
    #[error("{0}")]
    Provider(Box<cloud::DiscoverError>),
    /// The name cannot be resolved.
    #[error("Failed to resolve {host}: lookup {host}: {cause}")]
    Unresolved {
        /// Hostname.
        host: String,
        /// Error of the resolver.
        cause: String,
    },
}

/// Resolver for join entries.
#[derive(Clone)]
pub struct Resolver {
    port: u16,
}

impl Resolver {
    /// Creates a resolver that uses the system's hosts file and name servers. `port` is the default
    /// port.
    #[must_use]
    pub fn new(port: u16) -> Self {
        Self { port }
    }

    /// Resolves one entry.
    ///
    /// # Errors
    /// If the entry is malformed or its name has no address.
    pub async fn resolve(&self, entry: &str) -> Result<Vec<SocketAddr>, JoinError> {
        let Some(provider) = Provider::parse(entry) else {
            return self.resolve_address(entry).await;
        };
        let found = cloud::addresses(&provider)
            .await
            .map_err(|error| JoinError::Provider(Box::new(error)))?;
        let mut addresses = Vec::new();
        for entry in found.iter().take(ADDRESSES_PER_ENTRY_MAX) {
            addresses.extend(self.resolve_address(entry).await?);
        }
        Ok(addresses)
    }

    async fn resolve_address(&self, entry: &str) -> Result<Vec<SocketAddr>, JoinError> {
        let (host, port) = split_entry(entry, self.port)?;
        if host == "localhost" {
            return Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))]);
        }
        let found = host_lookup::resolve(&host, port).await;
        let mut addresses =
            found.map_err(|error| JoinError::Unresolved { host, cause: error.to_string() })?;
        addresses.truncate(ADDRESSES_PER_ENTRY_MAX);
        Ok(addresses)
    }
}

/// Parses `host`, `host:port`, `ip`, `[ipv6]` or `[ipv6]:port`.
fn split_entry(entry: &str, default_port: u16) -> Result<(String, u16), JoinError> {
    // A mistyped entry for a provider can have credentials, and a diagnosis shows the error.
    let shown = entry.split_inclusive('=').next().unwrap_or_default();
    let malformed = |reason| JoinError::Malformed { entry: shown.to_owned(), reason };
    let text = entry.trim();
    if text.contains(char::is_whitespace) {
        return Err(malformed("it has spaces in it"));
    }
    if text.parse::<IpAddr>().is_ok() || text.is_empty() {
        return Ok((text.to_owned(), default_port));
    }
    let port_of = |digits: &str| {
        digits.parse::<u16>().map_err(|_| malformed("the port is not a number up to 65535"))
    };
    if let Some(rest) = text.strip_prefix('[') {
        let (ip, after) =
            rest.split_once(']').ok_or_else(|| malformed("the bracket is not closed"))?;
        let port = match after.strip_prefix(':') {
            Some(digits) => port_of(digits)?,
            None if after.is_empty() => default_port,
            None => return Err(malformed("after the bracket only :port may follow")),
        };
        return Ok((ip.to_owned(), port));
    }
    match text.rsplit_once(':') {
        Some((host, digits)) => Ok((host.to_owned(), port_of(digits)?)),
        None => Ok((text.to_owned(), default_port)),
    }
}

/// Contacts every address of every entry. Returns the number of addresses contacted, and one error
/// per failed entry.
pub async fn join_once(
    pool: &Pool,
    resolver: &Resolver,
    entries: &[String],
) -> (usize, Vec<String>) {
    let (others, own, failures) = contact(pool, resolver, entries, None).await;
    (others + own, failures)
}

/// Like [`join_once`], for `consul join`.
pub async fn join_on_request(
    pool: &Pool,
    resolver: &Resolver,
    entry: &str,
) -> (usize, Vec<String>) {
    let mut addresses = match resolver.resolve(entry).await {
        Ok(addresses) => addresses,
        Err(error) => return (0, vec![error.to_string()]),
    };
    let own = pool.local().addr;
    let itself = addresses.extract_if(.., |it| *it == own).count();
    let (joined, errors) = join_addresses(pool, addresses.clone(), None).await;
    if joined > 0 {
        addresses.retain(|address| errors.iter().all(|(failed, _)| failed != address));
        pool.0.requested.send_replace(addresses);
    }
    (itself + joined, errors.into_iter().map(describe).collect())
}

fn describe((address, cause): (SocketAddr, String)) -> String {
    format!("Failed to join {address}: {cause}")
}

/// Like [`join_once`], but counts this agent's own addresses separately.
async fn contact(
    pool: &Pool,
    resolver: &Resolver,
    entries: &[String],
    condition: Option<&JoinCondition>,
) -> (usize, usize, Vec<String>) {
    let mut contacted = 0;
    let mut itself = 0;
    let mut failures = Vec::new();
    for entry in entries {
        match resolver.resolve(entry).await {
            Ok(addresses) => {
                let own = pool.local().addr;
                let others: Vec<SocketAddr> =
                    addresses.iter().copied().filter(|address| *address != own).collect();
                // This agent's own address counts as contacted, because a first server joins
                // itself.
                itself += addresses.len() - others.len();
                if contacted > 0 && is_in_large_pool(pool, &others) {
                    contacted += others.len();
                    continue;
                }
                let (joined, errors) = join_addresses(pool, others, condition).await;
                contacted += joined;
                failures.extend(errors.into_iter().map(describe));
            }
            Err(error) => failures.push(error.to_string()),
        }
    }
    (contacted, itself, failures)
}

/// Like [`Pool::join`], but one random address is enough if it leads to a large pool with the
/// others.
async fn join_addresses(
    pool: &Pool,
    mut addresses: Vec<SocketAddr>,
    condition: Option<&JoinCondition>,
) -> (usize, Vec<(SocketAddr, String)>) {
    addresses.shuffle(&mut rand::rng());
    let (first, others) = addresses.split_at(addresses.len().min(1));
    let first = pool.join_if(first, condition).shared();
    let early = tokio::time::timeout(HEAD_START, first.clone()).await;
    if matches!(early, Ok((1, _))) && is_in_large_pool(pool, others) {
        return (addresses.len(), Vec::new());
    }
    let (first, others) = tokio::join!(first, pool.join_if(others, condition));
    (first.0 + others.0, [first.1, others.1].concat())
}

/// Returns whether these addresses are alive in a large pool. Joining them too would exchange all
/// members again and announce this agent to everybody again.
fn is_in_large_pool(pool: &Pool, addresses: &[SocketAddr]) -> bool {
    let members = pool.members();
    let is_alive = |address: &SocketAddr| {
        members.iter().any(|it| it.addr == *address && it.status == gossip::Status::Alive)
    };
    members.len() > gossip::limits::QUIET_JOIN_MEMBERS && addresses.iter().all(is_alive)
}

/// Settings of the join loop.
#[derive(Clone, Debug)]
pub struct RetryJoin {
    /// Entries to contact, resolved again for each attempt.
    pub entries: Vec<String>,
    /// Maximum delay between attempts.
    pub interval: Duration,
    /// Number of intervals after which the loop fails; 0 retries forever.
    pub intervals_max: u32,
    /// Accept any other member if the entries only lead to this agent itself. This is not enough
    /// while an entry is unreachable: otherwise two separate groups could never find each other.
    pub any_member: bool,
    /// Condition for the pools at the entries.
    pub condition: Option<JoinCondition>,
}

impl RetryJoin {
    /// Returns whether the loop must fail after it has waited this long between `tries` attempts.
    /// Consul waits a whole interval each time, so our faster retries must not count.
    fn is_exhausted(&self, tries: u32, waited: Duration) -> bool {
        self.intervals_max > 0
            && tries > self.intervals_max
            && waited >= self.interval.saturating_mul(self.intervals_max)
    }
}

/// Error after the last attempt of the join loop.
#[derive(Debug, thiserror::Error)]
#[error("agent: max join retry exhausted, exiting: {0}")]
pub struct JoinExhausted(String);

/// Retries until another agent was contacted. The delay doubles from 100 ms up to the interval,
/// with jitter, and each attempt resolves the names again. `reached` is notified once any agent
/// responds at the entries, including this one: the first server of a new cluster counts as joined.
///
/// # Errors
/// If no agent, not even this one, has responded within `intervals_max` intervals.
pub async fn retry_join(
    pool: &Pool,
    resolver: &Resolver,
    settings: &RetryJoin,
    reached: &Notify,
) -> Result<(), JoinExhausted> {
    let mut backoff = Backoff::new(FIRST_WAIT, settings.interval).with_jitter(0.8..1.2);
    let mut tries = 0;
    let mut waited = Duration::ZERO;
    let mut was_alone = false;
    let mut has_reached = false;
    loop {
        tries += 1;
        let (contacted, itself, failures) =
            contact(pool, resolver, &settings.entries, settings.condition.as_ref()).await;
        if contacted + itself > 0 {
            has_reached = true;
            reached.notify_one();
        }
        let is_alone_there = failures.is_empty() && settings.any_member;
        if contacted > 0 || (is_alone_there && pool.member_count() > 1) {
            tracing::info!(target: "agent::join", tries, "Join completed");
            *pool.0.join_error.lock() = None;
            return Ok(());
        }
        let rendered = if failures.is_empty() {
            "only this agent answers there".to_owned()
        } else {
            failures.join("; ")
        };
        *pool.0.join_error.lock() = Some(rendered.clone());
        if !has_reached && settings.is_exhausted(tries, waited) {
            return Err(JoinExhausted(rendered));
        }
        let is_alone = failures.is_empty();
        let delay = backoff.advance();
        let retry_in_ms = delay.as_millis() as u64;
        if !is_alone {
            tracing::warn!(target: "agent::join", tries, retry_in_ms, error = rendered, "Join failed, will retry");
        } else if !was_alone {
            // Log this only once, because the only server of a cluster never finds another one.
            tracing::info!(target: "agent::join", tries, "No other agent at the addresses of retry_join yet, will retry");
        }
        was_alone = is_alone;
        tokio::time::sleep(delay).await;
        waited += delay;
    }
}

/// Uses the entries again whenever `is_lost` returns true, until it returns false. `intervals_max`
/// does not apply, because an agent that has run must outlast an outage. Never returns.
pub async fn rejoin(
    pool: &Pool,
    resolver: &Resolver,
    settings: &RetryJoin,
    is_lost: impl Fn() -> bool,
) {
    let mut backoff =
        Backoff::new(FIRST_WAIT, settings.interval.max(FIRST_WAIT)).with_jitter(0.8..1.2);
    let mut due = Instant::now();
    loop {
        if pool.local().status != gossip::Status::Alive || !is_lost() {
            backoff.failures = 0;
            due = Instant::now();
            *pool.0.join_error.lock() = None;
        } else if Instant::now() >= due {
            let failures = join_strangers(pool, resolver, settings).await.join("; ");
            let error = (!failures.is_empty()).then_some(failures);
            let before = std::mem::replace(&mut *pool.0.join_error.lock(), error.clone());
            if let Some(error) = error.filter(|it| before.as_ref() != Some(it)) {
                tracing::warn!(target: "agent::join", error, "Cannot find the servers again, will retry");
            }
            due = Instant::now() + backoff.advance();
        }
        tokio::time::sleep(LOSS_CHECK_INTERVAL).await;
    }
}

/// Joins the addresses of the entries that are no live members, and returns the errors. Gossip
/// already has the knowledge of the others.
async fn join_strangers(pool: &Pool, resolver: &Resolver, settings: &RetryJoin) -> Vec<String> {
    let (mut addresses, mut failures) = (Vec::new(), Vec::new());
    for entry in &settings.entries {
        match resolver.resolve(entry).await {
            Ok(found) => addresses.extend(found),
            Err(error) => failures.push(error.to_string()),
        }
    }
    let members = pool.members();
    addresses.retain(|address| {
        !members.iter().any(|it| it.addr == *address && it.status == gossip::Status::Alive)
    });
    let (joined, errors) = join_addresses(pool, addresses, settings.condition.as_ref()).await;
    if joined > 0 {
        tracing::info!(target: "agent::join", joined, "Joined again");
    }
    failures.extend(errors.into_iter().map(describe));
    failures.sort();
    failures
}

/// Joins every address of an entry, so that this agent knows all members that are known there.
///
/// # Errors
/// Returns the cause if the entry has no address, or an address does not respond.
pub async fn join_every_address(
    pool: &Pool,
    resolver: &Resolver,
    entry: &str,
) -> Result<(), String> {
    let mut addresses = resolver.resolve(entry).await.map_err(|error| error.to_string())?;
    if addresses.is_empty() {
        return Err("the cloud provider lists no agents".to_owned());
    }
    let own = pool.local().addr;
    // A dual-stack host has two addresses, but its agent only listens on one.
    if addresses.iter().any(|it| it.is_ipv4() == own.is_ipv4()) {
        addresses.retain(|it| it.is_ipv4() == own.is_ipv4());
    }
    // The hosts file often maps the name of this machine to a loopback address.
    let is_alias = |it: &SocketAddr| {
        it.ip().is_loopback() && !own.ip().is_loopback() && it.port() == own.port()
    };
    addresses.retain(|it| *it != own && !is_alias(it));
    match pool.join(&addresses).await.1.first() {
        Some((address, cause)) => Err(format!("Failed to join {address}: {cause}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loop_fails_when_consul_would() {
        let settings = |seconds, intervals_max| RetryJoin {
            entries: Vec::new(),
            interval: Duration::from_secs(seconds),
            intervals_max,
            any_member: true,
            condition: None,
        };
        assert!(!settings(10, 3).is_exhausted(9, Duration::from_secs(29)));
        assert!(settings(10, 3).is_exhausted(10, Duration::from_secs(30)));
        assert!(!settings(0, 3).is_exhausted(3, Duration::ZERO));
        assert!(settings(0, 3).is_exhausted(4, Duration::ZERO));
        assert!(!settings(10, 0).is_exhausted(u32::MAX, Duration::MAX));
    }

    #[test]
    fn entries_of_every_shape_are_split() {
        let split = |entry| split_entry(entry, 8301).map_err(|error| error.to_string());
        assert_eq!(split("10.0.0.1"), Ok(("10.0.0.1".to_owned(), 8301)));
        assert_eq!(split("10.0.0.1:99"), Ok(("10.0.0.1".to_owned(), 99)));
        assert_eq!(split("::1"), Ok(("::1".to_owned(), 8301)));
        assert_eq!(split("[::1]:5"), Ok(("::1".to_owned(), 5)));
        assert_eq!(
            split("consul-server.default.svc"),
            Ok(("consul-server.default.svc".to_owned(), 8301))
        );
        assert!(split("host:70000").is_err());
        assert!(split("[::1").is_err());
        assert!(!split("provder=aws secret_access_key=S3").unwrap_err().contains("S3"));
    }
}
