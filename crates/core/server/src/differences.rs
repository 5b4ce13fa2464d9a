//! Data from Consul that Concord would have refused, or reads differently.
//!
//! A migration copies such data unchanged, because dropping it could remove a denial. [`report`]
//! tells the administrator about it. It calls the functions that validate and authorize writes, so
//! it follows their rules.

use std::collections::{BTreeMap, BTreeSet};

use acl::{NamedRule, Resource, Rules, Syntax};
use model::agentless::is_shared_node;
use model::entry::{Protocol, ProxyDefaults, ServiceDefaults};
use model::protection::{denying_field, entry_refusal, is_set, proxy_refusal, setting};
use model::valid::shown;
use model::{
    ConfigEntry, EntryKind, Intention, Json, NodeIdentity, ProxyMode, ProxySettings,
    ServiceIdentity, ServiceKind, TemplatedPolicy, WILDCARD, mesh_pod, reserved,
};
use state::{Instance, View};

use crate::acl::Method;
use crate::validity::{InvalidRow, invalid_rows};

/// Consequence of settings that can run code on the machine of a proxy.
const HAS_CODE: &str = "it can run code or replace files on the machine of a proxy, so writing it needs mesh:write; check who wrote it";
/// Consequence of a `Destination`.
const HAS_DESTINATION: &str = "its Destination redirects connections of other services, so writing it needs mesh:write; check who wrote it";

/// Data that Concord treats differently. Each line has the object, the effect and the remedy.
#[derive(Debug, Default)]
pub struct Differences {
    /// Data that keeps working. ACLs come first, because they can grant access.
    pub warnings: Vec<String>,
    /// Data that stops working.
    pub failures: Vec<String>,
}

/// Returns the differences in a state.
#[must_use]
pub fn report(view: &View) -> Differences {
    let mut report = Report { spellings: Spellings::of(view), found: Differences::default() };
    report.check_acls(view);
    report.check_precedence(view);
    report.check_mesh(view);
    report.check_transparent_proxies(view);
    report.check_gateways(view);
    report.check_catalog(view);
    report.found
}

/// Spellings of the names in a state, by the resource and the name in lower case.
#[derive(Default)]
struct Spellings(BTreeMap<(Resource, String), BTreeSet<String>>);

impl Spellings {
    fn of(view: &View) -> Self {
        let mut all = Self::default();
        view.nodes().for_each(|it| all.add(Resource::Node, &it.node));
        view.instances().for_each(|it| all.add(Resource::Service, &it.service.service));
        view.prepared_queries().for_each(|it| all.add(Resource::Query, &it.name));
        all
    }

    fn add(&mut self, resource: Resource, name: &str) {
        self.0.entry((resource, name.to_lowercase())).or_default().insert(name.to_owned());
    }

    /// Returns a stored name that matches a name or prefix only if case is ignored.
    fn other(&self, resource: Resource, name: &str, is_prefix: bool) -> Option<&str> {
        if name.is_empty() {
            return None;
        }
        let resource = match resource {
            Resource::Agent | Resource::Session => Resource::Node,
            other => other,
        };
        let lower = name.to_lowercase();
        let matches = |stored: &str, given: &str| {
            if is_prefix { stored.starts_with(given) } else { stored == given }
        };
        self.0
            .range((resource, lower.clone())..)
            .take_while(|((kind, stored), _)| *kind == resource && matches(stored, &lower))
            .flat_map(|(_, spellings)| spellings)
            .map(String::as_str)
            .find(|stored| !matches(stored, name))
    }
}

struct Report {
    spellings: Spellings,
    found: Differences,
}

fn line(object: &str, effect: &str) -> String {
    // Errors can have several lines, and repeat data that could control a terminal.
    let words = effect.split(|it: char| it.is_control() || it == ' ');
    format!("{object}: {}", Vec::from_iter(words.filter(|it| !it.is_empty())).join(" "))
}

impl Report {
    fn add(&mut self, object: &str, effect: &str) {
        self.found.warnings.push(line(object, effect));
    }

    fn fail(&mut self, object: &str, effect: &str) {
        self.found.failures.push(line(object, effect));
    }

