//! Comparison of two states of a service's intentions: does the later one take access away?

use std::collections::BTreeMap;

use model::IntentionAction;
use model::entry::{HttpPermission, Permission};
use serde::{Deserialize, Serialize};

use crate::meter;
use crate::paths::PathRule;

/// Access of all callers of a service.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Access {
    /// Callers with their own intention, by their names in lower case.
    pub callers: BTreeMap<String, Grant>,
    pub others: Grant,
}

/// Access of one caller.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Grant {
    None,
    All,
    /// The first permission that matches a request decides, and other requests are denied. Each
    /// request must also meet the conditions on JSON Web Tokens whose digests are in `tokens`.
    Requests {
        permissions: Vec<Permission>,
        tokens: Vec<String>,
    },
}

impl Access {
    /// Returns whether this allows everything that `earlier` allows. In doubt, it returns false.
    pub(crate) fn includes(&self, earlier: &Self) -> bool {
        let mut names = self.callers.keys().chain(earlier.callers.keys());
        self.others.includes(&earlier.others)
            && names.all(|name| self.of(name).includes(earlier.of(name)))
    }

    fn of(&self, caller: &str) -> &Grant {
        self.callers.get(caller).unwrap_or(&self.others)
    }
}

impl Grant {
    fn includes(&self, earlier: &Self) -> bool {
        let all = [allow_all()];
        let ((now, tokens), (before, earlier_tokens)) = (self.parts(&all), earlier.parts(&all));
        self == earlier
            || !before.iter().any(allows)
            || tokens.iter().all(|it| earlier_tokens.contains(it)) && keeps_requests(now, before)
    }

    fn parts<'g>(&'g self, all: &'g [Permission]) -> (&'g [Permission], &'g [String]) {
        match self {
            Self::None => (&[], &[]),
            Self::All => (all, &[]),
            Self::Requests { permissions, tokens } => (permissions, tokens),
        }
    }
}

/// Returns the permission that allows all requests.
pub(crate) fn allow_all() -> Permission {
    Permission { action: IntentionAction::Allow.into(), http: None, jwt: None }
}

fn allows(permission: &Permission) -> bool {
    permission.action == IntentionAction::Allow
}

/// Returns whether the permissions `now` allow each request that those `before` allow.
fn keeps_requests(now: &[Permission], before: &[Permission]) -> bool {
    meter::compare(before.len() * (now.len() + before.len()));
    // Position of the first earlier denial of all requests of a permission.
    let denied_at = |it: &Permission| before.iter().position(|old| !allows(old) && covers(old, it));
    let now_denied_at = Vec::from_iter(now.iter().map(denied_at));
    let is_kept = |(position, old): (usize, &Permission)| {
        let was_denied = |at: Option<usize>| at.is_some_and(|at| at < position);
        let admits = |new: &Permission| allows(new) && (new.jwt.is_none() || new.jwt == old.jwt);
        let deciding = now.iter().zip(&now_denied_at).find(|(new, at)| {
            if admits(new) { covers(new, old) } else { !was_denied(**at) && may_overlap(new, old) }
        });
        deciding.is_some_and(|(new, _)| admits(new)) || was_denied(denied_at(old))
    };
    before.iter().enumerate().filter(|(_, it)| allows(it)).all(is_kept)
}

fn conditions(permission: &Permission) -> &HttpPermission {
    static NONE: HttpPermission = HttpPermission {
        path_exact: String::new(),
        path_prefix: String::new(),
        path_regex: String::new(),
        header: Vec::new(),
        methods: Vec::new(),
    };
    permission.http.as_ref().unwrap_or(&NONE)
}

/// Returns whether `wide` matches each request that `narrow` matches.
fn covers(wide: &Permission, narrow: &Permission) -> bool {
    let (wide, narrow) = (conditions(wide), conditions(narrow));
    let covers_path = match (PathRule::of_permission(wide), PathRule::of_permission(narrow)) {
        (PathRule::Any | PathRule::Prefix("/"), _) => true,
        (PathRule::Prefix(start), PathRule::Prefix(path) | PathRule::Exact(path)) => {
            path.starts_with(start)
        }
        (one, other) => one == other,
    };
    let has_methods =
        !narrow.methods.is_empty() && narrow.methods.iter().all(|it| wide.methods.contains(it));
    covers_path
        && (wide.methods.is_empty() || has_methods)
        && wide.header.iter().all(|it| narrow.header.contains(it))
}

/// Returns whether a request may match both permissions.
fn may_overlap(one: &Permission, other: &Permission) -> bool {
    let (one, other) = (conditions(one), conditions(other));
    // A denial also matches other spellings of its path, so only letters and digits count.
    let start = |http| match PathRule::of_permission(http) {
        PathRule::Exact(path) | PathRule::Prefix(path) => path,
        _ => "",
    };
    let mut pairs = start(one).bytes().zip(start(other).bytes());
    let difference = pairs.find(|(a, b)| !a.eq_ignore_ascii_case(b));
    let have_other_paths =
        difference.is_some_and(|(a, b)| a.is_ascii_alphanumeric() && b.is_ascii_alphanumeric());
    let have_other_methods = !one.methods.is_empty()
        && !other.methods.is_empty()
        && !one.methods.iter().any(|it| other.methods.contains(it));
    !have_other_paths && !have_other_methods
}
