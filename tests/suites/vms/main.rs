//! The package on three virtual machines, set up as the documentation says. Under the witness,
//! they go through an upgrade, reboots, power cuts and a bad network.
//!
//! `cargo xtask vms` builds their disk and runs this test.

mod machine;
mod setup;

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use tests::eventually;
use tests::machines::enter;
use tests::witness::{Check, Host, Witness};

use crate::machine::{Machine, TIMEOUT, on_host};

/// Faults of each machine's outgoing packets, in the words of `tc netem`.
const BAD_NETWORK: &str = "delay 100ms 30ms loss 5%";

/// The servers, and the witness that uses them.
struct Installation {
    machines: [Machine; 3],
    token: String,
    witness: Witness,
}

impl Installation {
    /// Repeats a command of `consul` on a machine until it succeeds.
    fn consul(&mut self, machine: usize, words: &str) -> String {
        self.machines[machine].until(&format!("CONSUL_HTTP_TOKEN={} consul {words}", self.token))
    }

    /// Returns the positions of the machines, with the leader's last.
    fn leader_last(&mut self) -> [usize; 3] {
        let leader = self.consul(0, "operator raft list-peers | grep -w leader");
        let is_leader = |it: &usize| leader.starts_with(&format!("server-{} ", it + 1));
        let last = (0..3).find(is_leader).expect(&leader);
        [(last + 1) % 3, (last + 2) % 3, last]
    }

    /// Waits until all agents run, and the cluster can lose a server.
    fn await_health(&mut self) {
        for machine in &mut self.machines {
            machine.until("systemctl is-active consul");
            let restarts = machine.run("systemctl show --property=NRestarts --value consul");
            assert_eq!(restarts, "0", "the agent on server-{} has crashed", machine.number);
        }
        self.witness.await_writes(20);
        self.consul(0, "operator autopilot state | grep '^Failure Tolerance: *1'");
    }

    /// Prints the report of the witness, and checks that each server has all acknowledged writes.
    fn check(&mut self, step: &str) {
        self.await_health();
        let report = self.witness.report(&[Check::Requests]);
        assert!(report.faults.is_empty(), "{step}: {report}");
        let writes = self.witness.acknowledged();
        for machine in 0..3 {
            // A follower applies a write a moment after the leader has acknowledged it.
            eventually(&format!("{step}: the keys on server-{}", machine + 1), TIMEOUT, || {
                let text = self.consul(machine, "kv get -stale -recurse witness/data/");
                let stored: HashSet<&str> = text.lines().collect();
                let is_lost =
                    |it: &&u64| !stored.contains(format!("witness/data/{it}:{it}").as_str());
                let lost: Vec<&u64> = writes.iter().filter(is_lost).collect();
                if lost.is_empty() { Ok(()) } else { Err(format!("lost: {lost:?}")) }
            });
        }
        println!("{step}: all {} acknowledged writes on each server; {report}", writes.len());
    }

    fn upgrade(&mut self) {
        let digest = "sha256sum < /usr/bin/consul";
        let earlier = self.machines[0].run(digest);
        for number in self.leader_last() {
            let machine = &mut self.machines[number];
            let process = "systemctl show --property=MainPID --value consul";
            let before = machine.run(process);
            machine.run("dpkg -i ~/tutorial/concord_*.deb");
            assert_eq!(machine.run(process), before, "the package has restarted the agent");
            machine.run("systemctl restart consul");
            machine.run(&format!("test /proc/$({process})/exe -ef /usr/bin/consul"));
            self.await_health();
        }
        let is_same = self.machines[0].run(digest) == earlier;
        self.check(if is_same { "same package again" } else { "upgrade of the package" });
    }

    fn reboot(&mut self) {
        for number in self.leader_last() {
            self.machines[number].reboot();
            self.await_health();
        }
        self.check("reboot of each machine");
    }

    fn cut_power_of_leader(&mut self) {
        let [.., leader] = self.leader_last();
        self.machines[leader].cut_power();
        self.witness.await_writes(50);
        self.machines[leader].power_on();
        self.check("power cut of the leader");
    }

    fn cut_power_of_all(&mut self) {
        self.machines.iter_mut().for_each(Machine::cut_power);
        self.machines.iter_mut().for_each(Machine::power_on);
        self.check("power cut of all machines");
        self.machines[0].until("systemctl is-active consul-snapshot");
        self.machines[0].run("ls /var/backups/consul/*.snap | xargs -n 1 consul snapshot inspect");
    }

    fn damage_network(&mut self) {
        for machine in &mut self.machines {
            machine.run(&format!("tc qdisc add dev eth0 root netem {BAD_NETWORK}"));
        }
        self.witness.await_writes(200);
        for machine in &mut self.machines {
            machine.run("tc -s qdisc show dev eth0 | grep 'dropped [1-9]'");
            machine.run("tc qdisc del dev eth0 root");
        }
        self.check(BAD_NETWORK);
    }
}

#[test]
fn nothing_that_was_acknowledged_is_lost() {
    if !enter("nothing_that_was_acknowledged_is_lost") {
        return;
    }
    let dir = PathBuf::from(std::env::var_os("CONCORD_VM_DIR").expect("run `cargo xtask vms`"));
    on_host("ip address add 10.0.0.9/24 dev br0", &dir);
    let mut machines = [1, 2, 3].map(|number| Machine::new(number, &dir));
    for machine in &mut machines {
        let system = machine.until("systemctl is-system-running --wait && uname -nr");
        println!("{}", system.replace('\n', ": "));
    }
    setup::follow_tutorial(&mut machines[0]);
    println!("three-machines.md: each command has the result that the page shows");
    let token = setup::follow_production_guide(&mut machines);
    let _client = setup::start_client(&mut machines[0], &dir);
    let client = Host::new("n9", Path::new("/proc/self/ns/net"));
    let witness = Witness::start(&token, &[client], &[]);
    let mut installation = Installation { machines, token, witness };
    installation.check("production.md");
    installation.upgrade();
    installation.reboot();
    installation.cut_power_of_leader();
    installation.cut_power_of_all();
    installation.damage_network();
}
