//! `consul acl binding-rule`.

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Document};
use model::{AclBindingRule, TemplateVariables};

use super::{
    DESCRIPTION, FORMAT, ID, META, NO_MERGE, ObjectKind, found, full_id, group, render,
    render_list, required, set, show,
};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};

const METHOD: Flag = Flag::new("method", ValueKind::Text("string"), "Name of the auth method.");
const BIND_TYPE: Flag = Flag::new(
    "bind-type",
    ValueKind::Text("string"),
    "Type of object that the rule attaches to the token at login: service (default), node, role, \
     policy or templated-policy.",
);
const BIND_NAME: Flag = Flag::new(
    "bind-name",
    ValueKind::Text("string"),
    "Name of the object to attach to the token. Use ${...} to insert an attribute of the identity \
     that is logging in.",
);
const BIND_VARS: Flag = Flag::new(
    "bind-vars",
    ValueKind::Text("value"),
    "Variable for the templated policy, as NAME=VALUE. The value can contain ${...}, as in \
     -bind-name.",
);
const SELECTOR: Flag = Flag::new(
    "selector",
    ValueKind::Text("string"),
    "Expression that selects the identities to which the rule applies.",
);

/// The row of the group.
pub const COMMAND: Command = group(
    "acl binding-rule",
    "Manages ACL binding rules",
    "Manages binding rules, which select the permissions of a token created by a login.",
);

commands! { "acl binding-rule";
    CREATE "create" "Creates an ACL binding rule"
        &[METHOD, BIND_TYPE, BIND_NAME, BIND_VARS, SELECTOR, DESCRIPTION, FORMAT, META], create;
    READ "read" "Shows an ACL binding rule" &[ID, FORMAT, META], read;
    UPDATE "update" "Updates an ACL binding rule"
        &[ID, BIND_TYPE, BIND_NAME, BIND_VARS, SELECTOR, DESCRIPTION, NO_MERGE, FORMAT, META], update;
    DELETE "delete" "Deletes an ACL binding rule" &[ID], delete;
    LIST "list" "Lists ACL binding rules" &[METHOD, FORMAT, META], list;
}

async fn id_of(client: &Client, parsed: &Parsed, id: &str) -> Result<String> {
    let found =
        full_id(client, parsed, ObjectKind { list: "binding-rules", noun: "rule" }, id).await;
    found.context("Error determining binding rule ID")
}

fn fill(body: &mut AclBindingRule, parsed: &Parsed) -> Result<()> {
    if let Some(text) = parsed.value(BIND_VARS) {
        let wrong = || anyhow!("invalid value {text:?} for flag -bind-vars: use name=VALUE");
        let (name, value) = text.split_once('=').ok_or_else(wrong)?;
        if !name.eq_ignore_ascii_case("name") {
            bail!("unknown variable {name:?}: templated policies have only name");
        }
        body.bind_vars = Some(TemplateVariables { name: value.to_owned() });
    }
    set(&mut body.description, parsed.value(DESCRIPTION));
    set(&mut body.bind_type, parsed.text(BIND_TYPE));
    set(&mut body.bind_name, parsed.text(BIND_NAME));
    set(&mut body.selector, parsed.value(SELECTOR));
    Ok(())
}

fn blank(id: &str, method: &str) -> Document<AclBindingRule> {
    let mut rule = Document::<AclBindingRule>::default();
    (rule.id, rule.auth_method) = (id.to_owned(), method.to_owned());
    rule.bind_type = "service".to_owned();
    rule
}

fn create(parsed: &Parsed) -> Outcome {
    let method = required(parsed, METHOD)?;
    required(parsed, BIND_NAME)?;
    let mut body = blank("", method);
    fill(&mut body, parsed)?;
    with_agent(parsed, async |client| {
        let saved =
            client.acl_put(&["binding-rule"], &body, &query_options(parsed).datacenter).await;
        Ok(render(parsed, &saved.context("Failed to create new binding rule")?, show::binding_rule))
    })
}

fn missing(id: &str) -> String {
    format!("Binding rule not found with ID {id:?}")
}

fn read(parsed: &Parsed) -> Outcome {
    let Some(id) = parsed.text(ID) else {
        bail!("Must specify the -id parameter.");
    };
    with_agent(parsed, async |client| {
        let id = id_of(&client, parsed, id).await?;
        let read = client.acl_read(&["binding-rule", &id], &[], &query_options(parsed)).await;
        let rule = found(read, missing(&id), &format!("Error reading binding rule {id:?}"))?;
        Ok(render(parsed, &rule, show::binding_rule))
    })
}

fn update(parsed: &Parsed) -> Outcome {
    let Some(id) = parsed.text(ID) else {
        bail!("Cannot update a binding rule without specifying the -id parameter");
    };
    with_agent(parsed, async |client| {
        let id = id_of(&client, parsed, id).await?;
        let read = client.acl_read(&["binding-rule", &id], &[], &query_options(parsed)).await;
        let mut body: Document<AclBindingRule> =
            found(read, missing(&id), "Error when retrieving current binding rule")?;

        if parsed.is_set(NO_MERGE) {
            required(parsed, BIND_NAME)?;
            body = blank(&id, &body.auth_method);
        }
        fill(&mut body, parsed)?;
        let saved =
            client.acl_put(&["binding-rule", &id], &body, &query_options(parsed).datacenter).await;
        let saved = saved.with_context(|| format!("Error updating binding rule {id:?}"))?;
        Ok(render(parsed, &saved, show::binding_rule))
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    let Some(id) = parsed.text(ID) else {
        bail!("Must specify the -id parameter");
    };
    with_agent(parsed, async |client| {
        let id = id_of(&client, parsed, id).await?;
        let gone =
            client.acl_delete(&["binding-rule", &id], &query_options(parsed).datacenter).await;
        gone.with_context(|| format!("Error deleting binding rule {id:?}"))?;
        Ok(Report::line(format!("Binding rule {id:?} deleted successfully")))
    })
}

fn list(parsed: &Parsed) -> Outcome {
    let method = parsed.text(METHOD).unwrap_or_default();
    with_agent(parsed, async |client| {
        let all = client
            .acl_read(&["binding-rules"], &[("authmethod", method)], &query_options(parsed))
            .await;
        let all = all.context("Failed to retrieve the binding rule list")?;
        Ok(render_list(parsed, &all, show::listed_binding_rule))
    })
}
