//! Tests of each kind of backend. The matrix of the mesh has the machines with a sidecar.

use anyhow::Result;
use hyper::StatusCode;
use serde_json::json;

use super::edge::{BACKENDS, Backend, Edge, MESHED, PLAIN, SIDECAR, file, rule_to};
use crate::environment::Environment;
use crate::kubectl::text;
use crate::site::Site;

/// Statuses for a call that the proxy of the backend denies, or whose connection it closes.
const DENIED: [StatusCode; 2] = [StatusCode::FORBIDDEN, StatusCode::SERVICE_UNAVAILABLE];

/// Pods of the mesh only respond while an intention allows the Gateway. Other pods need none.
pub fn pods(environment: &Environment) -> Result<()> {
    Edge::test(environment, |edge| {
        edge.serve(&BACKENDS)?;
        for backend in [MESHED, SIDECAR] {
            edge.kubectl.run(&["delete", "consulintention", backend.name])?;
            edge.wait_for_error(backend.name, "/", &DENIED)?;
            edge.caller(PLAIN.name).get("/")?.check_from(PLAIN.name)?;
            edge.allow(backend)?;
            edge.wait_for_backend(backend.name, backend.name)?;
        }
        Ok(())
    })
}

/// A route leads to the healthy instances of a catalog service, but not from any namespace.
pub fn machine(environment: &Environment) -> Result<()> {
    let site = Site { environment, namespace: "default" };
    Edge::test(environment, |edge| {
        edge.kubectl.apply(&file("machine.yaml")?)?;
        let pod = ["-n", PLAIN.namespace, "pod/machine"];
        edge.kubectl.run(&[["wait", "--for=condition=Ready", "--timeout=300s"], pod].concat())?;
        let address = text(&edge.kubectl.get(&pod)?, "/status/hostIP");
        let register = |status: &str| {
            let instance = json!({
                "Node": "billing-1", "Address": address, "Service": {"Service": "billing", "Port": 3000},
                "Check": {"Name": "alive", "ServiceID": "billing", "Status": status},
            });
            site.call("PUT", "/v1/catalog/register", &instance.to_string())
        };
        register("passing")?;
        let backend = json!({"group": "concord.dev", "kind": "CatalogService", "name": "billing"});
        let rule = json!({"backendRefs": [backend]});
        edge.set_route(site.namespace, "billing", &rule)?;
        edge.wait_for_backend("billing", "machine")?;
        edge.set_route(PLAIN.namespace, "foreign", &rule)?;
        edge.wait_for_error("foreign", "/", &[StatusCode::INTERNAL_SERVER_ERROR])?;
        register("critical")?;
        edge.wait_for_error("billing", "/", &[StatusCode::SERVICE_UNAVAILABLE])
    })
}

/// The timeout of the route decides how long a request can take, and no proxy behind the Gateway.
pub fn long_request(environment: &Environment) -> Result<()> {
    Edge::test(environment, |edge| {
        edge.serve(&BACKENDS)?;
        std::thread::scope(|scope| {
            let threads = BACKENDS.map(|backend| scope.spawn(move || try_timeouts(edge, backend)));
            threads.into_iter().try_for_each(|it| it.join().expect("no caller panics"))
        })
    })
}

fn try_timeouts(edge: &Edge<'_>, Backend { name, namespace }: Backend) -> Result<()> {
    const SLOW_PATH: &str = "/?delay=60s";
    let route_with = |timeout: &str| {
        let (route, mut rule) = (format!("{name}-{timeout}"), rule_to(name));
        rule["timeouts"] = json!({"request": timeout});
        edge.set_route(namespace, &route, &rule)?;
        edge.wait_for_backend(&route, name).map(|()| route)
    };
    edge.wait_for_error(&route_with("2s")?, SLOW_PATH, &[StatusCode::GATEWAY_TIMEOUT])?;
    edge.caller(&route_with("100s")?).get(SLOW_PATH)?.check_from(name)
}
