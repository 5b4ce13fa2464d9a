//! Command reference, generated from the table of commands.

use super::command::{Command, Run, SharedFlags};

const HEAD: &str = "<!-- Generated from the table of commands. Do not edit; run `UPDATE=1 cargo test -p cli --test \
reference`. -->

# Commands

`consul help COMMAND` and `consul COMMAND -help` describe a command and its flags. Flags have one or two
dashes, as `-name=value` or `-name value`, and can stand before or after the arguments. All words
after `--` are arguments, and so are those after the program that `lock`, `watch` or `exec` runs.

A command fails before it has any effect if it would drop a part of its command line: a surplus
argument, a second value for a flag that takes one, or a flag that needs another one, such as
`-modify-index` without `-cas`. An unused flag that cannot change the result gets a warning.

Errors are printed to stderr with exit status 1. That includes a failed write to stdout, except for
a closed pipe. Unknown commands exit with 127. Control characters in the output are escaped, as in
`\\u001b`. The values of keys are only escaped on a terminal: a pipe or a file gets their exact bytes.

Every command that reads data accepts `-format=json`. It then prints only JSON to stdout, with the
field names of the [HTTP API](api/README.md). The exit status is the same in either format. As in
the HTTP API, the values of keys are encoded in base64.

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
    let mut commands: Vec<&Command> =
        all.iter().filter(|command| !matches!(command.run, Run::Group)).collect();
    commands.sort_by_key(|command| command.name);
    let row = |command: &&Command| {
        let name = command.name;
        let synopsis = command.synopsis.trim_end_matches('.');
        format!("| [`consul {name}`](#consul-{}) | {synopsis} |\n", name.replace(' ', "-"))
    };
    let sections = commands.iter().map(|command| section(command));
    std::iter::once(HEAD.to_owned()).chain(commands.iter().map(row)).chain(sections).collect()
}

/// Returns the description of a command with its own flags.
fn section(command: &Command) -> String {
    let escaped = |text: &str| text.replace('<', "&lt;").replace('|', "\\|");
    let usage = format!("consul {} {}", command.name, command.usage);
    let mut text = format!(
        "\n## consul {}\n\n`{}`\n\n{}\n",
        command.name,
        usage.trim_end(),
        escaped(command.about)
    );
    text.push_str(match command.shared {
        SharedFlags::None | SharedFlags::Http => "",
        SharedFlags::Agent => "\n[Configuration](configuration.md) lists its flags.\n",
        SharedFlags::HttpAndServer => "\nThis command also accepts `-datacenter` and `-stale`.\n",
    });
    if !command.flags.is_empty() {
        text.push_str("\n| flag | description |\n|---|---|\n");
        text.extend(
            command
                .flags
                .iter()
                .map(|flag| format!("| `-{}` | {} |\n", flag.name, escaped(flag.help))),
        );
    }
    text
}
