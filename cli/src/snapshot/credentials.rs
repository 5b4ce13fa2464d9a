//! Credentials for S3: keys, or a role that the environment names. Kubernetes gives roles to
//! service accounts in two ways, IAM Roles for Service Accounts and EKS Pod Identity; the variables
//! are those that Amazon's own programs read.

use std::time::{Duration, Instant};

use client::aws_role::{Credentials, Role, RoleError};
use tokio::sync::Mutex;

/// Interval between renewals of a role's credentials, which are valid for an hour or more.
const REFRESH: Duration = Duration::from_secs(900);

/// Source of credentials.
#[derive(Clone, Debug)]
pub enum Source {
    /// Keys that stay the same.
    Keys(Credentials),
    /// A role that the environment names.
    Role(Role),
}

impl Default for Source {
    fn default() -> Self {
        Self::Keys(Credentials::default())
    }
}

impl Source {
    /// Returns the role that the environment names, if it names one.
    pub fn role(variable: impl Fn(&str) -> Option<String>, region: &str) -> Option<Self> {
        Role::of_environment(variable, region).map(Self::Role)
    }
}

/// Gives out credentials, and renews the credentials of a role.
#[derive(Debug)]
pub struct Provider {
    source: Source,
    fetched: Mutex<Option<(Instant, Credentials)>>,
}

impl Provider {
    /// Creates a provider; nothing is fetched yet.
    pub fn new(source: Source) -> Self {
        Self { source, fetched: Mutex::default() }
    }

    /// Returns credentials that are valid now.
    ///
    /// # Errors
    /// Fails when a token cannot be read, or the role is refused.
    pub async fn get(&self) -> Result<Credentials, RoleError> {
        let role = match &self.source {
            Source::Keys(keys) => return Ok(keys.clone()),
            Source::Role(role) => role,
        };
        let mut fetched = self.fetched.lock().await;
        if let Some((_, known)) = fetched.as_ref().filter(|(since, _)| since.elapsed() < REFRESH) {
            return Ok(known.clone());
        }
        let new = role.credentials().await?;
        *fetched = Some((Instant::now(), new.clone()));
        Ok(new)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;
    use client::fetch::encoded;

    /// Serves one request and returns it.
    fn serve(body: &'static str) -> (String, std::thread::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = format!("http://{}", listener.local_addr().expect("an address"));
        let asked = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a request");
            let mut text = String::new();
            let mut buffer = [0; 4096];
            while !text.contains("END") {
                let count = stream.read(&mut buffer).expect("the request");
                text.push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                body.len()
            );
            stream.write_all(format!("{head}{body}").as_bytes()).expect("the answer");
            text
        });
        (address, asked)
    }

    fn token() -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "token-END\n").expect("written");
        file
    }

    #[tokio::test]
    async fn a_service_account_has_the_role_of_its_token() {
        let xml = "<AssumeRoleWithWebIdentityResponse xmlns=\"x\"><AssumeRoleWithWebIdentityResult>\
                   <Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                   <SessionToken>t</SessionToken></Credentials>\
                   </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
        let ((endpoint, asked), file) = (serve(xml), token());
        let path = file.path().display().to_string();
        let variable = |name: &str| match name {
            "AWS_ROLE_ARN" => Some("arn:aws:iam::1:role/backup".to_owned()),
            "AWS_WEB_IDENTITY_TOKEN_FILE" => Some(path.clone()),
            "AWS_ENDPOINT_URL_STS" => Some(endpoint.clone()),
            _ => None,
        };
        let provider = Provider::new(Source::role(variable, "eu-west-1").expect("a role"));
        let found = provider.get().await.expect("credentials");
        assert_eq!(
            (&*found.access_key, &*found.secret_key, &*found.session_token),
            ("a", "s", "t")
        );
        let asked = asked.join().expect("the request");
        assert!(
            asked.contains(&format!("RoleArn={}", encoded("arn:aws:iam::1:role/backup"))),
            "{asked}"
        );
        // The second call uses the cache, because the server only handles one request.
        assert_eq!(provider.get().await.expect("credentials").access_key, "a");
    }

    #[tokio::test]
    async fn a_pod_identity_is_asked_for_at_its_agent() {
        let ((url, asked), file) =
            (serve(r#"{"AccessKeyId": "a", "SecretAccessKey": "s", "Token": "t"}"#), token());
        let path = file.path().display().to_string();
        let variable = |name: &str| match name {
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{url}/v1/credentials")),
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(path.clone()),
            _ => None,
        };
        let provider = Provider::new(Source::role(variable, "eu-west-1").expect("a role"));
        assert_eq!(provider.get().await.expect("credentials").session_token, "t");
        let asked = asked.join().expect("the request").to_lowercase();
        assert!(
            asked.contains("get /v1/credentials") && asked.contains("authorization: token-end"),
            "{asked}"
        );
    }
}
