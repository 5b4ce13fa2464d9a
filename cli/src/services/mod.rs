//! `consul services`.

mod check;
pub mod deregister;
pub mod export;
pub mod list;
pub mod register;

use std::collections::HashMap;
use std::net::Ipv6Addr;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use config::Definitions;
use model::Json;

use super::command::{Command, Run, SharedFlags, error_text};
use super::flags::Flag;
use super::sources::read;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "services",
    synopsis: "Registers, lists and exports services",
    usage: "<subcommand> [options] [args]",
    about: "Registers and deregisters services with the agent, and lists their instances.\n\n    \
            $ consul services register web.json\n    \
            $ consul services register -name=web -port=80 -check-http=/health\n    \
            $ consul services list\n    $ consul services deregister -id=web",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

/// Returns the services of definition files, each with its checks. `instead` is the flag that names a service.
fn from_files(paths: &[String], instead: Flag) -> Result<Vec<Json>> {
    let mut sources = Vec::new();
    for path in paths {
        let is_name = !path.contains(['/', '.']) && !Path::new(path).exists();
        match read(path, None).context("Error") {
            Ok(found) => {
                for warning in found.skipped {
                    eprintln!("{warning}");
                }
                sources.extend(found.sources);
            }
            Err(error) if is_name => {
                bail!(
                    "{}\nArguments are files. For a service, use -{instead}={path}.",
                    error_text(&error)
                )
            }
            Err(error) => return Err(error),
        }
    }
    let Definitions { mut services, checks, warnings } =
        config::definitions(&sources).map_err(anyhow::Error::msg).context("Error")?;
    for warning in warnings {
        eprintln!("Warning: {warning}");
    }
    if services.is_empty() {
        bail!(
            "Error: the files define no service; a definition is service {{ ... }} in a .hcl or .json file"
        );
    }
    let mut positions = HashMap::new();
    for (at, service) in services.iter().enumerate() {
        let id = id_of(service);
        if positions.insert(id.to_owned(), at).is_some_and(|other| services[other] != *service) {
            bail!("Error: two different services have the ID {id:?}; give each its own id");
        }
    }
    for check in checks {
        let Some(at) = positions.get(text(&check, "ServiceID")) else {
            bail!(
                "Error: the check {:?} belongs to no service of these files; move it into a \
                 service block, or set its service_id. A check of the whole node belongs in the \
                 agent's configuration.",
                id_of(&check)
            );
        };
        add_check(&mut services[*at], check)?;
    }
    Ok(services)
}

/// Moves a check into the definition of its service. One request then registers both, so that the
/// instance is never without its check.
fn add_check(service: &mut Json, mut check: Json) -> Result<()> {
    let id = id_of(&check).to_owned();
    if !["", text(service, "Token")].contains(&text(&check, "Token")) {
        bail!("Error: the check {id:?} has another token than its service; remove it");
    }
    if let Some(fields) = check.as_object_mut() {
        fields.retain(|name, _| !matches!(name.as_str(), "ID" | "ServiceID" | "Token"));
        fields.insert("CheckID".to_owned(), id.into());
    }
    match &mut service["Checks"] {
        Json::Array(checks) => checks.push(check),
        none => *none = Json::Array(vec![check]),
    }
    Ok(())
}

/// Returns the ID of a service or check, which defaults to its name.
fn id_of(definition: &Json) -> &str {
    match text(definition, "ID") {
        "" => text(definition, "Name"),
        id => id,
    }
}

/// Joins a host and a port, with brackets around an IPv6 address.
fn host_and_port(host: &str, port: i64) -> String {
    if host.parse::<Ipv6Addr>().is_ok() {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Returns a text field of a definition.
fn text<'a>(service: &'a Json, field: &str) -> &'a str {
    service.get(field).and_then(Json::as_str).unwrap_or_default()
}
