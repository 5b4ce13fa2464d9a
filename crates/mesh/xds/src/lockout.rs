//! Responses that make a proxy deny its callers, for a proxy whose token was deleted or has
//! lost its permission.
//!
//! Nothing can be read with that token, and its holder must learn nothing. So the responses only
//! depend on the resources that the proxy says it has.

use crate::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use crate::intentions::{self, IntentionFilter, Policy};
use crate::resource::{Kind, Resource, Version};
use crate::session::discovered;

/// State of the stream of such a proxy.
#[derive(Debug, Default)]
pub struct Lockout {
    /// The proxy has listeners for the calls of its own service, which need their routes.
    makes_calls: bool,
}

impl Lockout {
    /// Returns the response to a request; `None` if the proxy needs no change.
    ///
    /// The listeners for callers are removed. Their open connections drain, so the intentions and
    /// the routes of a gateway also deny all requests.
    pub fn respond(&mut self, request: DeltaDiscoveryRequest) -> Option<DeltaDiscoveryResponse> {
        let kind = Kind::of(&request.type_url)?;
        let mut response = DeltaDiscoveryResponse {
            type_url: request.type_url,
            nonce: kind.name().to_owned(),
            ..DeltaDiscoveryResponse::default()
        };
        for (name, version) in request.initial_resource_versions {
            let closed = match kind {
                // A listener from Consul has no note.
                Kind::Listener
                    if Version::note_in(&version).is_some()
                        || name.starts_with(crate::listeners::PUBLIC) =>
                {
                    response.removed_resources.push(name);
                    continue;
                }
                Kind::Listener => {
                    self.makes_calls = true;
                    continue;
                }
                Kind::Filter => closed_filter(name),
                Kind::Routes if !self.makes_calls => Resource::empty(kind, &name),
                Kind::Routes | Kind::Cluster | Kind::Endpoints | Kind::Secret => None,
            };
            let changed = closed.filter(|it| it.version != Version::parse(&version));
            response.resources.extend(changed.map(|it| discovered(it, &response.type_url)));
        }
        let is_empty = response.resources.is_empty() && response.removed_resources.is_empty();
        (!is_empty).then_some(response)
    }
}

fn closed_filter(name: String) -> Option<Resource> {
    // The names of a peer and of a service can surround it, as in `peer/west/intentions-tcp/db`.
    let mut parts = name.split('/');
    let kind = match parts.next()? {
        "peer" | "forwarded" => parts.nth(1)?,
        first => first,
    };
    let is_http = kind == intentions::filter_name(true);
    let filter = IntentionFilter { name, policy: Policy::closed(), dry_run: None, is_http };
    Resource::new(Kind::Filter, &filter.name, &filter.document("")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(kind: Kind, versions: &[(&str, &str)]) -> DeltaDiscoveryRequest {
        let owned = |(name, version): &(&str, &str)| ((*name).to_owned(), (*version).to_owned());
        DeltaDiscoveryRequest {
            type_url: kind.type_url(),
            initial_resource_versions: versions.iter().map(owned).collect(),
            ..DeltaDiscoveryRequest::default()
        }
    }

    #[test]
    fn a_sidecar_keeps_its_upstreams_and_a_gateway_loses_its_routes() {
        for (listeners, keeps_routes) in
            [(&[("public", "1 {}"), ("db", "2")][..], true), (&[("public", "1 {}")], false)]
        {
            let mut lockout = Lockout::default();
            let response = lockout.respond(request(Kind::Listener, listeners)).unwrap();
            assert_eq!(response.removed_resources, ["public"]);
            let routes = lockout.respond(request(Kind::Routes, &[("table", "3")]));
            assert_eq!(routes.is_none(), keeps_routes);
            assert_eq!(lockout.respond(request(Kind::Secret, &[("leaf", "4")])), None);
        }
    }

    #[test]
    fn each_filter_is_closed_once_and_keeps_its_type() {
        for (name, message) in [
            ("intentions-tcp", intentions::NETWORK_FILTER),
            ("intentions-http/db", intentions::HTTP_FILTER),
            ("peer/intentions-http/intentions-tcp/intentions-http", intentions::NETWORK_FILTER),
            ("forwarded/west/intentions-http", intentions::HTTP_FILTER),
        ] {
            let respond =
                |version| Lockout::default().respond(request(Kind::Filter, &[(name, version)]));
            let closed = respond("1").unwrap().resources.remove(0);
            assert!(String::from_utf8_lossy(&closed.resource.unwrap().value).contains(message));
            assert_eq!(respond(&closed.version), None);
        }
    }
}
