//! Tests of DNS over UDP with clients on another machine, simulated by network namespaces.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::time::Duration;

use tests::dns::Question;
use tests::pods::{self, Pod};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const PORT: u16 = 8600;
/// Query that needs no server.
const QUERY: &str = "0a000001.addr.consul A";

/// Starts an agent that serves DNS on all addresses of a machine.
fn start(machine: &Pod) -> Agent {
    machine.inside(|| {
        let agent = Agent::start(&Program::ours(), &[r#"-hcl=addresses { dns = "::" }"#]);
        eventually("a DNS response", TIMEOUT, query_locally);
        agent
    })
}

fn query_locally() -> Result<String, String> {
    Question::parse(QUERY).send_request((Ipv4Addr::LOCALHOST, PORT).into())
}

#[test]
#[ignore = "needs root"]
fn responses_on_a_congested_link_affect_neither_local_clients_nor_a_stop() {
    /// Number of queries between checks, which fit into the smallest usual receive buffer.
    const BURST: usize = 50;
    /// Number of bursts whose responses exceed the largest send buffer.
    const BURSTS: usize = 400;
    let [server, client] = pods::pair();
    let mut agent = start(&server);
    let (address, packet) = ((server.address, PORT), Question::parse(QUERY).packet(1));
    let remote = client.inside(|| {
        Question::parse(QUERY).send_request(address.into()).expect("a response");
        UdpSocket::bind((client.address, 0)).expect("a free port")
    });
    server.run("tc qdisc add dev eth0 root tbf rate 8bit burst 2k limit 100m");
    server.inside(|| {
        for _ in 0..BURSTS {
            for _ in 0..BURST {
                remote.send_to(&packet, address).expect("a route");
            }
            query_locally().expect("a response");
        }
        let local = UdpSocket::bind((server.address, 0)).expect("a free port");
        local.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        for ip in [server.address, Ipv4Addr::LOCALHOST] {
            local.send_to(&packet, (ip, PORT)).expect("a route");
            local.recv(&mut [0; 512]).expect("a response");
        }
    });
    assert!(agent.log().contains("dropping UDP responses"), "{}", agent.log());
    agent.terminate();
}

#[test]
#[ignore = "needs root"]
fn a_query_from_a_global_to_a_link_local_address_gets_a_response() {
    let [server, client] = pods::pair();
    for (machine, last) in [(&server, 1), (&client, 2)] {
        machine.run(&format!("ip address add fd00::{last}/64 dev eth0 nodad"));
        machine.run(&format!("ip address add fe80::{last}/64 dev eth0 nodad"));
    }
    let _agent = start(&server);
    client.inside(|| {
        let interface = nix::net::if_::if_nametoindex("eth0").expect("an interface");
        let address = SocketAddrV6::new("fe80::1".parse().expect("an address"), PORT, 0, interface);
        let socket = UdpSocket::bind("[fd00::2]:0").expect("a free port");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        socket.send_to(&Question::parse(QUERY).packet(1), address).expect("a route");
        let (_, source) = socket.recv_from(&mut [0; 512]).expect("a response");
        assert_eq!(source, SocketAddr::V6(address));
    });
}
