//! Reasons why a peering is not as declared.

use operator_runtime::access::AccessError;
use operator_runtime::conditions::ConditionUpdate;
use thiserror::Error;

/// Reason why a peering cannot be read, or its token cannot be issued or used.
#[derive(Debug, Error)]
pub(super) enum PeeringError {
    #[error(
        "Consul has a peering with this name that does not belong to this resource or has the other role; choose \
         another name, or run `consul peering delete`"
    )]
    Foreign,
    #[error("Consul is still deleting the previous peering with this name")]
    Deleting,
    #[error("peers have no address to dial: {0}")]
    NoAddress(&'static str),
    #[error("the Secret {0} has no key {1}; copy it from the accepting cluster")]
    NoToken(String, String),
    #[error(
        "the Secret {0} exists and was not created for this peering; delete it or choose another name"
    )]
    ForeignSecret(String),
    #[error("the peering in Consul has other metadata than spec.meta; a new token replaces it")]
    OtherMeta,
    #[error("the response of the server has no token")]
    EmptyResponse,
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Consul(#[from] client::Error),
    #[error("Kubernetes API: {0}")]
    Kube(#[from] kube::Error),
}

/// Maximum length of a message in a condition, in characters. It can repeat a response.
const MESSAGE_CHARS_MAX: usize = 1000;

impl PeeringError {
    pub(super) fn verdict(&self) -> ConditionUpdate {
        let reason = match self {
            Self::Foreign | Self::ForeignSecret(_) | Self::OtherMeta => "Exists",
            Self::Deleting => "Deleting",
            Self::NoAddress(_) => "NoAddress",
            Self::NoToken(..) => "NoToken",
            Self::Access(AccessError::NotPermitted(_) | AccessError::ExternalServers(_)) => {
                "NotPermitted"
            }
            Self::Consul(error) if error.is_refusal() => "Refused",
            Self::Access(_) | Self::Consul(_) | Self::EmptyResponse => "Unreachable",
            Self::Kube(_) => "KubernetesAPI",
        };
        let message: String = self.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        ConditionUpdate::no(reason, message)
    }
}
