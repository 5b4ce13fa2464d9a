//! Data from Consul that Concord would have refused, or reads differently.
//!
//! A migration copies such data unchanged, because dropping it could remove a denial. [`report`]
//! tells the administrator about it. It calls the functions that validate and authorize writes, so
//! it follows their rules.

use std::collections::{BTreeMap, BTreeSet};

use acl::{NamedRule, Resource, Rules, Syntax};
use model::agentless::is_shared_node;
use model::valid::shown;
use model::{EntryKind, NodeIdentity, ServiceIdentity, TemplatedPolicy, mesh_pod, reserved};
use state::{Instance, View};

use crate::acl::Method;
use crate::validity::{InvalidRow, invalid_rows};

/// Consequence of settings that can run code on the machine of a proxy.
const HAS_CODE: &str = "it can run code or replace files on the machine of a proxy, so writing it needs mesh:write; check who wrote it";

/// Returns one line for each difference, with the object, the effect and the remedy. ACLs come
/// first, because they can grant access.
#[must_use]
pub fn report(view: &View) -> Vec<String> {
    let mut report = Report { spellings: Spellings::of(view), lines: Vec::new() };
    report.check_acls(view);
    report.check_mesh(view);
    report.check_catalog(view);
    report.lines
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
    lines: Vec<String>,
}

impl Report {
    fn add(&mut self, object: &str, effect: &str) {
        // Errors can have several lines, and repeat data that could control a terminal.
        let words = effect.split(|it: char| it.is_control() || it == ' ');
        let effect = Vec::from_iter(words.filter(|it| !it.is_empty())).join(" ");
        self.lines.push(format!("{object}: {effect}"));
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
                self.add(&named("auth method", &method.name), &effect);
            }
        }
    }

    fn check_rules(&mut self, object: &str, text: &str, syntax: Syntax) {
        let rules = match Rules::parse_stored(text, syntax) {
            Ok(rules) => rules,
            Err(error) => {
                return self.add(object, &format!("all requests with these rules fail: {error}"));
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

    fn check_mesh(&mut self, view: &View) {
        for entry in view.config_entries() {
            let object = named(entry.kind().as_str(), &entry.name);
            if let Err(error) = crate::mesh::checked_entry(entry) {
                self.add(&object, &refused(error.message));
            }
            if let Some(warning) = model::protection::entry_warning(entry) {
                self.add(&object, &warning);
            }
            // Consul requires this permission for `proxy-defaults` too.
            if entry.kind() != EntryKind::ProxyDefaults && state::entry_has_code(entry) {
                self.add(&object, HAS_CODE);
            }
            if entry.kind() == EntryKind::ServiceIntentions {
                let ends = entry.sources().iter().map(|it| &it.name).chain([&entry.name]);
                self.check_names(&object, ends.map(|name| (Resource::Service, name.as_str())));
            }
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
            for effect in instance_effects(instance) {
                let service = named("service", &instance.service.id);
                self.add(&format!("{service} on {}", named("node", &instance.node.node)), &effect);
            }
        }
        for InvalidRow { kind, names, cause } in invalid_rows(view) {
            self.add(&format!("{kind} {:?}", names.join("/")), &refused(cause));
        }
    }
}

fn instance_effects(instance: &Instance) -> Vec<String> {
    let service = &*instance.service;
    let mut effects = Vec::from_iter(service.mesh_problems(false).into_iter().map(refused));
    effects.extend(state::check_service_limits(service).err().map(refused));
    if reserved::is_operator_service(&service.service) {
        let name = shown(&service.service);
        effects.push(format!("the name {name:?} is reserved for the Kubernetes operator, so writing it needs mesh:write; rename the service"));
    }
    let key = mesh_pod::POD_UID;
    if service.meta.as_ref().is_some_and(|meta| meta.contains_key(key)) {
        effects.push(format!("the metadata {key} describes a pod of the mesh, so writing it needs mesh:write; remove the key"));
    }
    if state::proxy_has_code(&service.proxy) {
        effects.push(HAS_CODE.to_owned());
    }
    effects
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
