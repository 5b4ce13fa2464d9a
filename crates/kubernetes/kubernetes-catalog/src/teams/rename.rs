//! Check that no denial ends when the services of a namespace change their names.

use std::collections::BTreeSet;

use model::{Intention, IntentionAction, same_name};

/// Old and new names of services. Pods that share one of them need not share the other.
pub type Renames = BTreeSet<(String, String)>;

/// Returns the denials that must exist before a rename, as `SOURCE => DESTINATION`. Pods change one
/// by one, so a denial must also hold between an old and a new name.
#[must_use]
pub fn missing_denials(intentions: &[Intention], renames: &Renames) -> BTreeSet<String> {
    let forms = |name: &str| {
        let new = renames.iter().filter(|(old, _)| same_name(old, name));
        new.map(|(_, new)| new.clone()).chain([name.to_owned()]).collect::<Vec<_>>()
    };
    let restrictions: Vec<&Intention> = intentions.iter().filter(|it| restricts(it)).collect();
    let mut missing = BTreeSet::new();
    for old in &restrictions {
        let origin = [old.source_peer.as_str(), old.source_sameness_group.as_str()].concat();
        let (sources, origin) = if origin.is_empty() {
            (forms(&old.source_name), origin)
        } else {
            (vec![old.source_name.clone()], format!(" of {origin}"))
        };
        for destination in forms(&old.destination_name) {
            for source in &sources {
                let is_copy = |new: &&Intention| {
                    same_name(&new.source_name, source)
                        && same_name(&new.destination_name, &destination)
                        && covers(new, old)
                };
                if !restrictions.iter().any(is_copy) {
                    missing.insert(format!("{source}{origin} => {destination}"));
                }
            }
        }
    }
    missing
}

/// Returns whether an intention can deny a connection or a request.
fn restricts(intention: &Intention) -> bool {
    !intention.dry_run && (intention.action != IntentionAction::Allow || intention.jwt.is_some())
}

/// Returns whether an intention denies at least what another one does, apart from their names.
fn covers(new: &Intention, old: &Intention) -> bool {
    (&new.source_peer, &new.source_sameness_group) == (&old.source_peer, &old.source_sameness_group)
        && (new.action == IntentionAction::Deny
            || (&new.action, &new.permissions, &new.jwt)
                == (&old.action, &old.permissions, &old.jwt))
}
