//! Intentions of a service as access rules of Envoy (RBAC).

use std::collections::BTreeMap;

use connect_ca::Identity;
use model::{Intention, Json, WILDCARD};
use serde_json::{Map, json};

use crate::envoy::{any, list, literal_pattern, text};

/// Name of the filter for connections, and of the resource with its settings.
pub(crate) const CONNECTIONS: &str = "intentions-tcp";
/// Name of the filter for requests, and of the resource with its settings.
pub(crate) const REQUESTS: &str = "intentions-http";
/// Type of the filter for connections.
pub(crate) const NETWORK_FILTER: &str = "envoy.extensions.filters.network.rbac.v3.RBAC";
/// Type of the filter for requests.
pub(crate) const HTTP_FILTER: &str = "envoy.extensions.filters.http.rbac.v3.RBAC";

/// Decision about a caller.
#[derive(Clone, Debug, PartialEq)]
enum Rule {
    Allow,
    Deny,
    /// Depends on the request; the first match decides.
    Requests(Vec<Json>),
}

/// Callers of a service: first those with an intention of their own, then all others.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Policy {
    callers: BTreeMap<String, Rule>,
    others: Rule,
    allows_by_default: bool,
}

impl Policy {
    /// Builds the policy of a service from the intentions that match it. Rules for requests deny where the service is not HTTP.
    pub(crate) fn new(mut intentions: Vec<Intention>, allows_by_default: bool, is_http: bool) -> Self {
        intentions.sort_by_key(|intention| -intention.precedence);
        let others = if allows_by_default { Rule::Allow } else { Rule::Deny };
        let mut policy = Self { callers: BTreeMap::new(), others, allows_by_default };
        // Services of other clusters do not have certificates of this mesh.
        for intention in intentions.into_iter().filter(|intention| intention.source_peer.is_empty()) {
            let rule = match intention.permissions {
                Json::Array(permissions) if is_http => Rule::Requests(permissions),
                Json::Null if intention.action == "allow" => Rule::Allow,
                _ => Rule::Deny,
            };
            if intention.source_name == WILDCARD {
                // It precedes all intentions that are left.
                policy.others = rule;
                break;
            }
            policy.callers.entry(intention.source_name.to_lowercase()).or_insert(rule);
        }
        policy
    }

    /// Returns the callers that are denied by name, and whether the others are.
    pub(crate) fn denied(&self) -> Vec<&str> {
        let denied = self.callers.iter().filter(|(_, rule)| **rule == Rule::Deny).map(|(name, _)| name.as_str());
        denied.chain((self.others == Rule::Deny).then_some(WILDCARD)).collect()
    }

    /// Returns Envoy's RBAC rules, which deny by default.
    pub(crate) fn rbac(&self, trust_domain: &str) -> Json {
        let mut policies = Map::new();
        let mut add = |name: &str, rule: &Rule, caller: Json| {
            if let Some(permission) = self.permission(rule) {
                policies.insert(name.to_owned(), json!({"permissions": [permission], "principals": [caller]}));
            }
        };
        for (name, rule) in &self.callers {
            add(name, rule, caller(trust_domain, Some(name)));
        }
        let named: Vec<Json> = self.callers.keys().map(|name| caller(trust_domain, Some(name))).collect();
        let any_caller = caller(trust_domain, None);
        let others = match named.is_empty() {
            true => any_caller,
            false => json!({"and_ids": {"ids": [any_caller, {"not_id": {"or_ids": {"ids": named}}}]}}),
        };
        add(WILDCARD, &self.others, others);
        json!({"action": "ALLOW", "policies": policies})
    }

    /// Returns the requests that a rule allows; `None` for none.
    fn permission(&self, rule: &Rule) -> Option<Json> {
        let Rule::Requests(permissions) = rule else { return (*rule == Rule::Allow).then(|| json!({"any": true})) };
        let (mut allowed, mut denied) = (Vec::new(), Vec::new());
        for permission in permissions {
            let is_about_tokens = !permission["JWT"].is_null();
            if text(permission, "Action") != "allow" {
                // A rule about tokens cannot be checked yet. It denies with and without one.
                denied.push(request(&permission["HTTP"]));
            } else if !is_about_tokens {
                allowed.push(except(request(&permission["HTTP"]), &denied));
            }
        }
        if self.allows_by_default {
            allowed.push(except(json!({"any": true}), &denied));
        }
        (!allowed.is_empty()).then(|| json!({"or_rules": {"rules": allowed}}))
    }
}

fn except(permission: Json, denied: &[Json]) -> Json {
    if denied.is_empty() {
        return permission;
    }
    json!({"and_rules": {"rules": [permission, {"not_rule": {"or_rules": {"rules": denied}}}]}})
}

/// Matches the certificate of a caller; of any service of the mesh without a name.
fn caller(trust_domain: &str, name: Option<&str>) -> Json {
    // Certificates of all datacenters count, and names are compared without case.
    let (trust_domain, datacenter) = (trust_domain.to_owned(), "DATACENTER".to_owned());
    let uri = Identity::Service { trust_domain, datacenter, name: name.unwrap_or_default().to_owned() }.uri();
    let (before, after) = uri.split_once("DATACENTER").unwrap_or((&uri, ""));
    let name = if name.is_some() { "" } else { "[^/]+" };
    let pattern = format!("(?i){}[^/]+{}{name}", literal_pattern(before), literal_pattern(after));
    json!({"authenticated": {"principal_name": {"safe_regex": {"regex": pattern}}}})
}

