//! Helm values for the client agents: their ports on the nodes, and servers outside of Kubernetes.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::values::{Input, set};
use super::{Conversion, Impact};

/// Values that need client agents, or that only charts before 1.0 have. These charts run client
/// agents by default.
const SIGNS_OF_CLIENTS: [&str; 6] = [
    "client",
    "connectInject.centralConfig",
    "controller",
    "global.bootstrapACLs",
    "global.imageEnvoy",
    "global.tls.enableAutoEncrypt",
];
/// Version of Consul in chart 1.0.
const FIRST_WITHOUT_CLIENTS: (u32, u32) = (1, 14);

/// Client agents of the old installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clients {
    /// They run, on host ports.
    Enabled,
    /// The values turn them off.
    Disabled,
    /// The values leave them to the default, which depends on the version of the chart.
    Unknown,
}

impl Clients {
    /// Reads `client.enabled`. `is_default_on` is the value of `global.enabled`.
    pub fn of(input: &mut Input, is_default_on: bool) -> Result<Self> {
        let is_old = has_old_image(input)
            .unwrap_or_else(|| SIGNS_OF_CLIENTS.iter().any(|path| input.has(path)));
        let inherits = is_old || input.get("client.enabled").is_some_and(|it| it == "-");
        Ok(match input.flag("client.enabled")? {
            Some(true) => Self::Enabled,
            Some(false) => {
                input.take("client");
                Self::Disabled
            }
            None if is_default_on && inherits => Self::Enabled,
            None => Self::Unknown,
        })
    }
}

/// Returns whether the image belongs to a chart before 1.0; `None` if its version is unknown.
pub(super) fn has_old_image(input: &Input) -> Option<bool> {
    // Consul Dataplane has replaced the client agents.
    if input.has("global.imageConsulDataplane") {
        return Some(false);
    }
    let (_, tag) = input.get("global.image")?.as_str()?.split('@').next()?.rsplit_once(':')?;
    let mut numbers = tag.split(['.', '-']).map(|number| number.parse::<u32>().ok());
    Some((numbers.next()??, numbers.next()??) < FIRST_WITHOUT_CLIENTS)
}

/// Keeps the API of the client agents at `HOST_IP`. Nodes that had no agent stay closed.
pub(super) fn node_access(
    input: &mut Input,
    clients: Clients,
    cluster: &str,
    spec: &mut Value,
    conversion: &mut Conversion,
) -> Result<()> {
    if clients == Clients::Unknown {
        conversion.add_task("if applications call HOST_IP:8500, as with charts before 1.0, set spec.client.network: HostPort");
    }
    if clients != Clients::Enabled {
        return Ok(());
    }
    let is_on_host = input.flag("client.hostNetwork")?.unwrap_or(false);
    set(spec, "client.network", json!(if is_on_host { "HostNetwork" } else { "HostPort" }));
    conversion.add_task("spec.client.network opens the API and DNS at HOST_IP: remove each old agent so that the new one can start, or remove the field if nothing calls HOST_IP");
    if spec["tls"]["http"] == "Both" && !is_on_host {
        let advice =
            format!("the nodes only forward port 8500; for HTTPS, use the Service {cluster}-agent");
        conversion.report_unsupported("HOST_IP:8501", advice, Impact::Feature);
    } else if !spec["tls"]["http"].is_null() {
        conversion.add_task(format!("give callers of HOST_IP:8501 the ConfigMap {cluster}-ca.crt and CONSUL_TLS_SERVER_NAME={cluster}-agent.NAMESPACE.svc"));
    }
    Ok(())
}

