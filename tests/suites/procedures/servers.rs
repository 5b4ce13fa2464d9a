//! Changes of the set of servers.

use crate::site::{NO_LEADER, RUNBOOK, Setup, Site};

/// Imports so many keys that a new server needs a while to apply them.
const IMPORT: &str = r#"jq -n '[range(30000) | {key: "import/\(.)", flags: 0, value: "dmFsdWU="}]' |
    consul kv import - > /dev/null"#;

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn servers_are_added_replaced_and_turned_into_client_agents() {
    let mut site = Site::build(&Setup::default());
    site.change("Turning a server into a client agent", &[], |site| {
        site.add_server(4);
        site.run("await_spare");
        site.run(
            "ssh 10.0.0.3 \"systemctl disable --now consul-snapshot &&
            consul leave -token=$CONSUL_HTTP_TOKEN && systemctl stop consul\"",
        );
        assert_eq!(site.run("voters"), "server-1 server-2 server-4");
        site.run(
            "ssh 10.0.0.3 'rm /etc/consul.d/{server.hcl,old.hcl,dc1-server-*} &&
             mv /var/lib/consul/{raft,history} /var/backups'",
        );
        site.run(r#"sed -i 's/, "10.0.0.3"//' consul.hcl $MACHINES/*/etc/consul.d/consul.hcl"#);
        site.admin.start_client(3, "server-3");
        site.until("consul members | grep 'server-3.* alive .*client'");
    });
    site.change("A server is down, and is replaced", &[NO_LEADER], |site| {
        site.witness.ignore("server-2");
        site.run("ssh 10.0.0.2 cut_power");
        site.add_server(5);
        site.until(r#"test "$(voters)" = 'server-1 server-4 server-5'"#);
        site.run(r#"SERVERS='10.0.0.1 10.0.0.4 10.0.0.5' CLIENTS="$CLIENTS 10.0.0.3""#);
        let old = [("OLD=10.0.0.3 NAME=server-3", "OLD= NAME=server-2")];
        site.admin.follow(RUNBOOK, "Delete the tokens of a machine", &old);
        assert_eq!(site.run("wc -l < own-tokens"), "3");
    });
    site.change("A node is removed", &[], |site| {
        site.witness.ignore("server-3");
        site.run("ssh 10.0.0.3 cut_power");
        site.until("consul members | grep 'server-3.* failed'");
        site.run("consul force-leave -prune server-3");
        site.until("! consul catalog nodes | grep server-3");
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn a_single_server_leaves_returns_and_is_replaced() {
    let mut site = Site::build(&Setup::default());
    site.run("sed -i /^bootstrap_expect/d $MACHINES/10.0.0.1/etc/consul.d/server.hcl");
    site.run("in_turn 10.0.0.1 'systemctl restart consul'");
    site.change("Two of three servers leave", &[], |site| {
        for number in [3, 2] {
            site.witness.ignore(&format!("server-{number}"));
            site.run(&format!("ssh 10.0.0.{number} systemctl disable --now consul-snapshot"));
            site.run(&format!("consul leave -http-addr=https://10.0.0.{number}:8501"));
        }
    });
    site.change("The only server leaves and returns", &[NO_LEADER], |site| {
        site.run("consul leave && ssh 10.0.0.1 'systemctl stop consul'");
        site.run("ssh 10.0.0.1 systemctl start consul");
        site.witness.await_writes(10);
        // Consul's client agent never uses `retry_join` again.
        site.run("consul join $LEGACY");
    });
    site.change("The only server is replaced after an import", &[], |site| {
        site.run("consul operator autopilot set-config -server-stabilization-time=1s");
        site.run(IMPORT);
        let new = site.start_server(4);
        site.until("voters | grep server-4");
        site.witness.ignore("server-1");
        site.run("ssh 10.0.0.1 systemctl disable --now consul-snapshot");
        site.run("consul leave && export CONSUL_HTTP_ADDR=https://10.0.0.4:8501");
        site.witness.observe(&new);
        assert_eq!(site.until("voters"), "server-4");
    });
    site.finish();
}
