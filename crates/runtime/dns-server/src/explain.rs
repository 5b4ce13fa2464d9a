//! Explanation of a response, for `consul troubleshoot dns`.
//!
//! The instances are read with the token of the caller, so the explanation shows no others. Each
//! one then passes through the functions that decide a real response. Lookups with the agent's DNS
//! token only determine whether they contain these instances.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::slice;
use std::sync::Arc;

use diagnostics::dns::{
    DnsExplanation, DnsInstance, Exclusion, ExclusionKind as Kind, ServiceLookup,
};
use diagnostics::health::{NO_INSTANCES, address_of};
use diagnostics::text::list;
use dns::{Choices, Context, Lookup, Name, Plan, Question, RecordType, Target, Transport, answer};
use futures::future::BoxFuture;
use model::{CheckServiceNode, NodeName, TextMap, Token};
use server::operation::{self, Instances, TypedQuery};
use server::request::{ErrorKind, ExecuteQuery, QuerySource, RequestError};

use crate::nearby;
use crate::server::DnsServer;

/// Identities of the instances in a result. The rows would be too large to keep across requests.
struct InstanceSet(HashSet<u64>);

impl InstanceSet {
    fn of(rows: &[CheckServiceNode]) -> Self {
        Self(rows.iter().map(Self::identity).collect())
    }

    fn identity(row: &CheckServiceNode) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one((&*row.node.node, &*row.service.id))
    }

    fn contains(&self, row: &CheckServiceNode) -> bool {
        self.0.contains(&Self::identity(row))
    }
}

/// Question that is being explained.
struct Explainer<'a> {
    server: &'a DnsServer,
    context: Context<'a>,
    lookup: &'a Lookup,
    /// Token of the caller.
    token: &'a Token,
}

fn invalid(message: impl Into<String>) -> RequestError {
    RequestError::new(ErrorKind::BadRequest, message)
}

