//! Migrations from a running Consul. Its servers are 10.0.0.1 to 10.0.0.3, and the new servers
//! 10.0.0.4 to 10.0.0.6.

use std::time::Instant;

use tests::guides::{production_step, section, split_before};
use tests::witness::{Check, Host};

use crate::site::{Admin, CLIENTS, Excuse, GOSSIP, NEEDS_CONSUL, PRODUCTION, RUNBOOK, Setup, Site};

const PAGE: &str = "docs/operations/migrating.md";
const MOVED: Excuse =
    Excuse(Check::Requests, PAGE, "lose their connections to the agent once, and must retry");
const CRITICAL: Excuse = Excuse(Check::Dns, PAGE, "its checks may start in the critical state");
const JOIN_NEW: &str = r#"sed -i '/^retry_join/s/]/, "10.0.0.4", "10.0.0.5", "10.0.0.6"]/'"#;
const LEAVE_OLD: &str = r#"sed -i '/^retry_join/s/=.*/= ["10.0.0.4", "10.0.0.5", "10.0.0.6"]/'"#;
const JOIN_OLD: &str = r#"sed -i '/^retry_join/s/=.*/= ["10.0.0.1", "10.0.0.2", "10.0.0.3"]/'"#;
const USE_NEW: &str = "export CONSUL_HTTP_ADDR=https://10.0.0.4:8501 SERVERS=$NEW_SERVERS";

