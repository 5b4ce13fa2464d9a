//! Resources of consul-k8s that declare config entries.

use model::{ConfigEntry, EntryKind};
use serde_json::{Value, json};

use super::{Conversion, Impact};

const GROUP: &str = "consul.hashicorp.com/";

/// Kinds of consul-k8s with the kinds of their entries.
const KINDS: &[(&str, EntryKind)] = &[
    ("ControlPlaneRequestLimit", EntryKind::ControlPlaneRequestLimit),
    ("ExportedServices", EntryKind::ExportedServices),
    ("IngressGateway", EntryKind::IngressGateway),
    ("JWTProvider", EntryKind::JwtProvider),
    ("Mesh", EntryKind::Mesh),
    ("ProxyDefaults", EntryKind::ProxyDefaults),
    ("SamenessGroup", EntryKind::SamenessGroup),
    ("ServiceDefaults", EntryKind::ServiceDefaults),
    ("ServiceIntentions", EntryKind::ServiceIntentions),
    ("ServiceResolver", EntryKind::ServiceResolver),
    ("ServiceRouter", EntryKind::ServiceRouter),
    ("ServiceSplitter", EntryKind::ServiceSplitter),
    ("TerminatingGateway", EntryKind::TerminatingGateway),
];

/// Converts a resource into a `ConsulConfigEntry`.
pub(super) fn convert(resource: &Value, cluster: &str, conversion: &mut Conversion) {
    let kind = resource["kind"].as_str().unwrap_or_default();
    let input = format!("{kind} {}", resource["metadata"]["name"].as_str().unwrap_or_default());
    if !resource["apiVersion"].as_str().is_some_and(|version| version.starts_with(GROUP)) {
        return conversion.report_unsupported(
            input,
            "it is not a resource of consul-k8s",
            Impact::Feature,
        );
    }
    let Some((_, kind)) = KINDS.iter().find(|(known, _)| *known == kind) else {
        if matches!(kind, "PeeringAcceptor" | "PeeringDialer") {
            let advice = "run `kubectl consul peer` once both clusters use Concord";
            return conversion.report_unsupported(input, advice, Impact::Feature);
        }
        let impact = if kind == "Registration" { Impact::Feature } else { Impact::Security };
        return conversion.report_unsupported(input, "Concord has no such resource", impact);
    };
    let parsed = match read(resource, *kind) {
        Ok(parsed) => parsed,
        Err(error) => return conversion.report_unsupported(input, error, Impact::Security),
    };
    let kind = parsed.entry.kind();
    let name = &parsed.entry.name;
    let fields = &parsed.entry.body;
    if let Some(refusal) =
        parsed.refusal().or_else(|| model::protection::entry_refusal(&parsed.entry))
    {
        return conversion.report_unsupported(input, refusal, Impact::Security);
    }
    let own_name = resource_name(&parsed.entry);
    if conversion.resources.iter().any(|other| other["metadata"]["name"] == own_name) {
        return conversion.report_unsupported(
            input,
            format!("another resource also declares {kind}/{name}; merge them"),
            Impact::Security,
        );
    }
    if let Some(warning) = parsed.warning() {
        conversion.report_unsupported(format!("a part of {input}"), warning, Impact::Feature);
    }
    let spec =
        json!({"cluster": {"name": cluster}, "kind": kind.as_str(), "name": name, "entry": fields});
    conversion.add("ConsulConfigEntry", &own_name, &spec);
}

fn read(resource: &Value, kind: EntryKind) -> Result<config::ParsedEntry, String> {
    let mut body = resource["spec"].as_object().cloned().unwrap_or_default();
    let mut name = resource["metadata"]["name"].clone();
    if kind == EntryKind::ServiceIntentions {
        let Some(Value::Object(mut destination)) = body.remove("destination") else {
            return Err("spec.destination is missing".to_owned());
        };
        name = destination
            .remove("name")
            .filter(|name| name != "")
            .ok_or("spec.destination.name is missing")?;
        // The namespace and the partition are checked with the entry.
        body.extend(destination);
    }
    body.extend([("Kind".to_owned(), json!(kind.as_str())), ("Name".to_owned(), name)]);
    config::read_entry(&Value::Object(body)).map_err(|error| error.to_string())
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