    fn check_acls(&mut self, view: &View) {
        for policy in view.acl_policies() {
            self.check_rules(&named("policy", &policy.name), &policy.rules, Syntax::Current);
        }
        for role in view.acl_roles() {
            let rules = identity_rules(
                &role.service_identities,
                &role.node_identities,
                &role.templated_policies,
            );
            self.check_names(&named("role", &role.name), rules);
        }
        for token in view.acl_tokens() {
            let object = named("token", &token.accessor_id);
            let rules = identity_rules(
                &token.service_identities,
                &token.node_identities,
                &token.templated_policies,
            );
            self.check_names(&object, rules);
            self.check_rules(&object, &token.rules, Syntax::Legacy);
        }
        for method in view.acl_auth_methods() {
            if let Err(error) = Method::parse(method) {
                let effect = format!("logins fail: {}", error.message);
                self.fail(&named("auth method", &method.name), &effect);
            }
        }
    }

    fn check_rules(&mut self, object: &str, text: &str, syntax: Syntax) {
        let rules = match Rules::parse_stored(text, syntax) {
            Ok(rules) => rules,
            Err(error) => {
                return self.fail(object, &format!("all requests with these rules fail: {error}"));
            }
        };
        if let Err(error) = Rules::parse(text, syntax) {
            self.add(object, &refused(error));
        }
        if rules.registration.is_some() {
            self.add(object, "Consul ignores the rule `registration`, and Concord applies it; remove it unless you want that");
        }
        for NamedRule { resource, is_prefix, name, .. } in rules.named {
            if !resource.ignores_case() {
                continue;
            }
            // The name in lower case may be registered later, or in another datacenter.
            let lower = Some(name.to_lowercase()).filter(|lower| *lower != name);
            let stored = self.spellings.other(resource, &name, is_prefix).map(str::to_owned);
            if let Some(other) = stored.or(lower) {
                let suffix = if is_prefix { "_prefix" } else { "" };
                let rule = named(&format!("the rule {}{suffix}", resource.as_str()), &name);
                self.add(object, &also_covers(&rule, &other));
            }
        }
    }

