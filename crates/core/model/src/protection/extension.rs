//! Extensions of Envoy (`EnvoyExtensions`).

use super::authorization::ExternalAuthorization;
use super::{list, plain, setting};
use crate::{API_GATEWAY, CONNECT_PROXY, INGRESS_GATEWAY, Json, MESH_GATEWAY, TERMINATING_GATEWAY};

/// Arguments of `builtin/lua`, without case and underscores.
const LUA: [&str; 3] = ["proxytype", "listener", "script"];
/// Arguments of `builtin/http/localratelimit`, without case and underscores.
const RATE_LIMIT: [&str; 7] =
    ["proxytype", "listener", "maxtokens", "tokensperfill", "fillinterval", "filterenabled", "filterenforced"];
/// Arguments of `builtin/ext-authz`, without case and underscores.
const AUTHORIZATION: [&str; 3] = ["proxytype", "listenertype", "config"];

/// Direction of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From callers to the service.
    Inbound,
    /// From the service to an upstream.
    Outbound,
}

/// Treatment of an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtensionKind {
    /// A Lua script for requests.
    Lua,
    /// A limit on the rate of requests.
    RateLimit,
    /// Authorization of requests or connections by a gRPC service.
    GrpcAuthorization,
    /// Authorization of requests by an HTTP service.
    HttpAuthorization,
    /// Not supported, but neither required nor able to protect anything.
    Dispensable,
    /// Not supported, or with arguments that are not.
    Unsupported,
}

/// An element of `EnvoyExtensions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extension {
    /// Name, such as `builtin/lua`.
    pub name: String,
    /// Treatment.
    pub kind: ExtensionKind,
    /// Traffic must not pass without it.
    pub is_required: bool,
    /// Direction of its traffic; `None` for both.
    pub direction: Option<Direction>,
    /// Kind of the proxies that it is for; `None` if the arguments name none.
    pub proxy_kind: Option<&'static str>,
    /// Arguments as they were written.
    pub arguments: Json,
}

impl Extension {
    /// Returns the extensions in the settings of a proxy.
    pub fn all(settings: &Json) -> impl Iterator<Item = Self> {
        list(&settings["EnvoyExtensions"]).iter().map(Self::read)
    }

    /// Reads an extension.
    #[must_use]
    pub fn read(given: &Json) -> Self {
        let (name, arguments) = (given["Name"].as_str().unwrap_or_default(), &given["Arguments"]);
        let is_required = given["Required"] == true;
        let text = |name: &str| Some(setting(arguments, name)).filter(super::is_set);
        let (listener, proxy_type) = (text("Listener").or_else(|| text("ListenerType")), text("ProxyType"));
        let direction = match (listener.as_ref().map(Json::as_str), name) {
            (Some(Some("inbound")), _) | (None, "builtin/http/localratelimit" | "builtin/ext-authz") => {
                Some(Direction::Inbound)
            }
            (Some(Some("outbound")), _) => Some(Direction::Outbound),
            _ => None,
        };
        let kinds = [CONNECT_PROXY, API_GATEWAY, INGRESS_GATEWAY, TERMINATING_GATEWAY, MESH_GATEWAY];
        let proxy_kind = kinds.into_iter().find(|kind| proxy_type.as_ref().is_some_and(|given| given == kind));
        let is_understood = |known: &[&str]| {
            (listener.is_none() || direction.is_some())
                && proxy_type.is_some() == proxy_kind.is_some()
                && arguments.as_object().into_iter().flatten().all(|(key, _)| known.contains(&plain(key).as_str()))
        };
        let kind = match name {
            "builtin/lua" if is_understood(&LUA) => ExtensionKind::Lua,
            "builtin/http/localratelimit" if is_understood(&RATE_LIMIT) => ExtensionKind::RateLimit,
            "builtin/ext-authz" if is_understood(&AUTHORIZATION) => match ExternalAuthorization::read(arguments) {
                Ok(settings) if settings.grpc_service.is_some() => ExtensionKind::GrpcAuthorization,
                Ok(_) => ExtensionKind::HttpAuthorization,
                Err(_) => ExtensionKind::Unsupported,
            },
            "builtin/otel-access-logging" | "builtin/aws/lambda" if !is_required => ExtensionKind::Dispensable,
            _ => ExtensionKind::Unsupported,
        };
        Self { name: name.to_owned(), kind, is_required, direction, proxy_kind, arguments: arguments.clone() }
    }

    /// Returns whether the extension is for traffic in a direction through a proxy of this kind.
    pub(super) fn applies(&self, kind: &str, direction: Direction) -> bool {
        let is_its_direction = self.direction.is_none_or(|own| own == direction);
        let is_its_kind = self.proxy_kind.is_none_or(|own| own == kind);
        match kind {
            // Callers reach the upstreams through the same listeners.
            API_GATEWAY | INGRESS_GATEWAY => is_its_kind,
            // It takes the place of a sidecar.
            TERMINATING_GATEWAY => is_its_direction && (is_its_kind || self.proxy_kind == Some(CONNECT_PROXY)),
            _ => is_its_direction && is_its_kind,
        }
    }

    /// Returns how messages name the extension.
    #[must_use]
    pub fn field(&self) -> String {
        if self.name == "builtin/ext-authz"
            && let Err(cause) = ExternalAuthorization::read(&self.arguments)
        {
            return format!("EnvoyExtensions {:?} with these Arguments ({cause})", self.name);
        }
        let is_known =
            matches!(self.name.as_str(), "builtin/lua" | "builtin/http/localratelimit" | "builtin/ext-authz");
        let detail = if is_known && self.kind == ExtensionKind::Unsupported { " with these Arguments" } else { "" };
        format!("EnvoyExtensions {:?}{detail}", self.name)
    }
}
