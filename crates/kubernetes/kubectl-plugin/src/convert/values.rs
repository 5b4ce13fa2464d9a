//! Helm values of consul-k8s. Each converted value is removed from the input, and the rest is
//! reported.

use anyhow::{Context as _, Result, bail};
use operator_api::ConsulClusterSpec;
use operator_api::extra_config::reserved;
use serde_json::{Value, json};

use super::Conversion;

/// Values that only move: the path in the chart, and that in the spec of a `ConsulCluster`.
const MOVED: &[(&str, &str)] = &[
    ("global.datacenter", "datacenter"),
    ("global.domain", "domain"),
    ("global.logJSON", "logJSON"),
    ("global.recursors", "dns.recursors"),
    ("global.extraLabels", "inheritedMetadata.labels"),
    ("global.acls.manageSystemACLs", "acl.enabled"),
    ("global.bootstrapACLs", "acl.enabled"),
    ("global.tls.serverAdditionalDNSSANs", "tls.extraDNSNames"),
    ("global.gossipEncryption.secretName", "gossip.secretRef.name"),
    ("global.gossipEncryption.secretKey", "gossip.secretRef.key"),
    ("server.replicas", "server.replicas"),
    ("server.storage", "server.storage.size"),
    ("server.storageClass", "server.storage.className"),
    ("server.extraLabels", "server.podTemplate.metadata.labels"),
    ("server.priorityClassName", "server.podTemplate.spec.priorityClassName"),
    ("server.disruptionBudget.maxUnavailable", "disruption.maxUnavailable"),
    ("client.extraLabels", "client.podTemplate.metadata.labels"),
    ("client.priorityClassName", "client.podTemplate.spec.priorityClassName"),
    ("dns.clusterIP", "dns.service.clusterIP"),
];

/// Like [`MOVED`], for values that can be YAML or JSON inside of a string.
const EMBEDDED: &[(&str, &str)] = &[
    ("server.resources", "server.resources"),
    ("server.annotations", "server.podTemplate.metadata.annotations"),
    ("server.nodeSelector", "server.podTemplate.spec.nodeSelector"),
    ("server.tolerations", "server.podTemplate.spec.tolerations"),
    ("server.extraConfig", "server.extraConfig"),
    ("client.resources", "client.resources"),
    ("client.annotations", "client.podTemplate.metadata.annotations"),
    ("client.nodeSelector", "client.nodeSelector"),
    ("client.tolerations", "client.tolerations"),
    ("client.extraConfig", "client.extraConfig"),
    ("dns.annotations", "dns.service.annotations"),
];

/// Values for something that Concord always does.
const UNNEEDED: &[&str] = &[
    "global.name",
    "global.tls.enableAutoEncrypt",
    "global.tls.verify",
    "global.gossipEncryption.autoGenerate",
    "global.metrics.enabled",
    "global.metrics.enableAgentMetrics",
    "server.bootstrapExpect",
    "server.connect",
    "client.grpc",
    "controller.enabled",
    "ui.enabled",
];

/// Advice for other values by the start of their path, and whether their loss is dangerous. The
/// first match applies.
const ADVICE: &[(&str, &str, bool)] = &[
    ("global.image", "Concord has its own image; see spec.image", false),
    ("server.image", "Concord has its own image; see spec.image", false),
    ("client.image", "Concord has its own image; see spec.image", false),
    (
        "global.acls.bootstrapToken",
        "store the token in the Secret <name>-bootstrap-acl-token",
        false,
    ),
    ("global.acls", "the operator manages the ACLs; see spec.acl", true),
    ("global.tls", "the operator issues its own certificates; see spec.tls", true),
    ("server.serverCert", "see spec.tls.secrets", true),
    ("global.secretsBackend", "Concord reads Kubernetes Secrets only", true),
    ("global.adminPartitions", "Concord has no admin partitions", true),
    ("global.enableConsulNamespaces", "Concord has no namespaces", true),
    ("global.federation", "see spec.federation, which needs no mesh gateways", false),
    ("server.auditLogs", "set audit in spec.server.extraConfig", true),
    ("server.limits", "set limits in spec.server.extraConfig", true),
    (
        "server.extraVolumes",
        "use spec.server.podTemplate; configuration in these volumes is not loaded",
        true,
    ),
    (
        "client.extraVolumes",
        "use spec.client.podTemplate; configuration in these volumes is not loaded",
        true,
    ),
    ("server.snapshotAgent", "create a ConsulBackupSchedule", false),
    ("server.exposeService", "see spec.services.http", false),
    ("server.affinity", "see spec.server.spread, or use spec.server.podTemplate", false),
    ("server.", "see spec.server.podTemplate", false),
    ("client.", "see spec.client.podTemplate", false),
    ("ui.", "see spec.services.http, and ui in the values of Concord's chart", false),
    ("connectInject.", "the mesh has no such setting; see spec.mesh", false),
];

