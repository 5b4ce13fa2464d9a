//! Credentials for S3: keys, or a role that the environment names. Kubernetes gives roles to service accounts in two ways,
//! IAM Roles for Service Accounts and EKS Pod Identity; the variables are those that Amazon's own programs read.

use std::time::{Duration, Instant};

use client::aws_signature::Credentials;
use client::fetch::{self, Credential, Sent, form};
use tokio::sync::Mutex;

use super::s3::elements;

/// Interval between renewals of a role's credentials, which are valid for an hour or more.
const REFRESH: Duration = Duration::from_secs(900);

/// Source of credentials.
#[derive(Clone, Debug)]
pub enum Source {
    /// Keys that stay the same.
    Keys(Credentials),
    /// A role, for the token in a file: IAM Roles for Service Accounts.
    WebIdentity {
        /// Name of the role.
        role: String,
        /// File with the token.
        token_file: String,
        /// Address of Amazon's token service.
        endpoint: String,
    },
    /// A role that an agent on the node gives out: EKS Pod Identity.
    Container {
        /// Address of that agent.
        url: String,
        /// File with the token for it.
        token_file: String,
    },
}

impl Default for Source {
    fn default() -> Self {
        Self::Keys(Credentials::default())
    }
}

impl Source {
    /// Returns the role that the environment names, if it names one.
    pub fn role(variable: impl Fn(&str) -> Option<String>, region: &str) -> Option<Self> {
        if let (Some(role), Some(token_file)) = (variable("AWS_ROLE_ARN"), variable("AWS_WEB_IDENTITY_TOKEN_FILE")) {
            let endpoint = variable("AWS_ENDPOINT_URL_STS");
            let endpoint = endpoint.unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
            return Some(Self::WebIdentity { role, token_file, endpoint });
        }
        let url = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")?;
        Some(Self::Container { url, token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")? })
    }
}

/// Gives out credentials, and renews those of a role.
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
    pub async fn get(&self) -> Result<Credentials, String> {
        if let Source::Keys(keys) = &self.source {
            return Ok(keys.clone());
        }
        let mut fetched = self.fetched.lock().await;
        if let Some((_, known)) = fetched.as_ref().filter(|(since, _)| since.elapsed() < REFRESH) {
            return Ok(known.clone());
        }
        let new = fetch_role(&self.source).await?;
        *fetched = Some((Instant::now(), new.clone()));
        Ok(new)
    }
}

async fn fetch_role(source: &Source) -> Result<Credentials, String> {
    let read = |path: &str| {
        let text = std::fs::read_to_string(path).map_err(|error| format!("cannot read the token {path}: {error}"))?;
        Ok::<_, String>(text.trim().to_owned())
    };
    match source {
        Source::Keys(keys) => Ok(keys.clone()),
        Source::WebIdentity { role, token_file, endpoint } => {
            let fields = form(&[
                ("Action", "AssumeRoleWithWebIdentity"),
                ("Version", "2011-06-15"),
                ("RoleArn", role),
                ("RoleSessionName", "consul-snapshot"),
                ("WebIdentityToken", &read(token_file)?),
            ]);
            let xml = fetch::text(&format!("{endpoint}/"), "", Credential::None, Sent::Form(fields)).await?;
            let part = |name| elements(&xml, name).next().unwrap_or_default();
            complete(part("AccessKeyId"), part("SecretAccessKey"), part("SessionToken"), role)
        }
        Source::Container { url, token_file } => {
            let token = read(token_file)?;
            let value =
                http::HeaderValue::from_str(&token).map_err(|_| format!("the token {token_file} is unusable"))?;
            let headers = [(http::header::AUTHORIZATION, value)];
            let response = fetch::json(url, "", Credential::Headers(&headers), Sent::Nothing).await?;
            let part = |name: &str| response[name].as_str().unwrap_or_default().to_owned();
            complete(part("AccessKeyId"), part("SecretAccessKey"), part("Token"), url)
        }
    }
}

fn complete(access_key: String, secret_key: String, session_token: String, from: &str) -> Result<Credentials, String> {
    if access_key.is_empty() || secret_key.is_empty() {
        return Err(format!("{from} gave no credentials"));
    }
    Ok(Credentials { access_key, secret_key, session_token })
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
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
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
        let xml = "<Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                   <SessionToken>t</SessionToken></Credentials>";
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
        assert_eq!((&*found.access_key, &*found.secret_key, &*found.session_token), ("a", "s", "t"));
        let asked = asked.join().expect("the request");
        assert!(asked.contains(&format!("RoleArn={}", encoded("arn:aws:iam::1:role/backup"))), "{asked}");
        // The second call uses the cache, because the server only handles one request.
        assert_eq!(provider.get().await.expect("credentials").access_key, "a");
    }

    #[tokio::test]
    async fn a_pod_identity_is_asked_for_at_its_agent() {
        let ((url, asked), file) = (serve(r#"{"AccessKeyId": "a", "SecretAccessKey": "s", "Token": "t"}"#), token());
        let path = file.path().display().to_string();
        let variable = |name: &str| match name {
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" => Some(format!("{url}/v1/credentials")),
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE" => Some(path.clone()),
            _ => None,
        };
        let provider = Provider::new(Source::role(variable, "eu-west-1").expect("a role"));
        assert_eq!(provider.get().await.expect("credentials").session_token, "t");
        let asked = asked.join().expect("the request").to_lowercase();
        assert!(asked.contains("get /v1/credentials") && asked.contains("authorization: token-end"), "{asked}");
    }
}
