//! Edits of config entries that take access away. Routing, timeouts and limits on load do not.

use std::collections::{BTreeMap, BTreeSet};

use model::entry::{
    ApiGateway, EntryFields, ExportedServices, FileSystemCertificate, HttpRoute, InferenceGateway,
    IngressGateway, InlineCertificate, JwtProvider, JwtRequirement, Mesh, MeshHttp, MutualTlsMode,
    ProxyDefaults, RequestNormalization, SamenessGroup, ServiceDefaults, ServiceIntentions,
    TcpRoute, TerminatingGateway, TlsParameters, TlsVersion,
};
use model::restore::allows;
use model::{EntryKind, Expose, FreeForm, IntentionSource, Json};
use state::{Retained, View};

use super::{States, gateways, loses, restricts};

/// Returns the entries that keep their current version, or stay deleted.
pub(super) fn retained(states: States<'_>) -> Vec<Retained> {
    let States { live, saved } = states;
    let deleted =
        saved.config_entries().filter(|it| live.config_entry(it.kind(), &it.name).is_none());
    let object = |kind, name: &str| match kind {
        EntryKind::ServiceIntentions => Retained::IntentionsJwt(name.to_owned()),
        _ => Retained::Entry(kind, name.to_owned()),
    };
    let deleted = deleted.filter(|it| live.has_deleted_since(saved, &object(it.kind(), &it.name)));
    let written = live.config_entries().filter(|new| {
        let old = saved.config_entry(new.kind(), &new.name);
        states.is_later(new.modify_index, old.map(|it| it.modify_index))
            && old.is_none_or(|old| old.body != new.body)
    });
    let narrowed = deleted.chain(written).filter(|it| narrows(states, it.kind(), &it.name));
    narrowed.map(|it| object(it.kind(), &it.name)).collect()
}

/// Both versions of an entry, which differ.
struct Edit<'a> {
    states: States<'a>,
    name: &'a str,
}

impl Edit<'_> {
    /// Compares an entry that is an offer: a new one takes nothing away, and its deletion all.
    fn of_offer<T: EntryFields>(&self, narrows: impl Fn(&T, &T) -> bool) -> bool {
        let old = self.states.saved.entry::<T>(self.name);
        old.is_some_and(|old| self.states.live.entry(self.name).is_none_or(|new| narrows(old, new)))
    }

    /// Compares an entry whose absence means the default of each field.
    fn of_settings<T: EntryFields>(&self, narrows: impl Fn(&T, &T) -> bool) -> bool {
        let none = T::default();
        let States { live, saved } = self.states;
        narrows(saved.entry(self.name).unwrap_or(&none), live.entry(self.name).unwrap_or(&none))
    }
}

fn narrows(states: States<'_>, kind: EntryKind, name: &str) -> bool {
    let edit = Edit { states, name };
    match kind {
        EntryKind::ApiGateway => edit.of_offer::<ApiGateway>(gateways::narrows_api_gateway),
        EntryKind::HttpRoute => {
            edit.of_offer::<HttpRoute>(gateways::narrows_http_route)
                || gateways::is_new_guard(states, name)
        }
        EntryKind::TcpRoute => edit.of_offer::<TcpRoute>(gateways::narrows_tcp_route),
        EntryKind::IngressGateway => edit.of_offer::<IngressGateway>(gateways::narrows_ingress),
        EntryKind::TerminatingGateway => {
            edit.of_offer::<TerminatingGateway>(gateways::narrows_terminating)
        }
        EntryKind::InferenceGateway => edit.of_offer(|old: &InferenceGateway, new| {
            let InferenceGateway {
                processor,
                pii,
                failover: _,
                request_timeout: _,
                observability: _,
                meta: _,
            } = new;
            (processor, pii) != (&old.processor, &old.pii)
        }),
        // The old key may have leaked.
        EntryKind::InlineCertificate => edit.of_offer(|old: &InlineCertificate, new| {
            let InlineCertificate { certificate, private_key, meta: _ } = new;
            (certificate, private_key) != (&old.certificate, &old.private_key)
        }),
        EntryKind::FileSystemCertificate => edit.of_offer(|old: &FileSystemCertificate, new| {
            let FileSystemCertificate { certificate, private_key, meta: _ } = new;
            (certificate, private_key) != (&old.certificate, &old.private_key)
        }),
        EntryKind::ExportedServices => edit.of_offer(narrows_exports),
        // A new member can get the denials of the group.
        EntryKind::SamenessGroup => edit.of_offer(|old: &SamenessGroup, new| {
            let SamenessGroup { include_local, members, default_for_failover: _, meta: _ } = new;
            *include_local != old.include_local
                || loses(&old.members, members)
                || (loses(members, &old.members) && is_denied_group(states.live, name))
        }),
        EntryKind::JwtProvider => edit.of_offer(narrows_provider),
        // The state compares the single intentions.
        EntryKind::ServiceIntentions => edit.of_settings(|old: &ServiceIntentions, new| {
            let ServiceIntentions { jwt, sources: _, meta: _ } = new;
            JwtRequirement::given(jwt.as_ref()).is_some() && *jwt != old.jwt
        }),
        EntryKind::Mesh => edit.of_settings(narrows_mesh),
        EntryKind::ProxyDefaults => edit.of_settings(narrows_proxy_defaults),
        EntryKind::ServiceDefaults => {
            edit.of_settings(|old, new| narrows_service_defaults(states.saved, old, new))
        }
        // Intentions decide about each target of a chain.
        EntryKind::ServiceResolver | EntryKind::ServiceRouter | EntryKind::ServiceSplitter => false,
        // They protect the servers, and apply to all callers alike.
        EntryKind::ControlPlaneRequestLimit | EntryKind::RateLimit => false,
    }
}

