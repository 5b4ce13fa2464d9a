//! Command reference, generated from the table of commands.

use super::command::{Command, Run};

const HEAD: &str = "<!-- Generated from the table of commands. Do not edit; run `UPDATE=1 cargo test -p cli --test \
reference`. -->

# Commands

`consul COMMAND -help` describes a command and its flags. Flags come before arguments, with one or two dashes, as `-name=value` or
`-name value`. Errors are printed to stderr with exit status 1. Unknown commands exit with 127.

Commands connect to an agent with these flags or environment variables:

| flag | variable | |
|---|---|---|
| `-http-addr` | `CONSUL_HTTP_ADDR` | `host:port`, `https://host:port` or `unix:///path`; a path prefix after the port is kept |
| `-token` | `CONSUL_HTTP_TOKEN` | |
| `-token-file` | `CONSUL_HTTP_TOKEN_FILE` | takes precedence over `-token` |
| `-ca-file`, `-ca-path` | `CONSUL_CACERT`, `CONSUL_CAPATH` | |
| `-client-cert`, `-client-key` | `CONSUL_CLIENT_CERT`, `CONSUL_CLIENT_KEY` | |
| `-tls-server-name` | `CONSUL_TLS_SERVER_NAME` | |
| | `CONSUL_HTTP_SSL` | `true` uses TLS, even if the address begins with `http://` |
| | `CONSUL_HTTP_SSL_VERIFY` | `false` disables certificate verification |
| | `CONSUL_HTTP_AUTH` | `name:password` for a proxy with basic authentication |
| | `HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY` | |

Flags take precedence over variables.

`consul -autocomplete-install` enables completion in bash, zsh and fish; `-autocomplete-uninstall` removes it.

| command | description |
|---|---|
";

/// Returns the whole page.
#[must_use]
pub fn page(all: &[Command]) -> String {
    let mut commands: Vec<&Command> = all.iter().filter(|command| !matches!(command.run, Run::Group)).collect();
    commands.sort_by_key(|command| command.name);
    let row =
        |command: &&Command| format!("| `consul {}` | {} |\n", command.name, command.synopsis.trim_end_matches('.'));
    HEAD.to_owned() + &commands.iter().map(row).collect::<String>()
}
