//! `consul acl`.

/// Defines the commands of a group: constant, verb, synopsis, flags and handler.
macro_rules! commands {
    ($group:literal; $($constant:ident $verb:literal $synopsis:literal $flags:expr, $run:ident;)*) => {
        $(
            #[doc = concat!("The row of `", $verb, "`.")]
            pub const $constant: Command = Command {
                name: concat!($group, " ", $verb),
                synopsis: $synopsis,
                usage: "[options]",
                about: concat!($synopsis, "."),
                flags: $flags,
                shared: SharedFlags::HttpAndServer,
                run: Run::Once($run),
            };
        )*
    };
}

pub mod admin;
pub mod auth_method;
pub mod binding_rule;
mod expanded;
pub mod policy;
pub mod role;
mod show;
pub mod templated_policy;
pub mod token;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Document, Error};
use model::{
    AclLink, Json, List, NodeIdentity, ServiceIdentity, TemplateVariables, TemplatedPolicy,
    to_value,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use super::connect::query_options;
use super::flags::{Flag, Parsed, ValueKind};
use super::output::{FORMAT, pretty_json};

/// The row of the group.
pub const COMMAND: Command = group(
    "acl",
    "Manages tokens, policies and other ACL objects",
    "Manages access control lists (ACLs), which define what each token may do.",
);

const fn group(name: &'static str, synopsis: &'static str, about: &'static str) -> Command {
    Command {
        name,
        synopsis,
        usage: "<subcommand> [options]",
        about,
        flags: &[],
        shared: SharedFlags::None,
        run: Run::Group,
    }
}

const META: Flag = Flag::new("meta", ValueKind::Bool, "Also show hashes and Raft indexes.");
const NAME: Flag = Flag::new("name", ValueKind::Text("string"), "Name of the ACL object.");
const ID: Flag = Flag::new(
    "id",
    ValueKind::Text("string"),
    "ID of the ACL object, or a unique prefix of the ID.",
);
const DESCRIPTION: Flag =
    Flag::new("description", ValueKind::Text("string"), "Human-readable description.");
const NO_MERGE: Flag = Flag::new(
    "no-merge",
    ValueKind::Bool,
    "Replace the whole object instead of merging the given fields.",
);
const POLICY_ID: Flag = Flag::new(
    "policy-id",
    ValueKind::Text("value"),
    "UUID of a policy to attach. May be repeated.",
);
const POLICY_NAME: Flag = Flag::new(
    "policy-name",
    ValueKind::Text("value"),
    "Name of a policy to attach. May be repeated.",
);
const SERVICE_IDENTITY: Flag = Flag::new(
    "service-identity",
    ValueKind::Text("value"),
    "Service identity, as SERVICE or SERVICE:DC1,DC2. May be repeated.",
);
const NODE_IDENTITY: Flag = Flag::new(
    "node-identity",
    ValueKind::Text("value"),
    "Node identity, as NODE:DC. May be repeated.",
);

const DRY_RUN: Flag = Flag::new(
    "dry-run",
    ValueKind::Bool,
    "List the tokens whose permissions would change, without making the change.",
);
const TEMPLATED_POLICY: Flag = Flag::new(
    "templated-policy",
    ValueKind::Text("string"),
    "Name of a templated policy, such as builtin/service.",
);
const TEMPLATED_POLICY_FILE: Flag = Flag::new(
    "templated-policy-file",
    ValueKind::Text("string"),
    "File that lists the templated policies to attach, in the form TemplatedPolicy \
     \"builtin/service\" { Name = \"web\" }.",
);
const VARIABLE: Flag = Flag::new(
    "var",
    ValueKind::Text("value"),
    "Variable for the templated policy, as NAME:VALUE, for example name:web.",
);

/// Creates or replaces an object and prints it. With `-dry-run`, only prints the effects.
async fn put<T: Serialize + DeserializeOwned>(
    client: &Client,
    parsed: &Parsed,
    below: &[&str],
    body: &Document<T>,
    wrong: &str,
    pretty: impl FnOnce(&T, bool) -> String,
) -> Outcome {
    let datacenter = query_options(parsed).datacenter;
    if parsed.is_set(DRY_RUN) {
        let effect = dry_run(client, parsed, below, Some(&to_value(body))).await;
        return effect.with_context(|| wrong.to_owned());
    }
    let saved = client.acl_put(below, body, &datacenter).await.with_context(|| wrong.to_owned())?;
    Ok(render(parsed, &saved, pretty))
}

/// Deletes an object. With `-dry-run`, only prints the effects.
async fn delete(
    client: &Client,
    parsed: &Parsed,
    below: &[&str],
    wrong: &str,
    done: String,
) -> Outcome {
    let datacenter = query_options(parsed).datacenter;
    if parsed.is_set(DRY_RUN) {
        return dry_run(client, parsed, below, None).await.with_context(|| wrong.to_owned());
    }
    client.acl_delete(below, &datacenter).await.with_context(|| wrong.to_owned())?;
    Ok(Report::line(done))
}

/// Prints the effects of a write, or without a body the effects of a deletion.
async fn dry_run(client: &Client, parsed: &Parsed, below: &[&str], body: Option<&Json>) -> Outcome {
    let effect = client.acl_dry_run(below, body, &query_options(parsed).datacenter).await?;
    Ok(report(parsed, &effect, || show::effect(&effect)))
}

/// Returns the variables from `-var`.
fn variables(parsed: &Parsed) -> Result<TemplateVariables> {
    let mut variables = TemplateVariables::default();
    for text in parsed.values(VARIABLE) {
        let wrong =
            || anyhow!("Malformed -var argument: {text:?}: it must be NAME:VALUE, as name:web");
        let (name, value) = text.split_once(':').ok_or_else(wrong)?;
        if !name.eq_ignore_ascii_case("name") {
            bail!("unknown variable {name:?}: templated policies have only name");
        }
        value.clone_into(&mut variables.name);
    }
    Ok(variables)
}

fn templated_policy(name: &str, variables: TemplateVariables) -> TemplatedPolicy {
    TemplatedPolicy {
        template_name: name.to_owned(),
        template_variables: Some(variables),
        datacenters: Vec::new(),
    }
}

/// Renders a templated policy.
async fn preview(
    client: &Client,
    parsed: &Parsed,
    template: &str,
    name: &str,
) -> Result<Document<model::AclPolicy>, Error> {
    let variables =
        if name.is_empty() { serde_json::json!({}) } else { serde_json::json!({"Name": name}) };
    let path = ["templated-policy", "preview", template];
    client.acl_post(&path, &variables, &query_options(parsed).datacenter).await
}

/// Returns the templated policies from the flags.
fn templated_policies(parsed: &Parsed) -> Result<Vec<TemplatedPolicy>> {
    templated_policies_of(parsed, TEMPLATED_POLICY, TEMPLATED_POLICY_FILE)
}

/// Returns the templated policies from a name flag with `-var`, or from a file flag.
fn templated_policies_of(
    parsed: &Parsed,
    name_flag: Flag,
    file_flag: Flag,
) -> Result<Vec<TemplatedPolicy>> {
    let variables = variables(parsed)?;
    match (parsed.text(name_flag), parsed.text(file_flag)) {
        (Some(_), Some(_)) => Err(anyhow!(
            "Cannot combine -{name_flag} with -{file_flag}; use the file alone for several templated policies"
        )),
        (Some(name), None) => Ok(vec![templated_policy(name, variables)]),
        (None, _) if parsed.value(VARIABLE).is_some() => {
            Err(anyhow!("Cannot specify variables without specifying -{name_flag}"))
        }
        (None, Some(path)) => {
            let text = text_file::read(path);
            let text =
                text.map_err(|error| anyhow!("open {path}: {}", client::os_error_text(&error)));
            let policies = text.and_then(|text| templated_policies_in(&text));
            policies.context("Error reading templated policies")
        }
        (None, None) => Ok(Vec::new()),
    }
}

/// Parses templated policies in HCL or JSON: blocks such as
/// `TemplatedPolicy "NAME" { Name = "web" }`.
fn templated_policies_in(text: &str) -> Result<Vec<TemplatedPolicy>> {
    let document = hcl::parse(text)?;
    let mut policies = Vec::new();
    for (key, blocks) in &document.root {
        if !key.eq_ignore_ascii_case("TemplatedPolicy") {
            bail!("unknown key {key:?}: it must be TemplatedPolicy");
        }
        let blocks = blocks.as_array().map_or(std::slice::from_ref(blocks), Vec::as_slice);
        let blocks: Option<Vec<_>> = blocks.iter().map(Json::as_object).collect();
        let blocks = blocks.context("TemplatedPolicy must be a block with a name")?;
        for (name, bodies) in blocks.into_iter().flatten() {
            let bodies = bodies.as_array().map_or(std::slice::from_ref(bodies), Vec::as_slice);
            for body in bodies {
                let variables = lenient::decode(&body.into(), &lenient::refuse)?;
                policies.push(templated_policy(name, variables));
            }
        }
    }
    if policies.is_empty() { Err(anyhow!("the file has no TemplatedPolicy")) } else { Ok(policies) }
}

/// Kind of ACL object.
#[derive(Clone, Copy)]
struct ObjectKind {
    /// Path of the list endpoint below `/v1/acl/`.
    list: &'static str,
    /// Name in messages.
    noun: &'static str,
}

/// Identity of any object in a list.
#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "ID", alias = "AccessorID")]
    id: String,
    #[serde(rename = "Name", default)]
    name: String,
}

