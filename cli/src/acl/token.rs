//! `consul acl token`.

use anyhow::{Context as _, Result, bail};
use client::{Client, Document};
use model::{AclToken, List, Token};

use super::{
    DESCRIPTION, DRY_RUN, FORMAT, ID, META, NODE_IDENTITY, ObjectKind, POLICY_ID, POLICY_NAME,
    SERVICE_IDENTITY, TEMPLATED_POLICY, TEMPLATED_POLICY_FILE, VARIABLE, expand_links, expanded,
    full_id, group, join, links, merge_service_identities, node_identities, policy, put, render,
    report, role, same_link, service_identities, set, show, templated_policies,
};
use crate::command::{Command, Outcome, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};

const ROLE_ID: Flag =
    Flag::new("role-id", ValueKind::Text("value"), "UUID of a role to attach. May be repeated.");
const ROLE_NAME: Flag =
    Flag::new("role-name", ValueKind::Text("value"), "Name of a role to attach. May be repeated.");
const ACCESSOR: Flag =
    Flag::new("accessor", ValueKind::Text("string"), "UUID to use as the new token's accessor ID.");
const SECRET: Flag =
    Flag::new("secret", ValueKind::Text("string"), "UUID to use as the new token's secret ID.");
const LOCAL: Flag =
    Flag::new("local", ValueKind::Bool, "Create a token that is only valid in this datacenter.");
const TTL: Flag = Flag::new(
    "expires-ttl",
    ValueKind::Text("duration"),
    "How long the token is valid, such as 1h.",
);
const SELF: Flag =
    Flag::new("self", ValueKind::Bool, "Show the token that this command authenticates with.");
const EXPANDED: Flag = Flag::new(
    "expanded",
    ValueKind::Bool,
    "Also show the rules from the token's policies, roles and identities.",
);
const TOKEN_NAME: Flag = Flag::new("name", ValueKind::Text("string"), "Name of the new token.");
const ACCESSOR_ID: Flag = Flag::new(
    "accessor-id",
    ValueKind::Text("string"),
    "Accessor ID of the token, or a unique prefix of that ID.",
);
const APPEND_POLICY_ID: Flag = append("append-policy-id");
const APPEND_POLICY_NAME: Flag = append("append-policy-name");
const APPEND_ROLE_ID: Flag = append("append-role-id");
const APPEND_ROLE_NAME: Flag = append("append-role-name");
const APPEND_SERVICE_IDENTITY: Flag = append("append-service-identity");
const APPEND_NODE_IDENTITY: Flag = append("append-node-identity");
const APPEND_TEMPLATED_POLICY: Flag = Flag::new(
    "append-templated-policy",
    ValueKind::Text("value"),
    "Works like the flag without the append- prefix, but adds to the token's existing values \
     instead of replacing them.",
);
const APPEND_TEMPLATED_POLICY_FILE: Flag =
    Flag { name: "append-templated-policy-file", ..APPEND_TEMPLATED_POLICY };

const fn append(name: &'static str) -> Flag {
    Flag::new(
        name,
        ValueKind::Text("value"),
        "Works like the flag without the append- prefix, but adds to the token's existing values \
     instead of replacing them. May be repeated.",
    )
}

const MERGE_POLICIES: Flag = Flag::new(
    "merge-policies",
    ValueKind::Bool,
    "Add to the existing policies instead of replacing them.",
);
const MERGE_ROLES: Flag = Flag::new(
    "merge-roles",
    ValueKind::Bool,
    "Add to the existing roles instead of replacing them.",
);
const MERGE_SERVICE_IDENTITIES: Flag = Flag::new(
    "merge-service-identities",
    ValueKind::Bool,
    "Add to the existing service identities instead of replacing them.",
);
const MERGE_NODE_IDENTITIES: Flag = Flag::new(
    "merge-node-identities",
    ValueKind::Bool,
    "Add to the existing node identities instead of replacing them.",
);
const MERGE_TEMPLATED_POLICIES: Flag = Flag::new(
    "merge-templated-policies",
    ValueKind::Bool,
    "Add to the existing templated policies instead of replacing them.",
);

const MERGE: [Flag; 5] = [
    MERGE_POLICIES,
    MERGE_ROLES,
    MERGE_SERVICE_IDENTITIES,
    MERGE_NODE_IDENTITIES,
    MERGE_TEMPLATED_POLICIES,
];

const UPGRADE: Flag = Flag::new(
    "upgrade-legacy",
    ValueKind::Bool,
    "Remove the rules of a legacy token, so that only its policies, roles and identities apply.",
);

