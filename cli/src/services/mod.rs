//! `consul services`.

pub mod deregister;
pub mod export;
pub mod register;

use anyhow::{Context as _, Result, anyhow};
use model::Json;

use super::command::{Command, Run, SharedFlags};
use super::sources::read;

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "services",
    synopsis: "Interact with services",
    usage: "<subcommand> [options] [args]",
    about: "Registers and deregisters services with the agent.\n\n    \
            $ consul services register web.json\n    $ consul services register -name=web -port=80\n    $ consul services deregister -id=web",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

/// Services of definition files.
fn from_files(paths: &[String]) -> Result<Vec<Json>> {
    let mut sources = Vec::new();
    for path in paths {
        sources.extend(read(path, None).context("Error")?.sources);
    }
    let services = config::services(&sources).map_err(anyhow::Error::msg).context("Error")?;
    if services.is_empty() {
        Err(anyhow!(
            "Error: the files define no service; a definition is service {{ ... }} in a .hcl or .json file"
        ))
    } else {
        Ok(services)
    }
}

/// Returns a text field of a definition.
fn text<'a>(service: &'a Json, field: &str) -> &'a str {
    service.get(field).and_then(Json::as_str).unwrap_or_default()
}
