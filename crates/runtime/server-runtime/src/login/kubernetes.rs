//! Kubernetes auth method: validates service account tokens with the API server.

use client::fetch::{self, Credential, Sent};
use model::{Json, Token};
use serde_json::json;
use server::acl::Identity;
use server::acl::login::KubernetesMethod;

use super::error::LoginError;

/// Annotation of a service account that overrides its service name.
const SERVICE_NAME: &str = "consul.hashicorp.com/service-name";

/// Validates a service account token and returns its identity.
///
/// # Errors
/// Returns an error if the token is invalid or does not belong to a service account, or if the API
/// server does not respond.
pub async fn review(method: &KubernetesMethod, bearer: &Token) -> Result<Identity, LoginError> {
    jwt::Unverified::parse(bearer.secret())?;
    let credential = || Credential::Bearer(method.service_account.secret());
    let url = format!("{}/apis/authentication.k8s.io/v1/tokenreviews", method.host);
    let body = json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenReview",
        "spec": {"token": bearer.secret()},
    });
    let response =
        fetch::json(&url, &method.ca, credential(), Sent::Json(body.to_string())).await?;
    let (namespace, name, uid) = account(&response["status"])?;
    let url = format!("{}/api/v1/namespaces/{namespace}/serviceaccounts/{name}", method.host);
    let object = fetch::json(&url, &method.ca, credential(), Sent::Nothing).await?;
    let annotated =
        object["metadata"]["annotations"][SERVICE_NAME].as_str().filter(|name| !name.is_empty());
    Ok(Identity::service_account(namespace, annotated.unwrap_or(name), uid))
}

/// Returns the namespace, name and UID of the service account in a response.
fn account(status: &Json) -> Result<(&str, &str, &str), LoginError> {
    if let Some(error) = status["error"].as_str().filter(|error| !error.is_empty()) {
        return Err(LoginError::Review(error.to_owned()));
    }
    if status["authenticated"] != true {
        return Err(LoginError::NotAuthenticated);
    }
    let user = &status["user"];
    let parts: Vec<&str> = user["username"].as_str().unwrap_or_default().split(':').collect();
    let fits = |part: &str| {
        part.starts_with(char::is_alphanumeric)
            && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
    };
    match parts.as_slice() {
        ["system", "serviceaccount", namespace, name] if fits(namespace) && fits(name) => {
            Ok((namespace, name, user["uid"].as_str().unwrap_or_default()))
        }
        _ => Err(LoginError::NoServiceAccount),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_service_accounts_are_accepted() {
        let user =
            |name: &str| json!({"authenticated": true, "user": {"username": name, "uid": "u"}});
        assert_eq!(
            account(&user("system:serviceaccount:default:web")).unwrap(),
            ("default", "web", "u")
        );
        for name in [
            "admin",
            "system:node:a:b",
            "system:serviceaccount:a",
            "system:serviceaccount:a:b:c",
            "system:serviceaccount::b",
            "system:serviceaccount:../x:b",
        ] {
            assert!(account(&user(name)).is_err(), "{name}");
        }
        assert!(
            account(
                &json!({"authenticated": false, "user": {"username": "system:serviceaccount:a:b"}})
            )
            .is_err()
        );
        assert_eq!(account(&json!({"error": "no"})).unwrap_err().to_string(), "lookup failed: no");
        assert!(account(&Json::Null).is_err());
    }
}
