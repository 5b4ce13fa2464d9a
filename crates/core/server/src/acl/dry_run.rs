//! Preview of ACL changes: permissions that existing tokens would lose or gain. Nothing is changed.
//!
//! The change is applied to a copy of the state. The permissions of each token before and after the
//! change are compared for all existing services, nodes, keys and queries, and for all names in the
//! rules.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use acl::{Authorizer, Level, Resource, Rules};
use model::{AccessChange, AccessChanges, AffectedToken};
use model::{AclToken, Json, Key};
use state::{AclCommand, Command, View, weight};

use super::guard::{AclSettings, Policies};
use crate::limits::{
    DRY_RUN_KEYS_MAX, DRY_RUN_RESULT, DRY_RUN_ROWS_MAX, DRY_RUN_WORK, TOKEN_RULES,
};
use crate::request::{ErrorKind, RequestError};

type Names = BTreeMap<Resource, BTreeSet<String>>;

/// Steps for comparing the access to one name.
const NAME_STEPS: usize = 8;
/// Bytes of rules that can be copied in one step.
const COPIED_BYTES_PER_STEP: usize = 64;

/// Rules of a token before and after a change.
struct Comparison {
    before: Vec<Rules>,
    after: Vec<Rules>,
}

/// Returns the affected tokens, grouped by effect, with the changes of their permissions. Only the
/// rules of one token are in memory at a time.
///
/// # Errors
/// Returns an error if the work or the result exceeds its limit.
pub fn effect(
    view: &View,
    settings: &AclSettings,
    command: &AclCommand,
) -> Result<Json, RequestError> {
    let changed = view.after(&Command::Acl(command.clone()).encode());
    let mut groups = Vec::<AccessChanges>::new();
    let mut positions = BTreeMap::new();
    let names = LazyCell::new(|| names(view));
    let mut steps = 0;
    let mut bytes = 0;
    let accessors: BTreeSet<&String> =
        view.acl_tokens().chain(changed.acl_tokens()).map(|token| &token.accessor_id).collect();
    for accessor in accessors {
        DRY_RUN_WORK.check("the dry run", steps)?;
        let old = view.acl_token(accessor);
        let new = changed.acl_token(accessor);
        let of =
            |view: &View, token: Option<&AclToken>| Policies::of(view, token, &settings.datacenter);
        let (before, after) = match (
            of(view, old.map(|it| &**it)),
            of(&changed, new.map(|it| &**it)),
        ) {
            // The token is denied in both cases.
            (Err(_), Err(_)) => {
                steps += TOKEN_RULES.max as usize / COPIED_BYTES_PER_STEP;
                continue;
            }
            (Ok(before), Ok(after)) => (before, after),
            (Err(_), _) | (_, Err(_)) => {
                let text = format!(
                    "cannot compare the token {accessor}: its policies are too large before or after the change"
                );
                return Err(RequestError::new(ErrorKind::BadRequest, text));
            }
        };
        let length = before.key.len() + after.key.len();
        steps += length / COPIED_BYTES_PER_STEP;
        if before.key == after.key {
            continue;
        }
        let digests = [&before, &after].map(|it| model::digest::sha256(&it.key).as_ref().to_vec());
        let position = *positions.entry(digests).or_insert(groups.len());
        if position == groups.len() {
            steps += length + NAME_STEPS * names.values().map(BTreeSet::len).sum::<usize>();
            let comparison = Comparison { before: before.rules()?, after: after.rules()? };
            let (changes, more) = comparison.changes(&names, settings);
            bytes += weight(&changes);
            groups.push(AccessChanges { tokens: Vec::new(), changes, more });
        }
        let description = new.or(old).map(|token| token.description.clone());
        let token = AffectedToken { accessor_id: accessor.clone(), description };
        bytes += weight(&token);
        DRY_RUN_RESULT.check("the result of the dry run", bytes)?;
        groups[position].tokens.push(token);
    }
    Ok(groups.iter().map(model::to_value).collect())
}

/// Returns the names of all existing objects by type of resource.
fn names(view: &View) -> Names {
    let nodes: BTreeSet<String> = view.nodes().map(|node| node.node.to_string()).collect();
    let root = Key::default();
    let keys =
        view.kv_under(&root).take(DRY_RUN_KEYS_MAX).map(|entry| entry.key.to_text().into_owned());
    Names::from([
        (
            Resource::Service,
            view.instances().map(|instance| instance.service.service.to_string()).collect(),
        ),
        (Resource::Key, keys.collect()),
        (Resource::Query, view.prepared_queries().map(|query| query.name.clone()).collect()),
        (Resource::Agent, nodes.clone()),
        (Resource::Session, nodes.clone()),
        (Resource::Node, nodes),
    ])
}

impl Comparison {
    /// Returns the changes, and the number of further ones.
    fn changes(&self, names: &Names, settings: &AclSettings) -> (Vec<AccessChange>, usize) {
        let before = Authorizer::new(&self.before, settings.default);
        let after = Authorizer::new(&self.after, settings.default);
        let mut names = names.clone();
        for rule in self.before.iter().chain(&self.after).flat_map(|rules| &rules.named) {
            names.entry(rule.resource).or_default().insert(rule.name.clone());
        }
        for resource in Resource::ALL.into_iter().filter(|resource| resource.is_unnamed()) {
            names.entry(resource).or_default().insert(String::new());
        }
        if let Some(services) = names.get(&Resource::Service).cloned() {
            names.insert(Resource::Intention, services);
        }
        let mut rows = Vec::new();
        let mut more = 0;
        for (resource, name) in
            names.iter().flat_map(|(resource, names)| names.iter().map(|name| (*resource, name)))
        {
            let old = access(&before, resource, name);
            let new = access(&after, resource, name);
            if old == new {
                continue;
            }
            if rows.len() < DRY_RUN_ROWS_MAX {
                let resource =
                    if resource == Resource::Intention { "intention" } else { resource.as_str() };
                let [resource, name, before, after] = [resource, name, old, new].map(str::to_owned);
                rows.push(AccessChange { resource, name, before, after });
            } else {
                more += 1;
            }
        }
        (rows, more)
    }
}

/// Returns the highest access level that is granted, as written in policies.
fn access(authorizer: &Authorizer, resource: Resource, name: &str) -> &'static str {
    let levels = [(Level::Write, "write"), (Level::List, "list"), (Level::Read, "read")];
    let found = levels.into_iter().find(|(level, _)| {
        // Only keys have the `list` level.
        (*level != Level::List || resource == Resource::Key)
            && authorizer.allows(resource, name, *level)
    });
    found.map_or("deny", |(_, rendered)| rendered)
}
