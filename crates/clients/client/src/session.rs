//! `/v1/session`.

use bytes::Bytes;
use model::{NodeName, Session, SessionBehavior, SessionId};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::query::{QueryOptions, QueryResponse, Target};
use crate::transport::{Client, Method, decode_response};

/// Options of a session. By default, it belongs to the agent's own node, has no TTL, and has a lock
/// delay of 15 seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SessionRequest {
    /// Human-readable name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Node of the session; defaults to the agent's own.
    #[serde(skip_serializing_if = "is_no_node")]
    pub node: NodeName,
    /// TTL in Go's duration format, from 10 seconds to 24 hours; empty for none.
    #[serde(rename = "TTL", skip_serializing_if = "String::is_empty")]
    pub ttl: String,
    /// Lock delay in Go's duration format: the time for which its keys cannot be locked after it
    /// was invalidated. Defaults to 15 seconds.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub lock_delay: String,
    /// Behavior for the locked keys when the session is invalidated.
    pub behavior: SessionBehavior,
}

fn is_no_node(node: &NodeName) -> bool {
    node.is_empty()
}

#[derive(Deserialize)]
struct Created {
    #[serde(rename = "ID")]
    id: SessionId,
}

impl Client {
    /// Creates a session.
    pub async fn session_create(
        &self,
        session: &SessionRequest,
        datacenter: &str,
    ) -> Result<SessionId, Error> {
        let to = target("create").optional("dc", datacenter);
        let body = serde_json::to_vec(session).unwrap_or_default();
        let created: QueryResponse<Created> =
            decode_response(&to.text(), &self.put(&to, body).await?)?;
        Ok(created.rows.id)
    }

    /// Destroys a session. Also succeeds if it does not exist.
    pub async fn session_destroy(&self, id: &SessionId, datacenter: &str) -> Result<(), Error> {
        let to = target("destroy").below(id.as_bytes()).optional("dc", datacenter);
        self.put(&to, Bytes::new()).await.map(drop)
    }

    /// Renews the TTL of a session. Returns `None` if it no longer exists.
    pub async fn session_renew(
        &self,
        id: &SessionId,
        datacenter: &str,
    ) -> Result<Option<Session>, Error> {
        let to = target("renew").below(id.as_bytes()).optional("dc", datacenter);
        let reply = self.send(Method::Put, &to.text(), Bytes::new()).await?;
        if reply.status == 404 {
            return Ok(None);
        }
        let renewed: QueryResponse<Vec<Session>> = decode_response(&to.text(), &reply.ok()?)?;
        Ok(renewed.rows.into_iter().next())
    }

    /// Returns a session, or `None` if it does not exist.
    pub async fn session_info(
        &self,
        id: &SessionId,
        options: &QueryOptions,
    ) -> Result<Option<Session>, Error> {
        let found: QueryResponse<Vec<Session>> =
            self.get_json(target("info").below(id.as_bytes()), options).await?;
        Ok(found.rows.into_iter().next())
    }

    /// Returns all sessions.
    pub async fn session_list(
        &self,
        options: &QueryOptions,
    ) -> Result<QueryResponse<Vec<Session>>, Error> {
        self.get_json(target("list"), options).await
    }
}

fn target(name: &str) -> Target {
    Target::new(&format!("/v1/session/{name}"))
}
