//! AWS credentials from the standard sources: environment variables, the shared credentials file, a
//! web identity, the container and the instance role.

use client::aws_role::{Credentials, Role, of_json};
use client::fetch::Sent;

use super::cloud::{Cloud, Response, metadata};
use super::error::ProviderError;

/// Metadata path of the instance roles.
const ROLES: &str = "meta-data/iam/security-credentials/";

pub(super) async fn credentials(
    cloud: &Cloud<'_>,
    region: &str,
) -> Result<Credentials, ProviderError> {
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
    // As in Amazon's programs, the file comes after a web identity and before the container.
    let role = Role::of_environment(|name| cloud.variable(name), region);
    if matches!(role, None | Some(Role::Container { .. }))
        && let Some(found) = of_file(cloud)?
    {
        return Ok(found);
    }
    if let Some(role) = role {
        return Ok(role.credentials().await?);
    }
    let hint = |cause| {
        ProviderError::NoCredentials(Box::new(cause))
            .with_hint("set access_key_id and secret_access_key, or assign a role to the instance")
    };
    let role = instance_metadata(cloud, ROLES).await.map_err(hint)?.text();
    let role = role.lines().next().unwrap_or_default();
    Ok(of_json(&instance_metadata(cloud, &format!("{ROLES}{role}")).await.map_err(hint)?.text())?)
}

/// Sends a request to the instance metadata service, with a session token if supported.
pub(super) async fn instance_metadata(
    cloud: &Cloud<'_>,
    path: &str,
) -> Result<Response, ProviderError> {
    let host = cloud.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let host = host.unwrap_or_else(|| "http://169.254.169.254".to_owned());
    let base = format!("{}/latest", host.trim_end_matches('/'));
    let life = [("x-aws-ec2-metadata-token-ttl-seconds", "60")];
    // Old versions of the service do not support tokens and respond without one.
    let token = metadata(&format!("{base}/api/token"), &life, Sent::Put)
        .await
        .map(|response| response.text());
    let headers: Vec<_> =
        token.iter().map(|token| ("x-aws-ec2-metadata-token", token.as_str())).collect();
    metadata(&format!("{base}/{path}"), &headers, Sent::Nothing).await
}

/// Returns the credentials of the profile in the shared credentials file.
fn of_file(cloud: &Cloud<'_>) -> Result<Option<Credentials>, ProviderError> {
    let path = cloud.variable("AWS_SHARED_CREDENTIALS_FILE");
    let path = path.or_else(|| Some(format!("{}/.aws/credentials", cloud.variable("HOME")?)));
    let Some(path) = path else { return Ok(None) };
    let profile = cloud.variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    match text_file::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            Err(ProviderError::CredentialsFile(path, error.into()))
        }
        // The file is optional, and services often cannot access their home directory.
        text => Ok(text.ok().and_then(|text| of_profile(&text, &profile))),
    }
}

fn of_profile(text: &str, profile: &str) -> Option<Credentials> {
    let header = format!("[{profile}]");
    let lines = text.lines().map(str::trim).skip_while(|line| *line != header).skip(1);
    let pairs: Vec<(&str, &str)> = lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.trim(), value.trim()))
        .collect();
    let get =
        |name| pairs.iter().find(|(found, _)| *found == name).map(|(_, value)| (*value).to_owned());
    Some(Credentials {
        access_key: get("aws_access_key_id")?,
        secret_key: get("aws_secret_access_key")?,
        session_token: get("aws_session_token").unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_of_the_shared_file_are_read() {
        let text = "[other]\naws_access_key_id=x\naws_secret_access_key=y\n\n[default]\naws_access_key_id = a\n\
                    aws_secret_access_key = b=\n[last]\naws_session_token = t\n";
        let found = of_profile(text, "default").expect("the profile");
        assert_eq!(
            (&*found.access_key, &*found.secret_key, &*found.session_token),
            ("a", "b=", "")
        );
        assert!(of_profile(text, "last").is_none() && of_profile(text, "none").is_none());
    }
}
