//! Sets up the machines with the commands of the documentation.

use std::path::Path;
use std::process::Command;

use tests::guides::{production_step as step, read, split_before};
use tests::{Program, Running};

use crate::machine::Machine;

/// Runs the whole tutorial, which ends by deleting its cluster.
pub fn follow_tutorial(first: &mut Machine) {
    first.run("cd ~/tutorial");
    first.follow(&read("docs/tutorials/three-machines.md").into_visible());
}

/// Installs the earlier package, and follows the production guide. Returns the management token.
///
/// The commands in this function are the steps that the guide describes in words.
pub fn follow_production_guide(machines: &mut [Machine; 3]) -> String {
    for machine in &mut *machines {
        machine.run("unset CONSUL_HTTP_TOKEN; cd && apt-get install -y ./earlier.deb");
    }
    machines[0].follow(&step(1, &[]));
    for number in 1..=2 {
        machines[0].run(&format!(
            "scp consul.hcl consul-agent-ca.pem dc1-server-consul-{number}* root@10.0.0.{}:",
            number + 1
        ));
    }
    for machine in &mut *machines {
        let own = format!("NUMBER={} ADDRESS=10.0.0.{}", machine.number - 1, machine.number);
        machine.follow(&step(2, &[("NUMBER=0 ADDRESS=10.0.0.1", &own)]));
    }
    let tokens = step(3, &[]);
    let (on_first, on_all) = split_before(&tokens, "new_token()");
    machines[0].follow(on_first);
    let token = machines[0].run("echo $CONSUL_HTTP_TOKEN");
    for machine in &mut *machines {
        machine.run(&format!("export CONSUL_HTTP_TOKEN={token}"));
        machine.follow(on_all);
    }
    machines[0].follow(&step(5, &[]));
    machines[0].follow(&step(6, &[]));
    token
}

/// Starts the client agent of step 4 on the host, where no fault reaches it.
pub fn start_client(first: &mut Machine, dir: &Path) -> Running {
    let commands = step(4, &[]);
    first.follow(split_before(&commands, "install ").0);
    for file in ["consul.hcl", "client.hcl", "consul-agent-ca.pem"] {
        let text = first.run(&format!("cat {file}")).replace("/etc/consul.d/", "");
        std::fs::write(dir.join(file), text + "\n").expect("a copy of the file");
    }
    let mut agent = Command::new(Program::ours().path());
    agent.args(["agent", "-config-file=consul.hcl", "-config-file=client.hcl", "-data-dir=client"]);
    Running::start(agent.current_dir(dir), &dir.join("client.log"))
}
