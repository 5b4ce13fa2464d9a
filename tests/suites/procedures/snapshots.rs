//! Backups, and restores into the running cluster.

use std::time::Instant;

use tests::witness::{Call, Check};

use crate::site::{API, Excuse, SNAPSHOTS, Setup, Site};

const LOST_WRITES: Excuse =
    Excuse(Check::Writes, SNAPSHOTS, "All other writes after the snapshot are lost.");

/// Saves `backup.snap`, and returns the time until which it has all writes.
fn save(site: &mut Site) -> Instant {
    let saved = Instant::now();
    site.run("consul snapshot save backup.snap");
    site.witness.await_writes(20);
    saved
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn restores_keep_locks_and_revocations() {
    let mut site = Site::build(&Setup::default());
    site.change("Restore drill", &[], |site| {
        site.until("cp $(ls $MACHINES/*/var/backups/consul/*.snap | head -n 1) backup.snap");
        site.admin.follow(SNAPSHOTS, "Restore drill", &[]);
    });
    site.change("Drills and recoveries", &[], |site| {
        save(site);
        site.admin.add_machine(20, "drill");
        site.run(
            "add_unit 10.0.0.20 drill 'consul agent -server -bootstrap -data-dir=/var/lib/consul'",
        );
        site.until("ssh 10.0.0.20 consul snapshot restore -no-backup $PWD/backup.snap");
        site.witness.await_writes(150);
        site.run("! consul members | grep drill && ssh 10.0.0.20 cut_power");
    });
    site.change("Restoring, after revocations", &[LOST_WRITES], |site| {
        let grant = site.witness.grant();
        let saved = save(site);
        site.witness.revoke(grant);
        site.run("consul snapshot restore backup.snap");
        site.witness.forget_writes(saved);
    });
    site.change("Undoing a restore", &[LOST_WRITES], |site| {
        let saved = save(site);
        site.run("rm consul-before-restore-* && consul kv put undone yes");
        site.run("consul snapshot restore backup.snap && ! consul kv get undone");
        site.run("consul snapshot restore consul-before-restore-* && consul kv get undone");
        site.witness.forget_writes(saved);
    });
    site.change("Restoring, with a newer machine", &[LOST_WRITES], |site| {
        let saved = save(site);
        let newer = site.admin.add_machine(21, "newer");
        site.admin.start_client(21, "newer");
        site.until(
            "ssh 10.0.0.21 dig @127.0.0.1 -p 8600 newer.node.consul +short | grep 10.0.0.21",
        );
        site.witness.observe(&newer);
        site.run("! consul snapshot restore backup.snap");
        site.run("consul snapshot restore -keep-agent-tokens backup.snap");
        site.witness.forget_writes(saved);
    });
    site.change("Restoring, after an intention was deleted", &[LOST_WRITES], |site| {
        let saved = save(site);
        site.set_call(API, Call::Denied, "consul intention delete web api");
        site.run("consul snapshot restore backup.snap");
        site.witness.forget_writes(saved);
    });
    site.finish();
}
