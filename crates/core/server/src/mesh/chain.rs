//! Compiler for discovery chains: from the router of a service through splitters to resolvers and their targets. It is
//! a pure function from config entries to a graph or an error.

use std::collections::{BTreeMap, BTreeSet};

use model::{ConfigEntry, DEFAULT_NAMESPACE, EntryKind, Json, LocalityPolicy, ServiceName, WILDCARD, parse_nanos};
use serde_json::json;

use super::graph::{Entries, text};
use crate::limits::{CHAIN_DEPTH_MAX, CHAIN_REDIRECTS_MAX, CHAIN_SPLITS_MAX};
use crate::request::mesh::Overrides;

/// Default connection timeout in nanoseconds.
const CONNECT_TIMEOUT_DEFAULT: i64 = 5_000_000_000;

/// Name of the only partition, as shown in nodes and targets.
const DEFAULT_PARTITION: &str = "default";

/// Compiled discovery chain.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) service: String,
    pub(super) datacenter: String,
    /// Metadata from the service defaults; `null` if there is none.
    pub(super) meta: Json,
    pub(super) protocol: String,
    pub(super) start: String,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) targets: BTreeMap<String, Target>,
    /// Overrides that had an effect.
    pub(super) customized: Overrides,
}

/// Node of the graph.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// Routes, each with its next node.
    Router(Vec<(Json, String)>),
    /// Weights in hundredths of a percent, each with its next node and its changes of headers.
    Splitter(Vec<(i64, String, Json)>),
    /// Target with its failover targets.
    Resolver(Box<Resolver>),
}

#[derive(Clone, Debug)]
pub(super) struct Resolver {
    pub(super) is_default: bool,
    pub(super) connect_timeout: i64,
    /// Duration as text; empty if not set.
    pub(super) request_timeout: String,
    pub(super) target: String,
    pub(super) failover: Vec<String>,
    /// Failover policy; `null` selects the targets in order.
    pub(super) failover_policy: Json,
    /// Load balancing policy; `null` for the default.
    pub(super) load_balancer: Json,
}

/// Instances to which requests are sent.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Target {
    pub(super) service: String,
    pub(super) subset: String,
    pub(super) namespace: String,
    pub(super) datacenter: String,
    /// Cluster that exports the service; empty for the local one.
    pub(super) peer: String,
    pub(super) connect_timeout: i64,
    pub(super) mesh_gateway: String,
    pub(super) subset_definition: Json,
    pub(super) external_sni: String,
    pub(super) locality: Option<LocalityPolicy>,
}

impl Target {
    pub(super) fn id(&self) -> String {
        let Self { service, namespace, datacenter, peer, .. } = self;
        if !peer.is_empty() {
            return format!("{service}.{namespace}.{DEFAULT_PARTITION}.external.{peer}");
        }
        let plain = format!("{service}.{namespace}.{DEFAULT_PARTITION}.{datacenter}");
        if self.subset.is_empty() { plain } else { format!("{}.{plain}", self.subset) }
    }
}

/// Compiles the chain of a service as seen from a datacenter. Targets in the local datacenter are reached without
/// gateways.
pub(super) fn compile(
    entries: &Entries<'_>,
    service: &ServiceName,
    datacenter: &str,
    own_datacenter: &str,
    overrides: &Overrides,
) -> Result<Chain, String> {
    let mut compiler = Compiler {
        entries,
        service: service.to_string(),
        datacenter: datacenter.to_owned(),
        own_datacenter,
        overrides,
        protocol: String::new(),
        is_advanced: false,
        spellings: BTreeMap::new(),
        nodes: BTreeMap::new(),
        targets: BTreeMap::new(),
        customized: Overrides::default(),
    };
    let start = compiler.assemble()?;
    compiler.reject_cycles(&start, &mut Vec::new(), &mut BTreeSet::new())?;
    compiler.flatten_splitters()?;
    compiler.drop_unused(&start);
    let natural = if compiler.protocol.is_empty() { "tcp".to_owned() } else { std::mem::take(&mut compiler.protocol) };
    let mut protocol = natural.clone();
    if !overrides.protocol.is_empty() && overrides.protocol != natural {
        compiler.customized.protocol.clone_from(&overrides.protocol);
        protocol.clone_from(&overrides.protocol);
    }
    if compiler.is_advanced && !is_http_like(&protocol) {
        return Err(format!(
            "discovery chain \"{service}\" uses a protocol \"{protocol}\" that does not permit advanced routing or \
             splitting behavior"
        ));
    }
    let defaults = entries.get(EntryKind::ServiceDefaults, &compiler.service);
    Ok(Chain {
        meta: defaults.and_then(|defaults| defaults.fields.get("Meta")).cloned().unwrap_or_default(),
        service: compiler.service,
        datacenter: compiler.datacenter,
        protocol,
        start,
        nodes: compiler.nodes,
        targets: compiler.targets,
        customized: compiler.customized,
    })
}