/// Matches the requests that a permission is about.
fn request(http: &Json) -> Json {
    let mut rules = Vec::new();
    let path = |matcher: Json| json!({"url_path": {"path": matcher}});
    match (text(http, "PathExact"), text(http, "PathPrefix"), text(http, "PathRegex")) {
        ("", "", "") => {}
        ("", "", pattern) => rules.push(path(json!({"safe_regex": {"regex": pattern}}))),
        ("", prefix, _) => rules.push(path(json!({"prefix": prefix}))),
        (exact, ..) => rules.push(path(json!({"exact": exact}))),
    }
    rules.extend(list(http, "Header").iter().map(|header| json!({"header": header_matcher(header)})));
    let methods: Vec<&str> = list(http, "Methods").iter().filter_map(Json::as_str).collect();
    if !methods.is_empty() {
        rules.push(json!({"header": method_matcher(&methods)}));
    }
    match rules.len() {
        0 => json!({"any": true}),
        1 => rules.remove(0),
        _ => json!({"and_rules": {"rules": rules}}),
    }
}

/// Matches the method of a request.
pub(crate) fn method_matcher(methods: &[&str]) -> Json {
    json!({"name": ":method", "string_match": {"safe_regex": {"regex": methods.join("|")}}})
}

/// Matches a header as intentions and routes describe it.
pub(crate) fn header_matcher(header: &Json) -> Json {
    let ways = [("Exact", "exact"), ("Prefix", "prefix"), ("Suffix", "suffix"), ("Contains", "contains")];
    let way = ways.into_iter().find(|(field, _)| !text(header, field).is_empty());
    let mut matcher = json!({"name": text(header, "Name")});
    match way {
        Some((field, way)) => matcher["string_match"] = json!({way: text(header, field)}),
        None if !text(header, "Regex").is_empty() => {
            matcher["string_match"] = json!({"safe_regex": {"regex": text(header, "Regex")}});
        }
        None => matcher["present_match"] = true.into(),
    }
    if header["IgnoreCase"] == true && way.is_some() {
        matcher["string_match"]["ignore_case"] = true.into();
    }
    if header["Invert"] == true {
        matcher["invert_match"] = true.into();
    }
    matcher
}

/// Returns the resource with the settings of the filter. `dry_run` is the policy with the intentions that are only tried.
pub(crate) fn filter(policy: &Policy, dry_run: Option<&Policy>, trust_domain: &str, is_http: bool) -> Json {
    let mut settings = json!({"rules": policy.rbac(trust_domain)});
    if let Some(dry_run) = dry_run {
        settings["shadow_rules"] = dry_run.rbac(trust_domain);
    }
    if is_http {
        return json!({"name": REQUESTS, "typed_config": any(HTTP_FILTER, settings)});
    }
    settings["stat_prefix"] = "connect_authz".into();
    json!({"name": CONNECTIONS, "typed_config": any(NETWORK_FILTER, settings)})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn intention(source: &str, action: &str, precedence: i64) -> Intention {
        Intention { source_name: source.to_owned(), action: action.to_owned(), precedence, ..Intention::default() }
    }

    #[test]
    fn the_closest_intention_decides() {
        let intentions = vec![intention("*", "deny", 8), intention("web", "allow", 9), intention("web", "deny", 6)];
        let policy = Policy::new(intentions, true, false);
        assert_eq!(policy.callers, BTreeMap::from([("web".to_owned(), Rule::Allow)]));
        assert_eq!(policy.denied(), ["*"]);
        let rbac = policy.rbac("x.consul");
        let names: Vec<&String> = rbac["policies"].as_object().unwrap().keys().collect();
        assert_eq!(names, ["web"]);
        let pattern = r"(?i)spiffe://x\.consul/ns/default/dc/[^/]+/svc/web";
        let principal = &rbac["policies"]["web"]["principals"][0]["authenticated"]["principal_name"];
        assert_eq!(principal["safe_regex"]["regex"], pattern);
    }

    #[test]
    fn without_intentions_the_default_decides() {
        let policies = |allows| Policy::new(Vec::new(), allows, true).rbac("x")["policies"].as_object().unwrap().len();
        assert_eq!((policies(true), policies(false)), (1, 0));
    }

    #[test]
    fn the_first_matching_permission_decides() {
        let permissions = json!([
            {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
            {"Action": "allow", "HTTP": {"PathExact": "/", "Methods": ["GET", "HEAD"]}},
            {"Action": "allow", "HTTP": {}, "JWT": {"Providers": [{"Name": "x"}]}},
        ]);
        let web = Intention { permissions, ..intention("web", "", 9) };
        let on_http = Policy::new(vec![web.clone()], false, true);
        let allowed = on_http.permission(&on_http.callers["web"]).unwrap();
        let root = json!({"and_rules": {"rules": [
            {"url_path": {"path": {"exact": "/"}}},
            {"header": {"name": ":method", "string_match": {"safe_regex": {"regex": "GET|HEAD"}}}},
        ]}});
        let admin = json!({"url_path": {"path": {"prefix": "/admin"}}});
        let expected = json!({"and_rules": {"rules": [root, {"not_rule": {"or_rules": {"rules": [admin]}}}]}});
        assert_eq!(allowed, json!({"or_rules": {"rules": [expected]}}));
        assert_eq!(Policy::new(vec![web], true, false).callers["web"], Rule::Deny, "there are no requests");
    }
}
