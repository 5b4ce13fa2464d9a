//! Requirements of listeners and rules on requests.

use model::Json;
use model::entry::precedence::Restriction;
use model::entry::{
    ApiGateway, ApiListener, HttpRule, JwtRequirement, ListenerPolicy, RequestFilters, ServiceTls,
};

use crate::envoy::{all_of, any, with};
use crate::jwt;

/// Name of the filter that checks the tokens which a route requires.
pub(crate) const CLAIMS_FILTER: &str = "jwt_claims";

/// Requirements on the requests of a rule at one listener.
pub(super) struct Access<'e> {
    pub tokens: Vec<&'e JwtRequirement>,
    /// Status and text with which all requests are refused.
    pub refused: Option<(u16, &'static str)>,
    pub restriction: Restriction,
}

impl<'e> Access<'e> {
    /// Returns `None` if the rule is left out. A listener with a conflict serves nothing, but its
    /// restricted requests must not get the open rules of the listener that has its connections.
    pub(super) fn new(
        gateway: &ApiGateway,
        listener: &'e ApiListener,
        rule: &'e HttpRule,
        has_conflict: bool,
    ) -> Option<Self> {
        let filters = Vec::from_iter(rule.request_filters());
        let tls: Vec<_> = rule.services.iter().map(|it| &it.tls).collect();
        let unsupported = refusal(gateway, &filters, &tls).map(|cause| (501, cause));
        let tokens = required_tokens(listener, rule);
        let restriction = if rule.needs_token() || unsupported.is_some() {
            Restriction::OfRule
        } else if tokens.is_empty() {
            Restriction::Open
        } else {
            Restriction::OfListener
        };
        let conflict = has_conflict.then_some((503, "the listener of this route has a conflict"));
        let access = Self { tokens, refused: conflict.or(unsupported), restriction };
        (!has_conflict || restriction != Restriction::Open).then_some(access)
    }

    /// Returns the condition of an access rule for its tokens; `None` if it needs none.
    pub(super) fn permission(&self) -> Option<Json> {
        let all = Vec::from_iter(self.tokens.iter().filter_map(|it| jwt::permission(it)));
        (!all.is_empty()).then(|| all_of(all))
    }
}

fn token_of(policy: Option<&ListenerPolicy>) -> Option<&JwtRequirement> {
    JwtRequirement::given(policy?.jwt.as_ref())
}

/// Returns the requirements that a listener has for all or some of its routes.
pub(super) fn listener_tokens(listener: &ApiListener) -> impl Iterator<Item = &JwtRequirement> {
    [&listener.enforced, &listener.default].into_iter().filter_map(|it| token_of(it.as_ref()))
}

/// Returns the requirements that all requests of a rule must meet. The requirements of the rule
/// replace the listener's `Default`.
fn required_tokens<'e>(listener: &'e ApiListener, rule: &'e HttpRule) -> Vec<&'e JwtRequirement> {
    let own =
        JwtRequirement::given(rule.filters.jwt.as_ref()).or(token_of(listener.default.as_ref()));
    let of_services =
        rule.services.iter().map(|service| JwtRequirement::given(service.filters.jwt.as_ref()));
    of_services.chain([own, token_of(listener.enforced.as_ref())]).flatten().collect()
}

/// Name of the access rule of a route that needs tokens for all its requests.
const OWN_POLICY: &str = "jwt";

/// Sets the conditions that the requests of a route must meet: its own, and those of other rules.
pub(super) fn require(route: &mut Json, own: Option<Json>, mut inherited: Vec<Json>) {
    let name = if own.is_some() { OWN_POLICY } else { "inherited" };
    inherited.extend(own);
    if inherited.is_empty() {
        return;
    }
    let policy =
        with(json!({"principals": [{"any": true}]}), "permissions", vec![all_of(inherited)]);
    let rules = json!({"rbac": {"rules": {"action": "ALLOW"}}});
    let mut settings = any("envoy.extensions.filters.http.rbac.v3.RBACPerRoute", rules);
    settings["rbac"]["rules"]["policies"][name] = policy;
    route["typed_per_filter_config"][CLAIMS_FILTER] = settings;
}

/// Returns the condition that a route has for all its requests.
pub(crate) fn own_condition(route: &Json) -> Option<&Json> {
    let policies = &route["typed_per_filter_config"][CLAIMS_FILTER]["rbac"]["rules"]["policies"];
    policies[OWN_POLICY]["permissions"].get(0)
}

/// Returns why requests are refused: they would need a check that is not done.
pub(super) fn refusal(
    gateway: &ApiGateway,
    filters: &[&RequestFilters],
    tls: &[&Option<ServiceTls>],
) -> Option<&'static str> {
    let mut authorizations =
        filters.iter().map(|it| &it.ext_authz).chain([&gateway.ext_authz]).flatten();
    let causes = [
        (
            authorizations.any(|it| it.enabled),
            "this route needs external authorization, which is not supported",
        ),
        (
            filters.iter().any(|it| !it.ext_proc.is_empty()),
            "this route needs external processing, which is not supported",
        ),
        (
            tls.iter().copied().flatten().any(|it| it.sds.is_some()),
            "this route needs TLS.SDS, which is not supported",
        ),
    ];
    causes.into_iter().find(|(applies, _)| *applies).map(|(_, cause)| cause)
}
