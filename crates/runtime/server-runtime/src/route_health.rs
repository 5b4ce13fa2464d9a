//! Health of the routes to the servers of another datacenter, and selection of the next server. The
//! functions are pure: time and randomness are arguments.

use std::time::Duration;

use model::{MemberStatus, ServerId};
use rand::Rng;
use rand::seq::IndexedRandom;
use rpc::directory::KnownServer;
use server::request::Availability;
use tokio::time::Instant;

/// Number of consecutive failed checks after which a server is considered unreachable.
const FAILURES_MAX: u32 = 2;

/// Servers are considered equally near if their round-trip time is at most the best one times this
/// factor, or at most [`NEAR_EXTRA`] longer.
const NEAR_FACTOR: f64 = 1.25;
/// See [`NEAR_FACTOR`].
const NEAR_EXTRA: Duration = Duration::from_millis(1);

/// Weight of the latest round-trip time in the average.
const NEWEST_WEIGHT: f64 = 0.25;

/// Health of the route to a server.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RouteHealth {
    /// A call was lost, and no large probe has passed since. Small packets may still pass.
    pub is_suspect: bool,
    /// Average round-trip time; `None` before the first response.
    pub round_trip: Option<Duration>,
    /// Time of the last response.
    pub last_contact: Option<Instant>,
    /// Availability in the last response.
    pub availability: Option<Availability>,
    /// Errors of the last consecutive failed checks.
    failures: u32,
    reason: String,
}

impl RouteHealth {
    /// Records a response with its round-trip time.
    pub fn answered(&mut self, round_trip: Duration, now: Instant) {
        let average = self.round_trip.map_or(round_trip, |average| {
            average.mul_f64(1.0 - NEWEST_WEIGHT) + round_trip.mul_f64(NEWEST_WEIGHT)
        });
        let round_trip = Some(average);
        let last_contact = Some(now);
        *self = Self { is_suspect: self.is_suspect, round_trip, last_contact, ..Self::default() };
    }

    /// Records a failed check.
    pub fn failed(&mut self, reason: String) {
        self.failures = self.failures.saturating_add(1);
        self.reason = reason;
    }

    /// Returns the last error if the server is unreachable.
    #[must_use]
    pub fn outage(&self) -> Option<&str> {
        (self.failures >= FAILURES_MAX).then_some(self.reason.as_str())
    }
}

/// Server with the health of its route.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteServer {
    /// Server as known from the WAN pool.
    pub server: KnownServer,
    /// Health of the route.
    pub reach: RouteHealth,
}

/// Selects the server for the next request. Servers in `tried`, servers that have left and
/// unreachable servers are skipped. The `preferred` server is kept while it is about as near as the
/// best one, so that successive reads do not go back in time.
#[must_use]
pub fn choose<'a>(
    servers: &'a [RemoteServer],
    preferred: Option<&ServerId>,
    tried: &[ServerId],
    random: &mut impl Rng,
) -> Option<&'a KnownServer> {
    let is_usable = |it: &&RemoteServer| {
        it.server.status != MemberStatus::Left
            && it.reach.outage().is_none()
            && !tried.contains(&it.server.id)
    };
    let mut candidates: Vec<&RemoteServer> = servers.iter().filter(is_usable).collect();
    if candidates.iter().any(|it| it.server.status == MemberStatus::Alive) {
        candidates.retain(|it| it.server.status == MemberStatus::Alive);
    }
    // A server that is cut off in its own datacenter still responds.
    let rank = |it: &RemoteServer| (it.reach.availability, !it.reach.is_suspect);
    let best_rank = candidates.iter().map(|it| rank(it)).max()?;
    candidates.retain(|it| rank(it) == best_rank);
    let distance = |it: &RemoteServer| it.reach.round_trip.unwrap_or(Duration::MAX);
    let best = candidates.iter().map(|it| distance(it)).min()?;
    let longest = near(best);
    candidates.retain(|it| distance(it) <= longest);
    let stays = candidates.iter().find(|it| Some(&it.server.id) == preferred);
    stays.or_else(|| candidates.choose(random)).map(|it| &it.server)
}

