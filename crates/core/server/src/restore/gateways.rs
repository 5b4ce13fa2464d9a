//! Edits of gateways and their routes that take access away.

use model::WILDCARD;
use model::entry::{
    ApiGateway, ApiListener, GatewayTls, HttpRoute, HttpRule, HttpService, IngressGateway,
    IngressListener, IngressService, ListenerTls, RequestFilters, TcpRoute, TerminatingGateway,
};

use super::entries::Tls;
use super::{States, loses, restricts};

fn narrows_tls(old: &GatewayTls, new: &GatewayTls) -> bool {
    fn parameters(all: &GatewayTls) -> Tls<'_> {
        let GatewayTls { tls_min_version, tls_max_version, cipher_suites, enabled: _, sds: _ } =
            all;
        Tls { min: *tls_min_version, max: *tls_max_version, suites: cipher_suites }
    }
    (new.enabled && !old.enabled)
        || (new.sds.is_some() && new.sds != old.sds)
        || parameters(new).narrows(&parameters(old))
}

/// Returns whether a requirement is new, or differs from the old one.
fn requires<T: PartialEq>(old: Option<&T>, new: Option<&T>) -> bool {
    new.is_some() && new != old
}

fn narrows_listener(old: &ApiListener, new: &ApiListener) -> bool {
    fn parameters(all: &ListenerTls) -> Tls<'_> {
        let ListenerTls { min_version, max_version, cipher_suites, certificates: _, sds: _ } = all;
        Tls { min: *min_version, max: *max_version, suites: cipher_suites }
    }
    let ApiListener {
        hostname,
        port,
        protocol,
        tls,
        enforced,
        default,
        name: _,
        max_request_headers_kb: _,
    } = new;
    (port, protocol) != (&old.port, &old.protocol)
        || (!hostname.is_empty() && *hostname != old.hostname)
        || restricts(&old.tls.certificates, &tls.certificates)
        || requires(old.tls.sds.as_ref(), tls.sds.as_ref())
        || parameters(tls).narrows(&parameters(&old.tls))
        || requires(old.enforced.as_ref(), enforced.as_ref())
        || requires(old.default.as_ref(), default.as_ref())
}

pub(super) fn narrows_api_gateway(old: &ApiGateway, new: &ApiGateway) -> bool {
    let ApiGateway { tls, listeners, ext_authz, meta: _, defaults: _, status: _ } = new;
    let named = |all: &[ApiListener], name: &str| all.iter().position(|it| it.name == name);
    // A new listener takes its host names from another one on its port.
    let takes_hosts = |new: &ApiListener| {
        named(&old.listeners, &new.name).is_none()
            && old.listeners.iter().any(|it| it.port == new.port)
    };
    narrows_tls(&old.tls, tls)
        || requires(old.ext_authz.as_ref(), ext_authz.as_ref())
        || listeners.iter().any(takes_hosts)
        || old.listeners.iter().any(|old| {
            named(listeners, &old.name).is_none_or(|at| narrows_listener(old, &listeners[at]))
        })
}

fn narrows_filters(old: &RequestFilters, new: &RequestFilters) -> bool {
    let RequestFilters {
        headers,
        url_rewrite,
        jwt,
        ext_proc,
        ext_authz,
        redirect,
        mirrors,
        cors,
        retry_filter: _,
        timeout_filter: _,
    } = new;
    requires(old.jwt.as_ref(), jwt.as_ref())
        || requires(old.redirect.as_ref(), redirect.as_ref())
        // Without one, the setting of the gateway applies.
        || *ext_authz != old.ext_authz
        || loses(ext_proc, &old.ext_proc)
        || loses(&old.mirrors, mirrors)
        || (old.cors.is_some() && *cors != old.cors)
        // They decide which paths callers reach, and which credentials the service sees.
        || (&**headers, url_rewrite) != (&*old.headers, &old.url_rewrite)
}

/// Returns whether `new` serves all requests that `old` did, with the same services.
fn covers(new: &HttpRule, old: &HttpRule) -> bool {
    let HttpRule { filters, matches, services, response_filters: _ } = new;
    let serves = |old: &HttpService| {
        services.iter().any(|new| {
            let HttpService {
                name,
                kind,
                port,
                filters,
                tls,
                protocol: _,
                weight: _,
                response_filters: _,
                limits: _,
            } = new;
            (name, kind, port, tls) == (&old.name, &old.kind, &old.port, &old.tls)
                && !narrows_filters(&old.filters, filters)
        })
    };
    !restricts(&old.matches, matches)
        && !narrows_filters(&old.filters, filters)
        && old.services.iter().all(serves)
}

