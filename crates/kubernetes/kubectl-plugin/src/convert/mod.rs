//! `kubectl consul convert`: turns the Helm values and the resources of consul-k8s into their
//! equivalents for Concord. Pure functions.
//!
//! Each input is either converted or reported as a [`Loss`].

mod agents;
mod catalog_sync;
mod entries;
mod gateway_resources;
mod gateway_values;
mod releases;
mod values;

use std::fmt::Write as _;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// Name of the cluster if neither the command line nor the values give one.
const DEFAULT_NAME: &str = "consul";

/// Input that has no equivalent in the output.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Loss {
    /// Path of a value, or kind and name of a resource. Never a value, which may be a secret.
    input: String,
    advice: String,
    impact: Impact,
}

/// Consequence of leaving an input out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Impact {
    /// A feature is missing.
    Feature,
    /// It could grant access, weaken encryption or remove a limit.
    Security,
}

/// Converted resources, and what they lack.
#[derive(Debug, Default)]
struct Conversion {
    resources: Vec<Value>,
    losses: Vec<Loss>,
    /// Tasks for the user, such as creating a Secret.
    tasks: Vec<String>,
    /// Secret with the token for resources, if the operator has no management token.
    token_secret: Option<String>,
    /// The input has resources. Their converted forms would conflict with the applied originals.
    has_entries: bool,
    /// The input has a Gateway, so the cluster must run gateways.
    has_gateways: bool,
}

impl Conversion {
    fn add(&mut self, kind: &str, name: &str, spec: &Value) {
        let mut spec = spec.clone();
        if let Some(secret) = self.token_secret.clone()
            && let Some(cluster) = spec.get_mut("cluster").filter(|it| it["token"].is_null())
        {
            cluster["token"] = json!({"name": secret, "key": "token"});
            self.add_task(format!("create the Secret {secret} with the key token: a token that can write the objects of each {kind}"));
        }
        let resource = json!({"apiVersion": "concord.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.resources.push(resource);
    }

    fn add_task(&mut self, task: impl Into<String>) {
        let task = task.into().replace(char::is_control, " ");
        if !self.tasks.contains(&task) {
            self.tasks.push(task);
        }
    }

    fn report_unsupported(
        &mut self,
        input: impl Into<String>,
        advice: impl Into<String>,
        impact: Impact,
    ) {
        let loss = Loss { input: input.into(), advice: advice.into(), impact };
        if !self.losses.contains(&loss) {
            self.losses.push(loss);
        }
    }
}

/// Converts YAML files, given by name and text. Several files of values are merged in order, as in
/// Helm. Returns the resources as YAML, after comments that list what was not converted.
///
/// # Errors
/// Fails when a file is invalid, or, unless `is_partial`, when a setting that protects the cluster
/// cannot be converted.
pub fn convert(
    files: &[(String, String)],
    cluster: Option<&str>,
    is_partial: bool,
) -> Result<String> {
    let mut conversion = Conversion::default();
    let mut helm_values: Option<Value> = None;
    let mut resources = Vec::new();
    for (name, text) in files {
        for document in serde_yaml::Deserializer::from_str(text) {
            let document = parse(document).with_context(|| format!("{name} is not valid YAML"))?;
            let document = releases::inline_values(&document, &mut conversion)?.unwrap_or(document);
            match (&document["kind"], &document["items"]) {
                _ if document.is_null() => {}
                (Value::String(_), Value::Array(items)) => resources.extend(items.iter().cloned()),
                (Value::String(_), _) => resources.push(document),
                _ if document.is_object() => {
                    merge(helm_values.get_or_insert(Value::Null), document);
                }
                _ => bail!("{name} contains neither Helm values nor Kubernetes resources"),
            }
        }
    }
    let (of_gateways, resources): (Vec<_>, Vec<_>) =
        resources.into_iter().partition(gateway_resources::includes);
    conversion.has_gateways = of_gateways.iter().any(|it| it["kind"] == "Gateway");
    conversion.has_entries = !resources.is_empty();
    let helm_values = helm_values.map(releases::chart_values).transpose()?;
    let named = helm_values.as_ref().and_then(|values| values["global"]["name"].as_str());
    let cluster = cluster.or(named).unwrap_or(DEFAULT_NAME).to_owned();
    if let Some(helm_values) = helm_values {
        values::convert(helm_values, &cluster, &mut conversion)?;
    }
    for resource in &resources {
        entries::convert(resource, &cluster, &mut conversion);
    }
    gateway_resources::convert(&of_gateways, &mut conversion);
    render(&conversion, is_partial)
}

fn parse(document: serde_yaml::Deserializer<'_>) -> Result<Value> {
    let mut yaml = serde_yaml::Value::deserialize(document)?;
    yaml.apply_merge()?;
    Ok(serde_json::to_value(yaml)?)
}

fn merge(target: &mut Value, value: Value) {
    match (target, value) {
        (Value::Object(target), Value::Object(fields)) => {
            fields
                .into_iter()
                .for_each(|(name, value)| merge(target.entry(name).or_insert(Value::Null), value));
        }
        (target, value) => *target = value,
    }
}

fn render(conversion: &Conversion, is_partial: bool) -> Result<String> {
    let list = |prefix: &str, impact: Impact| {
        let losses = conversion.losses.iter().filter(|loss| loss.impact == impact);
        let lines = losses
            .map(|loss| format!("{}: {}", loss.input, loss.advice).replace(char::is_control, " "));
        lines.map(|line| format!("{prefix}{line}\n")).collect::<Vec<_>>().concat()
    };
    let protective = list("  ", Impact::Security);
    ensure!(
        is_partial || protective.is_empty(),
        "these settings cannot be converted, and their loss could grant access, weaken encryption or remove a limit:\n\
         {protective}Remove them, or pass --partial to convert the rest."
    );
    let mut text = list("# NOT CONVERTED, SECURITY: ", Impact::Security)
        + &list("# Not converted: ", Impact::Feature);
    for task in &conversion.tasks {
        writeln!(text, "# To do: {task}")?;
    }
    for resource in &conversion.resources {
        write!(text, "---\n{}", serde_yaml::to_string(resource)?)?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests;
