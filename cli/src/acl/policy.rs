//! `consul acl policy`.

use anyhow::{Context as _, Result, bail};
use client::Document;
use model::AclPolicy;

use super::{
    DESCRIPTION, DRY_RUN, FORMAT, ID, META, NAME, NO_MERGE, ObjectKind, group, id_of, put, render,
    render_list, set, show,
};
use crate::command::{Command, Outcome, Run, SharedFlags, usage_error};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input;

pub(super) const KIND: ObjectKind = ObjectKind { list: "policies", noun: "policy" };
const RULES: Flag = Flag::new(
    "rules",
    ValueKind::Text("string"),
    "Rules for the policy. Pass the rules themselves, @FILE to read a file, or - to read stdin.",
);
const FROM_TOKEN: Flag = Flag::new(
    "from-token",
    ValueKind::Text("string"),
    "Legacy token to copy rules from. Not supported: there are no legacy tokens.",
);
const TOKEN_SECRET: Flag =
    Flag::new("token-secret", ValueKind::Bool, "Treat the value of -from-token as a secret ID.");
const DATACENTER: Flag = Flag::new(
    "valid-datacenter",
    ValueKind::Text("value"),
    "Datacenter in which the policy is valid. May be repeated.",
);

/// The row of the group.
pub const COMMAND: Command =
    group("acl policy", "Manages ACL policies", "Shows and changes policies.");

commands! { "acl policy";
    CREATE "create" "Creates an ACL policy"
        &[NAME, DESCRIPTION, RULES, DATACENTER, FROM_TOKEN, TOKEN_SECRET, DRY_RUN, FORMAT, META], create;
    READ "read" "Shows an ACL policy" &[ID, NAME, FORMAT, META], read;
    UPDATE "update" "Updates an ACL policy"
        &[ID, NAME, DESCRIPTION, RULES, DATACENTER, NO_MERGE, DRY_RUN, FORMAT, META], update;
    DELETE "delete" "Deletes an ACL policy" &[ID, NAME, DRY_RUN, FORMAT], delete;
    LIST "list" "Lists ACL policies" &[FORMAT, META], list;
}

fn rules(parsed: &Parsed) -> Result<Option<String>> {
    let Some(argument) = parsed.value(RULES) else { return Ok(None) };
    let rules = input::text(argument).context("Error loading rules")?;
    // A failed export or pipe leaves an empty file, which would remove every denial of the policy.
    if rules.trim().is_empty() && (argument == "-" || argument.starts_with('@')) {
        bail!("Error loading rules: the input is empty; pass -rules='' for a policy without rules");
    }
    Ok(Some(rules))
}

fn create(parsed: &Parsed) -> Outcome {
    let Some(name) = parsed.text(NAME) else {
        return Err(usage_error("Missing require '-name' flag"));
    };
    if parsed.text(FROM_TOKEN).is_some() {
        bail!("There are no legacy tokens, so there are no rules to take from one; give -rules.");
    }
    let mut body = Document::<AclPolicy>::default();
    body.name = name.to_owned();
    body.datacenters = parsed.values(DATACENTER).map(str::to_owned).collect();
    set(&mut body.description, parsed.value(DESCRIPTION));
    set(&mut body.rules, rules(parsed)?.as_deref());
    with_agent(parsed, async |client| {
        put(&client, parsed, &["policy"], &body, "Failed to create new policy", show::policy).await
    })
}

fn read(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let id = id_of(&client, parsed, KIND).await?;
        let found = client.acl_read(&["policy", &id], &[], &query_options(parsed)).await;
        Ok(render(
            parsed,
            &found.with_context(|| format!("Error reading policy {id:?}"))?,
            show::policy,
        ))
    })
}

fn update(parsed: &Parsed) -> Outcome {
    let rules = rules(parsed)?;
    with_agent(parsed, async |client| {
        let id = id_of(&client, parsed, KIND).await?;
        let mut body = Document::<AclPolicy>::default();
        body.id.clone_from(&id);
        if !parsed.is_set(NO_MERGE) {
            let old = client.acl_read(&["policy", &id], &[], &query_options(parsed)).await;
            body = old.context("Error when retrieving current policy")?;
        }
        // With -id the name is a new one.
        set(&mut body.name, parsed.text(NAME));
        set(&mut body.description, parsed.value(DESCRIPTION));
        set(&mut body.rules, rules.as_deref());
        if parsed.value(DATACENTER).is_some() {
            body.datacenters = parsed.values(DATACENTER).map(str::to_owned).collect();
        }
        put(
            &client,
            parsed,
            &["policy", &id],
            &body,
            &format!("Error updating policy {id:?}"),
            show::policy,
        )
        .await
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let id = id_of(&client, parsed, KIND).await?;
        let wrong = format!("Error deleting policy {id:?}");
        let done = format!("Policy {id:?} deleted successfully");
        super::delete(&client, parsed, &["policy", &id], &wrong, done).await
    })
}

fn list(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let found = client.acl_read(&["policies"], &[], &query_options(parsed)).await;
        let found = found.context("Failed to retrieve the policy list")?;
        Ok(render_list(parsed, &found, show::listed_policy))
    })
}
