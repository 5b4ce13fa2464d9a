//! Peering token, which one cluster generates and another one uses to establish the peering.

use model::{decode_base64, encode_base64};
use serde::{Deserialize, Serialize};

use crate::limits::{PEERING_ADDRESSES_MAX, PEERING_TOKEN_BYTES_MAX};

/// Content of a peering token, with Consul's field names. It is encoded as JSON in base64.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeeringToken {
    /// Root certificates for the servers' certificates, in PEM format.
    #[serde(rename = "CA")]
    pub ca: Vec<String>,
    /// Addresses given by the operator, which take precedence over the addresses of the servers.
    pub manual_server_addresses: Vec<String>,
    /// Addresses of the servers.
    pub server_addresses: Vec<String>,
    /// Name in the certificates of the servers.
    pub server_name: String,
    /// ID of the peering in the cluster that generated the token.
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    /// One-time secret.
    pub establishment_secret: String,
    /// Origin of the token.
    pub remote: Remote,
}

/// Cluster that generated a token.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Remote {
    /// Partition, which is always empty.
    pub partition: String,
    /// Datacenter of the cluster.
    pub datacenter: String,
}

impl PeeringToken {
    /// Encodes the token.
    #[must_use]
    pub fn encode(&self) -> String {
        encode_base64(
            &serde_json::to_vec(self).expect("texts serialize into memory without failing"),
        )
    }

    /// Decodes a token.
    ///
    /// # Errors
    /// Returns an error if the token is malformed or incomplete. The message does not contain the
    /// token.
    pub fn decode(text: &str) -> Result<Self, &'static str> {
        if text.len() > PEERING_TOKEN_BYTES_MAX {
            return Err("it is too long");
        }
        let json = decode_base64(text.trim()).map_err(|_| "it is not base64")?;
        let token: Self =
            serde_json::from_slice(&json).map_err(|_| "it does not hold the JSON of a token")?;
        let names = [&token.server_name, &token.peer_id, &token.remote.datacenter];
        match &token {
            _ if token.addresses().is_empty() => Err("it has no server addresses"),
            _ if token.ca.is_empty() => Err("it has no CA certificate"),
            _ if token.server_name.is_empty() => Err("it has no server name"),
            _ if token.peer_id.is_empty() => Err("it has no peering ID"),
            _ if token.establishment_secret.is_empty() => Err("it has no establishment secret"),
            _ if token.addresses().len() > PEERING_ADDRESSES_MAX => {
                Err("it has too many server addresses")
            }
            _ if names.iter().any(|name| model::valid::name("", name).is_err()) => {
                Err("it has an invalid name")
            }
            _ => Ok(token),
        }
    }

    /// Returns the addresses to connect to.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        if self.manual_server_addresses.is_empty() {
            &self.server_addresses
        } else {
            &self.manual_server_addresses
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_incomplete_ones_are_rejected() {
        let text = |text: &str| text.to_owned();
        let token = PeeringToken {
            ca: vec![text("pem")],
            server_addresses: vec![text("10.0.0.1:8503")],
            server_name: text("server.dc1.peering.x.consul"),
            peer_id: text("id"),
            establishment_secret: text("secret"),
            ..PeeringToken::default()
        };
        assert_eq!(PeeringToken::decode(&token.encode()), Ok(token.clone()));
        let manual = PeeringToken { manual_server_addresses: vec![text("lb:1")], ..token.clone() };
        assert_eq!(manual.addresses(), ["lb:1"]);
        let cases = [
            (PeeringToken { ca: Vec::new(), ..token.clone() }, "it has no CA certificate"),
            (
                PeeringToken { server_addresses: Vec::new(), ..token.clone() },
                "it has no server addresses",
            ),
            (PeeringToken { server_name: String::new(), ..token.clone() }, "it has no server name"),
            (PeeringToken { peer_id: String::new(), ..token.clone() }, "it has no peering ID"),
            (
                PeeringToken { establishment_secret: String::new(), ..token },
                "it has no establishment secret",
            ),
        ];
        for (token, expected) in cases {
            assert_eq!(PeeringToken::decode(&token.encode()), Err(expected));
        }
        assert_eq!(PeeringToken::decode("?"), Err("it is not base64"));
        assert_eq!(PeeringToken::decode("e30="), Err("it has no server addresses"));
        assert_eq!(PeeringToken::decode("bm8="), Err("it does not hold the JSON of a token"));
        assert_eq!(
            PeeringToken::decode(&"a".repeat(PEERING_TOKEN_BYTES_MAX + 1)),
            Err("it is too long")
        );
    }
}
