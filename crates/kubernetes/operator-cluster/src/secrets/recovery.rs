//! Recovery of keys and tokens from the agents' settings. If their Secret is deleted or changed
//! manually, running agents keep their key, and new agents need the same one.

use operator_api::names::SECRET_FILE;
use serde_json::Value;

use super::data::Data;

/// Keys and tokens in the agents' settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InUse {
    /// The gossip key, in base64.
    pub gossip: Option<String>,
    /// Management token.
    pub management: Option<String>,
    /// The agents' own token.
    pub agent: Option<String>,
    /// Token for DNS lookups.
    pub dns: Option<String>,
}

impl InUse {
    /// Parses the data of the Secret with the agents' settings.
    pub fn of(data: &Data) -> Self {
        let settings: Value = data
            .get(SECRET_FILE)
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        let text = |pointer: &str| {
            settings.pointer(pointer)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
        };
        Self {
            gossip: text("/encrypt").filter(|key| super::gossip::is_valid(key)),
            management: text("/acl/tokens/initial_management")
                .or_else(|| text("/acl/tokens/replication")),
            agent: text("/acl/tokens/agent"),
            dns: text("/acl/tokens/dns"),
        }
    }
}
