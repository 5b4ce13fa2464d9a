//! Commands of the ACL system: types 36 to 47 in the log.

use model::{AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, Token};
use serde::{Deserialize, Serialize};

use crate::command::{decode, encode};

const PUT_TOKEN: u8 = 36;
const DELETE_TOKENS: u8 = 37;
const PUT_POLICY: u8 = 38;
const DELETE_POLICY: u8 = 39;
const PUT_ROLE: u8 = 40;
const DELETE_ROLE: u8 = 41;
const PUT_BINDING_RULE: u8 = 42;
const DELETE_BINDING_RULE: u8 = 43;
const PUT_AUTH_METHOD: u8 = 44;
const DELETE_AUTH_METHOD: u8 = 45;
const BOOTSTRAP: u8 = 46;
const SERVER_SECRET: u8 = 47;

/// Change of the ACL system. IDs, secrets and timestamps are already set.
#[derive(Clone, Debug, PartialEq)]
pub enum AclCommand {
    /// Create or update a token.
    PutToken(Box<AclToken>),
    /// Delete tokens by accessor ID.
    DeleteTokens(Vec<String>),
    /// Create or update a policy.
    PutPolicy(Box<AclPolicy>),
    /// Delete a policy by ID.
    DeletePolicy(String),
    /// Create or update a role.
    PutRole(Box<AclRole>),
    /// Delete a role by ID.
    DeleteRole(String),
    /// Create or update a binding rule.
    PutBindingRule(Box<AclBindingRule>),
    /// Delete a binding rule by ID.
    DeleteBindingRule(String),
    /// Create or update an auth method.
    PutAuthMethod(Box<AclAuthMethod>),
    /// Delete an auth method by name, with its binding rules and tokens.
    DeleteAuthMethod(String),
    /// Create the initial management token. This is only possible once.
    Bootstrap {
        /// Initial management token.
        token: Box<AclToken>,
        /// Index of a previous bootstrap that an operator has reset; 0 if there is none.
        reset_index: u64,
    },
    /// Set the secret that the servers share. Below level 5, an existing one stays.
    ServerSecret(Token),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Names {
    names: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct BootstrapBody {
    token: AclToken,
    reset_index: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SecretBody {
    secret: Token,
}

impl AclCommand {
    /// Returns whether a command type belongs to the ACL system.
    pub(crate) fn is_kind(kind: u8) -> bool {
        (PUT_TOKEN..=SERVER_SECRET).contains(&kind)
    }

    /// Encodes the command for the log.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let name = |kind, name: &String| encode(kind, &Names { names: vec![name.clone()] });
        match self {
            Self::PutToken(token) => encode(PUT_TOKEN, token),
            Self::DeleteTokens(accessors) => {
                encode(DELETE_TOKENS, &Names { names: accessors.clone() })
            }
            Self::PutPolicy(policy) => encode(PUT_POLICY, policy),
            Self::DeletePolicy(id) => name(DELETE_POLICY, id),
            Self::PutRole(role) => encode(PUT_ROLE, role),
            Self::DeleteRole(id) => name(DELETE_ROLE, id),
            Self::PutBindingRule(rule) => encode(PUT_BINDING_RULE, rule),
            Self::DeleteBindingRule(id) => name(DELETE_BINDING_RULE, id),
            Self::PutAuthMethod(method) => encode(PUT_AUTH_METHOD, method),
            Self::DeleteAuthMethod(id) => name(DELETE_AUTH_METHOD, id),
            Self::Bootstrap { token, reset_index } => encode(
                BOOTSTRAP,
                &BootstrapBody { token: (**token).clone(), reset_index: *reset_index },
            ),
            Self::ServerSecret(secret) => {
                encode(SERVER_SECRET, &SecretBody { secret: secret.clone() })
            }
        }
    }

    /// Decodes an ACL command.
    pub(crate) fn decode(kind: u8, body: &[u8]) -> Result<Self, msgpack::Error> {
        let name = |body| {
            decode::<Names>(body).map(|body| body.names.into_iter().next().unwrap_or_default())
        };
        match kind {
            PUT_TOKEN => decode(body).map(Self::PutToken),
            DELETE_TOKENS => decode::<Names>(body).map(|body| Self::DeleteTokens(body.names)),
            PUT_POLICY => decode(body).map(Self::PutPolicy),
            DELETE_POLICY => name(body).map(Self::DeletePolicy),
            PUT_ROLE => decode(body).map(Self::PutRole),
            DELETE_ROLE => name(body).map(Self::DeleteRole),
            PUT_BINDING_RULE => decode(body).map(Self::PutBindingRule),
            DELETE_BINDING_RULE => name(body).map(Self::DeleteBindingRule),
            PUT_AUTH_METHOD => decode(body).map(Self::PutAuthMethod),
            DELETE_AUTH_METHOD => name(body).map(Self::DeleteAuthMethod),
            BOOTSTRAP => decode::<BootstrapBody>(body).map(|body| Self::Bootstrap {
                token: Box::new(body.token),
                reset_index: body.reset_index,
            }),
            _ => decode::<SecretBody>(body).map(|body| Self::ServerSecret(body.secret)),
        }
    }
}
