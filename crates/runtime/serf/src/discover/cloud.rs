//! Parts that all providers share: their arguments, and requests to APIs and metadata services.

use std::time::Duration;

use bytes::Bytes;
use client::fetch::{Authorities, Credential, Sent, exchange};
use config::Provider;
use http::{HeaderMap, HeaderName, HeaderValue};
use model::Json;

/// Timeout for the instance metadata service, which does not respond outside of its cloud.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of pages of a list.
pub(super) const PAGES_MAX: usize = 50;

/// Maximum number of characters of an error response in an error message.
const ERROR_CHARACTERS_MAX: usize = 300;

/// Function that reads an environment variable.
pub(super) type Variable = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Arguments of an entry, and the environment.
pub(super) struct Cloud<'a> {
    pub provider: &'a Provider,
    pub variable: &'a Variable,
}

impl Cloud<'_> {
    pub(super) fn get(&self, argument: &str) -> &str {
        self.provider.get(argument)
    }

    pub(super) fn variable(&self, name: &str) -> Option<String> {
        (self.variable)(name).filter(|value| !value.is_empty())
    }

    /// Returns an argument, or the value of an environment variable if it is not set.
    pub(super) fn get_or(&self, argument: &str, variable: &str) -> Option<String> {
        Some(self.get(argument))
            .filter(|value| !value.is_empty())
            .map(str::to_owned)
            .or_else(|| self.variable(variable))
    }

    pub(super) fn required(&self, argument: &str, variable: &str) -> Result<String, String> {
        let or = if variable.is_empty() {
            String::new()
        } else {
            format!(" or {variable} in the environment")
        };
        self.get_or(argument, variable)
            .ok_or_else(|| format!("{argument} is not set; give {argument}=...{or}"))
    }

    /// Returns the base URL of the API without a trailing slash.
    pub(super) fn endpoint(&self, default: &str) -> String {
        let given = self.get("endpoint");
        if given.is_empty() { default } else { given }.trim_end_matches('/').to_owned()
    }
}

/// Successful response.
pub(super) struct Response {
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    pub(super) fn json(&self) -> Result<Json, String> {
        serde_json::from_slice(&self.body)
            .map_err(|error| format!("the response is not JSON: {error}"))
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim().to_owned()
    }
}

/// Sends a request. An error response is returned as an error with the beginning of its text.
pub(super) async fn send(
    url: &str,
    headers: &[(&'static str, &str)],
    sent: Sent,
) -> Result<Response, String> {
    send_to(Authorities::System, url, headers, sent).await
}

pub(super) async fn send_to(
    authorities: Authorities<'_>,
    url: &str,
    headers: &[(&'static str, &str)],
    sent: Sent,
) -> Result<Response, String> {
    let header = |(name, value): &(&'static str, &str)| {
        let value = HeaderValue::from_str(value)
            .map_err(|_| format!("the value of {name} contains a line break"))?;
        Ok((HeaderName::from_static(name), value))
    };
    let headers = headers.iter().map(header).collect::<Result<Vec<_>, String>>()?;
    // The query string may contain a token.
    let rendered = url.split('?').next().unwrap_or_default();
    let credential = Credential::Headers(&headers);
    let response = exchange(url, authorities, credential, sent, RESPONSE_BYTES_MAX).await;
    let (status, headers, body) = response.map_err(|cause| format!("{rendered}: {cause}"))?;
    if !(200..300).contains(&status) {
        let text: String =
            String::from_utf8_lossy(&body).trim().chars().take(ERROR_CHARACTERS_MAX).collect();
        return Err(format!("{rendered}: status {status}: {text}"));
    }
    Ok(Response { headers, body })
}

/// Sends a request to the metadata service of the instance that this agent runs on.
pub(super) async fn metadata(
    url: &str,
    headers: &[(&'static str, &str)],
    sent: Sent,
) -> Result<Response, String> {
    let response = tokio::time::timeout(METADATA_TIMEOUT, send(url, headers, sent)).await;
    response.unwrap_or_else(|_| {
        Err(format!("{url}: no response from the metadata service of this instance"))
    })
}

/// Reads all pages of a list. `next` returns the URL of the next page, based on the current one.
pub(super) async fn pages(
    first: String,
    headers: &[(&'static str, &str)],
    next: impl Fn(&Json, usize) -> Option<String>,
) -> Result<Vec<Json>, String> {
    let (mut url, mut read) = (first, Vec::new());
    for number in 1..=PAGES_MAX {
        let page = send(&url, headers, Sent::Nothing).await?.json()?;
        let following = next(&page, number);
        read.push(page);
        match following {
            Some(following) => url = following,
            None => return Ok(read),
        }
    }
    Err(format!("{url}: the list has more than {PAGES_MAX} pages; narrow it with a tag"))
}

/// Returns the objects in the named list of all pages.
pub(super) fn items<'a>(pages: &'a [Json], list: &'a str) -> impl Iterator<Item = &'a Json> {
    pages.iter().filter_map(move |page| page[list].as_array()).flatten()
}

pub(super) fn has_tag(tags: &Json, wanted: &str) -> bool {
    tags.as_array().is_some_and(|tags| tags.iter().any(|tag| tag == wanted))
}

pub(super) fn owned(text: &Json) -> Option<String> {
    text.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}