/// Turns the spec into a spec with `externalServers`.
pub(super) fn external_servers(
    input: &mut Input,
    clients: Clients,
    cluster: &str,
    spec: &mut Value,
    conversion: &mut Conversion,
) -> Result<()> {
    let configured = remove(spec, "/client/extraConfig", "retry_join");
    let hosts = input.take("externalServers.hosts");
    let join = input.take("client.join").or(configured).or(hosts).context(
        "these values run no servers and name none: set client.join, or externalServers.enabled and externalServers.hosts",
    )?;
    let join = match join {
        Value::Array(all) => all,
        one => vec![one],
    };
    let join: Vec<&str> = join.iter().map(join_address).collect::<Result<_>>()?;
    let had_clients = clients == Clients::Enabled;
    let is_exposed = input.flag("client.exposeGossipPorts")?.unwrap_or(false) || !had_clients;
    let network = if is_exposed { "HostPort" } else { "PodNetwork" };
    spec["externalServers"] = json!({"join": join, "network": network});
    if is_exposed && spec["client"]["network"] != "HostNetwork" {
        conversion.add_task("let the servers reach port 9311 of the nodes, and the nodes reach ports 8300 and 8301 of the servers");
    }
    credentials(input, had_clients, cluster, spec, conversion);
    Ok(())
}

/// Returns an entry for `retry_join`. The chart finds servers in a cloud with a command such as
/// `exec=discover -q addrs provider=aws ...`, whose arguments the agent understands itself.
fn join_address(entry: &Value) -> Result<&str> {
    let text = entry.as_str().context("the addresses of the servers must be strings")?;
    let Some(command) = text.strip_prefix("exec=") else { return Ok(text) };
    let start = command.find("provider=").context(
        "externalServers.hosts runs a command: list the addresses of the servers instead",
    )?;
    Ok(&command[start..])
}

/// Refers to Secrets with the credentials of the client agents. The chart creates them with the CA
/// key and the management token of the servers, which the operator does not take.
fn credentials(
    input: &mut Input,
    had_clients: bool,
    cluster: &str,
    spec: &mut Value,
    conversion: &mut Conversion,
) {
    let secret = format!("{cluster}-external-servers");
    let mut needs =
        |content: &str| conversion.add_task(format!("store in the Secret {secret}: {content}"));
    let has_tls = !spec["tls"]["http"].is_null();
    remove(spec, "/tls", "extraDNSNames");
    if has_tls {
        input.take("global.tls.caCert");
        input.take("global.tls.caKey");
        set(spec, "tls", json!({"mode": "Secret", "secrets": {"client": secret}}));
        needs(&format!(
            "ca.crt of the servers, and tls.crt and tls.key from `consul tls cert create -client -additional-dnsname={cluster}-agent.NAMESPACE.svc`"
        ));
    } else {
        set(spec, "tls.mode", json!("None"));
    }
    // Values without client agents do not show whether the servers encrypt gossip.
    let has_key = remove(spec, "/client/extraConfig", "encrypt").is_some()
        || input.take("global.gossipEncryption.autoGenerate").is_some_and(|it| it == true)
        || has_tls && !had_clients;
    if spec["gossip"].is_null() && has_key {
        set(spec, "gossip.secretRef", json!({"name": secret, "key": "gossip-key"}));
        needs("gossip-key, the gossip key of the servers");
    }
    // A token shows that the servers have ACLs, also if the chart does not manage them.
    let has_token = input.has("global.acls.bootstrapToken.secretName")
        || input.has("syncCatalog.aclSyncToken.secretName");
    if spec["acl"]["enabled"] == true || has_token {
        set(spec, "acl.enabled", json!(true));
        input.take("global.acls.bootstrapToken");
        set(spec, "acl.agentToken", json!({"name": secret, "key": "token"}));
        needs("token, for the client agents; see docs/guides/machines.md");
        conversion.token_secret = Some(format!("{cluster}-resources-token"));
    }
    if spec["gossip"].is_null() {
        set(spec, "gossip.encrypted", json!(false));
        conversion.add_task("the values name no gossip key; if the servers have one, replace spec.gossip.encrypted with spec.gossip.secretRef");
    }
}

/// Removes a field from the object at a JSON pointer.
fn remove(spec: &mut Value, pointer: &str, field: &str) -> Option<Value> {
    spec.pointer_mut(pointer)?.as_object_mut()?.remove(field)
}
