//! Choice of the next action for an object. Pure functions.

use operator_api::{DeclaredStatus, SyncOptions};

use crate::objects::{DesiredState, LiveObject};

/// Next action for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The object is up to date.
    Nothing,
    /// The object exists with the wanted content and is managed from now on.
    Adopt,
    /// The object does not exist.
    Create,
    /// The spec changed, or an existing object is taken over.
    Update,
    /// The object was changed or deleted in Consul.
    Repair,
    /// Another object has the same name.
    Refuse,
}

/// Returns the name of a field that is neither as declared, nor as Consul has normalized it.
pub fn drift(desired: &DesiredState, live: &LiveObject, status: &DeclaredStatus) -> Option<String> {
    let is_normalized =
        status.stored_form.is_some() && status.stored_form == desired.stored_form(live);
    desired.difference(live).filter(|_| !is_normalized)
}

/// Returns the next action, from the wanted object, the one in Consul and the last write.
pub fn decide(
    desired: &DesiredState,
    live: Option<&LiveObject>,
    status: &DeclaredStatus,
    generation: i64,
    sync_options: &SyncOptions,
) -> Decision {
    let is_ours = status.modify_index > 0;
    let Some(live) = live else { return if is_ours { Decision::Repair } else { Decision::Create } };
    let is_same = drift(desired, live, status).is_none();
    match (is_ours, is_same) {
        (false, true) => Decision::Adopt,
        (false, false) if sync_options.take_over => Decision::Update,
        (false, false) => Decision::Refuse,
        (true, true) => Decision::Nothing,
        (true, false) if status.observed_generation != generation => Decision::Update,
        // Nobody has written the object: a Secret has changed, or a linked policy was replaced.
        (true, false) if live.index == status.modify_index => Decision::Update,
        (true, false) => Decision::Repair,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::objects::ObjectLocation;

    fn key(value: &str) -> DesiredState {
        DesiredState::value("a", value.as_bytes().to_vec(), 0)
    }

    fn live(value: &str, index: u64) -> LiveObject {
        LiveObject { id: String::new(), index, body: key(value).body }
    }

    fn status(index: u64, generation: i64) -> DeclaredStatus {
        DeclaredStatus {
            modify_index: index,
            observed_generation: generation,
            ..DeclaredStatus::default()
        }
    }

    #[test]
    fn each_case_has_the_expected_next_step() {
        let sync_options = SyncOptions::default();
        let decided = |live: Option<LiveObject>, status: DeclaredStatus| {
            decide(&key("x"), live.as_ref(), &status, 2, &sync_options)
        };
        assert_eq!(decided(None, status(0, 0)), Decision::Create);
        assert_eq!(decided(None, status(5, 2)), Decision::Repair);
        assert_eq!(decided(Some(live("x", 5)), status(0, 0)), Decision::Adopt);
        assert_eq!(decided(Some(live("y", 5)), status(0, 0)), Decision::Refuse);
        assert_eq!(decided(Some(live("x", 5)), status(5, 2)), Decision::Nothing);
        assert_eq!(
            decided(Some(live("y", 5)), status(5, 2)),
            Decision::Update,
            "a Secret has another value now"
        );
        assert_eq!(decided(Some(live("y", 5)), status(5, 1)), Decision::Update);
        assert_eq!(decided(Some(live("y", 6)), status(5, 2)), Decision::Repair);
        assert_eq!(decided(Some(live("x", 6)), status(5, 2)), Decision::Nothing);
        let take_over = SyncOptions { take_over: true, ..SyncOptions::default() };
        assert_eq!(
            decide(&key("x"), Some(&live("y", 5)), &status(0, 0), 2, &take_over),
            Decision::Update
        );
    }

    proptest! {
        /// Checks that one reconciliation is enough to reach the wanted state, and that objects of
        /// others are never overwritten unless requested.
        #[test]
        fn one_reconciliation_is_enough(
            there in proptest::option::of(("[xy]", 1_u64..4)),
            last in 0_u64..4,
            seen in 1_i64..3,
            take_over: bool,
        ) {
            let sync_options = SyncOptions { take_over, ..SyncOptions::default() };
            let before = there.map(|(value, index)| live(&value, index));
            let decision = decide(&key("x"), before.as_ref(), &status(last, seen), 2, &sync_options);
            if last == 0 && !take_over && before.as_ref().is_some_and(|live| live.body != key("x").body) {
                prop_assert_eq!(decision, Decision::Refuse);
            }
            let after = match (decision, before) {
                (Decision::Refuse, _) => return Ok(()),
                (Decision::Nothing | Decision::Adopt, Some(before)) => before,
                _ => live("x", 9),
            };
            let next = decide(&key("x"), Some(&after), &status(after.index, 2), 2, &sync_options);
            prop_assert_eq!(next, Decision::Nothing);
        }
    }

    #[test]
    fn normalized_fields_are_not_treated_as_drift() {
        let body =
            serde_json::json!({"Kind": "service-defaults", "Name": "web", "protocol": "http"});
        let desired = DesiredState::document(
            ObjectLocation::Entry { kind: "service-defaults".into(), name: "web".into() },
            body,
        );
        let stored =
            serde_json::json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"});
        let live = LiveObject {
            id: String::new(),
            index: 7,
            body: crate::objects::Body::Document(stored),
        };
        assert_eq!(
            decide(&desired, Some(&live), &status(7, 1), 1, &SyncOptions::default()),
            Decision::Nothing
        );
    }
}
