//! The rows of the wide benchmark. Each route and each command needs one.

mod acl;
mod agent;
mod commands;
mod discovery;
mod mesh;
mod store;
mod waiting;

use super::operation::{Operation, http};

/// Name of the row with the cost of an empty request.
pub const FLOOR: &str = "GET /v1/status/leader (the floor)";

const FIRST: &[Operation] = &[http("GET /v1/status/leader", ":8300").note("the floor")];

/// A restore drops caches and ends connections, so it follows all other rows.
const LAST: &[Operation] = &[
    http("GET /v1/snapshot", ""),
    http("PUT /v1/snapshot {response}", "").after(&["GET /v1/snapshot"]),
];

/// Returns all rows, in the order in which they run.
pub fn all() -> impl Iterator<Item = &'static Operation> {
    let (names, routes) = (discovery::NAMES, discovery::ROUTES);
    let reads_first = [FIRST, names, routes, store::ROWS, mesh::ROWS, agent::ROWS, acl::ROWS];
    reads_first.into_iter().chain([waiting::ROWS, commands::ROWS, LAST]).flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::driver::split;
    use super::super::operation::Action;
    use super::*;

    /// Returns whether a path fits a pattern such as `/v1/config/{kind}/{name}`. The last parameter
    /// can contain slashes.
    fn fits(pattern: &str, path: &str) -> bool {
        let count = if pattern.ends_with('}') { pattern.split('/').count() } else { usize::MAX };
        let (wanted, given) = (pattern.split('/'), path.splitn(count, '/'));
        wanted.clone().count() == given.clone().count()
            && wanted.zip(given).all(|(wanted, given)| wanted.starts_with('{') || wanted == given)
    }

    /// A test of `http-api` ensures that the description has every route of the table.
    #[test]
    fn each_route_has_a_row() {
        let text = std::fs::read("../crates/runtime/http-api/openapi.json").unwrap();
        let description: serde_json::Value = serde_json::from_slice(&text).unwrap();
        let mut routes = BTreeSet::new();
        for (pattern, methods) in description["paths"].as_object().unwrap() {
            let methods = methods.as_object().unwrap().keys();
            routes.extend(methods.map(|method| (method.to_uppercase(), pattern.as_str())));
        }
        let mut missing = routes.clone();
        for row in all() {
            let Action::Http(request) = row.action else { continue };
            let (method, target, _) = split(request);
            let path = target.split('?').next().unwrap();
            let fitting = routes.iter().filter(|it| it.0 == method && fits(it.1, path));
            let route = fitting.max_by_key(|(_, pattern)| {
                (
                    pattern.split('/').count(),
                    pattern.split('/').filter(|it| !it.starts_with('{')).count(),
                )
            });
            missing.remove(route.unwrap_or_else(|| panic!("{request} has no route")));
        }
        assert!(missing.is_empty(), "add rows in bench/src/workloads/wide/rows for {missing:#?}");
    }

    #[test]
    fn each_command_has_a_row() {
        let reference = std::fs::read_to_string("../docs/reference/cli.md").unwrap();
        let commands =
            Vec::from_iter(reference.lines().filter_map(|it| it.strip_prefix("## consul ")));
        assert!(commands.contains(&"kv get"));
        let has_row = |name: &str| {
            all().any(|row| {
                matches!(row.action, Action::Command(line) if format!("{line} ").starts_with(&format!("{name} ")))
            })
        };
        let missing = Vec::from_iter(commands.into_iter().filter(|name| !has_row(name)));
        assert!(missing.is_empty(), "add rows in bench/src/workloads/wide/rows for {missing:#?}");
    }

    #[test]
    fn names_are_unique_and_include_the_floor() {
        let mut names = BTreeSet::new();
        for name in all().map(Operation::name) {
            assert!(names.insert(name.clone()), "two rows are named {name}");
        }
        assert!(names.contains(FLOOR));
    }
}
