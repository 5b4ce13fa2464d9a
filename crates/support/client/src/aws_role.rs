//! Credentials of the AWS role that the environment names, with the variables that Amazon's own
//! programs read.

use crate::aws_signature::Credentials;
use crate::fetch::{self, Credential, Sent, form};

/// Host of the container credentials if only a relative URL is given.
const CONTAINER_HOST: &str = "http://169.254.170.2";

/// Source of temporary credentials.
#[derive(Clone, Debug)]
pub enum Role {
    /// A role for the token in a file: IAM Roles for Service Accounts.
    WebIdentity {
        /// Name of the role.
        role: String,
        /// Name of the session, which appears in Amazon's logs.
        session: String,
        /// File with the token.
        token_file: String,
        /// Address of Amazon's token service.
        endpoint: String,
    },
    /// A role that an agent on the host gives out: ECS tasks and EKS Pod Identity.
    Container {
        /// Address of that agent.
        url: String,
        /// Token for it.
        token: Option<model::Token>,
        /// File with the token, if the environment does not contain it.
        token_file: Option<String>,
    },
}

impl Role {
    /// Returns the role that the environment names, if it names one.
    pub fn of_environment(variable: impl Fn(&str) -> Option<String>, region: &str) -> Option<Self> {
        if let (Some(role), Some(token_file)) =
            (variable("AWS_ROLE_ARN"), variable("AWS_WEB_IDENTITY_TOKEN_FILE"))
        {
            let endpoint = variable("AWS_ENDPOINT_URL_STS");
            let endpoint =
                endpoint.unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
            let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "consul".to_owned());
            return Some(Self::WebIdentity { role, session, token_file, endpoint });
        }
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("{CONTAINER_HOST}{path}"));
        Some(Self::Container {
            url: relative.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?,
            token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(model::Token::new),
            token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        })
    }

    /// Fetches credentials, which are valid for an hour or more.
    ///
    /// # Errors
    /// Fails when a token cannot be read, or the role is refused.
    pub async fn credentials(&self) -> Result<Credentials, String> {
        let read = |path: &str| {
            std::fs::read_to_string(path)
                .map_err(|error| format!("cannot read the token {path}: {error}"))
        };
        match self {
            Self::WebIdentity { role, session, token_file, endpoint } => {
                let fields = form(&[
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("Version", "2011-06-15"),
                    ("RoleArn", role),
                    ("RoleSessionName", session),
                    ("WebIdentityToken", read(token_file)?.trim()),
                ]);
                let url = format!("{}/", endpoint.trim_end_matches('/'));
                let xml = fetch::text(&url, "", Credential::None, Sent::Form(fields)).await?;
                // The values are base64 or alphanumeric, so they contain no entities.
                let part = |name: &str| {
                    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.to_owned())
                };
                complete(part, "SessionToken")
            }
            Self::Container { url, token, token_file } => {
                let token = match token {
                    Some(token) => Some(token.secret().to_owned()),
                    None => token_file.as_deref().map(read).transpose()?,
                };
                let value =
                    token.map(|token| http::HeaderValue::from_str(token.trim())).transpose();
                let value = value
                    .map_err(|_| "the token for the credentials of the container is unusable")?;
                let headers =
                    Vec::from_iter(value.map(|value| (http::header::AUTHORIZATION, value)));
                of_json(&fetch::json(url, "", Credential::Headers(&headers), Sent::Nothing).await?)
            }
        }
    }
}

/// Reads the credentials of a container or instance.
///
/// # Errors
/// Fails when the response has none.
pub fn of_json(response: &model::Json) -> Result<Credentials, String> {
    complete(|name| response.get(name)?.as_str().map(str::to_owned), "Token")
}

fn complete(part: impl Fn(&str) -> Option<String>, token: &str) -> Result<Credentials, String> {
    let required = |name: &str| {
        part(name)
            .filter(|it| !it.is_empty())
            .ok_or_else(|| format!("no credentials: the response has no {name}"))
    };
    let (access_key, secret_key) = (required("AccessKeyId")?, required("SecretAccessKey")?);
    Ok(Credentials { access_key, secret_key, session_token: part(token).unwrap_or_default() })
}