/// Values that are not yet converted.
struct Input(Value);

impl Input {
    /// Removes a value. Returns `None` if it is missing, empty, or `-`, with which the chart
    /// selects a default.
    fn take(&mut self, path: &str) -> Option<Value> {
        let value = self.0.pointer_mut(&format!("/{}", path.replace('.', "/")))?.take();
        Some(value).filter(|value| !is_empty(value) && value != "-")
    }

    fn flag(&mut self, path: &str) -> Result<Option<bool>> {
        match self.take(path) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(flag)),
            Some(value) if value == "true" || value == "false" => Ok(Some(value == "true")),
            Some(_) => bail!("{path} must be true or false"),
        }
    }

    /// Returns whether a section is enabled. The values of a disabled one have no effect and are
    /// removed.
    fn is_enabled(&mut self, section: &str, default: bool) -> Result<bool> {
        let is_enabled = self.flag(&format!("{section}.enabled"))?.unwrap_or(default);
        if !is_enabled {
            self.take(section);
        }
        Ok(is_enabled)
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || *value == "" || *value == json!([]) || *value == json!({})
}

fn set(target: &mut Value, path: &str, value: Value) {
    *path.split('.').fold(target, |target, name| &mut target[name]) = value;
}

/// Converts the values into a `ConsulCluster` and a `ConsulCatalogSync`.
pub(super) fn convert(values: Value, cluster: &str, conversion: &mut Conversion) -> Result<()> {
    if !["global", "server", "client", "connectInject", "syncCatalog", "ui", "dns"]
        .iter()
        .any(|it| values[it].is_object())
    {
        bail!(
            "these are not values of consul-k8s; if they belong to a parent chart, pass only the part for Consul"
        );
    }
    let mut input = Input(values);
    let is_default_on = input.flag("global.enabled")?.unwrap_or(true);
    if !input.is_enabled("server", is_default_on)? {
        bail!("these values run no servers; a ConsulCluster always has its own");
    }
    let mut spec = json!({});
    // The default of Concord stays unless the values disable the client agents, because its mesh
    // needs them.
    let has_mesh = input.is_enabled("connectInject", is_default_on)?;
    if !input.is_enabled("client", true)? && !has_mesh {
        set(&mut spec, "client.enabled", json!(false));
    }
    for (section, field) in
        [("dns", "dns.service.enabled"), ("server.disruptionBudget", "disruption.enabled")]
    {
        if !input.is_enabled(section, true)? {
            set(&mut spec, field, json!(false));
        }
    }
    if input.is_enabled("global.tls", false)? {
        set(&mut spec, "tls.http", json!("Both"));
        if input.flag("global.tls.httpsOnly")?.unwrap_or(true) {
            conversion.lose(
                "global.tls.httpsOnly, true by default",
                "the API also stays available without TLS",
                true,
            );
        }
    }
    if has_mesh {
        mesh(&mut input, &mut spec, conversion)?;
    }
    move_values(&mut input, &mut spec, conversion)?;
    serde_json::from_value::<ConsulClusterSpec>(spec.clone())
        .context("a value has the wrong type or format")?;
    conversion.add("ConsulCluster", cluster, &spec);
    if input.is_enabled("syncCatalog", false)? {
        catalog_sync(&mut input, cluster, conversion)?;
    }
    UNNEEDED.iter().for_each(|path| drop(input.take(path)));
    report(&input.0, "", conversion);
    Ok(())
}

