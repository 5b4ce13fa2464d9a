//! Recoveries of a cluster that cannot elect a leader.

use std::time::Instant;

use tests::guides::{production_step, section, split_before};
use tests::witness::Check;

use crate::site::{Excuse, NO_LEADER, RECOVERY, Setup, Site};

const LOST_WRITES: Excuse =
    Excuse(Check::Writes, RECOVERY, "Writes that were stored only on the lost servers are gone");

/// Consequences of new servers without data, until the snapshot is restored.
pub const EMPTY_SERVERS: [Excuse; 2] =
    [NO_LEADER, Excuse(Check::Writes, RECOVERY, "This discards all writes after the snapshot.")];

impl Site {
    /// Starts a server with an empty data directory, and waits until it votes.
    pub fn empty_server(&mut self, machine: u8) {
        let start = "systemctl stop consul && rm -r /var/lib/consul/* && systemctl start consul";
        self.run(&format!("ssh 10.0.0.{machine} '{start}'"));
        self.await_empty_server(machine);
    }

    /// Gives an emptied server its tokens again, and waits until it votes.
    fn await_empty_server(&mut self, machine: u8) {
        self.until(&format!(
            "consul operator raft list-peers | grep $(ssh 10.0.0.{machine} cat /var/lib/consul/node-id) | grep true"
        ));
        let tokens = production_step(3, &[]);
        self.admin.follow_on(machine, &split_before(&tokens, "new_token()").1[..3]);
    }

    /// Follows the steps of a recovery, with the first server as the only one that remains.
    fn recover(&mut self) {
        self.run(
            "ssh 10.0.0.1 'systemctl stop consul && cp -a /var/lib/consul $(mktemp -dp /var)'",
        );
        self.admin.follow_on(1, &section(RECOVERY, &["Recovering from a lost majority"], &[]));
        self.run("ssh 10.0.0.1 systemctl start consul");
    }

    /// Follows the steps to start again from `backup.snap`, which was saved at a time. `prepare`
    /// runs on each server while it is stopped.
    pub fn start_again(&mut self, saved: Instant, prepare: &str) {
        let revocations = self.witness.forget_revocations(saved);
        self.run(r#"at_once "$SERVERS" 'systemctl stop consul'"#);
        self.witness.forget_writes(saved);
        self.run(&format!(r#"at_once "$SERVERS" 'rm -r /var/lib/consul/raft && {prepare}'"#));
        self.run(r#"at_once "$SERVERS" 'systemctl start consul'"#);
        self.until("first=$(consul acl bootstrap -token= -format=json | jq -er .SecretID)");
        // An administrator needs some time for the next command.
        std::thread::sleep(std::time::Duration::from_secs(20));
        self.run("consul snapshot restore -token=$first backup.snap");
        for grant in revocations {
            self.witness.revoke(grant);
        }
    }
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_remaining_server_recovers() {
    let mut site = Site::build(&Setup::default());
    site.change("Recovering from a lost majority", &[NO_LEADER, LOST_WRITES], |site| {
        let failure = Instant::now();
        site.run("at_once '10.0.0.2 10.0.0.3' cut_power");
        site.until("consul troubleshoot cluster; test $? = 3");
        site.witness.forget_writes(failure - std::time::Duration::from_secs(1));
        site.recover();
        site.witness.await_writes(20);
        site.run("at_once '10.0.0.2 10.0.0.3' 'rm -r /var/lib/consul/*'");
        for machine in [2, 3] {
            site.run(&format!("ssh 10.0.0.{machine} systemctl start consul"));
            site.await_empty_server(machine);
        }
    });
    site.change("Servers that were emptied one by one", &[NO_LEADER, LOST_WRITES], |site| {
        let failure = Instant::now();
        site.run("at_once '10.0.0.2 10.0.0.3' 'systemctl stop consul && rm -r /var/lib/consul/*'");
        site.run("for n in 2 3; do ssh 10.0.0.$n systemctl start consul; done");
        site.until("grep 'raft recover' <(consul troubleshoot cluster)");
        site.witness.forget_writes(failure - std::time::Duration::from_secs(1));
        site.recover();
        for machine in [2, 3] {
            site.await_empty_server(machine);
        }
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_servers_start_again_from_a_snapshot() {
    let mut site = Site::build(&Setup::default());
    site.change("Starting again from a snapshot", &EMPTY_SERVERS, |site| {
        let grant = site.witness.grant();
        let saved = Instant::now();
        site.run("consul snapshot save backup.snap");
        site.witness.revoke(grant);
        site.witness.await_writes(20);
        site.start_again(saved, "true");
    });
    site.finish();
}
