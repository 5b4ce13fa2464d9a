//! Requests that older versions of Consul refuse, or execute without one of their parameters.
//!
//! A feature that came with a patch release counts from the next minor version.

use model::EntryKind;
use server::request::migration::Forwarded;
use state::ConsulVersion;

/// Prefixes of paths, with the first version that has them.
const ENDPOINTS: &[(&str, ConsulVersion)] = &[
    ("/v1/acl/templated-polic", (1, 17)),
    ("/v1/config/service-intentions", (1, 9)),
    ("/v1/connect/intentions/exact", (1, 9)),
    ("/v1/exported-services", (1, 18)),
    ("/v1/internal/service-virtual-ip", (1, 16)),
    ("/v1/peering", (1, 13)),
];

/// Prefixes of paths and a query parameter, with the first version that applies it.
const PARAMETERS: &[(&str, &str, ConsulVersion)] = &[
    ("/v1/acl/token/", "expanded", (1, 12)),
    ("/v1/acl/tokens", "servicename", (1, 17)),
    ("/v1/catalog/", "merge-central-config", (1, 13)),
    ("/v1/catalog/", "peer", (1, 13)),
    ("/v1/catalog/services", "filter", (1, 14)),
    ("/v1/config/", "cas", (1, 11)),
    ("/v1/config/", "filter", (1, 16)),
    ("/v1/health/", "merge-central-config", (1, 13)),
    ("/v1/health/", "peer", (1, 13)),
];

/// Versions of Consul with which the tests run.
const TESTED: [ConsulVersion; 2] = [(1, 8), (1, 16)];

/// Returns a warning for a version of Consul with which the tests do not run.
#[must_use]
pub fn untested(version: ConsulVersion) -> Option<String> {
    let name = |(major, minor): ConsulVersion| format!("{major}.{minor}");
    (!TESTED.contains(&version)).then(|| {
        let tested = TESTED.map(name).join(" and ");
        format!("Consul {} is untested; the tests use {tested}", name(version))
    })
}

/// Returns the first two numbers of a version such as `1.8.7`.
#[must_use]
pub fn parse_version(text: &str) -> Option<ConsulVersion> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// Returns the first version of Consul that understands the path and the query of a request; `None`
/// if all supported versions do. Consul itself refuses unknown fields in a body.
#[must_use]
pub fn required_version(request: &Forwarded) -> Option<ConsulVersion> {
    let path = request.path.as_str();
    let has = |wanted: &str| request.query.iter().any(|(name, _)| name == wanted);
    let endpoints = ENDPOINTS.iter().filter(|(prefix, _)| path.starts_with(prefix));
    let parameters =
        PARAMETERS.iter().filter(|(prefix, name, _)| path.starts_with(prefix) && has(name));
    let kind = path
        .strip_prefix("/v1/config/")
        .and_then(|below| below.split('/').next()?.parse::<EntryKind>().ok());
    endpoints
        .map(|(_, version)| *version)
        .chain(parameters.map(|(_, _, version)| *version))
        .chain(kind.map(state::first_version_with_kind))
        .filter(|version| *version > state::OLDEST_CONSUL)
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_part_of_a_request_decides() {
        for (path, parameter, version) in [
            ("/v1/config", "cas", None),
            ("/v1/config/service-defaults/mesh", "dc", None),
            ("/v1/config/mesh/mesh", "dc", Some((1, 10))),
            ("/v1/config/mesh/mesh", "cas", Some((1, 11))),
            ("/v1/config/http-route/a", "cas", Some((1, 15))),
            ("/v1/catalog/service/services", "filter", None),
            ("/v1/config/service-defaults", "filter", Some((1, 16))),
            ("/v1/kv/a", "cas", None),
        ] {
            let query = vec![(parameter.to_owned(), "1".to_owned())];
            let request = Forwarded { path: path.to_owned(), query, ..Forwarded::default() };
            assert_eq!(required_version(&request), version, "{path}?{parameter}");
        }
        assert_eq!((parse_version("1.16.1+ent:e0ab"), parse_version("1")), (Some((1, 16)), None));
    }
}