/// The row of the group.
pub const COMMAND: Command = group("acl token", "Manages ACL tokens", "Shows and changes tokens.");

commands! { "acl token";
    CREATE "create" "Creates an ACL token"
        &[TOKEN_NAME, ACCESSOR, SECRET, DESCRIPTION, LOCAL, TTL, POLICY_ID, POLICY_NAME, ROLE_ID, ROLE_NAME, SERVICE_IDENTITY,
          NODE_IDENTITY, TEMPLATED_POLICY, TEMPLATED_POLICY_FILE, VARIABLE, DRY_RUN, FORMAT, META], create;
    READ "read" "Shows an ACL token" &[ACCESSOR_ID, ID, SELF, EXPANDED, FORMAT, META], read;
    UPDATE "update" "Updates an ACL token"
        &[ACCESSOR_ID, ID, DESCRIPTION, POLICY_ID, POLICY_NAME, ROLE_ID, ROLE_NAME, SERVICE_IDENTITY, NODE_IDENTITY, TEMPLATED_POLICY,
          TEMPLATED_POLICY_FILE, VARIABLE, MERGE_POLICIES, MERGE_ROLES,
          MERGE_SERVICE_IDENTITIES, MERGE_NODE_IDENTITIES, MERGE_TEMPLATED_POLICIES, APPEND_POLICY_ID,
          APPEND_POLICY_NAME, APPEND_ROLE_ID, APPEND_ROLE_NAME, APPEND_SERVICE_IDENTITY, APPEND_NODE_IDENTITY,
          APPEND_TEMPLATED_POLICY, APPEND_TEMPLATED_POLICY_FILE, UPGRADE, DRY_RUN, FORMAT, META], update;
    CLONE "clone" "Clones an ACL token" &[ACCESSOR_ID, ID, DESCRIPTION, FORMAT, META], clone;
    DELETE "delete" "Deletes an ACL token" &[ACCESSOR_ID, ID, DRY_RUN, FORMAT], delete;
    LIST "list" "Lists ACL tokens" &[FORMAT, META], list;
}

async fn accessor(client: &Client, parsed: &Parsed) -> Result<String> {
    let Some(id) = parsed.text(ACCESSOR_ID).or_else(|| parsed.text(ID)) else {
        bail!("Must specify the -accessor-id parameter");
    };
    let found = full_id(client, parsed, ObjectKind { list: "tokens", noun: "token" }, id).await;
    found.context("Error determining token ID")
}

/// Returns a token with only the policies, roles and identities from the flags.
fn given_links(parsed: &Parsed) -> Result<AclToken> {
    Ok(AclToken {
        policies: links(parsed, POLICY_ID, POLICY_NAME),
        roles: links(parsed, ROLE_ID, ROLE_NAME),
        service_identities: service_identities(parsed),
        node_identities: node_identities(parsed)?,
        templated_policies: templated_policies(parsed)?,
        ..AclToken::default()
    })
}

/// Merges the given rows with the old ones, or replaces those. Without given rows, the old ones
/// stay.
fn change<T>(old: &mut Vec<T>, given: Vec<T>, merges: bool, same: fn(&T, &T) -> bool) {
    if merges {
        join(old, given, same);
    } else if !given.is_empty() {
        *old = given;
    }
}

/// Returns the flags with each `-append-X` as `-X` and the flag that preserves the existing rows.
fn with_merge_flags(parsed: &Parsed) -> Result<Parsed> {
    let mut flags = Vec::new();
    for (name, value) in &parsed.flags {
        let Some(plain) = name.strip_prefix("append-") else {
            flags.push((*name, value.clone()));
            continue;
        };
        let kinds = ["policy-", "role-", "service-", "node-", "templated-"].into_iter().zip(&MERGE);
        for (kind, merge) in kinds.filter(|(kind, _)| plain.starts_with(kind)) {
            if let Some((other, _)) = parsed.flags.iter().find(|(other, _)| other.starts_with(kind))
            {
                bail!("Cannot combine -{name} with -{other}, which replaces what the token has");
            }
            flags.extend([(plain, value.clone()), (merge.name, "true".to_owned())]);
        }
    }
    Ok(Parsed { flags, args: parsed.args.clone() })
}

