//! `consul acl auth-method`.

use anyhow::{Context as _, Result, bail};
use client::Document;
use model::AclAuthMethod;

use super::{
    DESCRIPTION, FORMAT, META, NAME, NO_MERGE, found, group, render, render_list, required, set,
    show,
};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input;

const TYPE: Flag = Flag::new(
    "type",
    ValueKind::Text("string"),
    "Type of the auth method: jwt, kubernetes or oidc.",
);
const DISPLAY_NAME: Flag = Flag::new("display-name", ValueKind::Text("string"), "Display name.");
const MAX_TTL: Flag = Flag::new(
    "max-token-ttl",
    ValueKind::Text("duration"),
    "Maximum lifetime of the tokens that a login creates, such as 15m.",
);
const LOCALITY: Flag = Flag::new(
    "token-locality",
    ValueKind::Text("string"),
    "Whether a login creates local tokens, which are valid only in this datacenter, or global \
     tokens. Pass local or global.",
);
const CONFIG: Flag = Flag::new(
    "config",
    ValueKind::Text("string"),
    "Settings for the auth method in JSON. Pass the JSON itself, @FILE to read a file, or - to \
     read stdin.",
);
const HOST: Flag =
    Flag::new("kubernetes-host", ValueKind::Text("string"), "URL of the Kubernetes API server.");
const CA: Flag = Flag::new(
    "kubernetes-ca-cert",
    ValueKind::Text("string"),
    "CA certificate for the Kubernetes API server. Pass the PEM text, or @FILE to read a file.",
);
const JWT: Flag = Flag::new(
    "kubernetes-service-account-jwt",
    ValueKind::Text("string"),
    "JWT for a service account that can create token reviews. Pass the JWT itself, or @FILE to \
     read a file.",
);

/// The row of the group.
pub const COMMAND: Command = group(
    "acl auth-method",
    "Manages ACL auth methods",
    "Manages auth methods, which exchange a credential such as a JWT for a token.",
);

commands! { "acl auth-method";
    CREATE "create" "Creates an ACL auth method"
        &[NAME, TYPE, DESCRIPTION, DISPLAY_NAME, MAX_TTL, LOCALITY, CONFIG, HOST, CA, JWT, FORMAT, META], create;
    READ "read" "Shows an ACL auth method" &[NAME, FORMAT, META], read;
    UPDATE "update" "Updates an ACL auth method"
        &[NAME, DESCRIPTION, DISPLAY_NAME, MAX_TTL, LOCALITY, CONFIG, HOST, CA, JWT, NO_MERGE, FORMAT, META], update;
    DELETE "delete" "Deletes an ACL auth method" &[NAME], delete;
    LIST "list" "Lists ACL auth methods" &[FORMAT, META], list;
}

fn fill(body: &mut AclAuthMethod, parsed: &Parsed) -> Result<()> {
    set(&mut body.description, parsed.value(DESCRIPTION));
    set(&mut body.display_name, parsed.value(DISPLAY_NAME));
    set(&mut body.max_token_ttl, parsed.value(MAX_TTL));
    set(&mut body.token_locality, parsed.value(LOCALITY));
    if let Some(argument) = parsed.text(CONFIG) {
        let failed = "Error parsing JSON for auth method config";
        body.config = input::json(&input::text(argument)?).context(failed)?;
        if !body.config.is_object() {
            bail!("{failed}: it must be an object");
        }
    }
    for (flag, key) in [(HOST, "Host"), (CA, "CACert"), (JWT, "ServiceAccountJWT")] {
        let Some(argument) = parsed.text(flag) else { continue };
        if body.kind != "kubernetes" {
            bail!("-{flag} needs an auth method of the type kubernetes; use -config");
        }
        let read = if flag.name == JWT.name { input::token } else { input::text };
        body.config[key] = read(argument)?.into();
    }
    Ok(())
}

fn blank(name: &str, kind: &str) -> Document<AclAuthMethod> {
    let mut method = Document::<AclAuthMethod>::default();
    (method.name, method.kind) = (name.to_owned(), kind.to_owned());
    method
}

fn create(parsed: &Parsed) -> Outcome {
    let kind = required(parsed, TYPE)?;
    let name = required(parsed, NAME)?;
    if kind == "kubernetes" && parsed.text(CONFIG).is_none() {
        for flag in [HOST, CA, JWT] {
            required(parsed, flag)?;
        }
    }
    let mut body = blank(name, kind);
    fill(&mut body, parsed)?;
    with_agent(parsed, async |client| {
        let saved =
            client.acl_put(&["auth-method"], &body, &query_options(parsed).datacenter).await;
        Ok(render(parsed, &saved.context("Failed to create new auth method")?, show::auth_method))
    })
}

fn missing(name: &str) -> String {
    format!("Auth method not found with name {name:?}")
}

fn read(parsed: &Parsed) -> Outcome {
    let Some(name) = parsed.text(NAME) else {
        bail!("Must specify the -name parameter");
    };
    with_agent(parsed, async |client| {
        let read = client.acl_read(&["auth-method", name], &[], &query_options(parsed)).await;
        let method = found(read, missing(name), &format!("Error reading auth method {name:?}"))?;
        Ok(render(parsed, &method, show::auth_method))
    })
}

fn update(parsed: &Parsed) -> Outcome {
    let Some(name) = parsed.text(NAME) else {
        bail!("Cannot update an auth method without specifying the -name parameter");
    };
    with_agent(parsed, async |client| {
        let read = client.acl_read(&["auth-method", name], &[], &query_options(parsed)).await;
        let old: Document<AclAuthMethod> =
            found(read, missing(name), "Error when retrieving current auth method")?;
        let mut body = if parsed.is_set(NO_MERGE) { blank(name, &old.kind) } else { old };
        fill(&mut body, parsed)?;
        let saved =
            client.acl_put(&["auth-method", name], &body, &query_options(parsed).datacenter).await;
        let saved = saved.with_context(|| format!("Error updating auth method {name:?}"))?;
        Ok(render(parsed, &saved, show::auth_method))
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    let Some(name) = parsed.text(NAME) else {
        bail!("Must specify the -name parameter");
    };
    with_agent(parsed, async |client| {
        let gone =
            client.acl_delete(&["auth-method", name], &query_options(parsed).datacenter).await;
        gone.with_context(|| format!("Error deleting auth method {name:?}"))?;
        Ok(Report::line(format!("Auth method {name:?} deleted successfully")))
    })
}

fn list(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let all = client.acl_read(&["auth-methods"], &[], &query_options(parsed)).await;
        let all = all.context("Failed to retrieve the auth method list")?;
        Ok(render_list(parsed, &all, show::listed_auth_method))
    })
}