/// Returns the intentions that no longer allow anything, because they were turned into dry runs.
pub(super) fn suspended_intentions(states: States<'_>) -> Vec<Retained> {
    let identity =
        |it: &IntentionSource| [&it.name, &it.peer, &it.sameness_group].map(String::clone);
    let folded = |it: &IntentionSource| identity(it).map(|it| it.to_lowercase());
    let mut all = Vec::new();
    for new in states.live.config_entries_of(EntryKind::ServiceIntentions) {
        let old = states.saved.config_entry(new.kind(), &new.name);
        let Some(old) = old.filter(|it| states.is_later(new.modify_index, Some(it.modify_index)))
        else {
            continue;
        };
        let allowed = old.sources().iter().filter(|it| allows(it) && !it.dry_run);
        let allowed = BTreeSet::from_iter(allowed.map(folded));
        let suspended =
            new.sources().iter().filter(|it| it.dry_run && allowed.contains(&folded(it)));
        all.extend(
            suspended.map(|it| Retained::Intention {
                destination: new.name.clone(),
                source: identity(it),
            }),
        );
    }
    all
}

fn is_denied_group(view: &View, group: &str) -> bool {
    let mut sources =
        view.config_entries_of(EntryKind::ServiceIntentions).flat_map(|it| it.sources());
    sources.any(|it| {
        model::same_name(&it.sameness_group, group) && it.action != model::IntentionAction::Allow
    })
}

fn narrows_exports(old: &ExportedServices, new: &ExportedServices) -> bool {
    fn pairs(entry: &ExportedServices) -> BTreeSet<[&str; 3]> {
        let ExportedServices { services, meta: _ } = entry;
        let pairs = services.iter().flat_map(|service| {
            service.consumers.iter().map(|it| [&*service.name, &*it.peer, &*it.sameness_group])
        });
        pairs.collect()
    }
    let exported = pairs(new);
    pairs(old).into_iter().any(|pair @ [_, peer, group]| {
        !exported.contains(&pair) && !exported.contains(&[model::WILDCARD, peer, group])
    })
}

fn narrows_provider(old: &JwtProvider, new: &JwtProvider) -> bool {
    let JwtProvider {
        json_web_key_set,
        issuer,
        audiences,
        locations,
        forwarding,
        clock_skew_seconds,
        cache_config: _,
        meta: _,
    } = new;
    *json_web_key_set != old.json_web_key_set
        || (!issuer.is_empty() && *issuer != old.issuer)
        || restricts(&old.audiences, audiences)
        || (locations, forwarding) != (&old.locations, &old.forwarding)
        || *clock_skew_seconds < old.clock_skew_seconds
}

/// Versions and cipher suites with which one side accepts TLS.
pub(super) struct Tls<'a> {
    pub(super) min: Option<TlsVersion>,
    pub(super) max: Option<TlsVersion>,
    pub(super) suites: &'a [String],
}

impl Tls<'_> {
    pub(super) fn narrows(&self, old: &Self) -> bool {
        let given = |it: Option<TlsVersion>| it.filter(|it| *it != TlsVersion::Auto);
        let [old_min, min] = [old, self].map(|it| given(it.min).unwrap_or(TlsVersion::Tls12));
        let [old_max, max] = [old, self].map(|it| given(it.max).unwrap_or(TlsVersion::Tls13));
        min > old_min || max < old_max || restricts(old.suites, self.suites)
    }
}

fn narrows_mesh_tls(old: Option<&TlsParameters>, new: Option<&TlsParameters>) -> bool {
    fn parts(all: &TlsParameters) -> (Tls<'_>, &[String]) {
        let TlsParameters { tls_min_version, tls_max_version, cipher_suites, ecdh_curves } = all;
        (Tls { min: *tls_min_version, max: *tls_max_version, suites: cipher_suites }, ecdh_curves)
    }
    let none = TlsParameters::default();
    let [(old, old_curves), (new, curves)] = [old, new].map(|it| parts(it.unwrap_or(&none)));
    new.narrows(&old) || restricts(old_curves, curves)
}

