//! AWS credentials from the standard sources: environment variables, the shared credentials file, a web identity, the
//! container and the instance role.

use client::aws_signature::Credentials;
use client::fetch::{Sent, form};
use model::Json;

use super::aws::leaves;
use super::{Cloud, Response, metadata, owned, send};

/// Host of the container credentials if only a relative URL is given.
const CONTAINER_HOST: &str = "http://169.254.170.2";
/// Metadata path of the instance roles.
const ROLES: &str = "meta-data/iam/security-credentials/";

pub(super) async fn credentials(cloud: &Cloud<'_>, region: &str) -> Result<Credentials, String> {
    let given = |name: &str| cloud.get(name).to_owned();
    if !cloud.get("access_key_id").is_empty() && !cloud.get("secret_access_key").is_empty() {
        return Ok(Credentials {
            access_key: given("access_key_id"),
            secret_key: given("secret_access_key"),
            session_token: given("session_token"),
        });
    }
    if let (Some(access_key), Some(secret_key)) =
        (cloud.variable("AWS_ACCESS_KEY_ID"), cloud.variable("AWS_SECRET_ACCESS_KEY"))
    {
        let session_token = cloud.variable("AWS_SESSION_TOKEN").unwrap_or_default();
        return Ok(Credentials { access_key, secret_key, session_token });
    }
    if let Some(found) = of_web_identity(cloud, region).await? {
        return Ok(found);
    }
    if let Some(found) = of_file(cloud) {
        return Ok(found);
    }
    if let Some(found) = of_container(cloud).await? {
        return Ok(found);
    }
    let hint = |cause| {
        format!("no credentials: {cause}; set access_key_id and secret_access_key, or assign a role to the instance")
    };
    let role = instance_metadata(cloud, ROLES).await.map_err(hint)?.text();
    let role = role.lines().next().unwrap_or_default();
    of_json(&instance_metadata(cloud, &format!("{ROLES}{role}")).await.map_err(hint)?.json()?)
}

fn of_json(json: &Json) -> Result<Credentials, String> {
    let get = |name: &str| owned(&json[name]).ok_or_else(|| format!("no credentials: the response has no {name}"));
    Ok(Credentials {
        access_key: get("AccessKeyId")?,
        secret_key: get("SecretAccessKey")?,
        session_token: owned(&json["Token"]).unwrap_or_default(),
    })
}

/// Sends a request to the instance metadata service, with a session token if supported.
pub(super) async fn instance_metadata(cloud: &Cloud<'_>, path: &str) -> Result<Response, String> {
    let host = cloud.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let host = host.unwrap_or_else(|| "http://169.254.169.254".to_owned());
    let base = format!("{}/latest", host.trim_end_matches('/'));
    let life = [("x-aws-ec2-metadata-token-ttl-seconds", "60")];
    // Old versions of the service do not support tokens and respond without one.
    let token = metadata(&format!("{base}/api/token"), &life, Sent::Put).await.map(|response| response.text());
    let headers: Vec<_> = token.iter().map(|token| ("x-aws-ec2-metadata-token", token.as_str())).collect();
    metadata(&format!("{base}/{path}"), &headers, Sent::Nothing).await
}

/// Returns the credentials of the profile in the shared credentials file.
fn of_file(cloud: &Cloud<'_>) -> Option<Credentials> {
    let path = cloud.variable("AWS_SHARED_CREDENTIALS_FILE");
    let path = path.or_else(|| Some(format!("{}/.aws/credentials", cloud.variable("HOME")?)))?;
    let profile = cloud.variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    of_profile(&std::fs::read_to_string(path).ok()?, &profile)
}

fn of_profile(text: &str, profile: &str) -> Option<Credentials> {
    let header = format!("[{profile}]");
    let lines = text.lines().map(str::trim).skip_while(|line| *line != header).skip(1);
    let pairs: Vec<(&str, &str)> = lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.trim(), value.trim()))
        .collect();
    let get = |name| pairs.iter().find(|(found, _)| *found == name).map(|(_, value)| (*value).to_owned());
    Some(Credentials {
        access_key: get("aws_access_key_id")?,
        secret_key: get("aws_secret_access_key")?,
        session_token: get("aws_session_token").unwrap_or_default(),
    })
}

/// Returns the credentials for the role of a Kubernetes service account.
async fn of_web_identity(cloud: &Cloud<'_>, region: &str) -> Result<Option<Credentials>, String> {
    let (Some(file), Some(role)) = (cloud.variable("AWS_WEB_IDENTITY_TOKEN_FILE"), cloud.variable("AWS_ROLE_ARN"))
    else {
        return Ok(None);
    };
    let token =
        std::fs::read_to_string(&file).map_err(|error| format!("AWS_WEB_IDENTITY_TOKEN_FILE {file}: {error}"))?;
    let host = cloud.variable("AWS_ENDPOINT_URL_STS").unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
    let name = cloud.variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "consul".to_owned());
    let fields = [
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", &*role),
        ("RoleSessionName", &*name),
        ("WebIdentityToken", token.trim()),
    ];
    let response = send(&format!("{}/", host.trim_end_matches('/')), &[], Sent::Form(form(&fields))).await?;
    let leaves = leaves(&response.text());
    let get = |name: &str| {
        let found = leaves.iter().find(|(path, _)| path.ends_with(&format!("/Credentials/{name}")));
        found.map(|(_, text)| text.clone()).ok_or_else(|| format!("no credentials: the response has no {name}"))
    };
    let (access_key, secret_key) = (get("AccessKeyId")?, get("SecretAccessKey")?);
    Ok(Some(Credentials { access_key, secret_key, session_token: get("SessionToken")? }))
}

/// Returns the credentials for the role of an ECS task or EKS pod.
async fn of_container(cloud: &Cloud<'_>) -> Result<Option<Credentials>, String> {
    let relative =
        cloud.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("{CONTAINER_HOST}{path}"));
    let Some(url) = relative.or_else(|| cloud.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")) else { return Ok(None) };
    let of_file = || std::fs::read_to_string(cloud.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?).ok();
    let token = cloud.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").or_else(of_file);
    let headers: Vec<_> = token.iter().map(|token| ("authorization", token.trim())).collect();
    of_json(&metadata(&url, &headers, Sent::Nothing).await?.json()?).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_of_the_shared_file_are_read() {
        let text = "[other]\naws_access_key_id=x\naws_secret_access_key=y\n\n[default]\naws_access_key_id = a\n\
                    aws_secret_access_key = b=\n[last]\naws_session_token = t\n";
        let found = of_profile(text, "default").expect("the profile");
        assert_eq!((&*found.access_key, &*found.secret_key, &*found.session_token), ("a", "b=", ""));
        assert!(of_profile(text, "last").is_none() && of_profile(text, "none").is_none());
    }
}
