//! Specs of `GatewayClass` and `Gateway`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use model::TextMap;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::object::{OtherFields, Parsed};
use super::reference::ObjectRef;

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<ObjectRef>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GatewaySpec {
    pub gateway_class_name: String,
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<Address>,
    pub infrastructure: Infrastructure,
    pub tls: GatewayTls,
    #[serde(flatten)]
    pub other: OtherFields,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Address {
    #[serde(rename = "type")]
    pub kind: String,
    /// Empty in a spec that lets the controller choose.
    pub value: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Infrastructure {
    pub labels: TextMap,
    pub annotations: TextMap,
    pub parameters_ref: Option<ObjectRef>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct GatewayTls {
    /// Validation of the certificates of clients.
    pub frontend: Option<IgnoredAny>,
    #[serde(flatten)]
    pub other: OtherFields,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListenerSpec {
    pub name: String,
    #[serde(default)]
    pub hostname: String,
    pub port: u16,
    pub protocol: Protocol,
    pub tls: Option<Parsed<TlsSpec>>,
    #[serde(default)]
    pub allowed_routes: AllowedRoutes,
    #[serde(flatten)]
    pub other: OtherFields,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Protocol {
    Http,
    Https,
    Tcp,
    Tls,
    #[serde(other)]
    Unsupported,
}

/// TLS settings of a listener. An unknown field could be a protection, and is therefore a defect.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(crate) struct TlsSpec {
    pub mode: TlsMode,
    pub certificate_refs: Vec<ObjectRef>,
    pub options: TextMap,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
pub(crate) enum TlsMode {
    #[default]
    Terminate,
    Passthrough,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct AllowedRoutes {
    pub namespaces: RouteNamespaces,
    pub kinds: Vec<RouteKind>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct RouteNamespaces {
    pub from: FromNamespaces,
    pub selector: Option<LabelSelector>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
pub(crate) enum FromNamespaces {
    #[default]
    Same,
    All,
    Selector,
    #[serde(other)]
    Unsupported,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct RouteKind {
    pub group: Option<String>,
    pub kind: String,
}

impl ListenerSpec {
    /// Returns the TLS settings if the gateway terminates TLS on this listener.
    pub(crate) fn termination(&self) -> Option<&TlsSpec> {
        let tls = self.tls.as_ref()?.0.as_ref().ok()?;
        (self.protocol.has_tls() && tls.mode == TlsMode::Terminate).then_some(tls)
    }
}

impl Protocol {
    pub(crate) fn has_tls(self) -> bool {
        matches!(self, Self::Https | Self::Tls)
    }
}
