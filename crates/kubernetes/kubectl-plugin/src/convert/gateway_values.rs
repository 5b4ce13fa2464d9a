//! Helm values of consul-k8s for API gateways and terminating gateways.

use anyhow::Result;
use serde_json::{Value, json};

use super::values::{Input, set};
use super::{Conversion, Impact, merge};

/// Values of the pods of both kinds, with their fields in the settings of Concord.
const POD: [(&str, &str); 4] = [
    ("resources", "resources"),
    ("nodeSelector", "podTemplate.spec.nodeSelector"),
    ("tolerations", "podTemplate.spec.tolerations"),
    ("priorityClassName", "podTemplate.spec.priorityClassName"),
];
/// Further values of `managedGatewayClass`.
const CLASS: [(&str, &str); 3] = [
    ("serviceType", "serviceType"),
    ("deployment.defaultInstances", "replicas"),
    ("copyAnnotations.service.annotations", "allowedInfrastructureKeys"),
];
/// Further values of a terminating gateway.
const TERMINATING: [(&str, &str); 3] = [
    ("name", "name"),
    ("replicas", "replicas"),
    ("annotations", "podTemplate.metadata.annotations"),
];
/// Section into which the values of the first terminating gateway are merged.
const DEFAULTS: &str = "terminatingGateways.defaults";

/// Adds the gateways to the spec of a cluster with the mesh.
pub(super) fn convert(
    input: &mut Input,
    spec: &mut Value,
    conversion: &mut Conversion,
) -> Result<()> {
    // Before chart 1.2, the API gateway had its own controller.
    let section = if input.is_enabled("apiGateway", false)? {
        "apiGateway"
    } else {
        "connectInject.apiGateway"
    };
    if section == "apiGateway" || input.has(section) || conversion.has_gateways {
        spec["gatewayAPI"] =
            settings(input, &format!("{section}.managedGatewayClass"), &CLASS, conversion)?;
        spec["gatewayAPI"]["enabled"] = true.into();
        input.take(&format!("{section}.manageExternalCRDs"));
        conversion.add_task("install the definitions of the Gateway API; if the old chart owns them, its removal deletes all Gateways and routes");
    }
    if input.is_enabled("terminatingGateways", false)? {
        spec["mesh"]["terminatingGateway"] = terminating(input, conversion)?;
    }
    Ok(())
}

fn settings(
    input: &mut Input,
    section: &str,
    further: &[(&str, &str)],
    conversion: &mut Conversion,
) -> Result<Value> {
    let mut settings = json!({});
    for (from, to) in further.iter().chain(&POD) {
        if let Some(value) = input.take_embedded(&format!("{section}.{from}"), conversion)? {
            set(&mut settings, to, value);
        }
    }
    Ok(settings)
}

/// Returns the settings of the first terminating gateway. Its config entry links the services.
fn terminating(input: &mut Input, conversion: &mut Conversion) -> Result<Value> {
    let gateways = input.take("terminatingGateways.gateways").unwrap_or_default();
    if let Some(first) = gateways.get(0) {
        set(&mut input.0, DEFAULTS, first.clone());
    }
    if gateways.get(1).is_some() {
        let advice =
            "the operator runs only the first terminating gateway; link all services to it";
        conversion.report_unsupported("terminatingGateways.gateways", advice, Impact::Feature);
    }
    let mut settings = settings(input, DEFAULTS, &TERMINATING, conversion)?;
    if let Some(Value::Array(extra)) = input.take(&format!("{DEFAULTS}.extraVolumes")) {
        let (volumes, mounts): (Vec<_>, Vec<_>) =
            extra.iter().enumerate().map(|(number, it)| volume(number, it)).unzip();
        let envoy = json!({"name": "envoy", "volumeMounts": mounts});
        merge(
            &mut settings["podTemplate"],
            json!({"spec": {"volumes": volumes, "initContainers": [envoy]}}),
        );
    }
    Ok(settings)
}

/// Returns a volume with its mount at the path of the chart, to which config entries refer.
fn volume(number: usize, extra: &Value) -> (Value, Value) {
    let (name, object) =
        (format!("userconfig-{number}"), extra["name"].as_str().unwrap_or_default());
    let (kind, field) =
        if extra["type"] == "secret" { ("secret", "secretName") } else { ("configMap", "name") };
    let mut source = json!({field: object});
    if let Some(items) = extra.get("items") {
        source["items"] = items.clone();
    }
    let path = format!("/consul/userconfig/{object}");
    (
        json!({"name": name, kind: source}),
        json!({"name": name, "mountPath": path, "readOnly": true}),
    )
}
