//! Rules of a route. A rule that cannot be applied as it is written keeps its requests and fails
//! them, so that they do not reach a more general rule without its filters.

use model::ConfigEntry;
use model::entry::{
    EntryBody, ExternalCheck, HttpRoute, HttpRule, HttpService, RequestFilters, RuleMatch,
    TcpService,
};
use model::protection::entry_refusal;

use super::{filters, matches};
use crate::api::reference::ObjectRef;
use crate::api::route::{Filter, Match, Route, Rule};
use crate::api::{Kind, Parsed};
use crate::backends::{Backend, Backends, References};
use crate::problem::{Problem, Reason, unsupported_fields};

/// Results of the rules of a route, which are the same for all its parents.
#[derive(Default)]
pub(crate) struct Findings {
    pub references: References,
    /// One problem for each invalid rule.
    pub invalid_rules: Vec<Problem>,
    pub has_no_valid_rule: bool,
    pub warnings: Vec<Problem>,
}

/// Translation of the rules of one route.
pub(super) struct RuleBuilder<'r, 'a> {
    kind: Kind,
    route: &'r Route,
    backends: &'r mut Backends<'a>,
    pub findings: Findings,
}

impl<'r, 'a> RuleBuilder<'r, 'a> {
    pub(super) fn new(kind: Kind, route: &'r Route, backends: &'r mut Backends<'a>) -> Self {
        let mut warnings = unsupported_fields("spec", &route.spec.other);
        for rule in &route.spec.rules {
            warnings.extend(unsupported_fields("rules", &rule.other));
            warnings.extend(unsupported_fields("timeouts", &rule.timeouts.other));
            warnings
                .extend(rule.retry.iter().flat_map(|it| unsupported_fields("retry", &it.other)));
        }
        Self { kind, route, backends, findings: Findings { warnings, ..Findings::default() } }
    }

    /// Resolves a reference. An invalid backend keeps its share of the traffic, which fails.
    pub(super) fn backend(&mut self, to: &ObjectRef) -> Backend {
        let found = &mut self.findings.references;
        self.backends.resolve(self.kind, self.route.namespace(), to, found).unwrap_or_else(
            |problem| {
                found.problems.push(problem);
                Backend::invalid(self.kind)
            },
        )
    }

    /// Returns the backends of a TCP or TLS route.
    pub(super) fn tcp_services(&mut self) -> Vec<TcpService> {
        let references = self.route.spec.rules.iter().flat_map(|rule| &rule.backend_refs);
        let mut services =
            Vec::from_iter(references.map(|it| tcp_service(self.backend(&it.target), it.weight())));
        services.retain(|service| service.weight > 0);
        if services.is_empty() {
            services.push(tcp_service(Backend::invalid(self.kind), 1));
        }
        services
    }

    /// Returns the rules of an HTTP or gRPC route.
    pub(super) fn http_rules(&mut self) -> Vec<HttpRule> {
        let sources = &self.route.spec.rules;
        let mut rules = Vec::new();
        for (position, source) in sources.iter().enumerate() {
            let is_protected = may_be_protected(source);
            let (matches, validity) = conditions(source, is_protected);
            let action = validity.and(self.action(source)).unwrap_or_else(|problem| {
                let name = source.name.clone().unwrap_or_else(|| format!("rules[{position}]"));
                // The API prescribes the first two words.
                let message = format!("Dropped Rule {name}: {}", problem.message);
                self.findings.invalid_rules.push(problem.reason.because(message));
                failing_rule(self.kind, is_protected)
            });
            // A rule without conditions would match all requests.
            if !matches.is_empty() {
                rules.push(HttpRule { matches: matches.into(), ..action });
            }
        }
        self.findings.has_no_valid_rule =
            !sources.is_empty() && self.findings.invalid_rules.len() == sources.len();
        rules
    }

