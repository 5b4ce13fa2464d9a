//! `auto_encrypt` and `auto_config`: certificates and settings for agents that have none yet.
//!
//! The agent verifies the server's certificate but presents none, so it can only send an
//! [`AutoConfigRequest`]. With a token that can write its node, it receives a certificate
//! (`auto_encrypt`). With a valid JWT, it receives a certificate, a token and its configuration
//! (`auto_config`). This module defines the messages. The client is in `agent/src/auto_config.rs`,
//! the server in `crates/runtime/server-runtime/src/auto_config_requests.rs`.

use connect_ca::IssuedCertificate;
use model::{Json, Token};
use serde::{Deserialize, Serialize};

/// Request of an agent without a certificate.
#[derive(Debug, Serialize, Deserialize)]
pub enum AutoConfigRequest {
    /// Trust domain and certificate authorities of the datacenter.
    #[serde(rename = "Place")]
    TrustInfo,
    /// Certificate for an agent with a token.
    Certificate {
        /// Token of the agent.
        token: Token,
        /// Certificate signing request, in PEM format.
        request: String,
    },
    /// Certificate, token and settings for an agent with a JWT.
    Configuration {
        /// Datacenter of the agent.
        datacenter: String,
        /// Node name of the agent.
        node: String,
        /// Network segment of the agent.
        segment: String,
        /// JWT of the agent.
        jwt: Token,
        /// Certificate signing request, in PEM format.
        request: String,
    },
}

/// Response to an [`AutoConfigRequest`].
#[derive(Serialize, Deserialize)]
pub enum AutoConfigResponse {
    /// Response to [`AutoConfigRequest::TrustInfo`].
    #[serde(rename = "Place")]
    TrustInfo(TrustInfo),
    /// Response to [`AutoConfigRequest::Certificate`].
    Certificate(IssuedCertificate),
    /// Response to [`AutoConfigRequest::Configuration`]: the certificate, and settings with their
    /// names in configuration files.
    Configuration(IssuedCertificate, Json),
}

/// Trust domain and certificate authorities of a datacenter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustInfo {
    /// Trust domain of the mesh.
    pub trust_domain: String,
    /// ID of the signing root.
    pub root: String,
    /// Certificate authorities for server certificates, in DER format.
    pub authorities: Vec<Vec<u8>>,
}
