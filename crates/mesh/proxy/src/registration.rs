//! The registration of a proxy with its agent.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Method};
use model::Json;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::follow::pause;
use crate::{ProxyConfig, protections};

/// Interval after which a proxy that registers itself does so again, for agents that have lost it.
const REGISTER_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the IDs of the agent's services that `is_wanted` accepts.
///
/// # Errors
/// Fails when the agent is unreachable.
pub async fn services(
    client: &Client,
    is_wanted: impl Fn(&Json) -> bool,
) -> Result<Vec<String>, String> {
    Ok(ids(&registered(client).await?, is_wanted))
}

/// Returns the services of the agent by their IDs.
async fn registered(client: &Client) -> Result<Json, String> {
    let found = client.read("/v1/agent/services", "", &[], &client::QueryOptions::default()).await;
    let found = found.map_err(|error| format!("cannot list the services of the agent: {error}"))?;
    Ok(found.rows.unwrap_or_default())
}

fn ids(services: &Json, is_wanted: impl Fn(&Json) -> bool) -> Vec<String> {
    let all = services.as_object().into_iter().flatten();
    all.filter(|(_, service)| is_wanted(service)).map(|(id, _)| id.clone()).collect()
}

/// Finds the proxy that is registered as the sidecar of a service instance. Returns its ID.
///
/// # Errors
/// Fails unless the service has exactly one sidecar.
pub async fn sidecar_of(client: &Client, instance: &str) -> Result<String, String> {
    let services = registered(client).await?;
    // A proxy that was registered before the instance could name any ID.
    let name = services[instance]["Service"].as_str();
    let is_sidecar = |service: &Json| {
        let destination = service["Proxy"]["DestinationServiceName"].as_str().unwrap_or_default();
        service["Kind"] == model::ServiceKind::ConnectProxy.as_str()
            && service["Proxy"]["DestinationServiceID"] == instance
            && name.is_none_or(|name| model::same_name(name, destination))
    };
    match ids(&services, is_sidecar).as_slice() {
        [] => Err(format!(
            "no sidecar proxy registered for {instance}: register the service with Connect.SidecarService, or with \
             `connect {{ sidecar_service {{}} }}`"
        )),
        [sidecar] => Ok(sidecar.clone()),
        several => Err(format!(
            "more than one sidecar proxy registered for {instance}: start the proxy with -proxy-id and one of {}",
            several.join(", ")
        )),
    }
}

/// Returns the datacenter of the agent. Waits until the agent is reachable.
pub(crate) async fn datacenter(client: &Client) -> String {
    let mut failures = 0;
    loop {
        match client.agent_self().await {
            Ok(agent) => {
                return agent["Config"]["Datacenter"].as_str().unwrap_or_default().to_owned();
            }
            Err(error) => {
                failures += 1;
                tracing::warn!(target: "agent::proxy", %error, "cannot ask the agent for its datacenter, will retry");
                sleep(pause(failures)).await;
            }
        }
    }
}

/// Merges the entries `service-defaults` and `proxy-defaults` into a registration.
///
/// # Errors
/// Fails when the entries cannot be read.
pub async fn with_defaults(client: &Client, mut registration: Json) -> Result<Json, String> {
    let service = match registration["Proxy"]["DestinationServiceName"].as_str() {
        Some(service) if !service.is_empty() => service,
        _ => registration["Service"].as_str().unwrap_or_default(),
    };
    let read = async |kind: &str, name: &str| {
        let found = client
            .read("/v1/config", &format!("{kind}/{name}"), &[], &client::QueryOptions::default())
            .await;
        found.map(|found| found.rows.unwrap_or_default()).map_err(|error| error.to_string())
    };
    let (own, all) =
        (read("service-defaults", service).await?, read("proxy-defaults", "global").await?);
    let (own, all) = (protections::read(&own)?, protections::read(&all)?);
    let merged =
        model::merge_central_config(&protections::read(&registration["Proxy"])?, &own, &all);
    registration["Proxy"] = model::to_value(&merged.proxy);
    Ok(registration)
}

