//! Resources of consul-k8s that declare config entries.

use consul_k8s::{GROUP, Kind, set_fields, translate};
use model::{ConfigEntry, EntryKind};
use serde_json::{Value, json};

use super::gateway_resources::GUIDE;
use super::{Conversion, Impact};

/// Converts a resource into a `ConsulConfigEntry`.
pub(super) fn convert(resource: &Value, cluster: &str, conversion: &mut Conversion) {
    let kind = resource["kind"].as_str().unwrap_or_default();
    let name = resource["metadata"]["name"].as_str().unwrap_or_default();
    let input = format!("{kind} {name}");
    let version = resource["apiVersion"].as_str().and_then(|version| version.split_once('/'));
    if version.is_none_or(|(group, _)| group != GROUP) {
        return conversion.report_unsupported(
            input,
            "it is not a resource of consul-k8s",
            Impact::Feature,
        );
    }
    let Some(kind) = Kind::named(kind) else {
        if matches!(kind, "PeeringAcceptor" | "PeeringDialer") {
            let advice = "run `kubectl consul peer` once both clusters use Concord";
            return conversion.report_unsupported(input, advice, Impact::Feature);
        }
        let impact = if kind == "Registration" { Impact::Feature } else { Impact::Security };
        return conversion.report_unsupported(input, "Concord has no such resource", impact);
    };
    let parsed = match translate(kind, name, &resource["spec"]) {
        Ok(parsed) => parsed,
        Err(error) => {
            return conversion.report_unsupported(input, error.to_string(), Impact::Security);
        }
    };
    if parsed.has_namespaces() {
        let advice = "Concord has no namespaces; apply the resource unchanged, with spec.teams and spec.consulK8s";
        return conversion.report_unsupported(input, advice, Impact::Security);
    }
    let kind = parsed.entry.kind();
    let name = &parsed.entry.name;
    let fields = set_fields(&parsed.entry);
    let own_name = resource_name(&parsed.entry);
    if conversion.resources.iter().any(|other| other["metadata"]["name"] == own_name) {
        return conversion.report_unsupported(
            input,
            format!("another resource also declares {kind}/{name}; merge them"),
            Impact::Security,
        );
    }
    if kind == EntryKind::IngressGateway {
        conversion.add_task(format!(
            "the operator runs no pods for {input}: replace it with a Gateway; {GUIDE}"
        ));
    }
    if let Some(warning) = parsed.warning {
        conversion.report_unsupported(format!("a part of {input}"), warning, Impact::Feature);
    }
    let spec =
        json!({"cluster": {"name": cluster}, "kind": kind.as_str(), "name": name, "entry": fields});
    conversion.add("ConsulConfigEntry", &own_name, &spec);
}

/// Returns a name that Kubernetes accepts, such as `service-defaults.web`.
fn resource_name(entry: &ConfigEntry) -> String {
    if entry.name == "*" {
        return format!("{}.all.services", entry.kind());
    }
    let name =
        entry.name.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    format!("{}.{}", entry.kind(), name.trim_matches('-'))
}