/// Starts a secured cluster in which all agents run Consul.
fn build() -> Site {
    let mut admin = Admin::start(&Setup::default());
    let servers = [1, 2, 3].map(|number| admin.add_machine(number, &format!("server-{number}")));
    admin.shell.follow(PRODUCTION, &production_step(1, &[]));
    admin.follow(RUNBOOK, "Planned work", &[]);
    admin.run("OLD_SERVERS=$SERVERS NEW_SERVERS='10.0.0.4 10.0.0.5 10.0.0.6'");
    admin.run("for n in 1 2 3; do install_consul_server 10.0.0.$n $((n - 1)); done");
    admin.run(r#"at_once "$SERVERS" 'systemctl enable --now consul'"#);
    admin.shell.follow(PRODUCTION, split_before(&production_step(3, &[]), "new_token()").0);
    admin.allow_lookups();
    admin.run("for m in $SERVERS; do give_tokens $m && ssh $m systemctl reload consul; done");
    let clients = CLIENTS.map(|(machine, name)| admin.add_machine(machine, name));
    admin.run("for m in $CALLER $BACKEND $LEGACY; do start_consul_client $m; done");
    Site::watch(admin, &clients, &servers)
}

/// Prepares the new servers with a copy of the old configuration, and further settings.
fn install_new_servers(site: &mut Site, settings: &str) -> [Host; 3] {
    let hosts = [4, 5, 6].map(|number| site.admin.add_machine(number, &format!("server-{number}")));
    site.run(&format!(
        r#"for n in 4 5 6; do install_consul_server 10.0.0.$n $((n - 4)) && give_tokens 10.0.0.$n &&
            install_program consul 10.0.0.$n && ssh 10.0.0.$n 'cat > /etc/consul.d/new.hcl' <<< '{settings}'; done"#
    ));
    hosts
}

/// Follows the steps "Plan" and "Follow".
fn follow(site: &mut Site, settings: &str) {
    let hosts = install_new_servers(site, settings);
    let copy = [("OLD-SERVER", "10.0.0.1"), ("/etc/consul.d", "$MACHINES/10.0.0.4/etc/consul.d")];
    // With the servers first, the plan has a blocker: the agents that run proxies.
    let blocker = [copy[0], (copy[1].0, "$MACHINES/10.0.0.4/etc/consul.d; test $? = 2")];
    site.admin.follow_unmarked(PAGE, "1. Plan", if settings.is_empty() { &copy } else { &blocker });
    site.run(
        r#"for m in $NEW_SERVERS; do ssh $m 'cat > /etc/consul.d/migration.hcl' <<END; done
migration {
  addresses       = ["https://10.0.0.1:8501", "https://10.0.0.2:8501", "https://10.0.0.3:8501"]
  token           = "$CONSUL_HTTP_TOKEN"
  ca_file         = "/etc/consul.d/consul-agent-ca.pem"
  tls_server_name = "server.dc1.consul"
}
END"#,
    );
    site.run(r#"at_once "$NEW_SERVERS" 'systemctl enable --now consul'"#);
    site.run(USE_NEW);
    site.admin.follow_unmarked(PAGE, "2. Follow", &[("NEW-SERVER", "10.0.0.4")]);
    hosts.iter().for_each(|host| site.witness.observe(host));
    site.run(&format!("{JOIN_NEW} $MACHINES/10.0.0.{{7,8,13}}/etc/consul.d/consul.hcl"));
}

/// Replaces the binary of client agents, without letting them leave.
fn replace(site: &mut Site, program: &str, machines: &str) {
    site.run(&format!(
        "install_program {program} {machines} && for m in {machines}; do
         ssh $m 'systemctl kill --signal=SIGKILL consul && systemctl restart consul'; done"
    ));
}

fn ignore_servers(site: &Site, numbers: [u8; 3]) {
    numbers.iter().for_each(|number| site.witness.ignore(&format!("server-{number}")));
}

/// Follows the step "Remove the old servers".
fn remove_old_servers(site: &mut Site) {
    site.run(r#"at_once "$OLD_SERVERS" 'systemctl disable --now consul'"#);
    site.run("for n in 1 2 3; do consul force-leave -prune server-$n; done");
    site.until("! grep 'server-[123]' <(consul members)");
    site.run(&format!("{LEAVE_OLD} $MACHINES/10.0.0.{{4,5,6,7,8,13}}/etc/consul.d/consul.hcl"));
    site.run(r#"in_turn "$SERVERS" 'rm /etc/consul.d/migration.hcl && systemctl restart consul'"#);
    // A server that has restarted can have learned about them again.
    site.run(
        "for name in $(consul members | awk '/^server-[123] / { print $1 }'); do
         consul force-leave -prune $name; done",
    );
}

/// Follows "Going back", for the time after the switch.
fn go_back(site: &mut Site) {
    let version = format!("-to={}", site.run("hashicorp-consul version | sed -n '1s/.* v//p'"));
    let changes = [("DATA_DIR", "/var/lib/consul"), ("-to=1.16.4", &version), (NEEDS_CONSUL, "")];
    let commands = section(PAGE, &["Going back"], &changes);
    let find = |start: &str| split_before(&commands, start).1;
    let exports = find(&format!("consul migrate export {version} -data-dir"));
    let saved = Instant::now();
    site.admin.follow_on(4, [&commands[0], &find("cp ")[0]]);
    ignore_servers(site, [4, 5, 6]);
    site.run(r#"at_once "$NEW_SERVERS" 'systemctl disable --now consul'"#);
    site.witness.forget_writes(saved);
    site.run(
        "for m in $OLD_SERVERS; do scp $MACHINES/10.0.0.4/{concord.snap,keyring.json} $m: &&
         ssh $m rm /etc/consul.d/limit.hcl; done; install_program consul $OLD_SERVERS",
    );
    for (machine, command) in [(1, 0), (2, 1), (3, 1)] {
        site.admin.follow_on(machine, [&exports[command]]);
    }
    site.run("install_program hashicorp-consul $OLD_SERVERS");
    site.run(r#"at_once "$OLD_SERVERS" 'systemctl enable --now consul'"#);
    site.run(&format!("{JOIN_OLD} $MACHINES/10.0.0.{{7,8,13}}/etc/consul.d/consul.hcl"));
    replace(site, "hashicorp-consul", "$BACKEND $CALLER");
    for server in site.servers.clone() {
        site.witness.observe(&server);
    }
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_client_agents_move_first() {
    let mut site = build();
    site.change("Without downtime: plan and follow", &[], |site| follow(site, ""));
    site.change("Without downtime: move the client agents", &[MOVED], |site| {
        replace(site, "consul", "$LEGACY $BACKEND $CALLER");
    });
    site.change("Without downtime: switch, and remove the old servers", &[], |site| {
        site.admin.follow_unmarked(PAGE, "4. Switch", &[]);
        ignore_servers(site, [1, 2, 3]);
        remove_old_servers(site);
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn a_migration_is_aborted() {
    let mut site = build();
    site.change("Going back before the switch", &[MOVED, CRITICAL], |site| {
        follow(site, "");
        replace(site, "consul", "$BACKEND $CALLER");
        site.witness.await_writes(50);
        replace(site, "hashicorp-consul", "$BACKEND $CALLER");
        ignore_servers(site, [4, 5, 6]);
        site.run(r#"consul migrate abort && at_once "$NEW_SERVERS" 'systemctl stop consul'"#);
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_state_moves_with_a_snapshot() {
    let mut site = build();
    let excuses = [
        Excuse(Check::Requests, PAGE, "a short outage"),
        Excuse(Check::Writes, PAGE, "writes to the old servers after the snapshot are lost"),
    ];
    site.change("With a snapshot", &excuses, |site| {
        let hosts = install_new_servers(site, "");
        site.run(&format!("{LEAVE_OLD} $MACHINES/10.0.0.{{4,5,6,7,8,13}}/etc/consul.d/consul.hcl"));
        site.run(r#"at_once "$NEW_SERVERS" 'systemctl enable --now consul'"#);
        site.until("first=$(consul acl bootstrap -http-addr=https://10.0.0.4:8501 -token= -format=json | jq -er .SecretID)");
        let saved = Instant::now();
        let servers = [
            ("http://OLD-SERVER:8500", "https://10.0.0.1:8501"),
            ("http://NEW-SERVER:8500", "https://10.0.0.4:8501 -token=$first"),
        ];
        site.admin.follow(PAGE, "2. Move the state", &servers);
        ignore_servers(site, [1, 2, 3]);
        site.run(r#"at_once "$OLD_SERVERS" 'systemctl disable --now consul'"#);
        site.witness.forget_writes(saved);
        site.run(USE_NEW);
        site.run(r#"install_program consul $CLIENTS $CALLER && at_once "$CLIENTS $CALLER" 'systemctl restart consul'"#);
        hosts.iter().for_each(|host| site.witness.observe(host));
        site.admin.follow(PAGE, "4. Verify", &[]);
    });
    site.finish();
}

#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn the_servers_move_first() {
    let _ = tests::Program::reference();
    let mut site = build();
    site.change("Servers first: follow, and move the agents with proxies", &[MOVED], |site| {
        follow(site, "consul_clients { enabled = true }");
        replace(site, "consul", "$BACKEND $CALLER");
    });
    let paused = Excuse(Check::Requests, PAGE, "writes fail or wait for some seconds");
    site.change("Servers first: switch, and remove the old servers", &[paused], |site| {
        site.run("consul migrate switch > switch.log 2>&1 & switch=$!");
        site.until("grep request_limits switch.log > limit.hcl");
        site.run("for m in $OLD_SERVERS; do scp limit.hcl $m:etc/consul.d/; done");
        ignore_servers(site, [1, 2, 3]);
        site.run(r#"at_once "$OLD_SERVERS" 'systemctl reload consul'"#);
        site.run("wait $switch; status=$?; cat switch.log; test $status = 0");
        remove_old_servers(site);
        site.admin.follow(GOSSIP, "Rotating the key", &[("$CLIENTS", "$CLIENTS $CALLER")]);
    });
    let window = Excuse(Check::Requests, PAGE, "going back needs a maintenance window");
    let stop = Excuse(Check::Writes, PAGE, "Stop all programs that write to the cluster");
    site.change("Going back after the switch", &[window, stop, CRITICAL], go_back);
    site.finish();
}
