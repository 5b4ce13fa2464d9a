//! Outages and damage from which a cluster returns with all that it had.

use std::time::Duration;

use tests::guides::{production_step, split_before};
use tests::witness::CACHE_EXPIRY;

use crate::site::{NO_LEADER, Setup, Site};

/// Length of an outage. It exceeds the TTL of the sessions, and the patience with the diagnosis.
const OUTAGE: Duration = Duration::from_secs(40);
const FILL: &str = "! cat /dev/zero > /var/lib/consul/filler";
/// Uses the space that a server frees by deleting its history.
const EXHAUST: &str =
    "for n in {1..30}; do head -c 400000 /dev/zero | consul kv put large - || break; done";
const FREE: &str = "rm /var/lib/consul/filler";

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn all_servers_stop() {
    let mut site = Site::build(&Setup::default());
    site.change("All servers stop, 45 s after a revocation", &[NO_LEADER], |site| {
        site.witness.revoke(site.witness.grant());
        std::thread::sleep(CACHE_EXPIRY - Duration::from_secs(1));
        site.run(r#"at_once "$SERVERS" 'systemctl stop consul'"#);
        std::thread::sleep(OUTAGE);
        site.run(r#"at_once "$SERVERS" 'systemctl start consul'"#);
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn all_servers_lose_power() {
    let mut site = Site::build(&Setup::default());
    site.change("All servers lose power", &[NO_LEADER], |site| {
        site.witness.await_writes(10);
        site.run(r#"at_once "$SERVERS" cut_power"#);
        std::thread::sleep(OUTAGE / 4);
        site.run(
            r#"at_once "$SERVERS" 'systemctl start consul && systemctl start consul-snapshot'"#,
        );
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn agents_restart_on_full_disks() {
    let mut site = Site::build(&Setup::default());
    site.change("A client agent restarts on a full disk", &[], |site| {
        site.run(&format!("ssh $BACKEND '{FILL}'"));
        site.witness.await_writes(50);
        site.run("ssh $BACKEND systemctl restart consul");
        site.witness.await_writes(50);
        site.run(&format!("ssh $BACKEND '{FREE} && systemctl restart consul'"));
    });
    site.change("The leader restarts on a full disk", &[NO_LEADER], |site| {
        site.run(&format!("full=$(leader_last | sed 's/.* //') && ssh $full '{FILL}'"));
        site.run(EXHAUST);
        site.witness.await_writes(50);
        site.run("ssh $full systemctl restart consul");
        site.witness.await_writes(50);
        site.run(&format!("ssh $full '{FREE}'"));
    });
    site.change("All servers restart on full disks", &[NO_LEADER], |site| {
        site.run(&format!(r#"at_once "$SERVERS" '{FILL}'"#));
        site.run(EXHAUST);
        std::thread::sleep(OUTAGE);
        site.run(r#"at_once "$SERVERS" 'systemctl restart consul'"#);
        std::thread::sleep(OUTAGE / 4);
        site.run(&format!(r#"at_once "$SERVERS" '{FREE}'"#));
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn damaged_emptied_and_exchanged_directories_are_repaired() {
    let mut site = Site::build(&Setup::default());
    site.change("Damaged Raft files", &[], |site| {
        site.run(
            r#"in_turn 10.0.0.2 'systemctl stop consul && cd /var/lib/consul/raft &&
            echo damage | dd of="$(find -type f -printf "%s %p\n" | sort -n | sed -n "\$s/.* //p")" seek=9 conv=notrunc &&
            systemctl start consul'"#,
        );
        site.until("grep 'votes again' $MACHINES/10.0.0.2/var/log/consul.log");
        site.run("ssh 10.0.0.2 'rm -r /var/lib/consul/raft.damaged-*'");
    });
    site.change("Other damaged files", &[], |site| {
        site.run(
            "ssh $BACKEND 'systemctl stop consul && cd /var/lib/consul &&
             truncate -cs 9 node-id serf/local.keyring $(find services -maxdepth 1 -type f) &&
             systemctl start consul'",
        );
    });
    site.change("Servers with different states", &[], |site| {
        site.run("consul snapshot save -stale -http-addr=https://10.0.0.3:8501 differing.snap");
        site.empty_server(3);
        site.await_vote(3);
    });
    site.change("Exchanged data directories", &[NO_LEADER], |site| {
        site.run("at_once '10.0.0.2 10.0.0.3' 'systemctl stop consul'");
        site.run(
            "for n in 2 3; do ssh 10.0.0.$n \"tar -cf $PWD/$n.tar -C /var/lib/consul . &&
             rm -r /var/lib/consul/*\"; done",
        );
        site.run(
            "for n in 2 3; do ssh 10.0.0.$n tar -xf $PWD/$((5 - n)).tar -C /var/lib/consul; done",
        );
        site.until("at_once '10.0.0.2 10.0.0.3' 'systemctl start consul' && await_spare");
        let tokens = production_step(3, &[]);
        for machine in [2, 3] {
            site.admin.follow_on(machine, &split_before(&tokens, "new_token()").1[..2]);
        }
    });
    site.finish();
}
