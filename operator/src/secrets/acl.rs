//! ACLs of a cluster: policies and tokens for the agents and for anonymous requests.
//!
//! The management token is part of the servers' settings and needs no step here. All other objects
//! have fixed names, so the steps can be repeated.

use client::{Client, Error, QueryOptions};
use model::{Json, Token};
use operator_api::Anonymous;
use serde_json::json;

/// Accessor ID of the agents' token; fixed, so that the token can be found again.
const AGENT_TOKEN: &str = "c0c0a6e7-0000-4000-8000-000000000001";
/// Accessor ID of the anonymous token.
const ANONYMOUS_TOKEN: &str = "00000000-0000-0000-0000-000000000002";
/// Policy of the agents: register their node, and read services for anti-entropy.
const AGENT_POLICY: (&str, &str) = (
    "concord-agent",
    "node_prefix \"\" { policy = \"write\" }\nservice_prefix \"\" { policy = \"read\" }\n",
);
/// Policy for DNS lookups.
const READ_POLICY: (&str, &str) = (
    "concord-catalog-read",
    "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }\n",
);

/// Reason why the agents have no valid token.
#[derive(Debug, thiserror::Error)]
pub enum AclError {
    /// Someone has deleted the token, so its secret must not become valid again.
    #[error(
        "the token of the agents was deleted: store a new UUID in the cluster's Secret <name>-agent-acl-token"
    )]
    Revoked,
    /// A request failed.
    #[error(transparent)]
    Request(#[from] Error),
}

/// Ensures the token of the agents, and the policies of the anonymous token according to the spec.
///
/// # Errors
/// Returns the servers' error, for example that there is no leader.
pub async fn ensure(client: &Client, agent: &Token, anonymous: Anonymous) -> Result<(), AclError> {
    policy(client, READ_POLICY).await?;
    anonymous_token(client, anonymous).await?;
    token(client, AGENT_TOKEN, agent, "Agents of this cluster", AGENT_POLICY).await
}

async fn anonymous_token(client: &Client, anonymous: Anonymous) -> Result<(), Error> {
    let Some(mut token) = read(client, &["token", ANONYMOUS_TOKEN]).await? else { return Ok(()) };
    let policies: Vec<Json> = token["Policies"].as_array().cloned().unwrap_or_default();
    let (ours, mut others): (Vec<Json>, Vec<Json>) =
        policies.into_iter().partition(|policy| policy["Name"] == READ_POLICY.0);
    let desired = anonymous == Anonymous::CatalogRead;
    if ours.is_empty() == desired {
        if desired {
            others.push(json!({"Name": READ_POLICY.0}));
        }
        token["Policies"] = Json::Array(others);
        client.acl_put(&["token", ANONYMOUS_TOKEN], &token, "").await?;
    }
    Ok(())
}

/// Ensures a token with a policy. The description of the policy records the secret that was issued,
/// which distinguishes a deleted token from one that a restored snapshot has never had.
async fn token(
    client: &Client,
    accessor: &str,
    secret: &Token,
    description: &str,
    rules: (&str, &str),
) -> Result<(), AclError> {
    let policy = policy(client, rules).await?;
    let issued = issued_note(secret);
    let is_issued = policy["Description"] == issued;
    let token = json!({
        "AccessorID": accessor,
        "SecretID": secret.secret(),
        "Description": description,
        "Policies": [{"Name": rules.0}],
    });
    match read(client, &["token", accessor]).await? {
        Some(old) if old["SecretID"] == token["SecretID"] => {}
        None if is_issued => return Err(AclError::Revoked),
        old => {
            if old.is_some() {
                // The Secret was recreated, so the token is replaced.
                client.acl_delete(&["token", accessor], "").await?;
            }
            client.acl_put(&["token"], &token, "").await?;
        }
    }
    if !is_issued {
        let id = policy["ID"].as_str().unwrap_or_default();
        let noted = json!({"ID": id, "Name": rules.0, "Rules": rules.1, "Description": issued});
        client.acl_put(&["policy", id], &noted, "").await?;
    }
    Ok(())
}

fn issued_note(secret: &Token) -> String {
    format!(
        "Issued to the secret with the digest {:.16}",
        model::hex(model::digest::sha256(secret.secret()))
    )
}

/// Returns an error if the tokens of the primary datacenter are not replicated to this one yet.
///
/// # Errors
/// Also fails when the servers do not respond.
pub async fn arrived(client: &Client) -> Result<(), String> {
    match read(client, &["token", AGENT_TOKEN]).await {
        Ok(Some(_)) => Ok(()),
        Ok(None) => {
            Err("the tokens of the primary datacenter have not been replicated yet".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Reports whether the servers know the client's token; `None` if they do not respond.
pub async fn is_known(client: &Client) -> Option<bool> {
    match read(client, &["token", "self"]).await {
        Ok(token) => Some(token.is_some()),
        Err(Error::Status { status: 403, .. }) => Some(false),
        Err(_) => None,
    }
}

/// Ensures a policy and returns it.
async fn policy(client: &Client, (name, rules): (&str, &str)) -> Result<Json, Error> {
    match read(client, &["policy", "name", name]).await? {
        Some(old) if old["Rules"] == rules => Ok(old),
        Some(old) => {
            let id = old["ID"].as_str().unwrap_or_default();
            let new =
                json!({"ID": id, "Name": name, "Rules": rules, "Description": old["Description"]});
            client.acl_put(&["policy", id], &new, "").await
        }
        None => client.acl_put(&["policy"], &json!({"Name": name, "Rules": rules}), "").await,
    }
}

/// Reads an ACL object; `None` if it does not exist.
///
/// # Errors
/// Returns the servers' error.
pub async fn read(client: &Client, below: &[&str]) -> Result<Option<Json>, Error> {
    match client.acl_read(below, &[], &QueryOptions::default()).await {
        Ok(response) => Ok(Some(response).filter(|response| !response.is_null())),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a client of servers that have no tokens, and have issued the secret `old`.
    async fn servers() -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&listener.local_addr().unwrap().to_string()).unwrap();
        let policy = json!({"ID": "p", "Description": issued_note(&Token::new("old"))}).to_string();
        tokio::spawn(async move {
            loop {
                let (mut stream, mut line) =
                    (BufReader::new(listener.accept().await.unwrap().0), String::new());
                stream.read_line(&mut line).await.unwrap();
                let body = if line.contains("/policy") { &policy } else { "null" };
                let head = format!(
                    "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
                    body.len()
                );
                stream.write_all((head + body).as_bytes()).await.unwrap();
                tokio::spawn(
                    async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await },
                );
            }
        });
        client
    }

    #[tokio::test]
    async fn a_deleted_token_is_only_created_with_a_new_secret() {
        let client = servers().await;
        let again = ensure(&client, &Token::new("old"), Anonymous::None).await;
        assert!(matches!(again, Err(AclError::Revoked)), "{again:?}");
        ensure(&client, &Token::new("new"), Anonymous::None).await.unwrap();
    }
}
