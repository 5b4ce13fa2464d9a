//! `/v1/acl`: objects as the ACL types of `model`. To change or print an object without losing
//! unknown fields, read it as a [`crate::Document`].

use bytes::Bytes;
use model::{AccessChanges, Json, List, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::document::Document;
use crate::error::Error;
use crate::query::{QueryOptions, Target};
use crate::transport::{Client, Method, decode_response};

fn target(below: &[&str]) -> Target {
    below.iter().fold(Target::new("/v1/acl"), |target, part| target.below(part.as_bytes()))
}

impl Client {
    /// Reads an object or a list below `/v1/acl`.
    pub async fn acl_read<T: DeserializeOwned>(
        &self,
        below: &[&str],
        pairs: &[(&str, &str)],
        options: &QueryOptions,
    ) -> Result<T, Error> {
        let target =
            pairs.iter().fold(target(below), |target, (key, value)| target.pair(key, value));
        Ok(self.get_json(target, options).await?.rows)
    }

    /// Returns the effect of a change without applying it. Without a body, the change is a
    /// deletion.
    pub async fn acl_dry_run(
        &self,
        below: &[&str],
        body: Option<&Json>,
        datacenter: &str,
    ) -> Result<List<Document<AccessChanges>>, Error> {
        let to = target(below).optional("dc", datacenter).pair("dry-run", "");
        let (method, body) =
            body.map_or((Method::Delete, String::new()), |body| (Method::Put, body.to_string()));
        let reply = self.send(method, &to.text(), body).await?.ok()?;
        Ok(decode_response(&to.text(), &reply)?.rows)
    }

    /// Creates or replaces an object. Returns the new object.
    pub async fn acl_put<T: Serialize + DeserializeOwned>(
        &self,
        below: &[&str],
        body: &T,
        datacenter: &str,
    ) -> Result<T, Error> {
        let to = target(below).optional("dc", datacenter);
        let reply = self.put(&to, to_value(body).to_string()).await?;
        Ok(decode_response(&to.text(), &reply)?.rows)
    }

    /// Sends a `POST` request below `/v1/acl` and returns the response. Used for logins.
    pub async fn acl_post<T: DeserializeOwned>(
        &self,
        below: &[&str],
        body: &Json,
        datacenter: &str,
    ) -> Result<T, Error> {
        let to = target(below).optional("dc", datacenter);
        let reply = self.send(Method::Post, &to.text(), body.to_string()).await?.ok()?;
        Ok(decode_response(&to.text(), &reply)?.rows)
    }

    /// Exchanges a credential, such as a JWT, for a new token. Returns the token.
    pub async fn login(
        &self,
        method: &str,
        bearer: &str,
        meta: &Json,
        datacenter: &str,
    ) -> Result<Json, Error> {
        let body = serde_json::json!({"AuthMethod": method, "BearerToken": bearer, "Meta": meta});
        self.acl_post(&["login"], &body, datacenter).await
    }

    /// Deletes the token of this client, which a login has created.
    pub async fn logout(&self, datacenter: &str) -> Result<(), Error> {
        self.acl_post::<Json>(&["logout"], &serde_json::json!({}), datacenter).await.map(drop)
    }

    /// Deletes an object.
    pub async fn acl_delete(&self, below: &[&str], datacenter: &str) -> Result<(), Error> {
        let to = target(below).optional("dc", datacenter);
        self.send(Method::Delete, &to.text(), Bytes::new()).await?.ok().map(drop)
    }

    /// Converts legacy rules to the current syntax.
    pub async fn acl_translate(&self, rules: &str) -> Result<String, Error> {
        let to = target(&["rules", "translate"]);
        Ok(self.send(Method::Post, &to.text(), rules.to_owned()).await?.ok()?.text())
    }

    /// Sets a token of the agent.
    pub async fn set_agent_token(&self, kind: &str, token: &str) -> Result<(), Error> {
        let to = Target::new("/v1/agent/token").below(kind.as_bytes());
        self.put(&to, serde_json::json!({"Token": token}).to_string()).await.map(drop)
    }
}
