//! `consul acl bootstrap`, `set-agent-token`, `translate-rules` and `explain`.

use anyhow::{Context as _, bail};
use client::Document;
use model::{AclExplanation, AclToken};

use super::{FORMAT, META, render, show};
use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags, usage_error};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::{self, too_many};

/// The row of `bootstrap`.
pub const BOOTSTRAP: Command = Command {
    name: "acl bootstrap",
    synopsis: "Creates the initial management token",
    usage: "[options] [SECRET]",
    about: "Creates the initial management token. A cluster can only be bootstrapped once. If you \
            pass your own SECRET (a UUID, @FILE, or - for stdin), you can safely repeat the \
            command: it returns the same token.",
    flags: &[FORMAT, META],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(bootstrap),
};

/// The row of `set-agent-token`.
pub const SET_AGENT_TOKEN: Command = Command {
    name: "acl set-agent-token",
    synopsis: "Sets one of the agent's own tokens",
    usage: "[options] TYPE TOKEN",
    about: "Sets one of the tokens that the agent itself uses. TYPE is default, agent, recovery, \
            replication, config_file_service_registration or dns.",
    flags: &[],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(set_agent_token),
};

const TOKEN_ACCESSOR: Flag = Flag::new(
    "token-accessor",
    ValueKind::Text("string"),
    "Accessor ID of a legacy token. Not supported: there are no legacy tokens.",
);
const TOKEN_SECRET: Flag = Flag::new(
    "token-secret",
    ValueKind::Text("string"),
    "Secret ID of a legacy token. Not supported: there are no legacy tokens.",
);

/// The row of `translate-rules`.
pub const TRANSLATE: Command = Command {
    name: "acl translate-rules",
    synopsis: "Converts legacy rules to the current syntax",
    usage: "[options] RULES",
    about: "Converts rules from the legacy syntax. RULES is the rule text, @FILE, or - for stdin.",
    flags: &[TOKEN_ACCESSOR, TOKEN_SECRET],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(translate),
};

/// The row of `explain`.
pub const EXPLAIN: Command = Command {
    name: "acl explain",
    synopsis: "Explains which rule allows or denies a request",
    usage: "[options] RESOURCE ACCESS [NAME]",
    about: "Shows whether your token has a permission, and which policy and rule allow or deny \
            it. It also shows the narrowest rule that would grant the permission. For example: \
            consul acl explain key write web/a",
    flags: &[FORMAT],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(explain),
};

fn bootstrap(parsed: &Parsed) -> Outcome {
    let mut body = Document::<AclToken>::default();
    match parsed.args.as_slice() {
        [] => {}
        [secret] => body.set_extra("BootstrapSecret", input::token(secret)?),
        more => return Err(usage_error(too_many("1", more.len()))),
    }
    with_agent(parsed, async |client| {
        let created =
            client.acl_put(&["bootstrap"], &body, &query_options(parsed).datacenter).await;
        Ok(render(parsed, &created.context("Failed ACL bootstrapping")?, show::token))
    })
}

fn set_agent_token(parsed: &Parsed) -> Outcome {
    let [kind, token] = parsed.args.as_slice() else {
        return Err(usage_error(format!(
            "Error parsing arguments: expected 2 arguments, got {}",
            parsed.args.len()
        )));
    };
    let name = match kind.as_str() {
        "default" | "agent" | "replication" | "config_file_service_registration" | "dns" => {
            kind.as_str()
        }
        "master" => "agent_master",
        "recovery" => "agent_recovery",
        _ => bail!("Unknown token type"),
    };
    with_agent(parsed, async |client| {
        if let Some(wanted) = parsed.text(DATACENTER) {
            let agent = client.agent_self().await.context("Error querying the agent")?;
            if agent["Config"]["Datacenter"] != wanted {
                bail!("The agent is not in {wanted:?}; use -http-addr to select another agent");
            }
        }
        let set = client.set_agent_token(name, token).await;
        set.with_context(|| format!("Failed to set ACL token {kind:?}"))?;
        Ok(Report::line(format!("ACL token {kind:?} set successfully")))
    })
}

fn translate(parsed: &Parsed) -> Outcome {
    if parsed.text(TOKEN_ACCESSOR).or(parsed.text(TOKEN_SECRET)).is_some() {
        bail!(
            "There are no legacy tokens, so there are no rules to take from one; give the rules."
        );
    }
    let [rules] = parsed.args.as_slice() else {
        return Err(usage_error("Missing required argument: the rules"));
    };
    let rules = input::text(rules)?;
    with_agent(parsed, async |client| {
        let new = client.acl_translate(&rules).await;
        Ok(Report::line(new.context("Error translating rules")?))
    })
}

fn explain(parsed: &Parsed) -> Outcome {
    let (resource, access, name) = match parsed.args.as_slice() {
        [resource, access] => (resource, access, ""),
        [resource, access, name] => (resource, access, name.as_str()),
        other => {
            return Err(usage_error(format!(
                "expected RESOURCE ACCESS [NAME], got {} arguments",
                other.len()
            )));
        }
    };
    with_agent(parsed, async |client| {
        let pairs = [("resource", resource.as_str()), ("access", access.as_str()), ("name", name)];
        let found = client.acl_read(&["explain"], &pairs, &query_options(parsed)).await;
        let found = found.context("Error explaining")?;
        Ok(render(parsed, &found, |it: &AclExplanation, _| {
            let mut out = if it.allowed { "Allowed" } else { "Denied" }.to_owned();
            match (&it.rule, &it.policy) {
                (Some(rule), Some(policy)) => out.push_str(&format!(" by {policy:?}: {rule}\n")),
                (Some(rule), None) => out.push_str(&format!(" by: {rule}\n")),
                (None, _) => out.push_str(" by the default policy: no rule speaks of it\n"),
            }
            if let Some(rule) = &it.minimal_rule {
                out.push_str(&format!("This rule would allow it: {rule}\n"));
            }
            out
        }))
    })
}
