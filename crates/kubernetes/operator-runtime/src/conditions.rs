//! Conditions of all resources, in the standard form of Kubernetes.

use operator_api::Condition;

/// New value of a condition, before it is merged with the previous one.
#[derive(Clone, Debug, PartialEq)]
pub struct ConditionUpdate {
    /// The condition is true.
    pub state: bool,
    /// Reason, as one word.
    pub reason: &'static str,
    /// Message for the user.
    pub message: String,
}

impl ConditionUpdate {
    /// Returns a true condition.
    pub fn yes(reason: &'static str, message: impl Into<String>) -> Self {
        Self { state: true, reason, message: message.into() }
    }

    /// Returns a false condition.
    pub fn no(reason: &'static str, message: impl Into<String>) -> Self {
        Self { state: false, reason, message: message.into() }
    }
}

/// Returns the condition to write. Its time is the time of the last change of its state.
pub fn condition(
    type_: &str,
    verdict: &ConditionUpdate,
    old: &[Condition],
    generation: i64,
    now: &str,
) -> Condition {
    let ConditionUpdate { state, reason, message } = verdict.clone();
    condition_with_state(type_, (Some(state), reason, message), old, generation, now)
}

/// Like [`condition`], with a state that is `None` if it is unknown, a reason and a message.
pub fn condition_with_state(
    type_: &str,
    (state, reason, message): (Option<bool>, &str, String),
    old: &[Condition],
    generation: i64,
    now: &str,
) -> Condition {
    let status = state.map_or("Unknown", |state| if state { "True" } else { "False" });
    let since = old.iter().find(|condition| condition.type_ == type_ && condition.status == status);
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: generation,
        last_transition_time: since
            .map_or_else(|| now.to_owned(), |condition| condition.last_transition_time.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_that_of_the_last_change() {
        let first = condition("Ready", &ConditionUpdate::no("Unreachable", "a"), &[], 1, "t1");
        let second = condition(
            "Ready",
            &ConditionUpdate::no("Refused", "b"),
            std::slice::from_ref(&first),
            2,
            "t2",
        );
        assert_eq!((&*second.last_transition_time, &*second.reason), ("t1", "Refused"));
        let third = condition("Ready", &ConditionUpdate::yes("Synced", "c"), &[second], 2, "t3");
        assert_eq!((&*third.last_transition_time, &*third.status), ("t3", "True"));
    }
}