impl DnsServer {
    /// Explains the response for a name, which can also be `[TAG.]SERVICE`. An empty
    /// `record_type` is `ANY`, or `SRV` for a name in the style of RFC 2782.
    ///
    /// # Errors
    /// Fails if the name selects no instances or nodes, or if the lookup with `token` fails.
    pub fn explain<'a>(
        &'a self,
        name: &'a str,
        record_type: &'a str,
        token: &'a Token,
    ) -> BoxFuture<'a, Result<DnsExplanation, RequestError>> {
        Box::pin(async move {
            let question = self.question(name, record_type)?;
            let context = Context {
                question: &question,
                settings: &self.settings,
                client: None,
                transport: Transport::Tcp,
                unix_seconds: 0,
            };
            let Plan::Lookup(lookup) = dns::plan(context) else { return Err(self.no_lookup()) };
            let explainer = Explainer { server: self, context, lookup: &lookup, token };
            let instances = match &lookup.target {
                Target::Query { name } => explainer.prepared_query(name).await,
                Target::Node { node, peer } => explainer.node(node, peer.as_deref()).await,
                _ => explainer.service().await,
            };
            let mut instances = instances.map_err(|error| self.with_datacenter(error, &lookup))?;
            instances.sort_by_key(|it| it.exclusions.is_empty());
            let mut explanation = DnsExplanation {
                name: question.name.to_string(),
                agent: self.node.to_string(),
                lookup: service_lookup(&lookup),
                instances,
                ..DnsExplanation::default()
            };
            explanation.notes = self.notes(&explanation);
            explanation.notes.extend(self.resolver_notes(name, &lookup.target, &explanation));
            Ok(explanation)
        })
    }

    fn question(&self, name: &str, record_type: &str) -> Result<Question, RequestError> {
        let record_type = match record_type.to_ascii_uppercase().as_str() {
            "" if name.starts_with('_') => RecordType::Srv,
            "" | "ANY" => RecordType::Any,
            "A" => RecordType::A,
            "AAAA" => RecordType::Aaaa,
            "SRV" => RecordType::Srv,
            _ => return Err(invalid("Invalid type: use A, AAAA, SRV or ANY")),
        };
        let name = if self.is_short(name) {
            Name::parse(&format!("{name}.service.{}", self.settings.domain))
        } else {
            Name::parse(name)
        };
        let name = name.map_err(|_| invalid("Invalid DNS name: each label needs 1 to 63 bytes"))?;
        Ok(Question { id: 0, recursion_desired: false, name, record_type, class: 1, edns: None })
    }

    /// Returns whether a name is `[TAG.]SERVICE`. A name with the kind of a lookup in it is meant
    /// as a complete one, even if its domain is wrong.
    fn is_short(&self, name: &str) -> bool {
        let Some((before, _)) = name.rsplit_once('.') else { return true };
        let has_kind =
            before.split('.').skip(1).any(|it| matches!(it, "service" | "node" | "query"));
        let mut domains = std::iter::once(&self.settings.domain).chain(&self.settings.alt_domain);
        let is_inside = Name::parse(name)
            .is_ok_and(|it| domains.any(|domain| it.labels_before(domain).is_some()));
        !(has_kind || is_inside || name.ends_with('.'))
    }

    /// Adds the reading of the name to the error for an unknown datacenter.
    fn with_datacenter(&self, mut error: RequestError, lookup: &Lookup) -> RequestError {
        if error.kind == ErrorKind::NoPath {
            error.message = format!(
                "{}: DNS reads {:?} as a datacenter, and this agent is in {}. A tag comes before \
                 the service, and `consul catalog datacenters` lists the datacenters",
                error.message, lookup.datacenter, self.settings.datacenter
            );
        }
        error
    }

    /// Returns the reasons why an application may not get the addresses that it expects.
    fn resolver_notes(
        &self,
        name: &str,
        target: &Target,
        explanation: &DnsExplanation,
    ) -> Vec<String> {
        let domain = self.settings.domain.to_string();
        let domain = domain.trim_end_matches('.');
        let mut notes = Vec::new();
        if explanation.instances.is_empty() && matches!(target, Target::Node { .. }) {
            notes.push(format!(
                "NAME.node.{domain} is a machine. A service is NAME.service.{domain}."
            ));
        }
        if explanation.instances.is_empty() && self.is_short(name) && name.contains('.') {
            let treatment = if self.settings.has_recursors {
                "forwards to its recursors"
            } else {
                "does not resolve, because it has no recursors"
            };
            notes.push(format!(
                "{name} itself is outside of the domain {domain}, which the agent {treatment}."
            ));
        }
        let mut included = explanation.instances.iter().filter(|it| it.exclusions.is_empty());
        let alias = included.find(|it| {
            it.address.parse::<IpAddr>().is_err()
                && !it.address.trim_end_matches('.').ends_with(domain)
        });
        if let Some(DnsInstance { address, .. }) = alias
            && !self.settings.has_recursors
            && self.system_resolver.is_none()
        {
            notes.push(format!(
                "{address} is no IP address, so the answer is only a CNAME record, which many \
                 applications do not follow. Set recursors, or register an IP address."
            ));
        }
        if explanation.included() > 0 && !self.addresses.is_empty() {
            notes.push(format!(
                "The agent answers at {}. An application only gets this answer if its resolver \
                 forwards the domain {domain} there, and only SRV records have the port.",
                list(&self.addresses)
            ));
        }
        notes
    }

    fn no_lookup(&self) -> RequestError {
        invalid(format!(
            "The name selects no instances and no node on this agent: use [TAG.]NAME.service.{0}, \
             NAME.connect.{0}, NAME.node.{0} or NAME.query.{0}",
            self.settings.domain.to_string().trim_end_matches('.')
        ))
    }

    fn notes(&self, explanation: &DnsExplanation) -> Vec<String> {
        let mut notes = Vec::new();
        if explanation.instances.is_empty() {
            notes.push(NO_INSTANCES.to_owned());
        }
        if explanation
            .instances
            .iter()
            .flat_map(|it| &it.exclusions)
            .any(|it| it.kind == Kind::Token)
        {
            let used = match self.tokens.dns() {
                token if token == Token::default() => "the anonymous token",
                token if token == self.tokens.default_token() => "acl.tokens.default",
                _ => "acl.tokens.dns",
            };
            notes.push(format!(
                "DNS uses {used}, which needs service:read and node:read. Create a token with `consul acl token \
                 create -templated-policy builtin/dns`, and set it with `consul acl set-agent-token dns TOKEN`."
            ));
        }
        for (limit, responses, setting) in [
            (self.settings.udp_answer_limit, "over UDP without EDNS", "udp_answer_limit"),
            (self.settings.a_record_limit, "with addresses", "a_record_limit"),
        ] {
            if (1..explanation.included()).contains(&limit) {
                notes.push(format!(
                    "Each response {responses} has only {limit} of them (dns_config.{setting})."
                ));
            }
        }
        notes
    }
}

fn service_lookup(Lookup { datacenter, target }: &Lookup) -> Option<ServiceLookup> {
    let Target::Service { service, tag, .. } = target else { return None };
    let tag = tag.clone().unwrap_or_default();
    Some(ServiceLookup { service: service.clone(), tag, datacenter: datacenter.clone() })
}