    /// Returns a rule without its conditions.
    fn action(&mut self, source: &Rule) -> Result<HttpRule, Problem> {
        let mut services = Vec::new();
        for reference in &source.backend_refs {
            let service = http_service(self.backend(&reference.target), reference.weight());
            let (filters, response_filters) = self.filters(&reference.filters)?;
            services.push(HttpService { filters, response_filters, ..service });
        }
        let (mut filters, response_filters) = self.filters(&source.filters)?;
        if filters.redirect.is_none() {
            filters.timeout_filter = Some(filters::timeouts(&source.timeouts)?);
            filters.retry_filter = source.retry.as_ref().and_then(filters::retries);
            if services.iter().all(|service| service.weight == 0) {
                services = vec![http_service(Backend::invalid(self.kind), 1)];
            }
        }
        let rule = HttpRule {
            filters,
            response_filters,
            services: services.into(),
            ..HttpRule::default()
        };
        if !source.filters.is_empty() || source.backend_refs.iter().any(|it| !it.filters.is_empty())
        {
            check_filters(&rule)?;
        }
        Ok(rule)
    }
}

/// Returns the conditions of a rule, and the problem of an invalid one.
fn conditions(rule: &Rule, is_protected: bool) -> (Vec<RuleMatch>, Result<(), Problem>) {
    let everything = rule.matches.is_empty().then(|| Parsed(Ok(Match::default())));
    let (mut valid, mut validity) = (Vec::new(), Ok(()));
    for Parsed(source) in rule.matches.iter().chain(&everything) {
        match source.as_ref().map_err(String::clone).and_then(matches::translate) {
            Ok(condition) => valid.push(condition),
            Err(cause) => {
                valid
                    .extend(source.as_ref().ok().and_then(|it| matches::widened(it, is_protected)));
                validity = Err(Reason::UnsupportedValue.because(cause));
            }
        }
    }
    (valid, validity)
}

/// Fails for filters because of which the servers would refuse the whole route.
fn check_filters(rule: &HttpRule) -> Result<(), Problem> {
    let alone = HttpRoute { rules: vec![rule.clone()].into(), ..HttpRoute::default() };
    let refusal = entry_refusal(&ConfigEntry::new("", alone));
    refusal.map_or(Ok(()), |cause| Err(Reason::UnsupportedValue.because(cause)))
}

fn http_service(Backend { name, kind, port, protocol }: Backend, weight: u32) -> HttpService {
    HttpService { name, kind, port, protocol, weight: weight.into(), ..HttpService::default() }
}

fn tcp_service(Backend { name, kind, port, protocol: _ }: Backend, weight: u32) -> TcpService {
    TcpService { name, kind, port, weight: weight.into(), ..TcpService::default() }
}

/// Returns whether a rule has a filter that is not supported, and could be a check of its requests.
fn may_be_protected(rule: &Rule) -> bool {
    let mut all = rule.filters.iter().chain(rule.backend_refs.iter().flat_map(|it| &it.filters));
    all.any(|Parsed(it)| matches!(it, Err(_) | Ok(Filter::ExtensionRef { .. })))
}

/// Returns a rule that fails its requests. A protected one also fails those that another rule gets.
fn failing_rule(kind: Kind, is_protected: bool) -> HttpRule {
    let ext_authz = is_protected.then_some(ExternalCheck { enabled: true });
    HttpRule {
        filters: RequestFilters { ext_authz, ..RequestFilters::default() },
        services: vec![http_service(Backend::invalid(kind), 1)].into(),
        ..HttpRule::default()
    }
}

/// Returns a route that matches the same traffic and fails it; `None` for other entries. It
/// replaces a route that the servers refuse, whose previous version may use a withdrawn grant.
#[must_use]
pub fn closed(entry: &ConfigEntry) -> Option<ConfigEntry> {
    let mut closed = entry.clone();
    match &mut closed.body {
        EntryBody::HttpRoute(route) => {
            for rule in route.rules.iter_mut() {
                let matches = std::mem::take(&mut rule.matches);
                let is_protected = rule.filters.ext_authz.is_some();
                *rule = HttpRule { matches, ..failing_rule(Kind::HttpRoute, is_protected) };
            }
        }
        EntryBody::TcpRoute(route) => {
            route.services = vec![tcp_service(Backend::invalid(Kind::TcpRoute), 1)].into();
        }
        _ => return None,
    }
    Some(closed)
}
