//! `consul acl token read -expanded`: a token with the rules of everything that it has.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use client::Client;
use model::Json;
use serde_json::json;

use super::rows;
use super::show::{text, texts, token_head};
use crate::connect::query_options;
use crate::flags::Parsed;

const SERVICE: &str = "builtin/service";
const NODE: &str = "builtin/node";

/// Template and name of an identity or a templated policy.
type Templated = (String, String);

/// Description and rules by template and name.
type Rules = BTreeMap<Templated, (String, String)>;

/// Returns the templated policies of a token or role, including those of its identities.
fn templated(holder: &Json) -> Vec<Templated> {
    let service = rows(&holder["ServiceIdentities"])
        .map(|it| (SERVICE.to_owned(), text(it, "ServiceName").to_owned()));
    let node = rows(&holder["NodeIdentities"])
        .map(|it| (NODE.to_owned(), text(it, "NodeName").to_owned()));
    service.chain(node).chain(rows(&holder["TemplatedPolicies"]).map(of_policy)).collect()
}

fn of_policy(policy: &Json) -> Templated {
    (text(policy, "TemplateName").to_owned(), text(&policy["TemplateVariables"], "name").to_owned())
}

/// Fetches the rules of all templated policies of an expanded token.
pub async fn rules(client: &Client, parsed: &Parsed, token: &Json) -> Result<Rules> {
    let mut rules = Rules::new();
    for of_one in std::iter::once(token).chain(rows(&token["ExpandedRoles"])).flat_map(templated) {
        if rules.contains_key(&of_one) {
            continue;
        }
        let (template, name) = &of_one;
        let variables = if name.is_empty() { json!({}) } else { json!({"Name": name}) };
        let path = ["templated-policy", "preview", template];
        let policy = client.acl_post(&path, &variables, &query_options(parsed).datacenter).await;
        let policy = policy.with_context(|| format!("Error reading the rules of {template}"))?;
        let rendered = (text(&policy, "Description").to_owned(), text(&policy, "Rules").to_owned());
        rules.insert(of_one, rendered);
    }
    Ok(rules)
}

/// Text with indented lines.
#[derive(Default)]
struct Page(String);

impl Page {
    fn line(&mut self, depth: usize, text: &str) {
        self.0.push_str(&"\t".repeat(depth));
        self.0.push_str(text);
        self.0.push('\n');
    }

    fn rules(&mut self, depth: usize, description: &str, rules: &str) {
        self.line(depth, &format!("Description: {description}"));
        self.line(depth, "Rules:");
        rules.trim().lines().for_each(|line| self.line(depth + 1, line));
        self.0.push('\n');
    }

    /// Writes the policies and identities of a token or role, with a heading for each kind.
    fn write_links(&mut self, depth: usize, holder: &Json, token: &Json, rules: &Rules) {
        let mut all = rows(&holder["Policies"]).peekable();
        if all.peek().is_some() {
            self.line(depth, "Policies:");
        }
        for link in all {
            let Some(policy) = rows(&token["ExpandedPolicies"]).find(|it| it["ID"] == link["ID"])
            else {
                continue;
            };
            self.line(depth + 1, &format!("Policy Name: {}", text(policy, "Name")));
            self.line(depth + 2, &format!("ID: {}", text(policy, "ID")));
            self.rules(depth + 2, text(policy, "Description"), text(policy, "Rules"));
        }
        let service = |it: &Json| {
            let name = text(it, "ServiceName");
            let heading = format!("Name: {name} (Datacenters: {})", datacenters(it));
            (vec![heading], (SERVICE.to_owned(), name.to_owned()))
        };
        let node = |it: &Json| {
            let name = text(it, "NodeName");
            let heading = format!("Name: {name} (Datacenter: {})", text(it, "Datacenter"));
            (vec![heading], (NODE.to_owned(), name.to_owned()))
        };
        let templated = |it: &Json| {
            let (template, name) = of_policy(it);
            let mut lines = vec![template.clone()];
            lines.extend((!name.is_empty()).then(|| format!("\tName: {name}")));
            lines.push(format!("\tDatacenters: {}", datacenters(it)));
            (lines, (template, name))
        };
        self.templated(
            depth,
            "Service Identities:",
            rows(&holder["ServiceIdentities"]).map(service),
            rules,
        );
        self.templated(depth, "Node Identities:", rows(&holder["NodeIdentities"]).map(node), rules);
        self.templated(
            depth,
            "Templated Policies:",
            rows(&holder["TemplatedPolicies"]).map(templated),
            rules,
        );
    }

