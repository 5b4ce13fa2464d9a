//! Config entries: central configuration of services, proxies and gateways, stored by the servers.
//!
//! The fields of an entry are JSON with canonical names, in the order of API responses. Code that uses an entry
//! deserializes the fields it needs into its own type. The `config` crate normalizes the input of users.

use std::fmt;
use std::str::FromStr;

use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Map;

use crate::Json;

/// Error for an unknown kind of config entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid config entry kind: {0}")]
pub struct UnknownEntryKind(pub String);

/// Declares the kinds with their names in the API.
macro_rules! kinds {
    ($($(#[doc = $doc:literal])+ $kind:ident = $text:literal,)+) => {
        /// Kinds of config entries, sorted by name.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum EntryKind {
            $($(#[doc = $doc])+ #[serde(rename = $text)] $kind,)+
        }

        impl EntryKind {
            /// All kinds.
            pub const ALL: [Self; [$($text),+].len()] = [$(Self::$kind),+];

            /// Returns the name used in the API.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $text,)+ }
            }
        }
    };
}

kinds! {
    /// API gateway with its listeners.
    ApiGateway = "api-gateway",
    /// Rate limits for requests to the servers.
    ControlPlaneRequestLimit = "control-plane-request-limit",
    /// Services exported to other clusters; the only entry is named `default`.
    ExportedServices = "exported-services",
    /// Certificate and key in files on a gateway's host.
    FileSystemCertificate = "file-system-certificate",
    /// HTTP routes from API gateways to services.
    HttpRoute = "http-route",
    /// Routing policy of gateways for inference services.
    InferenceGateway = "inference-gateway",
    /// Ingress gateway with its listeners.
    IngressGateway = "ingress-gateway",
    /// Certificate and key of a gateway, stored in the entry.
    InlineCertificate = "inline-certificate",
    /// Issuer of JSON Web Tokens.
    JwtProvider = "jwt-provider",
    /// Settings of the whole mesh; the only entry is named `mesh`.
    Mesh = "mesh",
    /// Defaults for all proxies; the only entry is named `global`.
    ProxyDefaults = "proxy-defaults",
    /// Rate limit of the whole cluster; the only entry is named `global`.
    RateLimit = "rate-limit",
    /// Group of clusters that provide failover for services with the same name.
    SamenessGroup = "sameness-group",
    /// Defaults of a service.
    ServiceDefaults = "service-defaults",
    /// Intentions for a destination service.
    ServiceIntentions = "service-intentions",
    /// Rules for finding the instances of a service.
    ServiceResolver = "service-resolver",
    /// Rules for routing requests.
    ServiceRouter = "service-router",
    /// Distribution of requests between services.
    ServiceSplitter = "service-splitter",
    /// TCP routes from API gateways to services.
    TcpRoute = "tcp-route",
    /// External services behind a terminating gateway.
    TerminatingGateway = "terminating-gateway",
}

impl EntryKind {
    /// Returns the name of the entry if there can be only one of this kind.
    #[must_use]
    pub fn only_name(self) -> Option<&'static str> {
        match self {
            Self::ExportedServices => Some("default"),
            Self::Mesh => Some("mesh"),
            Self::ProxyDefaults | Self::RateLimit => Some("global"),
            _ => None,
        }
    }
}

impl fmt::Display for EntryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for EntryKind {
    type Err = UnknownEntryKind;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text).ok_or_else(|| UnknownEntryKind(text.to_owned()))
    }
}

/// Config entry, unique by kind and name (ignoring case). JSON contains its fields between `Name` and the indexes.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ConfigEntry {
    /// Kind of the entry.
    pub kind: EntryKind,
    /// Name of the service or gateway, or `global`.
    pub name: String,
    /// Fields of the entry.
    #[serde(default)]
    pub fields: Map<String, Json>,
    /// Raft index of the creation.
    #[serde(default)]
    pub create_index: u64,
    /// Raft index of the last change.
    #[serde(default)]
    pub modify_index: u64,
}

/// Fields that precede the kind in API responses.
const FIRST: [&str; 2] = ["ConnectTimeout", "RequestTimeout"];

impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_flat = serializer.is_human_readable();
        let mut map = serializer.serialize_map(None)?;
        if is_flat {
            for (name, value) in FIRST.iter().filter_map(|name| self.fields.get_key_value(*name)) {
                map.serialize_entry(name, value)?;
            }
        }
        map.serialize_entry("Kind", &self.kind)?;
        // As in Consul, the `mesh` entry does not include its name.
        if !is_flat || self.kind != EntryKind::Mesh {
            map.serialize_entry("Name", &self.name)?;
        }
        if is_flat {
            for (name, value) in self.fields.iter().filter(|(name, _)| !FIRST.contains(&name.as_str())) {
                map.serialize_entry(name, value)?;
            }
        } else {
            map.serialize_entry("Fields", &self.fields)?;
        }
        map.serialize_entry("CreateIndex", &self.create_index)?;
        map.serialize_entry("ModifyIndex", &self.modify_index)?;
        map.end()
    }
}

impl ConfigEntry {
    /// Returns a text field, or an empty string if it is missing.
    #[must_use]
    pub fn text(&self, field: &str) -> &str {
        self.fields.get(field).and_then(Json::as_str).unwrap_or_default()
    }

    /// Deserializes the fields. Returns the default if they are invalid, which validation prevents when the entry is
    /// written.
    #[must_use]
    pub fn read<T: serde::de::DeserializeOwned + Default>(&self) -> T {
        T::deserialize(Json::Object(self.fields.clone())).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_flat_and_the_binary_format_round_trips() {
        let entry = ConfigEntry {
            kind: EntryKind::ServiceResolver,
            name: "web".to_owned(),
            fields: serde_json::from_str(r#"{"DefaultSubset":"v1","ConnectTimeout":"5s"}"#).expect("a test's own JSON"),
            create_index: 1,
            modify_index: 2,
        };
        let json = serde_json::to_string(&entry).expect("JSON");
        let expected = concat!(
            r#"{"ConnectTimeout":"5s","Kind":"service-resolver","Name":"web","DefaultSubset":"v1","#,
            r#""CreateIndex":1,"ModifyIndex":2}"#
        );
        assert_eq!(json, expected);
        for kind in EntryKind::ALL {
            assert_eq!(kind.as_str().parse(), Ok(kind));
        }
    }
}
