//! Hints for lookups that may mean something else.

use std::collections::BTreeMap;

use model::{CheckServiceNode, same_name};

use super::{Hint, HintKind};
use crate::dns::withholding_check;
use crate::text::list;

/// Tags of the services that the caller can read, by name.
type Names = BTreeMap<String, Vec<String>>;

/// Returns a hint for a lookup with a tag, or for one without instances.
pub(super) fn hint(service: &str, tag: &str, names: &Names) -> Option<Hint> {
    let find = |wanted: &str| names.iter().find(|(name, _)| same_name(name, wanted));
    let has = |tags: &[String], wanted: &str| tags.iter().any(|it| same_name(it, wanted));
    let lookup = |cause, remedy: &str| Some(Hint::new(HintKind::Lookup, service, cause, remedy));
    if names.is_empty() {
        // Each cluster has the service `consul`.
        let remedy =
            "Pass a token with service:read and node:read, in -token or CONSUL_HTTP_TOKEN.";
        return lookup("Your token can read no service at all.".to_owned(), remedy);
    }
    if tag.is_empty() {
        return None;
    }
    // A real tag can precede a name with dots.
    let whole = format!("{tag}.{service}");
    let mut endings = whole.match_indices('.').map(|(dot, _)| &whole[dot + 1..]);
    let dotted = find(&whole).or_else(|| endings.find_map(|it| find(it).filter(|_| it != service)));
    if let Some((name, _)) = dotted {
        return Hint::of_name(name);
    }
    match find(service) {
        Some((_, tags)) if has(tags, tag) => None,
        Some((_, tags)) => {
            let known = if tags.is_empty() {
                "no tags".to_owned()
            } else {
                format!("the tags {}", list(tags))
            };
            let cause = format!("DNS reads {tag:?} as a tag, and {service} has {known}.");
            // Without a tag such as `primary`, writes would reach a standby.
            lookup(cause, "Correct the tag in the lookup, or find out why no instance has it.")
        }
        None => {
            find(tag)?;
            let cause = format!("DNS reads {tag:?} as a tag, but it is the name of a service.");
            lookup(cause, "The order is TAG.NAME.service.DATACENTER.consul.")
        }
    }
}

/// Returns a hint for a tag that follows checks, if none of the instances has it.
pub(super) fn withheld(service: &str, tag: &str, rows: &[CheckServiceNode]) -> Option<Hint> {
    if rows.iter().flat_map(|it| &it.service.tags).any(|it| same_name(it, tag)) {
        return None;
    }
    let (row, check) = rows.iter().find_map(|it| Some((it, withholding_check(it, tag)?)))?;
    let cause = format!(
        "The tag {tag:?} follows a check, and no instance has it. For {} on {}, {check}",
        row.service.id, row.node.node
    );
    let remedy = "Keep the tag in the lookup, and find out why the check fails on the instance \
                  that should have this role.";
    Some(Hint::new(HintKind::Lookup, service, cause, remedy))
}

/// Returns a hint with the services whose names resemble one that does not exist.
pub(super) fn similar(service: &str, names: &Names) -> Option<Hint> {
    let closest = lenient::closest(service, names.keys().map(String::as_str));
    let wanted = service.to_lowercase();
    let is_similar = |name: &&String| {
        let lower = name.to_lowercase();
        closest == Some(name) || lower.contains(&wanted) || wanted.contains(&lower)
    };
    let found = list(names.keys().filter(is_similar));
    (!found.is_empty()).then(|| {
        let cause = format!("Services with a similar name are registered: {found}.");
        Hint::new(HintKind::Lookup, service, cause, "Compare the lookup with the registration.")
    })
}