    /// Reports the names in an object for which the catalog has another spelling.
    fn check_names<'a>(&mut self, object: &str, names: impl Iterator<Item = (Resource, &'a str)>) {
        for (resource, name) in names {
            if let Some(other) = self.spellings.other(resource, name, false) {
                let effect = also_covers(&named(resource.as_str(), name), other);
                self.add(object, &effect);
            }
        }
    }

    /// Reports the calls for which an intention `* => DESTINATION` outranks `SOURCE => *`. Consul
    /// 1.16 documents the same order, but its Envoys ignore the first one if it has the action of
    /// the default policy.
    fn check_precedence(&mut self, view: &View) {
        let all = Vec::from_iter(view.intentions());
        let pairs = BTreeSet::from_iter(
            all.iter().map(|it| (&it.source_peer, &it.source_name, &it.destination_name)),
        );
        let ends = |it: &Intention| (it.source_name == WILDCARD, it.destination_name == WILDCARD);
        let from_all = Vec::from_iter(all.iter().filter(|it| ends(it) == (true, false)));
        for to_all in all.iter().filter(|it| ends(it) == (false, true)) {
            let (peer, source) = (&to_all.source_peer, &to_all.source_name);
            let mut winners = from_all.iter().filter(|it| {
                it.source_peer == *peer
                    && it.action != to_all.action
                    && !pairs.contains(&(peer, source, &it.destination_name))
            });
            let Some(first) = winners.next() else { continue };
            let more = match winners.count() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let effect = format!(
                "the intentions from * to {:?}{more} outrank it, which Consul's Envoys can ignore, \
                 so these calls may get the opposite result; write an intention for each pair",
                shown(&first.destination_name)
            );
            self.add(&format!("{} to *", named("intention from", source)), &effect);
        }
    }

    fn check_mesh(&mut self, view: &View) {
        let protocol = model::entry::protocol(None, proxy_defaults(view));
        for entry in view.config_entries() {
            let object = named(entry.kind().as_str(), &entry.name);
            if protocol != Protocol::Tcp
                && entry.get::<ServiceDefaults>().is_some_and(|it| it.protocol.is_empty())
            {
                let effect = format!(
                    "it has no protocol, so callers use {} from proxy-defaults, while Consul 1.16 \
                     uses tcp; set Protocol to choose",
                    shown(protocol.as_str())
                );
                self.add(&object, &effect);
            }
            if let Some(effect) = entry_failure(entry) {
                self.fail(&object, &effect);
            } else {
                if let Err(error) = crate::mesh::checked_entry(entry) {
                    self.add(&object, &refused(error.message));
                }
                if let Some(warning) = model::protection::entry_warning(entry) {
                    self.add(&object, &warning);
                }
            }
            // Consul requires this permission for `proxy-defaults` too.
            if entry.kind() != EntryKind::ProxyDefaults && state::entry_has_code(entry) {
                self.add(&object, HAS_CODE);
            }
            if entry.get::<ServiceDefaults>().is_some_and(|it| it.destination.is_some()) {
                self.add(&object, HAS_DESTINATION);
            }
            if entry.kind() == EntryKind::ServiceIntentions {
                let ends = entry.sources().iter().map(|it| &it.name).chain([&entry.name]);
                self.check_names(&object, ends.map(|name| (Resource::Service, name.as_str())));
            }
        }
    }

    /// Reports the destinations that Consul's transparent proxies reach, and ours do not.
    fn check_transparent_proxies(&mut self, view: &View) {
        let is_default = |entry: &ConfigEntry| {
            let global = entry.get::<ProxyDefaults>().and_then(|it| it.mode);
            let own = entry.get::<ServiceDefaults>().and_then(|it| it.mode);
            global.or(own) == Some(ProxyMode::Transparent)
        };
        if !view.config_entries().any(|entry| is_default(entry))
            && !view.instances().any(|it| it.service.proxy.mode == ProxyMode::Transparent)
        {
            return;
        }
        for gateway in view.config_entries_of(EntryKind::TerminatingGateway) {
            let effect = "transparent proxies do not reach its services, except those with a Destination; give their callers explicit upstreams";
            self.add(&named(gateway.kind().as_str(), &gateway.name), effect);
        }
        for addresses in view.virtual_ips().filter(|it| !it.manual.is_empty()) {
            let effect = "transparent proxies ignore the virtual addresses that were assigned to it; call it by its name in virtual.consul";
            self.add(&named("service", &addresses.service), effect);
        }
    }

    /// Reports the gateways that replace the headers which Consul's gateways pass on.
    fn check_gateways(&mut self, view: &View) {
        const HOPS: &str = "envoy_gateway_trusted_hops";
        if proxy_defaults(view).is_some_and(|it| !setting(&it.config, HOPS).is_null()) {
            return;
        }
        let gateways = view.instances().map(|it| &it.service).filter(|it| {
            (it.kind == ServiceKind::ApiGateway || it.kind == ServiceKind::IngressGateway)
                && setting(&it.proxy.config, HOPS).is_null()
        });
        for name in BTreeSet::from_iter(gateways.map(|it| it.service.as_str())) {
            let effect = format!(
                "it replaces X-Forwarded-For and X-Forwarded-Proto; if it is behind load balancers, \
                 set {HOPS} to their number in the Config of the gateway or of proxy-defaults"
            );
            self.add(&named("gateway", name), &effect);
        }
    }

    fn check_catalog(&mut self, view: &View) {
        for node in view.nodes().map(|it| it.node.as_str()) {
            if reserved::is_operator_node(node) {
                self.add(&named("node", node), "the name is reserved for the Kubernetes operator, whose proxies trust the instances on it; deregister the node");
            } else if is_shared_node(node) {
                self.add(&named("node", node), "the name is reserved for shared registrations, so the catalog API cannot update the node; rename it");
            }
        }
        for instance in view.instances() {
            let object = || {
                let service = named("service", &instance.service.id);
                format!("{service} on {}", named("node", &instance.node.node))
            };
            let proxy = &instance.service.proxy;
            let refusal = proxy_refusal(proxy);
            if let Some(effect) = refusal.as_deref().map(stops).or(bootstrap_failure(&proxy.config))
            {
                self.fail(&object(), &effect);
            }
            let problems = instance.service.mesh_problems(false).into_iter();
            let others = problems.filter(|it| Some(it) != refusal.as_ref()).map(refused);
            for effect in others.chain(instance_effects(instance)) {
                self.add(&object(), &effect);
            }
            if state::proxy_has_code(proxy) && state::proxy_has_code(&own_settings(view, proxy)) {
                self.add(&object(), HAS_CODE);
            }
        }
        for InvalidRow { kind, names, cause } in invalid_rows(view) {
            self.add(&format!("{kind} {:?}", names.join("/")), &refused(cause));
        }
    }
}