/// Multiplies two weights, both in hundredths of a percent, and rounds the result. Single weights are not limited, only
/// their sum is validated.
fn share(weight: i64, part: i64) -> i64 {
    let exact = (i128::from(weight) * i128::from(part) + 5_000).div_euclid(10_000);
    i64::try_from(exact).unwrap_or(if exact < 0 { i64::MIN } else { i64::MAX })
}

/// Returns the failover rule of a target's subset, or else the one for all subsets; `null` if there is none.
fn failover_rule<'r>(target: &Target, failover: &'r Json) -> &'r Json {
    let own = failover.get(&target.subset).filter(|_| !target.subset.is_empty());
    own.or_else(|| failover.get(WILDCARD)).unwrap_or(&Json::Null)
}

fn is_http_like(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

struct Compiler<'a> {
    entries: &'a Entries<'a>,
    service: String,
    datacenter: String,
    own_datacenter: &'a str,
    overrides: &'a Overrides,
    protocol: String,
    is_advanced: bool,
    /// Spelling of service names in this chain, by their lower-case form.
    spellings: BTreeMap<String, String>,
    nodes: BTreeMap<String, Node>,
    targets: BTreeMap<String, Target>,
    customized: Overrides,
}

impl Compiler<'_> {
    /// Returns whether routing and splitting are possible. An override with a protocol other than HTTP disables them.
    fn may_route(&self) -> bool {
        self.overrides.protocol.is_empty() || is_http_like(&self.overrides.protocol)
    }

    fn target(&self, service: &str, subset: &str) -> Target {
        Target {
            service: service.to_owned(),
            subset: subset.to_owned(),
            namespace: DEFAULT_NAMESPACE.to_owned(),
            datacenter: self.datacenter.clone(),
            ..Target::default()
        }
    }

    /// Returns the target of a redirect or failover rule. Omitted fields are taken from the original target.
    fn rewritten(&mut self, target: &Target, rule: &Json, datacenter: &str) -> Target {
        let mut target = Target {
            service: target.service.clone(),
            subset: target.subset.clone(),
            namespace: target.namespace.clone(),
            datacenter: target.datacenter.clone(),
            peer: text(rule, "Peer").to_owned(),
            ..Target::default()
        };
        if !target.peer.is_empty() {
            // Subsets are defined by the other cluster.
            target.subset.clear();
        }
        let (service, subset, namespace) =
            (self.spelled(text(rule, "Service")), text(rule, "ServiceSubset"), text(rule, "Namespace"));
        if !service.is_empty() && service != target.service {
            target.service = service;
            // A subset is only defined for its own service.
            target.subset.clear();
        }
        if !subset.is_empty() {
            subset.clone_into(&mut target.subset);
        }
        if !namespace.is_empty() {
            namespace.clone_into(&mut target.namespace);
        }
        if !datacenter.is_empty() {
            datacenter.clone_into(&mut target.datacenter);
        }
        target
    }

    /// Returns a service name as first spelled in this chain, because the lookup of config entries ignores case.
    fn spelled(&mut self, service: &str) -> String {
        self.spellings.entry(service.to_ascii_lowercase()).or_insert_with(|| service.to_owned()).clone()
    }

    fn assemble(&mut self) -> Result<String, String> {
        let own = self.spelled(&self.service.clone());
        let router = self.entries.get(EntryKind::ServiceRouter, &own).filter(|_| self.may_route()).cloned();
        let Some(router) = router else { return self.splitter_or_resolver(&own) };
        self.is_advanced = true;
        self.record_protocol(&own)?;
        let mut routes = Vec::new();
        for route in router.fields.get("Routes").and_then(Json::as_array).into_iter().flatten() {
            let destination = route.get("Destination").unwrap_or(&Json::Null);
            let (service, subset) = (text(destination, "Service"), text(destination, "ServiceSubset"));
            let service = if service.is_empty() { own.clone() } else { self.spelled(service) };
            let next = if subset.is_empty() {
                self.splitter_or_resolver(&service)?
            } else {
                let target = self.target(&service, subset);
                self.resolver(target, false)?
            };
            routes.push((route.clone(), next));
        }
        let rest = json!({
            "Match": {"HTTP": {"PathPrefix": "/"}},
            "Destination": {"Service": own, "Namespace": DEFAULT_NAMESPACE},
        });
        let next = self.splitter_or_resolver(&own)?;
        routes.push((rest, next));
        let key = format!("router:{own}.{DEFAULT_NAMESPACE}.{DEFAULT_PARTITION}");
        self.nodes.insert(key.clone(), Node::Router(routes));
        Ok(key)
    }

    fn splitter_or_resolver(&mut self, service: &str) -> Result<String, String> {
        if let Some(splitter) = self.splitter(service, 1)? {
            return Ok(splitter);
        }
        let target = self.target(service, "");
        self.resolver(target, false)
    }

    /// Returns the splitter of a service, if it has one. `depth` is the number of consecutive splitters, including this
    /// one.
    fn splitter(&mut self, service: &str, depth: usize) -> Result<Option<String>, String> {
        let key = format!("splitter:{service}.{DEFAULT_NAMESPACE}.{DEFAULT_PARTITION}");
        if self.nodes.contains_key(&key) {
            return Ok(Some(key));
        }
        let entry = self.entries.get(EntryKind::ServiceSplitter, service).filter(|_| self.may_route()).cloned();
        let Some(entry) = entry else { return Ok(None) };
        if depth > CHAIN_DEPTH_MAX {
            return Err(self.too_large(&format!("has more than {CHAIN_DEPTH_MAX} splitters one behind the other")));
        }
        self.is_advanced = true;
        // Inserted before its splits are compiled, so that a cycle ends here. Cycles are rejected later.
        self.nodes.insert(key.clone(), Node::Splitter(Vec::new()));
        let mut splits = Vec::new();
        for split in entry.fields.get("Splits").and_then(Json::as_array).into_iter().flatten() {
            let weight = split.get("Weight").and_then(Json::as_f64).unwrap_or(0.0);
            let weight = (weight * 100.0).round() as i64;
            let other = text(split, "Service");
            let other = if other.is_empty() { service.to_owned() } else { self.spelled(other) };
            let subset = text(split, "ServiceSubset");
            // A split with a subset does not use the splitter of the other service.
            let nested = if other == service || !subset.is_empty() { None } else { self.splitter(&other, depth + 1)? };
            let next = match nested {
                Some(next) => next,
                None => {
                    let target = self.target(&other, subset);
                    self.resolver(target, false)?
                }
            };
            splits.push((weight, next, model::merge_header_changes(split, &Json::Null)));
        }
        self.nodes.insert(key.clone(), Node::Splitter(splits));
        Ok(Some(key))
    }

    fn too_large(&self, reason: &str) -> String {
        format!("discovery chain \"{}\" {reason}; use fewer", self.service)
    }

    /// Checks that all services in the chain use the same protocol.
    fn record_protocol(&mut self, service: &str) -> Result<(), String> {
        let protocol = self.entries.protocol(service);
        if self.protocol.is_empty() {
            self.protocol = protocol;
        } else if self.protocol != protocol {
            return Err(format!(
                "discovery chain \"{}\" uses inconsistent protocols; service \"{service}\" has \"{protocol}\" which is \
                 not \"{}\"",
                self.service, self.protocol
            ));
        }
        Ok(())
    }

    fn resolver(&mut self, mut target: Target, is_failover: bool) -> Result<String, String> {
        let mut history: Vec<String> = Vec::new();
        loop {
            let key = format!("resolver:{}", target.id());
            if !target.peer.is_empty() {
                // Local config entries do not apply to services of another cluster.
                target.subset_definition = json!({});
                return if self.nodes.contains_key(&key) { Ok(key) } else { self.insert_resolver(None, target, true) };
            }
            self.record_protocol(&target.service)?;
            if self.nodes.contains_key(&key) {
                return Ok(key);
            }
            let entry = self.entries.get(EntryKind::ServiceResolver, &target.service).cloned();
            let field = |name: &str| entry.as_ref().and_then(|entry| entry.fields.get(name));
            if let Some(redirect) = field("Redirect") {
                let next = self.rewritten(&target, redirect, text(redirect, "Datacenter"));
                if next.id() != target.id() {
                    history.push(target.id());
                    if history.contains(&next.id()) {
                        history.push(next.id());
                        return Err(format!("detected circular resolver redirect: [{}]", history.join(" -> ")));
                    }
                    if history.len() > CHAIN_REDIRECTS_MAX {
                        let reason = format!("is redirected more than {CHAIN_REDIRECTS_MAX} times");
                        return Err(self.too_large(&reason));
                    }
                    target = next;
                    continue;
                }
            }
            let default = entry.as_ref().map(|entry| entry.text("DefaultSubset")).unwrap_or_default();
            if target.subset.is_empty() && !default.is_empty() {
                default.clone_into(&mut target.subset);
                continue;
            }
            let definition = field("Subsets").and_then(|subsets| subsets.get(&target.subset));
            if !target.subset.is_empty() && definition.is_none() {
                let (service, subset) = (&target.service, &target.subset);
                return Err(format!("service \"{service}\" does not have a subset named \"{subset}\""));
            }
            target.subset_definition = definition.cloned().unwrap_or_else(|| json!({}));
            return self.insert_resolver(entry.as_ref(), target, is_failover);
        }
    }

    fn insert_resolver(
        &mut self,
        entry: Option<&ConfigEntry>,
        mut target: Target,
        is_failover: bool,
    ) -> Result<String, String> {
        let given = entry.map(|entry| entry.text("ConnectTimeout")).unwrap_or_default();
        let given = parse_nanos(given).ok().filter(|nanos| *nanos > 0);
        let mut connect_timeout = given.unwrap_or(CONNECT_TIMEOUT_DEFAULT);
        let wanted = self.overrides.connect_timeout;
        if wanted > 0 && wanted != connect_timeout {
            connect_timeout = wanted;
            self.customized.connect_timeout = wanted;
        }
        target.connect_timeout = connect_timeout;
        self.add_defaults(&mut target);
        let mut entries = entry.into_iter().chain(self.entries.get(EntryKind::ProxyDefaults, "global"));
        target.locality = entries.find_map(|entry| LocalityPolicy::read(entry.fields.get(LocalityPolicy::FIELD)));
        let key = format!("resolver:{}", target.id());
        let field = |name: &str| entry.and_then(|entry| entry.fields.get(name)).cloned().unwrap_or_default();
        let is_plain = entry.is_none_or(|entry| entry.fields.keys().all(|field| field == "Meta"));
        let mut resolver = Resolver {
            is_default: is_plain && target.peer.is_empty(),
            connect_timeout,
            request_timeout: entry.map(|entry| entry.text("RequestTimeout").to_owned()).unwrap_or_default(),
            target: target.id(),
            failover: Vec::new(),
            failover_policy: Json::Null,
            load_balancer: field("LoadBalancer"),
        };
        self.targets.insert(target.id(), target.clone());
        self.nodes.insert(key.clone(), Node::Resolver(Box::new(resolver.clone())));
        let failover = entry.and_then(|entry| entry.fields.get("Failover"));
        if let Some(failover) = failover.filter(|_| !is_failover) {
            let rule = failover_rule(&target, failover);
            resolver.failover_policy = rule.get("Policy").cloned().unwrap_or_default();
            resolver.failover = self.failover(&target, rule)?;
            self.nodes.insert(key.clone(), Node::Resolver(Box::new(resolver)));
        }
        Ok(key)
    }

    /// Returns the targets of a failover rule, each with its own rule and datacenter.
    fn failover_targets<'r>(&self, rule: &'r Json) -> Vec<(std::borrow::Cow<'r, Json>, &'r str)> {
        use std::borrow::Cow;
        let list = |value: &'r Json, field: &str| value.get(field).and_then(Json::as_array).into_iter().flatten();
        let group = text(rule, "SamenessGroup");
        if let Some(group) = self.entries.get(EntryKind::SamenessGroup, group).filter(|_| !group.is_empty()) {
            let members = group.fields.get("Members").and_then(Json::as_array).into_iter().flatten();
            let peers = members.map(|member| text(member, "Peer")).filter(|peer| !peer.is_empty());
            return peers.map(|peer| (Cow::Owned(json!({"Peer": peer})), "")).collect();
        }
        let targets: Vec<_> =
            list(rule, "Targets").map(|target| (Cow::Borrowed(target), text(target, "Datacenter"))).collect();
        if !targets.is_empty() || rule.is_null() {
            return targets;
        }
        let datacenters: Vec<_> =
            list(rule, "Datacenters").filter_map(Json::as_str).map(|name| (Cow::Borrowed(rule), name)).collect();
        if datacenters.is_empty() { vec![(Cow::Borrowed(rule), "")] } else { datacenters }
    }

    fn failover(&mut self, target: &Target, rule: &Json) -> Result<Vec<String>, String> {
        let mut found = Vec::new();
        for (rule, datacenter) in self.failover_targets(rule) {
            let other = self.rewritten(target, &rule, datacenter);
            if other.id() == target.id() {
                continue;
            }
            let key = self.resolver(other, true)?;
            if let Some(Node::Resolver(resolver)) = self.nodes.get(&key)
                && resolver.target != target.id()
            {
                found.push(resolver.target.clone());
            }
        }
        Ok(found)
    }

    /// Applies the service defaults and the proxy defaults to a target.
    fn add_defaults(&mut self, target: &mut Target) {
        let own = self.entries.get(EntryKind::ServiceDefaults, &target.service);
        target.external_sni = own.map(|own| own.text("ExternalSNI").to_owned()).unwrap_or_default();
        if target.datacenter == self.own_datacenter && target.peer.is_empty() {
            // Local targets are reached without a gateway.
            return;
        }
        target.mesh_gateway = self.entries.gateway_mode(EntryKind::ServiceDefaults, &target.service);
        if target.mesh_gateway.is_empty() {
            target.mesh_gateway = self.entries.gateway_mode(EntryKind::ProxyDefaults, "global");
        }
        let wanted = &self.overrides.mesh_gateway;
        if !wanted.is_empty() && *wanted != target.mesh_gateway {
            target.mesh_gateway.clone_from(wanted);
            self.customized.mesh_gateway.clone_from(wanted);
        }
    }

    /// Returns an error if the graph has a cycle. `done` contains the visited nodes that do not lead to one.
    fn reject_cycles(&self, at: &str, path: &mut Vec<String>, done: &mut BTreeSet<String>) -> Result<(), String> {
        if done.contains(at) {
            return Ok(());
        }
        let is_seen = path.iter().any(|seen| seen == at);
        path.push(at.to_owned());
        if is_seen {
            return Err(format!("detected circular reference: [{}]", path.join(" -> ")));
        }
        for next in self.nexts(at) {
            self.reject_cycles(&next, path, done)?;
        }
        done.extend(path.pop());
        Ok(())
    }

    fn nexts(&self, key: &str) -> Vec<String> {
        match self.nodes.get(key) {
            Some(Node::Router(routes)) => routes.iter().map(|(_, next)| next.clone()).collect(),
            Some(Node::Splitter(splits)) => splits.iter().map(|(_, next, _)| next.clone()).collect(),
            Some(Node::Resolver(_)) | None => Vec::new(),
        }
    }

    /// Replaces splits that lead to another splitter with the splits of that splitter, multiplying the weights.
    fn flatten_splitters(&mut self) -> Result<(), String> {
        let keys: Vec<String> = self.nodes.keys().cloned().collect();
        for key in keys {
            while let Some(Node::Splitter(splits)) = self.nodes.get(&key) {
                let mut flat = Vec::new();
                let mut is_nested = false;
                for (weight, next, headers) in splits {
                    if let Some(Node::Splitter(inner)) = self.nodes.get(next) {
                        is_nested = true;
                        flat.extend(inner.iter().map(|(part, next, own)| {
                            (share(*weight, *part), next.clone(), model::merge_header_changes(headers, own))
                        }));
                    } else {
                        flat.push((*weight, next.clone(), headers.clone()));
                    }
                    if flat.len() > CHAIN_SPLITS_MAX {
                        return Err(self.too_large(&format!("splits more than {CHAIN_SPLITS_MAX} ways")));
                    }
                }
                if !is_nested {
                    break;
                }
                self.nodes.insert(key.clone(), Node::Splitter(flat));
            }
        }
        Ok(())
    }

    fn drop_unused(&mut self, start: &str) {
        let mut used = BTreeSet::new();
        let mut targets = BTreeSet::new();
        let mut pending = vec![start.to_owned()];
        while let Some(key) = pending.pop() {
            if let Some(Node::Resolver(resolver)) = self.nodes.get(&key) {
                targets.insert(resolver.target.clone());
                targets.extend(resolver.failover.iter().cloned());
            }
            if used.insert(key.clone()) {
                pending.extend(self.nexts(&key));
            }
        }
        self.nodes.retain(|key, _| used.contains(key));
        self.targets.retain(|id, _| targets.contains(id));
    }
}
