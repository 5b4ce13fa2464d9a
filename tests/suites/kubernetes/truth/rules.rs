//! Rules that each answer of discovery must follow. docs/reference/pods.md names their times.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// Time for which answers may contain an instance after its end.
pub const REMOVAL_MAX: Duration = Duration::from_secs(15);
/// Time for which lookups or calls may fail in a row, as during an election.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// Time by which a cache or a follower may be behind, and for which a lookup may run.
const LAG_MAX: Duration = Duration::from_secs(3);

/// Way in which a caller finds a service.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Route {
    Dns,
    Http,
    Mesh,
}

/// Result of a lookup, and of the calls to its addresses.
#[derive(Debug, Deserialize, Serialize)]
pub enum Answer {
    /// Addresses, each with the name of the application that has responded there.
    Reached(Vec<(IpAddr, Option<String>)>),
    /// The lookup has failed, so the caller would keep its last result.
    Failed(String),
    /// The test has not created its token yet.
    UnknownToken,
}

/// Lookup of a caller.
#[derive(Debug, Deserialize, Serialize)]
pub struct Observation {
    /// Start of the lookup. All nodes have the clock of the test.
    pub time: SystemTime,
    pub service: String,
    pub route: Route,
    pub answer: Answer,
}

/// Application as the test knows it.
#[derive(Debug)]
pub struct Instance {
    pub service: String,
    pub address: IpAddr,
    /// Time at which all routes had found it.
    pub found: Option<SystemTime>,
    /// Time at which the test began to kill its pod.
    pub killed: Option<SystemTime>,
    /// Time from which no answer may contain it.
    pub deadline: Option<SystemTime>,
}

impl Observation {
    /// Returns whether the answer has an address. The mesh hides the addresses of instances.
    pub fn lists(&self, address: IpAddr) -> Option<bool> {
        let Answer::Reached(all) = &self.answer else { return None };
        (self.route != Route::Mesh).then(|| all.iter().any(|(ip, _)| *ip == address))
    }

    /// Returns whether the answer has addresses, and all of them lead to the service.
    pub fn works(&self) -> bool {
        matches!(&self.answer, Answer::Reached(all)
            if !all.is_empty() && all.iter().all(|(_, name)| name.as_ref() == Some(&self.service)))
    }

    /// Returns the rule that the answer breaks by itself.
    fn violation(&self, own: &[&Instance], has_healthy: bool) -> Option<String> {
        let Answer::Reached(all) = &self.answer else { return None };
        if all.is_empty() {
            return has_healthy.then(|| "is empty, but has a healthy instance".to_owned());
        }
        all.iter().find_map(|(ip, name)| {
            let there = || own.iter().filter(|it| it.address == *ip);
            let is_live = self.route == Route::Mesh || there().any(|it| it.deadline.is_none());
            match name {
                _ if there().any(|it| it.deadline > Some(self.time)) => None,
                Some(other) if *other != self.service => Some(format!("leads to {other} at {ip}")),
                _ => (!is_live).then(|| format!("has the dead address {ip}")),
            }
        })
    }
}

/// Returns the broken rules, each with the times of the observations that show it.
pub fn violations(
    instances: &[Instance],
    observations: &[Observation],
) -> BTreeMap<String, Vec<SystemTime>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let mut failing_since = BTreeMap::new();
    for observation in observations {
        let Observation { time, service, route, answer } = observation;
        let own: Vec<_> = instances.iter().filter(|it| it.service == *service).collect();
        let has_healthy = own.iter().any(|it| {
            it.found.is_some_and(|found| found + LAG_MAX < *time)
                && it.killed.is_none_or(|killed| *time + LAG_MAX < killed)
        });
        let mut violation = observation.violation(&own, has_healthy);
        if observation.works() || !has_healthy || matches!(answer, Answer::UnknownToken) {
            failing_since.remove(&(service, route));
        } else if *failing_since.entry((service, route)).or_insert(*time) + OUTAGE_MAX < *time {
            violation.get_or_insert_with(|| format!("keeps failing: {answer:?}"));
        }
        if let Some(text) = violation {
            found.entry(format!("{service} through {route:?} {text}")).or_default().push(*time);
        }
    }
    found
}
