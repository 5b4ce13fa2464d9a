//! Transparent mode in a network namespace. Requires root. The proxies run as root, and the service
//! as another user.

use std::process::Command;

use serde_json::json;
use tests::proxies::{RunningEnvoy, http_at, register};
use tests::{Agent, Program, eventually, pods};

use crate::{GRPC, TIMEOUT, entry, set_entry, set_intention};

/// Requests a URL as the user of the service until the body is the wanted one, which is empty if
/// the connection fails.
fn until(url: &str, wanted: &str) {
    until_with(&[], url, wanted);
}

/// Like [`until`], with more arguments for curl.
fn until_with(arguments: &[&str], url: &str, wanted: &str) {
    eventually(&format!("{url} answers {wanted:?}"), TIMEOUT, || {
        let mut curl = Command::new("setpriv");
        curl.args(["--reuid=65534", "curl", "--silent", "--noproxy", "*", "--max-time", "10", url]);
        let found = String::from_utf8_lossy(&curl.args(arguments).output().expect("curl").stdout)
            .into_owned();
        if found == wanted { Ok(()) } else { Err(found) }
    });
}

/// Returns the URL of the path `/x` at the virtual address of `api`.
fn virtual_url(agent: &Agent) -> String {
    eventually("api has a virtual address", TIMEOUT, || {
        let rows = agent.get_json("/v1/health/connect/api");
        let address = rows[0]["Service"]["TaggedAddresses"]["consul-virtual"]["Address"].as_str();
        address.map(|address| format!("http://{address}/x")).ok_or_else(|| rows.to_string())
    })
}

#[test]
fn all_connections_of_a_service_pass_its_proxy() {
    let ([pod, other], dir) = (pods::pair(), tempfile::tempdir().expect("a temporary folder"));
    other.inside(|| http_at((other.address, 7000).into(), "outside"));
    pod.inside(|| {
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
        http_at(agent.address().port(5000), "api");
        http_at(([0, 0, 0, 0], 5001).into(), "web");
        set_entry(&agent, &json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}));
        register(&agent, "api", 5000, 21000, &[]);
        let proxy = json!({"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": 15002}});
        let web = json!({"Name": "web", "Port": 5001, "Connect": {"SidecarService": {"Port": 21001, "Proxy": proxy}}});
        agent.put("/v1/agent/service/register", &web.to_string());
        let _proxies = crate::both(&agent, dir.path());
        let (outside, inbound) = (format!("http://{}:7000/", other.address), format!("http://{}:5001/", pod.address));
        other.inside(|| until(&inbound, "web /"));

        let redirect = ["connect", "redirect-traffic", "-proxy-id=web-sidecar-proxy", "-proxy-uid=0"];
        let exceptions = ["-exclude-outbound-cidr=192.0.2.0/24", "-exclude-inbound-port=1:9", "-consul-dns-port=8600"];
        let _ = agent.output_of(&[&redirect[..], &exceptions].concat());
        let _ = agent.output_of(&[&redirect[..], &["-consul-dns-ip=127.0.0.1", "-netns", &pod.network()]].concat());
        let api = virtual_url(&agent);
        until(&api, "api /x");
        until(&outside, "outside /");
        other.inside(|| until(&inbound, ""));

        let permissive = json!({"Kind": "service-defaults", "Name": "web", "MutualTLSMode": "permissive"});
        let refused = agent.request("PUT", "/v1/config", permissive.to_string().as_bytes()).expect("a response");
        assert!(refused.text().contains("AllowEnablingPermissiveMutualTLS"), "{}", refused.text());
        let only = json!({"MeshDestinationsOnly": true});
        set_entry(&agent, &json!({"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true, "TransparentProxy": only}));
        set_entry(&agent, &permissive);
        other.inside(|| until(&inbound, "web /"));
        until(&outside, "");
        until(&api, "api /x");
        set_intention(&agent, &json!({"Action": "deny"}));
        until(&api, "");
    });
}

