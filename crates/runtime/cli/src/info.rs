//! `consul info`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use model::Json;

use super::command::{Command, Outcome, Report, Run, Shared};
use super::connect::with_agent;
use super::flags::Parsed;

/// The row.
pub const COMMAND: Command = Command {
    name: "info",
    synopsis: "Provides debugging information for operators.",
    usage: "[options]",
    about: "Prints statistics of the running agent, by section.",
    flags: &[],
    shared: Shared::Http,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let facts = client.agent_self().await;
        let facts = facts.context("Error querying agent")?;
        let Some(stats) = facts.get("Stats").and_then(Json::as_object) else {
            bail!("Agent response did not contain 'Stats'");
        };
        let mut lines = Vec::new();
        for (section, facts) in stats.iter().collect::<BTreeMap<_, _>>() {
            lines.push(format!("{section}:"));
            let facts: BTreeMap<_, _> = facts.as_object().into_iter().flatten().collect();
            for (name, fact) in facts {
                let fact = fact.as_str().map_or_else(|| fact.to_string(), str::to_owned);
                lines.push(format!("\t{name} = {fact}"));
            }
        }
        Ok(Report::lines(lines))
    })
}