/// Reads the settings of a registered proxy, and follows them until the receiver is dropped.
/// Changed config entries apply within a minute.
///
/// # Errors
/// Fails when the proxy does not exist or requires features of Envoy.
pub async fn settings_of(
    client: &Client,
    id: &str,
) -> Result<watch::Receiver<ProxyConfig>, String> {
    let (registration, registered) = read(client, id, "").await?;
    let (sender, receiver) =
        watch::channel(ProxyConfig { registered, ..ProxyConfig::of_registration(&registration)? });
    let (client, id) = (client.clone(), id.to_owned());
    tokio::spawn(async move {
        let mut hash = registration["ContentHash"].as_str().unwrap_or_default().to_owned();
        let mut failures = 0;
        while !sender.is_closed() {
            match read(&client, &id, &hash).await {
                Ok((registration, registered)) => {
                    failures = 0;
                    registration["ContentHash"].as_str().unwrap_or_default().clone_into(&mut hash);
                    let settings = ProxyConfig::of_registration(&registration).unwrap_or_else(|cause| {
                        tracing::error!(target: "agent::proxy", cause, "keeping the previous listeners");
                        sender.borrow().clone()
                    });
                    let settings = ProxyConfig { registered, ..settings };
                    sender.send_if_modified(|current| {
                        let is_new = *current != settings;
                        *current = settings;
                        is_new
                    });
                }
                Err(cause) => {
                    failures += 1;
                    tracing::warn!(target: "agent::proxy", cause, "cannot follow the registration of this proxy, will retry");
                    sleep(pause(failures)).await;
                }
            }
        }
    });
    Ok(receiver)
}

/// Reads a registration; waits for another one than that with this hash. Returns it with central
/// configuration, and its `Proxy` without.
async fn read(client: &Client, id: &str, hash: &str) -> Result<(Json, Arc<Json>), String> {
    let parameters = [("hash", hash), ("wait", "60s")];
    let parameters = if hash.is_empty() { &[][..] } else { &parameters[..] };
    // The agent answers within the wait.
    let client = client.clone().with_timeout(Duration::from_secs(90));
    let found =
        client.read("/v1/agent/service", id, parameters, &client::QueryOptions::default()).await;
    let found = found.map_err(|error| error.to_string())?.rows;
    let found = found.ok_or_else(|| format!("the agent has no service with the ID {id:?}"))?;
    let registered = Arc::new(found["Proxy"].clone());
    Ok((with_defaults(&client, found).await?, registered))
}

/// A proxy that registers itself.
pub struct SelfRegistration {
    client: Client,
    id: String,
    body: String,
}

impl SelfRegistration {
    /// Creates the registration of a proxy that other proxies reach at `host` and `port`.
    #[must_use]
    pub fn new(client: Client, service: &str, suffix: &str, host: &str, port: u16) -> Self {
        let id = match suffix {
            "" => format!("{service}-proxy"),
            suffix => format!("{service}-proxy-{suffix}"),
        };
        let body = json!({
            "Kind": model::ServiceKind::ConnectProxy.as_str(),
            "ID": id,
            "Name": format!("{service}-proxy"),
            "Address": host,
            "Port": port,
            "Proxy": {"DestinationServiceName": service},
            "Check": {"Name": "Connect Proxy Listener", "TCP": crate::settings::join(host, port.into()), "Interval": "10s"},
        });
        Self { client, id, body: body.to_string() }
    }

    /// Registers the proxy now and regularly. Never ends.
    pub async fn maintain(&self) {
        let mut failures = 0;
        loop {
            let sent = self
                .client
                .send(Method::Put, "/v1/agent/service/register", self.body.clone())
                .await;
            match sent.and_then(client::Reply::ok) {
                Ok(_) => {
                    failures = 0;
                    sleep(REGISTER_INTERVAL).await;
                }
                Err(error) => {
                    failures += 1;
                    tracing::warn!(target: "agent::proxy", %error, "cannot register this proxy, will retry");
                    sleep(pause(failures)).await;
                }
            }
        }
    }

    /// Removes the registration.
    pub async fn end(&self) {
        if let Err(error) = self.client.deregister_service(&self.id).await {
            tracing::warn!(target: "agent::proxy", %error, "cannot remove the registration of this proxy");
        }
    }
}
