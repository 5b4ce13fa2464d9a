//! A cluster that follows the production guide, with the witness and the administrator's shell.

use std::path::{Path, PathBuf};
use std::time::Instant;

use tests::Program;
use tests::guides::{PageCommand, Session, production_step, section, split_before};
use tests::witness::{Call, Check, Host, Report, Witness};

pub const PRODUCTION: &str = "docs/operations/production.md";
pub const RUNBOOK: &str = "docs/operations/runbook.md";
pub const GOSSIP: &str = "docs/operations/gossip-encryption.md";
pub const RECOVERY: &str = "docs/operations/recovery.md";
pub const SNAPSHOTS: &str = "docs/operations/snapshots.md";

/// Mark of the blocks that the tests of the guides cannot run.
pub const NEEDS_CONSUL: &str = "<!-- not run: needs Consul -->";

/// Local ports of the upstreams of `web`, which may call `api` but not `db`.
pub const API: u16 = 9191;
pub const DB: u16 = 9192;

/// The machines of the application: last part of the address, and name. The first is the steady one.
pub const CLIENTS: [(u8, &str); 3] = [(8, "caller"), (7, "backend"), (13, "legacy")];

/// A check that may fail during a change, with the page and the words that announce this.
#[derive(Clone, Copy)]
pub struct Excuse(pub Check, pub &'static str, pub &'static str);

/// Requests fail while there is no leader.
pub const NO_LEADER: Excuse = Excuse(Check::Requests, RUNBOOK, "Writes fail.");
/// Requests fail while the steady agent itself restarts.
pub const RESTART: Excuse =
    Excuse(Check::Requests, RUNBOOK, "Requests to that agent itself fail until it is back");

/// The administrator's shell.
pub struct Admin {
    pub shell: Session,
    /// Differences of the client agents from the production guide.
    client_changes: &'static [(&'static str, &'static str)],
}