/// Requests that proxies no longer normalize could bypass the rules of intentions.
fn narrows_mesh_http(old: &MeshHttp, new: &MeshHttp) -> bool {
    let normalization = |MeshHttp { incoming, sanitize_x_forwarded_client_cert: _ }: &MeshHttp| {
        incoming.as_ref().and_then(|it| it.request_normalization.clone()).unwrap_or_default()
    };
    let before: RequestNormalization = normalization(old);
    let RequestNormalization {
        insecure_disable_path_normalization,
        merge_slashes,
        path_with_escaped_slashes_action: slashes,
        headers_with_underscores_action: underscores,
    } = normalization(new);
    (new.sanitize_x_forwarded_client_cert && !old.sanitize_x_forwarded_client_cert)
        || (before.insecure_disable_path_normalization && !insecure_disable_path_normalization)
        || (merge_slashes && !before.merge_slashes)
        || (!slashes.is_empty() && slashes != before.path_with_escaped_slashes_action)
        || (!underscores.is_empty() && underscores != before.headers_with_underscores_action)
}

fn narrows_mesh(old: &Mesh, new: &Mesh) -> bool {
    let Mesh {
        transparent_proxy,
        allow_enabling_permissive_mutual_tls,
        tls,
        http,
        validate_clusters: _,
        peering: _,
        meta: _,
    } = new;
    let [old_tls, tls] = [&old.tls, tls].map(|it| it.clone().unwrap_or_default());
    let [old_http, http] = [&old.http, http].map(|it| it.clone().unwrap_or_default());
    (transparent_proxy.mesh_destinations_only && !old.transparent_proxy.mesh_destinations_only)
        || (old.allow_enabling_permissive_mutual_tls && !allow_enabling_permissive_mutual_tls)
        || narrows_mesh_tls(old_tls.incoming.as_ref(), tls.incoming.as_ref())
        || narrows_mesh_tls(old_tls.outgoing.as_ref(), tls.outgoing.as_ref())
        || narrows_mesh_http(&old_http, &http)
}

fn is_permissive(mode: Option<MutualTlsMode>) -> bool {
    mode == Some(MutualTlsMode::Permissive)
}

fn exposes_less(old: &Expose, Expose { checks, paths }: &Expose) -> bool {
    (old.checks && !checks) || loses(&old.paths, paths)
}

/// Returns whether the `Config` of proxies has moved an address on which they listen, or has new
/// listeners of its own.
fn narrows_listeners(old: &FreeForm, new: &FreeForm) -> bool {
    let old = BTreeMap::<String, Json>::from_iter(old.to_map());
    new.to_map().iter().any(|(name, value)| {
        let is_address =
            name.contains("bind_addr") && (name == "bind_address" || old.contains_key(name));
        (is_address || name == "envoy_public_listener_json") && old.get(name) != Some(value)
    })
}

fn narrows_proxy_defaults(old: &ProxyDefaults, new: &ProxyDefaults) -> bool {
    let ProxyDefaults {
        mutual_tls_mode,
        expose,
        config,
        envoy_extensions,
        mode: _,
        transparent_proxy: _,
        mesh_gateway: _,
        access_logs: _,
        failover_policy: _,
        prioritize_by_locality: _,
        meta: _,
    } = new;
    (is_permissive(old.mutual_tls_mode) && !is_permissive(*mutual_tls_mode))
        || exposes_less(&old.expose, expose)
        || narrows_listeners(&old.config, config)
        // Any new extension may authorize requests.
        || loses(envoy_extensions, &old.envoy_extensions)
}

fn narrows_service_defaults(saved: &View, old: &ServiceDefaults, new: &ServiceDefaults) -> bool {
    let ServiceDefaults {
        mutual_tls_mode,
        expose,
        destination,
        envoy_extensions,
        protocol: _,
        mode: _,
        transparent_proxy: _,
        mesh_gateway: _,
        external_sni: _,
        upstream_config: _,
        max_inbound_connections: _,
        local_connect_timeout_ms: _,
        local_request_timeout_ms: _,
        balance_inbound_connections: _,
        rate_limits: _,
        max_request_headers_kb: _,
        meta: _,
    } = new;
    let global = saved.entry::<ProxyDefaults>("global");
    let inherited = global.and_then(|it| it.mutual_tls_mode);
    let was_permissive = is_permissive(old.mutual_tls_mode.or(inherited));
    let hides_inherited = model::is_default(&old.expose)
        && !model::is_default(expose)
        && global.is_some_and(|it| exposes_less(&it.expose, expose));
    let reaches_less = old.destination.as_ref().is_some_and(|old| {
        let new = destination.as_ref();
        new.is_none_or(|new| new.port != old.port || loses(&old.addresses, &new.addresses))
    });
    (was_permissive && *mutual_tls_mode != old.mutual_tls_mode && !is_permissive(*mutual_tls_mode))
        || exposes_less(&old.expose, expose)
        || hides_inherited
        || reaches_less
        // Any new extension may authorize requests.
        || loses(envoy_extensions, &old.envoy_extensions)
}
