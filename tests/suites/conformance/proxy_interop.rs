//! Test of connections between the built-in proxy and the proxy of the real Consul 1.8.7.

use std::time::Duration;

use tests::proxies::{RunningProxy, connect, echo_at};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn proxies_of_both_programs_understand_each_other() {
    let theirs = Program::required_oracle();
    let ours = Program::ours();
    let agent = Agent::server(&ours, &["-node=n1"]);
    let address = agent.address();
    echo_at(address.port(5000));
    for (port, caller, called) in [(21000, &ours, &theirs), (22000, &theirs, &ours)] {
        let name = format!("db{port}");
        let (listen, local) = (address.port(port).to_string(), address.port(5000).to_string());
        let upstream = format!("{name}:{}", address.port(port + 1));
        let inbound = ["-service", &name, "-listen", &listen, "-service-addr", &local, "-register"];
        let _called = RunningProxy::start(called, &agent, &inbound);
        let _caller =
            RunningProxy::start(caller, &agent, &["-service", "web", "-upstream", &upstream]);
        eventually(&format!("a connection to {name}"), TIMEOUT, || connect(address.port(port + 1)));
    }
}