/// Expands an ID prefix, or the name of a built-in object, to the full ID.
async fn full_id(
    client: &Client,
    parsed: &Parsed,
    kind: ObjectKind,
    prefix: &str,
) -> Result<String> {
    let ObjectKind { list, noun } = kind;
    let prefix = match (list, prefix) {
        ("tokens", "anonymous") => model::ANONYMOUS_ACCESSOR,
        ("policies", model::MANAGEMENT_POLICY_NAME) => model::MANAGEMENT_POLICY_ID,
        ("policies", model::READ_ONLY_POLICY_NAME) => model::READ_ONLY_POLICY_ID,
        _ => prefix,
    };
    if prefix.len() == 36 {
        return Ok(prefix.to_owned());
    }
    let rows: List<Listed> = client.acl_read(&[list], &[], &query_options(parsed)).await?;
    let ids = rows.iter().map(|row| row.id.as_str());
    let found: Vec<&str> = ids.filter(|id| id.starts_with(prefix)).collect();
    match found.as_slice() {
        [id] => Ok((*id).to_owned()),
        [] => Err(anyhow!("No such {noun} ID with prefix: {prefix}")),
        _ => Err(anyhow!("multiple matches of {noun} ID prefix: {prefix}")),
    }
}

/// Returns the ID of the object that `-id` or `-name` selects.
async fn id_of(client: &Client, parsed: &Parsed, kind: ObjectKind) -> Result<String> {
    let ObjectKind { list, noun } = kind;
    let failed = || format!("Error determining {noun} ID");
    match (parsed.text(ID), parsed.text(NAME)) {
        (Some(id), _) => full_id(client, parsed, kind, id).await.with_context(failed),
        (None, Some(name)) => {
            let options = query_options(parsed);
            let rows: List<Listed> =
                match client.acl_read(&[noun, "name", name], &[], &options).await {
                    Ok(Listed { id, name: found }) if found == name => return Ok(id),
                    // Before 1.15, Consul answers 403 for a missing name, as it does for a bad token.
                    Ok(_) | Err(_) => {
                        client.acl_read(&[list], &[], &options).await.with_context(failed)?
                    }
                };
            rows.iter()
                .find(|row| row.name == name)
                .map(|row| row.id.clone())
                .with_context(|| format!("{}: No such {noun} with name {name}", failed()))
        }
        (None, None) => Err(anyhow!("Must specify either the -id or -name parameters")),
    }
}