fn move_values(input: &mut Input, spec: &mut Value, conversion: &mut Conversion) -> Result<()> {
    for (from, to) in MOVED {
        if let Some(value) = input.take(from) {
            set(spec, to, value);
        }
    }
    for (from, to) in EMBEDDED {
        match input.take(from) {
            Some(Value::String(text)) if text.contains("{{ ") => {
                conversion.lose(*from, "it is a Helm template", from.ends_with("extraConfig"));
            }
            Some(Value::String(text)) => {
                let value = serde_json::from_str(&text).or_else(|_| serde_yaml::from_str(&text));
                set(
                    spec,
                    to,
                    value.ok().with_context(|| format!("{from} contains neither JSON nor YAML"))?,
                );
            }
            Some(value) => set(spec, to, value),
            None => {}
        }
    }
    if let Some(Value::String(level)) = input.take("global.logLevel") {
        spec["logLevel"] = json!(level.to_lowercase());
    }
    for agents in ["server", "client"] {
        let Some(Value::Object(config)) = spec.pointer_mut(&format!("/{agents}/extraConfig"))
        else {
            continue;
        };
        let managed: Vec<_> = config.keys().filter_map(|key| reserved(key)).collect();
        config.retain(|key, _| reserved(key).is_none());
        for key in managed {
            let is_protective = ["acl", "tls", "encrypt", "ports", "client_addr"].contains(&key);
            conversion.lose(
                format!("{agents}.extraConfig.{key}"),
                "the operator manages this setting",
                is_protective,
            );
        }
    }
    Ok(())
}

/// Enables the mesh. With transparent proxies, the default of the chart, pods accept no callers
/// from outside of it.
fn mesh(input: &mut Input, spec: &mut Value, conversion: &mut Conversion) -> Result<()> {
    let is_transparent =
        input.flag("connectInject.transparentProxy.defaultEnabled")?.unwrap_or(true);
    spec["mesh"] =
        json!({"enabled": true, "plaintext": if is_transparent { "Refused" } else { "Allowed" }});
    input.take("connectInject.cni.enabled");
    let joins_all = input.flag("connectInject.default")?.unwrap_or(false);
    let advice = "pods only join the mesh in namespaces with the label concord.dev/mesh=enabled";
    conversion.lose(
        if joins_all { "connectInject.default" } else { "the selection of pods for the mesh" },
        advice,
        joins_all,
    );
    Ok(())
}

fn catalog_sync(input: &mut Input, cluster: &str, conversion: &mut Conversion) -> Result<()> {
    let mut flag = |name: &str| {
        Ok::<_, anyhow::Error>(input.flag(&format!("syncCatalog.{name}"))?.unwrap_or(true))
    };
    let mut spec = json!({
        "cluster": {"name": cluster},
        "toConsul": {
            "enabled": flag("toConsul")?,
            "services": if flag("default")? { "All" } else { "Annotated" },
            "namespaceSuffix": flag("addK8SNamespaceSuffix")?,
        },
        "toKubernetes": {"enabled": flag("toK8S")?},
    });
    let mut allowed = input.take("syncCatalog.k8sAllowNamespaces").unwrap_or(json!(["*"]));
    let denied = input
        .take("syncCatalog.k8sDenyNamespaces")
        .unwrap_or(json!(["kube-system", "kube-public"]));
    let (Some(names), Some(denied)) = (allowed.as_array_mut(), denied.as_array()) else {
        bail!("syncCatalog.k8sAllowNamespaces and k8sDenyNamespaces must be lists");
    };
    names.retain(|name| !denied.contains(name));
    if names.contains(&json!("*")) {
        let advice = "Concord cannot exclude namespaces, not even the default ones; list k8sAllowNamespaces instead";
        conversion.lose("syncCatalog.k8sDenyNamespaces", advice, true);
    }
    // An empty list would select the namespace of the resource.
    if names.is_empty() {
        set(&mut spec, "toConsul.enabled", json!(false));
    }
    set(&mut spec, "toConsul.namespaces", allowed);
    set(
        &mut spec,
        "toConsul.tags",
        json!([input.take("syncCatalog.k8sTag").unwrap_or(json!("k8s"))]),
    );
    if let Some(prefix) = input.take("syncCatalog.k8sPrefix") {
        set(&mut spec, "toKubernetes.prefix", prefix);
    }
    conversion.add("ConsulCatalogSync", cluster, &spec);
    Ok(())
}

/// Reports each remaining value that is set, except in disabled sections.
fn report(value: &Value, path: &str, conversion: &mut Conversion) {
    match value {
        _ if is_empty(value) || value["enabled"] == false => {}
        Value::Object(fields) => {
            let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
            fields
                .iter()
                .for_each(|(name, value)| report(value, &format!("{prefix}{name}"), conversion));
        }
        _ => {
            let found = ADVICE.iter().find(|(start, ..)| path.starts_with(start));
            let (_, advice, is_protective) =
                found.unwrap_or(&("", "Concord has no such setting", false));
            conversion.lose(path, *advice, *is_protective && *value != false);
        }
    }
}
