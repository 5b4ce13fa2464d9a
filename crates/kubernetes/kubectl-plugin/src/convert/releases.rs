//! Helm values inside of a resource of Flux or Argo CD, or inside of the values of a parent chart.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{Conversion, Impact, merge, parse};

/// Name of the chart of consul-k8s.
const CHART: &str = "consul";
/// Sections by which values of the chart are recognized.
const SECTIONS: [&str; 8] =
    ["global", "server", "externalServers", "client", "connectInject", "syncCatalog", "ui", "dns"];
/// Fields with values that are not inline. They can enable ACLs or TLS.
const OTHER_SOURCES: [&str; 5] =
    ["/valuesFrom", "/chart/spec/valuesFiles", "/valueFiles", "/parameters", "/fileParameters"];

/// Returns the values of a `HelmRelease` or an `Application`; `None` unless it installs the chart.
pub(super) fn inline_values(
    resource: &Value,
    conversion: &mut Conversion,
) -> Result<Option<Value>> {
    let Some(helm) = helm_settings(resource) else { return Ok(None) };
    for field in OTHER_SOURCES {
        if helm.pointer(field).and_then(Value::as_array).is_some_and(|all| !all.is_empty()) {
            conversion.report_unsupported(
                field.trim_start_matches('/').replace('/', "."),
                "only inline values are read; pass all values of the release as files instead",
                Impact::Security,
            );
        }
    }
    // Argo CD ignores `values` if there is a `valuesObject`.
    let field = if helm["valuesObject"].is_null() { "values" } else { "valuesObject" };
    let inline = match &helm[field] {
        Value::String(text) => parse(serde_yaml::Deserializer::from_str(text))
            .context("the values of the release are not valid YAML")?,
        other => other.clone(),
    };
    // A release without values installs the defaults of the chart.
    let mut values = json!({"global": {}});
    if !inline.is_null() {
        merge(&mut values, inline);
    }
    Ok(Some(values))
}

fn helm_settings(resource: &Value) -> Option<&Value> {
    let spec = &resource["spec"];
    match resource["kind"].as_str()? {
        "HelmRelease" => {
            let names = [&spec["chart"]["spec"]["chart"], &spec["chartRef"]["name"]];
            names.into_iter().any(|name| *name == CHART).then_some(spec)
        }
        "Application" => {
            let others = spec["sources"].as_array().into_iter().flatten();
            let mut sources = others.chain([&spec["source"]]);
            sources.find(|source| source["chart"] == CHART).map(|source| &source["helm"])
        }
        _ => None,
    }
}

/// Returns the values that the chart receives. As in Helm, a subchart gets its own section, and
/// `global` of its parent takes precedence.
pub(super) fn chart_values(mut values: Value) -> Result<Value> {
    let advice = "if they belong to a parent chart, pass only the part for Consul";
    if !has_sections(&values[CHART]) {
        ensure!(has_sections(&values), "these are not values of consul-k8s; {advice}");
        return Ok(values);
    }
    let mut own = values[CHART].take();
    let global = values["global"].take();
    ensure!(!has_sections(&values), "there are values inside and outside of `{CHART}`; {advice}");
    if global.is_object() {
        merge(&mut own["global"], global);
    }
    Ok(own)
}

fn has_sections(values: &Value) -> bool {
    SECTIONS.iter().any(|section| values[section].is_object())
}