/// Replaces the ID prefixes in links with full IDs.
async fn expand_links(
    client: &Client,
    parsed: &Parsed,
    kind: ObjectKind,
    links: &mut [AclLink],
) -> Result<()> {
    for link in links.iter_mut().filter(|link| !link.id.is_empty()) {
        let found = full_id(client, parsed, kind, &link.id).await;
        link.id = found.with_context(|| format!("Error resolving {} ID {}", kind.noun, link.id))?;
    }
    Ok(())
}

/// Links by the flags of ids and names.
fn links(parsed: &Parsed, ids: Flag, names: Flag) -> Vec<AclLink> {
    let link = |id: &str, name: &str| AclLink { id: id.to_owned(), name: name.to_owned() };
    let by_name = parsed.values(names).map(|name| link("", name));
    by_name.chain(parsed.values(ids).map(|id| link(id, ""))).collect()
}

fn service_identities(parsed: &Parsed) -> Vec<ServiceIdentity> {
    let identity = |text: &str| {
        let (name, datacenters) = text.split_once(':').unwrap_or((text, ""));
        let datacenters =
            datacenters.split(',').filter(|dc| !dc.is_empty()).map(str::to_owned).collect();
        ServiceIdentity { service_name: name.to_owned(), datacenters }
    };
    parsed.values(SERVICE_IDENTITY).map(identity).collect()
}

