//! Grace period for agents that have announced a restart.
//!
//! A restart often takes longer than gossip needs to report a failure. The services of the node
//! would then leave DNS and lose their locks, although they work.

use std::collections::HashMap;
use std::time::Duration;

use model::{AgentMember, MemberStatus};

use crate::limits::RESTART_GRACE_MAX;

/// Gossip tag of a stopping agent, with its `restart_grace` in seconds.
pub const TAG: &str = "restart_grace";

/// Ends of the grace periods, by member name. Each leadership needs a new one.
#[derive(Debug, Default)]
pub struct Restarts(HashMap<String, Duration>);

impl Restarts {
    /// Changes failed members in their grace period to leaving ones, whose records stay as they
    /// are. Returns the time at which the first period ends. `now` is a monotonic time.
    pub fn excuse(&mut self, members: &mut [AgentMember], now: Duration) -> Option<Duration> {
        let before = std::mem::take(&mut self.0);
        for member in members.iter_mut().filter(|it| it.status == MemberStatus::Failed.number()) {
            let Some(seconds) = member.tags.get(TAG).and_then(|it| it.parse().ok()) else {
                continue;
            };
            let grace = Duration::from_secs(seconds).min(RESTART_GRACE_MAX);
            let ends = before.get(&member.name).copied().unwrap_or(now + grace);
            self.0.insert(member.name.clone(), ends);
            if now < ends {
                member.status = MemberStatus::Leaving.number();
            }
        }
        self.0.values().copied().filter(|ends| *ends > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_announced_restart_gets_one_limited_period() {
        let mut restarts = Restarts::default();
        let mut excuses = |status: MemberStatus, grace: &str, now: u64| {
            let mut members = [AgentMember { status: status.number(), ..AgentMember::default() }];
            members[0].tags.insert(TAG.to_owned(), grace.to_owned());
            restarts.excuse(&mut members, Duration::from_secs(now));
            members[0].status == MemberStatus::Leaving.number()
        };
        let failed = MemberStatus::Failed;
        let endless = u64::MAX.to_string();
        assert!(!excuses(failed, "", 0));
        assert!(excuses(failed, "30", 0) && excuses(failed, "30", 29));
        assert!(!excuses(failed, "30", 30) && !excuses(failed, "30", 31));
        assert!(!excuses(MemberStatus::Alive, "30", 40));
        assert!(excuses(failed, &endless, 50));
        assert!(!excuses(failed, &endless, 50 + RESTART_GRACE_MAX.as_secs()));
    }
}