/// Differences from the production guide.
#[derive(Default)]
pub struct Setup {
    /// Further programs, by name. The machines run `earlier-consul` if it is among them.
    pub tools: Vec<(&'static str, PathBuf)>,
    /// Whether the cluster starts without TLS and without a gossip key.
    pub is_unencrypted: bool,
}

impl Admin {
    pub fn start(setup: &Setup) -> Self {
        let consul = Program::required_oracle();
        let mut tools = Vec::from_iter(setup.tools.iter().map(|(name, it)| (*name, it.as_path())));
        tools.push(("hashicorp-consul", consul.path()));
        let client_changes: &[_] =
            if setup.is_unencrypted { &[("auto_encrypt { tls = true }", "")] } else { &[] };
        let mut admin = Self { shell: Session::start(&tools), client_changes };
        admin.run(r#". "$REPOSITORY/tests/suites/procedures/site.sh""#);
        admin
    }

    /// Runs a command once, and returns its output.
    pub fn run(&mut self, text: &str) -> String {
        self.shell.run_once(text).trim().to_owned()
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub fn until(&mut self, text: &str) -> String {
        self.shell.run(text).trim().to_owned()
    }

    /// Runs the commands of a section once.
    pub fn follow(&mut self, page: &str, heading: &str, replacements: &[(&str, &str)]) {
        self.shell.follow_once(page, &section(page, &[heading], replacements));
    }

    /// Like [`Self::follow`], for blocks that other tests cannot run because they need Consul.
    pub fn follow_unmarked(&mut self, page: &str, heading: &str, replacements: &[(&str, &str)]) {
        self.follow(page, heading, &[&[(NEEDS_CONSUL, "")], replacements].concat());
    }

    /// Runs commands on a machine, with the management token once it exists.
    pub fn follow_on<'a>(
        &mut self,
        machine: u8,
        commands: impl IntoIterator<Item = &'a PageCommand>,
    ) {
        let script = Vec::from_iter(commands.into_iter().map(|it| it.text.as_str())).join("\n");
        let start = "set -e; export CONSUL_HTTP_TOKEN=${CONSUL_HTTP_TOKEN:-};";
        self.until(&format!(
            "ssh 10.0.0.{machine} \"{start}\" '{}'",
            script.replace('\'', r"'\''")
        ));
    }

    /// Starts a machine, and installs the package. The first three already run.
    pub fn add_machine(&mut self, machine: u8, name: &str) -> Host {
        if machine > 3 {
            self.run(&format!("start_machine {machine} {name}"));
        }
        self.run(&format!("install_package 10.0.0.{machine}"));
        self.run(&format!(
            "! command -v earlier-consul || install_program earlier-consul 10.0.0.{machine}"
        ));
        let process = self.run(&format!("cat $MACHINES/10.0.0.{machine}/pid"));
        Host::new(name, &self.shell.network_of(&process))
    }

    fn copy(&mut self, files: &str, machine: u8) {
        self.run(&format!("scp consul.hcl consul-agent-ca.pem {files} root@10.0.0.{machine}:"));
    }

    /// Follows the guide's step for a client agent.
    pub fn start_client(&mut self, machine: u8, name: &str) {
        let own = format!("NODE={name} ADDRESS=10.0.0.{machine}");
        let changes = [&[("NODE=n9 ADDRESS=10.0.0.9", own.as_str())], self.client_changes].concat();
        let commands = production_step(4, &changes);
        let (here, there) = split_before(&commands, "install ");
        self.shell.follow(PRODUCTION, here);
        self.copy("client.hcl", machine);
        self.follow_on(machine, there);
    }

    /// Follows the guide's step for the backups of a server.
    pub fn schedule_backups(&mut self, machine: u8) {
        let (tokens, backups) = (production_step(3, &[]), production_step(5, &[]));
        let new_token = &split_before(&tokens, "new_token()").1[..1];
        self.follow_on(machine, new_token.iter().chain(split_before(&backups, "mkdir ").1));
    }

    fn start_servers(&mut self, setup: &Setup) -> [Host; 3] {
        let servers = [1, 2, 3].map(|number| self.add_machine(number, &format!("server-{number}")));
        self.shell.follow(PRODUCTION, &production_step(1, &[]));
        let mut changes = vec![("NUMBER=0 ADDRESS=10.0.0.1", "")];
        if setup.is_unencrypted {
            self.run("sed -i '/^encrypt/d; /^tls {/,/^}/d' consul.hcl");
            // HTTPS stays, for the administrator.
            changes.push(("auto_encrypt { allow_tls = true }", ""));
            changes.push(("  defaults {", "  https {"));
            changes.push(("internal_rpc { verify_incoming = true }", ""));
        }
        for number in 1..=3 {
            self.copy(&format!("dc1-server-consul-{}*", number - 1), number);
            self.run(&format!(
                "ssh 10.0.0.{number} 'echo consul_clients {{ enabled = true }} > /etc/consul.d/old.hcl'"
            ));
            let own = format!("NUMBER={} ADDRESS=10.0.0.{number}", number - 1);
            let changes = [&[(changes[0].0, own.as_str())], &changes[1..]].concat();
            self.follow_on(number, &production_step(2, &changes));
        }
        let (tokens, backups) = (production_step(3, &[]), production_step(5, &[]));
        let (bootstrap, own_tokens) = split_before(&tokens, "new_token()");
        self.shell.follow(PRODUCTION, bootstrap);
        self.shell.follow(PRODUCTION, &own_tokens[..1]);
        self.shell.follow(PRODUCTION, split_before(&backups, "mkdir ").0);
        for number in 1..=3 {
            self.follow_on(number, own_tokens);
            self.schedule_backups(number);
        }
        servers
    }

    /// Creates the policy for DNS on the agents of Consul.
    pub fn allow_lookups(&mut self) {
        let rules = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
        self.until(&format!("consul acl policy create -name=lookups -rules='{rules}'"));
    }
}

/// A running cluster under the witness.
pub struct Site {
    pub admin: Admin,
    pub witness: Witness,
    /// The first three servers.
    pub servers: [Host; 3],
    /// Reports of the changes with faults.
    failed: Vec<String>,
}

impl Site {
    /// Follows the production guide, and starts the mesh and the witness.
    pub fn build(setup: &Setup) -> Self {
        let mut admin = Admin::start(setup);
        let servers = admin.start_servers(setup);
        let clients = CLIENTS.map(|(machine, name)| admin.add_machine(machine, name));
        for (machine, name) in &CLIENTS[..2] {
            admin.start_client(*machine, name);
        }
        admin.allow_lookups();
        admin.run("start_consul_client $LEGACY");
        Self::watch(admin, &clients, &servers)
    }

