//! `consul kv delete`.

use anyhow::{Context as _, anyhow, bail};

use super::name::{self, LITERAL, Scope};
use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;

const CAS: Flag = Flag::new(
    "cas",
    ValueKind::Bool,
    "Delete the key only if its ModifyIndex equals -modify-index.",
);
const MODIFY_INDEX: Flag =
    Flag::new("modify-index", ValueKind::Uint, "Expected ModifyIndex, for use with -cas.");
const RECURSE: Flag =
    Flag::new("recurse", ValueKind::Bool, "Delete all keys with the given prefix.");

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv delete",
    synopsis: "Removes data from the KV store",
    usage: "[options] KEY_OR_PREFIX",
    about: "Deletes a key. With -recurse, it deletes all keys with the given prefix.",
    flags: &[CAS, LITERAL, MODIFY_INDEX, RECURSE],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let argument = match parsed.args.as_slice() {
        [] => "",
        [argument] => argument,
        more => bail!(too_many("1", more.len())),
    };
    let recurse = parsed.is_set(RECURSE);
    let cas = parsed.is_set(CAS);
    if argument.is_empty() && !recurse {
        bail!("Error! Missing KEY argument");
    }
    let index = match (cas, parsed.uint(MODIFY_INDEX)) {
        (true, None | Some(0)) => {
            bail!("Must specify -modify-index with -cas!");
        }
        (true, index) => index,
        (false, Some(_)) => bail!("Cannot specify -modify-index without -cas!"),
        (false, None) => None,
    };
    if recurse && cas {
        bail!("Cannot specify both -cas and -recurse!");
    }
    let datacenter = parsed.value(DATACENTER).unwrap_or_default();
    with_agent(parsed, async |client| {
        let scope = if recurse { Scope::Prefix } else { Scope::Key };
        let key = name::resolve(&client, parsed, argument, scope).await?;
        if recurse {
            let done = client.kv_delete_tree(&key, datacenter).await;
            let failed = || format!("Error! Did not delete prefix {key}");
            if !done.with_context(failed)? {
                bail!(failed());
            }
            return Ok(Report::line(format!("Success! Deleted keys with prefix: {key}")));
        }
        let done = client.kv_delete(&key, index, datacenter).await;
        if done.with_context(|| format!("Error deleting key {key}"))? {
            Ok(Report::line(format!("Success! Deleted key: {key}")))
        } else {
            Err(anyhow!("Error! Did not delete key {key}: CAS failed"))
        }
    })
}
