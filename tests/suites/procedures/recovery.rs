//! Recoveries of a cluster that cannot elect a leader.

use std::time::Instant;

use tests::guides::section;
use tests::witness::Check;

use crate::site::{Excuse, NO_LEADER, RECOVERY, Setup, Site};

const LOST_WRITES: Excuse =
    Excuse(Check::Writes, RECOVERY, "Writes that were stored only on the lost servers are gone");

/// Consequences of new servers without data, until the snapshot is restored.
pub const EMPTY_SERVERS: [Excuse; 2] =
    [NO_LEADER, Excuse(Check::Writes, RECOVERY, "This discards all writes after the snapshot.")];

impl Site {
    /// Follows the steps that stop a server, empty it and start it again.
    pub fn empty_server(&mut self, machine: u8) {
        let changes = [("<!-- not run: needs systemd -->", "")];
        self.admin.follow_on(machine, &section(RECOVERY, &["Emptying a server"], &changes));
    }

    /// Waits until a server votes with its current ID.
    pub fn await_vote(&mut self, machine: u8) {
        self.until(&format!(
            "consul operator raft list-peers | grep $(ssh 10.0.0.{machine} cat /var/lib/consul/node-id) | grep true ||
             ! consul operator autopilot state"
        ));
    }

    /// Follows the steps of a recovery, with the first server as the only one that remains.
    fn recover(&mut self) {
        self.run(
            "ssh 10.0.0.1 'systemctl stop consul && cp -a /var/lib/consul $(mktemp -dp /var)'",
        );
        self.admin.follow_on(1, &section(RECOVERY, &["Recovering from a lost majority"], &[]));
        self.run("ssh 10.0.0.1 systemctl start consul");
    }

    /// Follows the steps to start again from `backup.snap`, which was saved at a time.
    pub fn start_again(&mut self, saved: Instant) {
        let revocations = self.witness.forget_revocations(saved);
        self.run(r#"at_once "$SERVERS" 'systemctl stop consul'"#);
        self.witness.forget_writes(saved);
        self.run(r#"at_once "$SERVERS" 'rm -r /var/lib/consul/raft'"#);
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
        for machine in [2, 3] {
            site.empty_server(machine);
            site.await_vote(machine);
        }
    });
    site.change("Servers that were emptied one by one", &[NO_LEADER, LOST_WRITES], |site| {
        let failure = Instant::now();
        site.empty_server(2);
        site.empty_server(3);
        site.until("grep 'raft recover' <(consul troubleshoot cluster)");
        site.witness.forget_writes(failure - std::time::Duration::from_secs(1));
        site.recover();
        site.await_vote(3);
        // The last leader had begun to send data to the first of them.
        site.until(
            "consul operator raft list-peers | grep 'server-2.* true ' ||
            tail -n 50 $MACHINES/10.0.0.2/var/log/consul.log | grep 'different Raft clusters'",
        );
        if !site.run("voters").contains("server-2") {
            site.empty_server(2);
        }
        site.await_vote(2);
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
        site.start_again(saved);
    });
    site.finish();
}
