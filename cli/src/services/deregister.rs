//! `consul services deregister`.

use anyhow::{Context as _, bail};

use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};

const ID: Flag = Flag::new("id", ValueKind::Text("string"), "ID of the instance.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "services deregister",
    synopsis: "Deregisters services from the local agent",
    usage: "[options] [FILE...]",
    about: "Deregisters services from the agent. Pass the files that define the services, or \
            select a single instance with -id.",
    flags: &[ID],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let ids: Vec<String> = match (parsed.text(ID), parsed.args.is_empty()) {
        (None, true) => {
            bail!("Service deregistration requires at least one argument or -id.");
        }
        (Some(_), false) => {
            bail!("Service deregistration requires arguments or -id, not both.");
        }
        (Some(id), true) => vec![id.to_owned()],
        (None, false) => {
            let id = |service: &model::Json| super::id_of(service).to_owned();
            super::from_files(&parsed.args, ID)?.iter().map(id).collect()
        }
    };
    with_agent(parsed, async |client| {
        for id in &ids {
            client
                .deregister_service(id)
                .await
                .with_context(|| format!("Error deregistering service {id:?}"))?;
            println!("Deregistered service: {id}");
        }
        Ok(Report::silent())
    })
}
