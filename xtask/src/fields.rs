//! Reference of the fields of the custom resources, generated from their definitions.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use serde_json::Value;

const HEAD: &str = "\
<!-- Generated from the operator's Rust types by `cargo xtask crds`. Do not edit. -->

# Fields of the Kubernetes resources

All resources belong to the API group `concord.dev`. `kubectl explain KIND.spec` shows the same descriptions, and
`kubectl explain KIND.status` the descriptions of the status.
";

/// Returns the page for resource definitions in YAML format.
pub fn page(definitions: &[&str]) -> Result<String> {
    let mut page = HEAD.to_owned();
    for definition in definitions {
        let definition: Value = serde_yaml::from_str(definition)?;
        let kind =
            definition["spec"]["names"]["kind"].as_str().context("a definition has a kind")?;
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        writeln!(page, "\n## {kind}\n\n{}\n", description(schema))?;
        writeln!(page, "| field of `spec` | type | default | description |\n|---|---|---|---|")?;
        write_fields(&mut page, "", &schema["properties"]["spec"])?;
    }
    Ok(page)
}

fn write_fields(page: &mut String, prefix: &str, object: &Value) -> Result<()> {
    for (name, field) in object["properties"].as_object().into_iter().flatten() {
        // Only in the schema so that a rule can forbid them, such as the reserved keys of
        // `extraConfig`.
        if field["description"].is_null() && prefix.ends_with("extraConfig.") {
            continue;
        }
        let is_required =
            object["required"].as_array().is_some_and(|names| names.iter().any(|it| it == name));
        let default = match &field["default"] {
            _ if is_required => "required".to_owned(),
            // The rows of its fields show their defaults.
            Value::Null | Value::Object(_) => String::new(),
            value => format!("`{value}`"),
        };
        writeln!(
            page,
            "| `{prefix}{name}` | {} | {default} | {} |",
            type_name(field),
            description(field)
        )?;
        write_fields(page, &format!("{prefix}{name}."), field)?;
        write_fields(page, &format!("{prefix}{name}[]."), &field["items"])?;
    }
    Ok(())
}

fn type_name(field: &Value) -> String {
    if let Some(values) = field["enum"].as_array() {
        return values
            .iter()
            .filter_map(Value::as_str)
            .map(|value| format!("`{value}`"))
            .collect::<Vec<_>>()
            .join(", ");
    }
    match field["type"].as_str() {
        Some("array") => format!("list of {}", type_name(&field["items"])),
        Some(name) => name.to_owned(),
        None => "any".to_owned(),
    }
}

fn description(field: &Value) -> String {
    let words: Vec<&str> =
        field["description"].as_str().unwrap_or_default().split_whitespace().collect();
    words.join(" ").replace('|', "\\|")
}