/// Returns whether a rule may refuse requests that a more general one would serve.
fn is_guard(rule: &HttpRule) -> bool {
    rule.services.is_empty()
        || rule.request_filters().any(|it| {
            it.jwt.is_some()
                || it.ext_authz.is_some()
                || it.redirect.is_some()
                || !it.ext_proc.is_empty()
        })
}

pub(super) fn narrows_http_route(old: &HttpRoute, new: &HttpRoute) -> bool {
    let HttpRoute { parents, rules, hostnames, priority, meta: _, status: _ } = new;
    let has_guard = rules.iter().any(is_guard);
    // A guard applies to more requests with more parents or host names, or in another order.
    let guards_more = (&**parents, &**hostnames) != (&*old.parents, &*old.hostnames)
        || rules.iter().enumerate().filter(|(_, it)| is_guard(it)).any(|(at, new)| {
            old.rules.get(at).is_none_or(|old| !covers(new, old) || *new.matches != *old.matches)
        });
    loses(&old.parents, parents)
        || restricts(&old.hostnames, hostnames)
        || *priority != old.priority
        || (has_guard && guards_more)
        || !old.rules.iter().all(|old| rules.iter().any(|new| covers(new, old)))
}

/// Returns whether a route that the snapshot lacks guards requests on a gateway that it has.
pub(super) fn is_new_guard(states: States<'_>, name: &str) -> bool {
    let is_saved =
        |it: &model::entry::Reference| states.saved.entry::<ApiGateway>(&it.name).is_some();
    states.saved.entry::<HttpRoute>(name).is_none()
        && states
            .live
            .entry::<HttpRoute>(name)
            .is_some_and(|it| it.rules.iter().any(is_guard) && it.parents.iter().any(is_saved))
}

pub(super) fn narrows_tcp_route(old: &TcpRoute, new: &TcpRoute) -> bool {
    let TcpRoute { parents, services, hostnames, priority, meta: _, status: _ } = new;
    let is_served = |old: &model::entry::TcpService| {
        services.iter().any(|new| {
            model::entry::TcpService {
                weight: old.weight,
                limits: old.limits.clone(),
                ..new.clone()
            } == *old
        })
    };
    loses(&old.parents, parents)
        || restricts(&old.hostnames, hostnames)
        || *priority != old.priority
        || !old.services.iter().all(is_served)
}

pub(super) fn narrows_ingress(old: &IngressGateway, new: &IngressGateway) -> bool {
    let IngressGateway { tls, listeners, meta: _, defaults: _ } = new;
    let serves = |new: &IngressService, old: &IngressService| {
        let IngressService {
            name,
            hosts,
            tls,
            request_headers,
            namespace: _,
            response_headers: _,
            max_connections: _,
            max_pending_requests: _,
            max_concurrent_requests: _,
            passive_health_check: _,
            meta: _,
        } = new;
        (name, tls, request_headers) == (&old.name, &old.tls, &old.request_headers)
            // Without hosts, a service has its default names.
            && hosts.is_empty() == old.hosts.is_empty()
            && !loses(&old.hosts, hosts)
    };
    let is_kept = |before: &IngressListener| {
        listeners.iter().any(|IngressListener { port, protocol, services, tls: own }| {
            (port, protocol) == (&before.port, &before.protocol)
                && !narrows_tls(
                    before.tls.as_ref().unwrap_or(&old.tls),
                    own.as_ref().unwrap_or(tls),
                )
                && before.services.iter().all(|old| services.iter().any(|new| serves(new, old)))
        })
    };
    narrows_tls(&old.tls, tls) || !old.listeners.iter().all(is_kept)
}

pub(super) fn narrows_terminating(old: &TerminatingGateway, new: &TerminatingGateway) -> bool {
    let TerminatingGateway { services, credential_injection, meta: _ } = new;
    // A service that gets its own row no longer has the certificates of the wildcard.
    let has_wildcard = old.services.iter().any(|it| it.name == WILDCARD);
    loses(&old.services, services)
        || (has_wildcard && loses(services, &old.services))
        || (old.credential_injection.is_some() && *credential_injection != old.credential_injection)
}
