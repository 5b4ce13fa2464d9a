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

/// Ensures the token of the agents, and the policies of the anonymous token according to the spec.
///
/// # Errors
/// Returns the servers' error, for example that there is no leader.
pub async fn ensure(client: &Client, agent: &Token, anonymous: Anonymous) -> Result<(), Error> {
    policy(client, READ_POLICY).await?;
    token(client, AGENT_TOKEN, agent, "Agents of this cluster", AGENT_POLICY).await?;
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

/// Ensures a token with a policy.
async fn token(
    client: &Client,
    accessor: &str,
    secret: &Token,
    description: &str,
    rules: (&str, &str),
) -> Result<(), Error> {
    policy(client, rules).await?;
    let token = json!({
        "AccessorID": accessor,
        "SecretID": secret.secret(),
        "Description": description,
        "Policies": [{"Name": rules.0}],
    });
    match read(client, &["token", accessor]).await? {
        None => client.acl_put(&["token"], &token, "").await.map(drop),
        Some(old) if old["SecretID"] != token["SecretID"] => {
            // The Secret was recreated, so the token is replaced.
            client.acl_delete(&["token", accessor], "").await?;
            client.acl_put(&["token"], &token, "").await.map(drop)
        }
        Some(_) => Ok(()),
    }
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

async fn policy(client: &Client, (name, rules): (&str, &str)) -> Result<(), Error> {
    match read(client, &["policy", "name", name]).await? {
        Some(old) if old["Rules"] == rules => Ok(()),
        Some(old) => {
            let id = old["ID"].as_str().unwrap_or_default();
            client
                .acl_put(&["policy", id], &json!({"ID": id, "Name": name, "Rules": rules}), "")
                .await
                .map(drop)
        }
        None => {
            client.acl_put(&["policy"], &json!({"Name": name, "Rules": rules}), "").await.map(drop)
        }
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