fn create(parsed: &Parsed) -> Outcome {
    let mut body = Document::<AclToken>::default();
    *body = given_links(parsed)?;
    if show::Links::of_token(&body).is_empty() {
        bail!(
            "Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, -service-identity, \
             -node-identity, -templated-policy or -templated-policy-file at least once"
        );
    }
    body.local = parsed.is_set(LOCAL);
    set(&mut body.name, parsed.text(TOKEN_NAME));
    set(&mut body.accessor_id, parsed.text(ACCESSOR));
    body.secret_id = Token::new(parsed.text(SECRET).unwrap_or_default());
    set(&mut body.description, parsed.value(DESCRIPTION));
    if let Some(ttl) = parsed.value(TTL) {
        if ttl.is_empty() {
            bail!("-{TTL} is empty; leave it out for a token that never expires");
        }
        body.set_extra("ExpirationTTL", ttl);
    }
    with_agent(parsed, async |client| {
        expand_links(&client, parsed, policy::KIND, &mut body.policies).await?;
        expand_links(&client, parsed, role::KIND, &mut body.roles).await?;
        put(&client, parsed, &["token"], &body, "Failed to create new token", show::token).await
    })
}

fn read(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let id =
            if parsed.is_set(SELF) { "self".to_owned() } else { accessor(&client, parsed).await? };
        let failed = || format!("Error reading token {id:?}");
        let found: Document<AclToken> = client
            .acl_read(&["token", &id], &[], &query_options(parsed))
            .await
            .with_context(failed)?;
        if !parsed.is_set(EXPANDED) {
            return Ok(render(parsed, &found, show::token));
        }
        let accessor = found.accessor_id.as_str();
        let expanded = client
            .acl_read(&["token", accessor], &[("expanded", "true")], &query_options(parsed))
            .await;
        let token: Document<AclToken> = expanded.with_context(failed)?;
        let expansion = model::protection::decode(token.received()).with_context(failed)?;
        let rules = expanded::rules(&client, parsed, &token, &expansion).await?;
        Ok(render(parsed, &token, |token, meta| expanded::token(token, &expansion, meta, &rules)))
    })
}

fn update(parsed: &Parsed) -> Outcome {
    let parsed = &with_merge_flags(parsed)?;
    let given = given_links(parsed)?;
    with_agent(parsed, async |client| {
        let id = accessor(&client, parsed).await?;
        let old = client.acl_read(&["token", &id], &[], &query_options(parsed)).await;
        let mut body: Document<AclToken> = old.context("Error when retrieving current token")?;
        set(&mut body.description, parsed.value(DESCRIPTION));
        if parsed.is_set(UPGRADE) {
            body.rules.clear();
        }
        let merges = |flag| parsed.is_set(flag);
        change(&mut body.policies, given.policies, merges(MERGE_POLICIES), same_link);
        change(&mut body.roles, given.roles, merges(MERGE_ROLES), same_link);
        if merges(MERGE_SERVICE_IDENTITIES) {
            merge_service_identities(&mut body.service_identities, given.service_identities);
        } else if !given.service_identities.is_empty() {
            body.service_identities = given.service_identities;
        }
        change(
            &mut body.node_identities,
            given.node_identities,
            merges(MERGE_NODE_IDENTITIES),
            PartialEq::eq,
        );
        change(
            &mut body.templated_policies,
            given.templated_policies,
            merges(MERGE_TEMPLATED_POLICIES),
            PartialEq::eq,
        );
        expand_links(&client, parsed, policy::KIND, &mut body.policies).await?;
        expand_links(&client, parsed, role::KIND, &mut body.roles).await?;
        put(
            &client,
            parsed,
            &["token", &id],
            &body,
            &format!("Failed to update token {id}"),
            show::token,
        )
        .await
    })
}

fn clone(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let id = accessor(&client, parsed).await?;
        let mut body = Document::<AclToken>::default();
        set(&mut body.description, parsed.value(DESCRIPTION));
        let created = client
            .acl_put(&["token", &id, "clone"], &body, &query_options(parsed).datacenter)
            .await;
        Ok(render(parsed, &created.context("Error cloning token")?, show::token))
    })
}

fn delete(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let id = accessor(&client, parsed).await?;
        let wrong = format!("Error deleting token {id:?}");
        let done = format!("Token {id:?} deleted successfully");
        super::delete(&client, parsed, &["token", &id], &wrong, done).await
    })
}

fn list(parsed: &Parsed) -> Outcome {
    with_agent(parsed, async |client| {
        let found = client.acl_read(&["tokens"], &[], &query_options(parsed)).await;
        let found: List<Document<AclToken>> = found.context("Failed to retrieve the token list")?;
        let listed = |token| show::listed_token(token, parsed.is_set(META)) + "\n";
        Ok(report(parsed, &found, || found.iter().map(listed).collect()))
    })
}
