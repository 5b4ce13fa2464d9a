//! The token file of a proxy, which another program can replace while the proxy runs.

use std::time::Duration;

use anyhow::Result;
use client::{Client, SharedToken};
use model::Token;

use crate::command::{TOKEN, TOKEN_FILE};
use crate::flags::Parsed;

/// Interval at which the file is read.
const INTERVAL: Duration = Duration::from_secs(1);

/// Creates a client of the agent that always sends the current token of the token file, if flags or
/// environment name one. A file that is missing or empty for a while leaves the last token in use.
pub(super) fn agent(parsed: &Parsed) -> Result<Client> {
    let client = crate::connect::agent(parsed)?;
    let of_environment = std::env::var("CONSUL_HTTP_TOKEN_FILE").ok();
    let of_environment = of_environment.filter(|it| !it.is_empty() && parsed.text(TOKEN).is_none());
    let path = parsed.text(TOKEN_FILE).map(str::to_owned).or(of_environment);
    // A pipe can only be read once.
    let Some(path) = path.filter(|it| std::path::Path::new(it).is_file()) else {
        return Ok(client);
    };
    let token = SharedToken::default();
    let client = client.with_shared_token(&token);
    // The thread ends with the program.
    std::thread::Builder::new().name("token-file".to_owned()).spawn(move || {
        let mut has_failed = false;
        loop {
            std::thread::sleep(INTERVAL);
            let error = reload(&path, &token).err();
            if let Some(error) = error.as_ref().filter(|_| !has_failed) {
                tracing::warn!(target: "agent::proxy", path, %error, "cannot read the token file, keeping the last token");
            }
            has_failed = error.is_some();
        }
    })?;
    Ok(client)
}

fn reload(path: &str, token: &SharedToken) -> Result<()> {
    Ok(token.replace(&Token::new(text_file::read_token(path)?))?)
}