    fn templated(
        &mut self,
        depth: usize,
        heading: &str,
        all: impl Iterator<Item = (Vec<String>, Templated)>,
        rules: &Rules,
    ) {
        for (at, (lines, of_one)) in all.enumerate() {
            if at == 0 {
                self.line(depth, heading);
            }
            lines.iter().for_each(|line| self.line(depth + 1, line));
            let (description, rules) =
                rules.get(&of_one).map_or(("", ""), |(one, other)| (one, other));
            self.rules(depth + 2, description, rules);
        }
    }
}

fn datacenters(of_one: &Json) -> String {
    Some(texts(&of_one["Datacenters"]))
        .filter(|names| !names.is_empty())
        .unwrap_or_else(|| "all".to_owned())
}

/// Formats an expanded token: its own rules, followed by the defaults of the agent.
pub fn token(token: &Json, with_meta: bool, rules: &Rules) -> String {
    let mut page = Page(token_head(token, with_meta));
    page.write_links(0, token, token, rules);
    let mut roles = rows(&token["ExpandedRoles"]).peekable();
    if roles.peek().is_some() {
        page.line(0, "Roles:");
    }
    for role in roles {
        page.line(1, &format!("Role Name: {}", text(role, "Name")));
        page.line(2, &format!("ID: {}", text(role, "ID")));
        page.line(2, &format!("Description: {}", text(role, "Description")));
        page.write_links(2, role, token, rules);
    }
    page.line(0, "=== End of Authorizer Layer 0: Token ===");
    page.line(0, "=== Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===");
    page.line(
        0,
        "Description: Set in the configuration of the agent that was asked; other agents may have other values",
    );
    page.line(0, &format!("Resolved By Agent: {:?}\n", text(token, "ResolvedByAgent")));
    page.line(0, &format!("Default Policy: {}", text(token, "AgentACLDefaultPolicy")));
    page.line(1, "Description: Decides where no rule above matches (acl.default_policy)\n");
    page.line(0, &format!("Down Policy: {}", text(token, "AgentACLDownPolicy")));
    page.line(1, "Description: Decides while the servers cannot be asked about the token (acl.down_policy)\n");
    page.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_stand_below_what_brings_them() {
        let value = json!({
            "AccessorID": "a", "Policies": [{"ID": "1", "Name": "read"}],
            "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
            "Roles": [{"ID": "2", "Name": "web"}],
            "ExpandedPolicies": [{"ID": "1", "Name": "read", "Rules": "key \"a\" {\n  policy = \"read\"\n}\n"}],
            "ExpandedRoles": [{"ID": "2", "Name": "web", "TemplatedPolicies": [
                {"TemplateName": "builtin/service", "TemplateVariables": {"name": "web"}, "Datacenters": ["dc1", "dc2"]},
            ]}],
            "AgentACLDefaultPolicy": "deny", "AgentACLDownPolicy": "extend-cache", "ResolvedByAgent": "s1",
        });
        let of_one = |template: &str, name: &str| (template.to_owned(), name.to_owned());
        let rules = Rules::from([
            (
                of_one(NODE, "n1"),
                ("of a node".to_owned(), "node \"n1\" { policy = \"write\" }\n".to_owned()),
            ),
            (
                of_one(SERVICE, "web"),
                ("of a service".to_owned(), "service \"web\" { policy = \"write\" }\n".to_owned()),
            ),
        ]);
        let rendered = token(&value, false, &rules);
        for part in [
            "Policies:\n\tPolicy Name: read\n\t\tID: 1\n\t\tDescription: \n\t\tRules:\n",
            "\t\t\tkey \"a\" {\n\t\t\t  policy = \"read\"\n\t\t\t}\n\n",
            "Node Identities:\n\tName: n1 (Datacenter: dc1)\n\t\tDescription: of a node\n\t\tRules:\n\t\t\tnode \"n1\"",
            "Roles:\n\tRole Name: web\n\t\tID: 2\n\t\tDescription: \n\t\tTemplated Policies:\n",
            "\t\t\tbuiltin/service\n\t\t\t\tName: web\n\t\t\t\tDatacenters: dc1, dc2\n",
            "Resolved By Agent: \"s1\"\n\nDefault Policy: deny\n",
        ] {
            assert!(rendered.contains(part), "{part}\nis not in\n{rendered}");
        }
        assert_eq!(templated(&value), [of_one(NODE, "n1")]);
    }
}