/// Returns the query for the instances of a name.
fn query(target: &Target, tag: Option<&String>, passing: bool) -> Option<TypedQuery<Instances>> {
    let of_service = |service: &str| {
        let tags = Vec::from_iter(tag.cloned());
        operation::service_health(
            service.into(),
            tags,
            passing,
            NodeName::default(),
            TextMap::new(),
        )
    };
    Some(match target {
        Target::Service { service, .. } => of_service(service),
        Target::Imported { peer, service, .. } => of_service(service).imported(peer),
        Target::Mesh { service } => operation::mesh_health(service.as_str().into(), passing),
        Target::Ingress { service } => operation::ingress_health(service.as_str().into(), passing),
        Target::Node { .. }
        | Target::Query { .. }
        | Target::Servers
        | Target::Virtual { .. }
        | Target::Datacenter { .. }
        | Target::Reverse { .. } => return None,
    })
}

fn instance(row: &CheckServiceNode, exclusions: Vec<Exclusion>) -> DnsInstance {
    DnsInstance {
        node: row.node.node.to_string(),
        id: row.service.id.to_string(),
        address: address_of(row).to_owned(),
        exclusions,
        service: row.service.service.to_string(),
        datacenter: if row.service.peer_name.is_empty() {
            row.node.datacenter.clone()
        } else {
            String::new()
        },
    }
}

fn failing_checks(row: &CheckServiceNode, only_passing: bool) -> Vec<Exclusion> {
    let failing = row.checks.iter().filter(|check| dns::excludes(check, only_passing));
    failing.map(|check| Exclusion::of_check(check)).collect()
}

/// Explains the result of a lookup with the DNS token, which says whether it contains an instance.
fn hidden(is_found: Result<bool, &RequestError>) -> Option<Exclusion> {
    Some(match is_found {
        Ok(true) => return None,
        Err(error) if error.reason.is_token_unknown() => {
            Exclusion::new(Kind::Token, "the agent's DNS token is unknown, deleted or expired")
        }
        Err(error) if error.kind != ErrorKind::Denied => {
            Exclusion::new(Kind::Lookup, format!("the lookup fails: {error}"))
        }
        _ => Exclusion::new(Kind::Token, "the agent's DNS token cannot read it"),
    })
}

fn no_address() -> Exclusion {
    Exclusion::new(Kind::Address, "it has no address for this record type")
}