fn node_identities(parsed: &Parsed) -> Result<Vec<NodeIdentity>> {
    let identity = |text: &str| match text.split_once(':') {
        Some((node, datacenter)) => {
            Ok(NodeIdentity { node_name: node.to_owned(), datacenter: datacenter.to_owned() })
        }
        None => Err(anyhow!("Malformed -node-identity argument: {text:?}: it must be NODE:DC")),
    };
    parsed.values(NODE_IDENTITY).map(identity).collect()
}

/// Appends the rows for which `all` has no `same` one.
fn join<T>(all: &mut Vec<T>, more: Vec<T>, same: fn(&T, &T) -> bool) {
    for one in more {
        if !all.iter().any(|other| same(&one, other)) {
            all.push(one);
        }
    }
}

/// Adds service identities. As in Consul, they replace the existing ones of the same services, so
/// that `web:dc2` restricts an identity `web`.
fn merge_service_identities(all: &mut Vec<ServiceIdentity>, mut given: Vec<ServiceIdentity>) {
    let names: Vec<String> = given.iter().map(|it| it.service_name.clone()).collect();
    all.retain_mut(|old| match given.iter().position(|it| it.service_name == old.service_name) {
        Some(at) => {
            *old = given.remove(at);
            true
        }
        None => !names.contains(&old.service_name),
    });
    join(all, given, PartialEq::eq);
}

/// Returns whether two links have the same ID or the same name.
fn same_link(one: &AclLink, other: &AclLink) -> bool {
    (!one.id.is_empty() && one.id == other.id) || (!one.name.is_empty() && one.name == other.name)
}

/// Formats a response according to `-format`.
fn report(parsed: &Parsed, response: &impl Serialize, pretty: impl FnOnce() -> String) -> Report {
    match parsed.text(FORMAT) {
        Some("json") => Report::line(pretty_json(&to_value(response), b"    ")),
        _ => Report { out: pretty().into_bytes(), ..Report::default() },
    }
}

/// Formats an object according to `-format` and `-meta`.
fn render<T: Serialize>(
    parsed: &Parsed,
    object: &Document<T>,
    pretty: impl FnOnce(&T, bool) -> String,
) -> Report {
    report(parsed, object, || pretty(object, parsed.is_set(META)))
}

/// Formats a list according to `-format` and `-meta`.
fn render_list<T: Serialize>(
    parsed: &Parsed,
    all: &List<Document<T>>,
    pretty: fn(&T, bool) -> String,
) -> Report {
    report(parsed, all, || {
        all.iter().map(|one| pretty(one, parsed.is_set(META))).collect::<String>() + "\n"
    })
}

/// Returns the value of a required flag.
fn required(parsed: &Parsed, flag: Flag) -> Result<&str> {
    parsed.text(flag).ok_or_else(|| usage_error(format!("Missing required '-{flag}' flag")))
}

/// Returns an object, or an error if it does not exist.
fn found<T>(read: Result<T, Error>, missing: String, wrong: &str) -> Result<T> {
    match read {
        Err(Error::Status { status: 404, .. }) => Err(anyhow!(missing)),
        read => read.with_context(|| wrong.to_owned()),
    }
}

/// Replaces a text if its flag was given.
fn set(field: &mut String, value: Option<&str>) {
    if let Some(value) = value {
        value.clone_into(field);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_hold_several_templated_policies() {
        let text = "TemplatedPolicy \"builtin/service\" { Name = \"web\" }\nTemplatedPolicy \"builtin/dns\" {}";
        let policy = |template, name: &str| {
            templated_policy(template, TemplateVariables { name: name.to_owned() })
        };
        let wanted = [policy("builtin/service", "web"), policy("builtin/dns", "")];
        assert_eq!(templated_policies_in(text).unwrap(), wanted);
        for (text, part) in
            [("", "no TemplatedPolicy"), ("policy = 1", "it must be TemplatedPolicy"), ("{", "")]
        {
            assert!(
                templated_policies_in(text).is_err_and(|error| error.to_string().contains(part)),
                "{text}"
            );
        }
    }
}