/// Returns the maximum round-trip time that is considered as good as the best one.
fn near(best: Duration) -> Duration {
    let longer =
        Duration::try_from_secs_f64(best.as_secs_f64() * NEAR_FACTOR).unwrap_or(Duration::MAX);
    longer.saturating_add(NEAR_EXTRA)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    fn server(id: &str, status: MemberStatus, round_trip_ms: Option<u64>) -> RemoteServer {
        let mut reach = RouteHealth::default();
        if let Some(round_trip) = round_trip_ms {
            reach.answered(Duration::from_millis(round_trip), Instant::now());
        }
        let server = KnownServer {
            id: id.into(),
            name: format!("{id}.dc2").into(),
            address: "10.0.0.1:8300".parse().expect("an address"),
            status,
            expect: 0,
            version: String::new(),
            is_non_voter: false,
            takes_tls: false,
            since: Instant::now(),
        };
        RemoteServer { server, reach }
    }

    fn chosen(servers: &[RemoteServer], preferred: Option<&str>, tried: &[&str]) -> Vec<String> {
        let tried: Vec<ServerId> = tried.iter().map(|id| ServerId::new(*id)).collect();
        let preferred = preferred.map(ServerId::new);
        let mut random = SmallRng::seed_from_u64(7);
        let mut found: Vec<String> = (0..50)
            .filter_map(|_| choose(servers, preferred.as_ref(), &tried, &mut random))
            .map(|server| server.id.to_string())
            .collect();
        found.sort();
        found.dedup();
        found
    }

    #[test]
    fn a_server_that_loses_calls_is_only_chosen_if_there_is_no_other() {
        let mut servers =
            [("near", 1), ("far", 50)].map(|(id, ms)| server(id, MemberStatus::Alive, Some(ms)));
        servers[0].reach.is_suspect = true;
        servers[0].reach.answered(Duration::from_millis(1), Instant::now());
        for (tried, wanted) in [(vec![], "far"), (vec!["far".into()], "near")] {
            let chosen =
                choose(&servers, Some(&"near".into()), &tried, &mut SmallRng::seed_from_u64(1));
            assert_eq!(chosen.map(|it| &it.id), Some(&wanted.into()));
        }
    }

    #[test]
    fn a_near_server_without_a_leader_is_avoided() {
        let mut servers =
            [server("a", MemberStatus::Alive, Some(1)), server("b", MemberStatus::Alive, Some(90))];
        servers[0].reach.availability = Some(Availability::Stale);
        servers[1].reach.availability = Some(Availability::Full);
        let chosen = choose(&servers, Some(&"a".into()), &[], &mut SmallRng::seed_from_u64(1));
        assert_eq!(chosen, Some(&servers[1].server));
    }

    #[test]
    fn the_nearest_servers_are_selected_first() {
        use MemberStatus::{Alive, Failed, Left};
        let servers = [
            server("far", Alive, Some(90)),
            server("near", Alive, Some(50)),
            server("beside", Alive, Some(55)),
            server("unknown", Alive, None),
            server("failed", Failed, Some(1)),
            server("left", Left, Some(1)),
        ];
        assert_eq!(chosen(&servers, None, &[]), ["beside", "near"]);
        assert_eq!(chosen(&servers, Some("beside"), &[]), ["beside"]);
        assert_eq!(chosen(&servers, Some("far"), &[]), ["beside", "near"]);
        assert_eq!(chosen(&servers, None, &["near", "beside"]), ["far"]);
        assert_eq!(chosen(&servers, None, &["near", "beside", "far"]), ["unknown"]);
        assert_eq!(chosen(&servers, None, &["near", "beside", "far", "unknown"]), ["failed"]);
        assert!(chosen(&servers[5..], None, &[]).is_empty());
    }

    #[test]
    fn an_outage_starts_after_two_failures_and_ends_with_a_response() {
        let mut lost = server("lost", MemberStatus::Alive, Some(10));
        lost.reach.failed("no answer".to_owned());
        assert_eq!(lost.reach.outage(), None);
        lost.reach.failed("no answer".to_owned());
        assert_eq!(lost.reach.outage(), Some("no answer"));
        assert!(chosen(std::slice::from_ref(&lost), None, &[]).is_empty());
        lost.reach.answered(Duration::from_millis(30), Instant::now());
        assert_eq!(
            (lost.reach.outage(), lost.reach.round_trip),
            (None, Some(Duration::from_millis(15)))
        );
    }
}