impl Explainer<'_> {
    fn query(
        &self,
        tag: Option<&String>,
        passing: bool,
    ) -> Result<TypedQuery<Instances>, RequestError> {
        query(&self.lookup.target, tag, passing).ok_or_else(|| self.server.no_lookup())
    }

    async fn read<T>(&self, token: &Token, query: TypedQuery<T>) -> Result<T, RequestError> {
        Ok(self.server.as_agent().read_as(token.clone(), &self.lookup.datacenter, query).await?.1)
    }

    async fn set(
        &self,
        token: &Token,
        query: TypedQuery<Instances>,
    ) -> Result<InstanceSet, RequestError> {
        Ok(InstanceSet::of(&self.read(token, query).await?))
    }

    /// Returns the usable instances of the real lookup, with its cache, and the nearest of them.
    /// Both are `None` if the lookup fails.
    async fn selection(
        &self,
        query: TypedQuery<Instances>,
        port: Option<&str>,
    ) -> (Option<InstanceSet>, Option<InstanceSet>) {
        let Lookup { datacenter, target } = self.lookup;
        let resolver = self.server.as_agent();
        let Ok(rows) = resolver.fetch(datacenter, query).await else { return (None, None) };
        let mut usable = port.map_or_else(|| rows.to_vec(), |port| answer::with_port(&rows, port));
        drop(rows);
        usable.retain(|row| dns::is_usable(row, self.server.settings.only_passing));
        let all = Some(InstanceSet::of(&usable));
        let (Target::Service { service, .. } | Target::Mesh { service }) = target else {
            return (all, None);
        };
        let select = |rows: &Arc<Vec<_>>, nearby| {
            InstanceSet::of(&nearby::select(self.context, datacenter, rows, port, nearby).0)
        };
        let nearest = resolver.of_nearest(datacenter, service, Arc::new(usable), select);
        (all, Some(nearest.await))
    }

    async fn service(&self) -> Result<Vec<DnsInstance>, RequestError> {
        let Lookup { datacenter, target } = self.lookup;
        let (tag, port) = match target {
            Target::Service { tag, port, .. } | Target::Imported { tag, port, .. } => {
                (tag.as_ref(), port.as_deref())
            }
            _ => (None, None),
        };
        let only_passing = self.server.settings.only_passing;
        let tagged = self.set(self.token, self.query(tag, false)?).await?;
        let readable = self.set(&self.server.tokens.dns(), self.query(None, false)?).await;
        let (usable, nearest) = self.selection(self.query(tag, only_passing)?, port).await;
        let rows = self.read(self.token, self.query(None, false)?).await?;
        let exclusions = |row: &CheckServiceNode| {
            let alone = slice::from_ref(row);
            let mut found = Vec::from_iter(hidden(readable.as_ref().map(|it| it.contains(row))));
            found.extend(failing_checks(row, only_passing));
            if let Some(tag) = tag.filter(|_| !tagged.contains(row)) {
                found.push(Exclusion::of_tag(row, tag));
            }
            if let Some(port) = port.filter(|port| answer::with_port(alone, port).is_empty()) {
                found.push(Exclusion::new(Kind::Port, format!("it has no port named {port:?}")));
            }
            if !found.is_empty() {
                found
            } else if usable.is_none() {
                vec![Exclusion::new(Kind::Lookup, "the lookup fails")]
            } else if usable.as_ref().is_some_and(|it| !it.contains(row)) {
                vec![Exclusion::new(Kind::Lookup, "the agent has cached an older result")]
            } else if nearest.as_ref().is_some_and(|it| !it.contains(row)) {
                vec![Exclusion::new(
                    Kind::Locality,
                    "PrioritizeByLocality or dns_config.prefer_zone_min_instances prefers nearer instances",
                )]
            } else {
                Vec::from_iter(
                    Choices::of_port(self.context, datacenter, alone, port)
                        .is_empty()
                        .then(no_address),
                )
            }
        };
        let mut instances = Vec::from_iter(rows.iter().map(|row| instance(row, exclusions(row))));
        self.exclude_aliases(&rows, &mut instances);
        Ok(instances)
    }

    /// Excludes instances with a host name if others have an IP address.
    fn exclude_aliases(&self, rows: &[CheckServiceNode], instances: &mut [DnsInstance]) {
        let included = rows.iter().zip(instances).filter(|(_, it)| it.exclusions.is_empty());
        let (aliases, others): (Vec<_>, Vec<_>) = included.partition(|(row, _)| {
            Choices::of_service(self.context, &self.lookup.datacenter, slice::from_ref(*row))
                .has_aliases()
        });
        for (_, alias) in aliases.into_iter().filter(|_| !others.is_empty()) {
            let detail =
                "it has a host name and others have IP addresses, so only SRV responses contain it";
            alias.exclusions.push(Exclusion::new(Kind::Address, detail));
        }
    }

    async fn node(&self, node: &str, peer: Option<&str>) -> Result<Vec<DnsInstance>, RequestError> {
        let mut query = operation::node_services(node.into());
        if let Some(peer) = peer {
            query = query.imported(peer);
        }
        let is_found =
            self.read(&self.server.tokens.dns(), query.clone()).await.map(|it| it.is_some());
        let Some(found) = self.read(self.token, query).await? else {
            return Ok(Vec::new());
        };
        let draft = answer::node(self.context, &self.lookup.datacenter, Some(&found.node));
        let exclusion =
            hidden(is_found.as_ref().copied()).or_else(|| draft.groups.is_empty().then(no_address));
        Ok(vec![DnsInstance {
            node: found.node.node.to_string(),
            id: String::new(),
            address: found.node.address.clone(),
            exclusions: Vec::from_iter(exclusion),
            ..DnsInstance::default()
        }])
    }

    async fn prepared_query(&self, name: &str) -> Result<Vec<DnsInstance>, RequestError> {
        let execute = operation::execute_query(ExecuteQuery {
            id_or_name: name.to_owned(),
            query_source: QuerySource { agent: self.server.node.clone(), ..QuerySource::default() },
            ..ExecuteQuery::default()
        });
        let answered = self
            .read(&self.server.tokens.dns(), execute.clone())
            .await
            .map(|found| InstanceSet::of(&found.nodes));
        let found = self.read(self.token, execute).await?;
        let selected = InstanceSet::of(&found.nodes);
        let mut instances = Vec::from_iter(found.nodes.into_iter().map(|row| {
            instance(&row, Vec::from_iter(hidden(answered.as_ref().map(|it| it.contains(&row)))))
        }));
        let target = Target::Service { service: found.service, tag: None, port: None };
        let all = query(&target, None, false).ok_or_else(|| self.server.no_lookup())?;
        for row in self.read(self.token, all).await?.iter().filter(|row| !selected.contains(row)) {
            let mut exclusions = failing_checks(row, false);
            if exclusions.is_empty() {
                let detail =
                    "the tags, metadata, OnlyPassing or token of the prepared query exclude it";
                exclusions.push(Exclusion::new(Kind::Query, detail));
            }
            instances.push(instance(row, exclusions));
        }
        Ok(instances)
    }
}