/// Returns why the traffic or the limit that an entry configures stops.
fn entry_failure(entry: &ConfigEntry) -> Option<String> {
    let denied = || {
        let field = denying_field(entry)?;
        Some(format!("{field} is not supported, so the gateway denies the traffic that needs it"))
    };
    let bootstrap = || bootstrap_failure(&entry.get::<ProxyDefaults>()?.config);
    entry_refusal(entry).as_deref().map(stops).or_else(denied).or_else(bootstrap)
}

/// Returns why `consul connect envoy` fails for the `Config` of a proxy.
fn bootstrap_failure(config: &Json) -> Option<String> {
    const TEMPLATE: &str = "envoy_bootstrap_json_tpl";
    is_set(&setting(config, TEMPLATE))
        .then(|| format!("`consul connect envoy` does not support {TEMPLATE}; remove it"))
}

fn stops(refusal: &str) -> String {
    format!("it stops working, and proxies may deny the traffic that it concerns: {refusal}")
}

fn instance_effects(instance: &Instance) -> Vec<String> {
    let service = &*instance.service;
    let mut effects = Vec::from_iter(state::check_service_limits(service).err().map(refused));
    if reserved::is_operator_service(&service.service) {
        let name = shown(&service.service);
        effects.push(format!("the name {name:?} is reserved for the Kubernetes operator, so writing it needs mesh:write; rename the service"));
    }
    let key = mesh_pod::POD_UID;
    if service.meta.as_ref().is_some_and(|meta| meta.contains_key(key)) {
        effects.push(format!("the metadata {key} describes a pod of the mesh, so writing it needs mesh:write; remove the key"));
    }
    effects
}

fn proxy_defaults(view: &View) -> Option<&ProxyDefaults> {
    view.config_entry(EntryKind::ProxyDefaults, "global")?.get()
}

/// Returns the settings of a proxy without the ones that Consul's agents have copied from
/// `proxy-defaults` into the catalog. Only an administrator could have written those.
fn own_settings(view: &View, proxy: &ProxySettings) -> ProxySettings {
    let mut own = proxy.clone();
    let Some(global) = proxy_defaults(view) else { return own };
    let mut config = own.config.to_map();
    config.retain(|name, value| global.config.get(name) != Some(&*value));
    own.config = config.into();
    own.envoy_extensions.retain(|it| !global.envoy_extensions.contains(it));
    if own.access_logs == global.access_logs {
        own.access_logs = ProxySettings::default().access_logs;
    }
    own
}

/// Returns the names for which the identities of a token or role grant write access.
fn identity_rules<'a>(
    services: &'a [ServiceIdentity],
    nodes: &'a [NodeIdentity],
    templated: &'a [TemplatedPolicy],
) -> impl Iterator<Item = (Resource, &'a str)> {
    let services = services.iter().map(|it| (Resource::Service, it.service_name.as_str()));
    let nodes = nodes.iter().map(|it| (Resource::Node, it.node_name.as_str()));
    let templated = templated.iter().map(|it| {
        let is_node = it.template_name == "builtin/node";
        (if is_node { Resource::Node } else { Resource::Service }, it.variable())
    });
    services.chain(nodes).chain(templated)
}

fn named(kind: &str, name: &str) -> String {
    format!("{kind} {:?}", shown(name))
}

fn refused(cause: impl std::fmt::Display) -> String {
    format!("Concord keeps it, but would refuse it as new input: {cause}")
}

fn also_covers(subject: &str, other: &str) -> String {
    format!(
        "{subject} also covers {:?}, because Concord ignores case; rename one if they are meant to differ",
        shown(other)
    )
}