    /// Starts the mesh and the witness on a running cluster, and prepares the runbook's shell.
    pub fn watch(mut admin: Admin, clients: &[Host; 3], servers: &[Host; 3]) -> Self {
        admin.follow(RUNBOOK, "Planned work", &[]);
        admin.run(r#"CLIENTS="$BACKEND $LEGACY""#);
        admin.run("start_mesh");
        for (port, name) in [(9000, "api"), (9001, "db")] {
            clients[1].serve(port, move || Some(name.to_owned()));
        }
        let mut witness = Witness::start(&admin.run("echo $CONSUL_HTTP_TOKEN"), clients, servers);
        witness.expect_call(API, Some(Call::Reaches("api")));
        witness.expect_call(DB, Some(Call::Denied));
        let report = witness.report(&[Check::Requests]);
        assert!(report.faults.is_empty(), "before the first change: {report}");
        Self { admin, witness, servers: servers.clone(), failed: Vec::new() }
    }

    pub fn run(&mut self, text: &str) -> String {
        self.admin.run(text)
    }

    pub fn until(&mut self, text: &str) -> String {
        self.admin.until(text)
    }

    /// Makes a change under the witness. Afterwards, the diagnosis must find no problem. A fault
    /// fails the test in [`Self::finish`], so that one run shows all of them.
    pub fn change(&mut self, name: &str, excuses: &[Excuse], procedure: impl FnOnce(&mut Self)) {
        let start = Instant::now();
        let mut report = self.observe(excuses, procedure);
        if let Err(findings) = self.witness.await_green() {
            report.faults.push((Check::Diagnosis, format!("the diagnosis remains: {findings}")));
        }
        println!("{name}, in {:.0?}: {report}", start.elapsed());
        if !report.faults.is_empty() {
            self.failed.push(format!("{name}: {report}"));
        }
    }

    /// Makes a change, and returns the report of the witness.
    pub fn observe(&mut self, excuses: &[Excuse], procedure: impl FnOnce(&mut Self)) -> Report {
        for Excuse(_, page, words) in excuses {
            let text = tests::text_of(&Path::new("..").join(page));
            let text = Vec::from_iter(text.split_whitespace().filter(|it| *it != ">")).join(" ");
            assert!(text.contains(words), "{page} does not say: {words}");
        }
        procedure(self);
        self.witness.report(&Vec::from_iter(excuses.iter().map(|it| it.0)))
    }

    /// Prepares for a restart of Consul's client agent. It has no `restart_grace`, so it loses its
    /// lock if it needs more than a few seconds to start.
    pub fn expect_restart_of_consul(&self) {
        self.witness.forget_lock("legacy");
    }

    /// Follows the runbook to start a server on a new machine, and waits until it votes.
    pub fn add_server(&mut self, machine: u8) {
        let host = self.start_server(machine);
        self.until(&format!("voters | grep server-{machine}"));
        self.admin.schedule_backups(machine);
        self.witness.observe(&host);
    }

    /// Follows the runbook to start a server on a new machine.
    pub fn start_server(&mut self, machine: u8) -> Host {
        let host = self.admin.add_machine(machine, &format!("server-{machine}"));
        self.run(&format!(
            "scp $MACHINES/10.0.0.1/etc/consul.d/old.hcl 10.0.0.{machine}:etc/consul.d/"
        ));
        let new = format!("NEW=10.0.0.{machine}");
        let commands = section(RUNBOOK, &["Add or replace a server"], &[("NEW=10.0.0.4", &new)]);
        self.admin.shell.follow_once(RUNBOOK, split_before(&commands, "OLD=").0);
        host
    }

    /// Fails the test if a change had a fault.
    pub fn finish(self) {
        assert!(self.failed.is_empty(), "{}", self.failed.join("\n"));
    }
}

impl Drop for Admin {
    /// Keeps the logs of all machines in the directory `PROCEDURE_LOGS`, if that is set.
    fn drop(&mut self) {
        let Some(dir) = std::env::var_os("PROCEDURE_LOGS").map(PathBuf::from) else { return };
        let dir = dir.join(std::thread::current().name().unwrap_or_default());
        let machines = self.shell.home().join(".machines");
        let script = r#"mkdir -p "$0" && cp --parents */var/log/*.log "$0""#;
        let copy = std::process::Command::new("sh")
            .args(["-c", script])
            .arg(dir)
            .current_dir(machines)
            .status();
        println!("copy of the logs: {copy:?}");
    }
}