#[test]
fn connections_to_a_destination_pass_the_terminating_gateway() {
    let ([pod, other], dir) = (pods::pair(), tempfile::tempdir().expect("a temporary folder"));
    other.inside(|| http_at((other.address, 80).into(), "outside"));
    pod.inside(|| {
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
        // Only the gateway takes the name `localhost` for this address.
        http_at(([127, 0, 0, 1], 80).into(), "named");
        http_at(agent.address().port(5000), "api");
        set_entry(&agent, &entry("service-defaults", "api", json!({"Mode": "transparent"})));
        register(&agent, "api", 5000, 21000, &[]);
        set_entry(
            &agent,
            &entry("terminating-gateway", "exit", json!({"Services": [{"Name": "*"}]})),
        );
        let address = agent.address().port(8445).to_string();
        let flags = ["-gateway=terminating", "-register", "-service=exit", "-address", &address];
        let gateway = RunningEnvoy::start_as(&agent, &flags, 19001, dir.path());
        eventually("the gateway listens without services", TIMEOUT, || {
            std::net::TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        let _proxy = RunningEnvoy::start(&agent, "api", 19000, dir.path());
        let _ = agent.output_of(&[
            "connect",
            "redirect-traffic",
            "-proxy-inbound-port=21000",
            "-proxy-uid=0",
        ]);
        let set_destination = |protocol: &str, address: &str| {
            let destination = json!({"Addresses": [address], "Port": 80});
            let fields = json!({"Protocol": protocol, "Destination": destination});
            set_entry(&agent, &entry("service-defaults", "saas", fields));
        };
        let (outside, named) = (format!("http://{}/", other.address), "http://localhost/");
        let redirected = ["--connect-to", &format!("::{}:", other.address)];

        set_destination("http", "localhost");
        until_with(&redirected, named, "named /");
        until(&outside, "outside /");
        until(&virtual_url(&agent), "api /x");
        // The gateway decides about each request.
        let denial = json!({"Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/"}}]});
        let intention = "/v1/connect/intentions/exact?source=api&destination=saas";
        agent.put(intention, &denial.to_string());
        until_with(&redirected, named, "RBAC: access denied");
        // A denied caller does not reach the host without the gateway either.
        agent.put(intention, r#"{"Action": "deny"}"#);
        until_with(&[&redirected[..], &["--write-out", "%{http_code}"]].concat(), named, "403");
        until(&outside, "outside /");
        set_destination("tcp", &other.address.to_string());
        until(&outside, "");
        agent.put(intention, r#"{"Action": "allow"}"#);

        eventually("the gateway passes the connection on", TIMEOUT, || {
            until(&outside, "outside /");
            match gateway.metric("cluster.destination.[0-9-]*.saas.*upstream_cx_total")? {
                0 => Err("no connection".to_owned()),
                _ => Ok(()),
            }
        });

        // A host name of a TCP service is recognized in the handshake, which this server cannot
        // answer.
        set_destination("tcp", "localhost");
        eventually("the gateway gets the handshake", TIMEOUT, || {
            until_with(&redirected, "https://localhost:80/", "");
            match gateway
                .metric("cluster.destination.localhost.saas.*upstream_cx_tx_bytes_total")?
            {
                0 => Err("no handshake".to_owned()),
                _ => Ok(()),
            }
        });
    });
}

#[test]
fn a_virtual_address_fails_over_after_the_last_instance_has_left() {
    let [pod, _other] = pods::pair();
    let dir = tempfile::tempdir().expect("a temporary folder");
    pod.inside(|| {
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
        http_at(agent.address().port(5000), "spare");
        set_entry(&agent, &entry("service-defaults", "spare", json!({"Mode": "transparent"})));
        let failover = json!({"Failover": {"*": {"Service": "spare"}}});
        set_entry(&agent, &entry("service-resolver", "api", failover));
        register(&agent, "spare", 5000, 21000, &[]);
        register(&agent, "api", 5001, 21001, &[]);
        let url = virtual_url(&agent);
        agent.put("/v1/agent/service/deregister/api", "");
        let _proxy = RunningEnvoy::start(&agent, "spare", 19000, dir.path());
        let _ = agent.output_of(&[
            "connect",
            "redirect-traffic",
            "-proxy-inbound-port=21000",
            "-proxy-uid=0",
        ]);
        until(&url, "spare /x");
    });
}

#[test]
fn an_instance_can_be_dialed_directly() {
    let ([pod, _other], dir) = (pods::pair(), tempfile::tempdir().expect("a temporary folder"));
    pod.inside(|| {
        let agent = Agent::server(&Program::ours(), &["-node=n1", GRPC]);
        http_at(([127, 0, 0, 1], 5000).into(), "api");
        let defaults = json!({"Mode": "transparent", "TransparentProxy": {"DialedDirectly": true}});
        set_entry(&agent, &entry("service-defaults", "api", defaults));
        let sidecar = json!({"SidecarService": {"Port": 21000}});
        let api = json!({"Name": "api", "Address": pod.address, "Port": 5000, "Connect": sidecar});
        agent.put("/v1/agent/service/register", &api.to_string());
        let _proxy = RunningEnvoy::start(&agent, "api", 19000, dir.path());
        let _ = agent.output_of(&[
            "connect",
            "redirect-traffic",
            "-proxy-inbound-port=21000",
            "-proxy-uid=0",
        ]);
        // Only mutual TLS gets through this port.
        until(&format!("http://{}:21000/", pod.address), "api /");
    });
}
