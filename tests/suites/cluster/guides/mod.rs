//! Runs the commands of the documentation as they stand in its pages, so that they stay correct.
//!
//! Each page has a bash session with its own network, where the default ports are free. The root
//! file system is read-only there, except for a temporary folder with a copy of `examples/`. A
//! command must print the output that the page shows, or else succeed. Until then it is repeated,
//! as readers do when an agent has just started. `page.rs` describes the comments for exceptions.
//! A page that needs several machines loads `machines.sh`, from below `$REPOSITORY`.

mod page;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::time::Duration;

use page::Page;
use tests::{Program, Running, eventually, text_of};

/// Longest that a command may take, together with what it waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Prepares the namespaces and starts bash. `$1` is the folder of the session.
const ENTER: &str = r#"mount --bind "$1" "$1" && mount -o remount,bind,ro / && ip link set lo up && cd "$1/home" &&
    exec bash -u -o pipefail"#;

/// Lines of output that a failed test shows of each command.
const PRINTED_LINES: usize = 20;

/// Defines a test for each page with commands that run.
macro_rules! pages {
    ($($name:ident $path:literal)*) => {
        const PAGES: &[&str] = &[$($path),*];
        $(#[test]
        #[ignore = "needs curl, dig, jq and user namespaces"]
        fn $name() {
            run($path);
        })*
    };
}

pages! {
    readme "README.md"
    acl "docs/guides/acl.md"
    agentless "docs/guides/agentless.md"
    datacenters "docs/guides/datacenters.md"
    dns "docs/guides/dns.md"
    events "docs/guides/events.md"
    health "docs/guides/health.md"
    kv "docs/guides/kv.md"
    lists "docs/guides/lists.md"
    mesh "docs/guides/mesh.md"
    peering "docs/guides/peering.md"
    queries "docs/guides/queries.md"
    sessions "docs/guides/sessions.md"
    transactions "docs/guides/transactions.md"
    audit "docs/operations/audit.md"
    gossip_encryption "docs/operations/gossip-encryption.md"
    migrating "docs/operations/migrating.md"
    production "docs/operations/production.md"
    recovery "docs/operations/recovery.md"
    snapshots "docs/operations/snapshots.md"
    telemetry "docs/operations/telemetry.md"
    tls "docs/operations/tls.md"
    getting_started "docs/tutorials/getting-started.md"
    service_mesh "docs/tutorials/service-mesh.md"
    three_machines "docs/tutorials/three-machines.md"
}

#[test]
fn every_command_runs_or_has_a_reason_not_to() {
    let mut paths = pages_in("docs");
    paths.push("README.md".to_owned());
    paths.sort();
    let pages: Vec<(&str, Page)> = paths.iter().map(|path| (path.as_str(), read(path))).collect();
    for (path, page) in pages.iter().filter(|(_, page)| page.run + page.not_run.len() > 0) {
        println!(
            "{path}: {} blocks run, {} do not {:?}",
            page.run,
            page.not_run.len(),
            page.not_run
        );
    }
    let with_commands = pages.iter().filter(|(_, page)| page.run > 0);
    assert_eq!(
        with_commands.map(|(path, _)| *path).collect::<Vec<_>>(),
        PAGES,
        "add the page to `pages!`"
    );
}

#[test]
#[ignore = "needs curl, dig, jq and user namespaces"]
fn a_name_that_is_added_to_the_hosts_file_can_be_joined() {
    let text = r#"<!-- run:
        . "$REPOSITORY/tests/suites/cluster/guides/machines.sh"
        ssh 10.0.0.1 consul agent -data-dir=data &
        consul members
        ssh 10.0.0.1 'echo 10.0.0.1 added >> /etc/hosts'
        consul join added -->"#;
    run_page("hosts file", Page::parse(text).expect("valid commands"));
}

#[test]
#[ignore = "needs curl, dig, jq and user namespaces"]
fn an_acl_bootstrap_during_the_first_election_succeeds() {
    let text = r#"<!-- run:
        agent() { consul agent -server -bootstrap-expect=2 -hcl='acl { enabled = true }' -node=n$1 -data-dir=n$1 -bind=127.0.0.$1 -client=127.0.0.$1; }
        bootstrap() { while consul acl bootstrap 2>&1 | tee -a responses | grep 'No cluster leader'; do :; done; }
        set +o pipefail
        for n in 1 2; do agent $n & done
        consul members && consul members -http-addr=127.0.0.2:8500
        for n in 1 2; do CONSUL_HTTP_ADDR=127.0.0.$n:8500 bootstrap & done
        consul join 127.0.0.2
        grep SecretID responses && grep 'no longer allowed' responses -->"#;
    run_page("ACL bootstrap", Page::parse(text).expect("valid commands"));
}

/// Returns the pages below a folder. All paths are relative to the repository.
fn pages_in(dir: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(root().join(dir)).expect("a folder") {
        let path = format!("{dir}/{}", entry.expect("a file").file_name().display());
        if root().join(&path).is_dir() {
            pages.extend(pages_in(&path));
        } else if path.ends_with(".md") {
            pages.push(path);
        }
    }
    pages
}

fn root() -> PathBuf {
    Path::new("..").canonicalize().expect("tests run in the directory of their package")
}

fn read(path: &str) -> Page {
    let text = std::fs::read_to_string(root().join(path)).expect("a page");
    Page::parse(&text).unwrap_or_else(|error| panic!("{path}:{error}"))
}

fn run(path: &str) {
    run_page(path, read(path));
}

fn run_page(path: &str, page: Page) {
    let mut session = Session::start(&Program::ours());
    for command in page.commands {
        let name = format!("{path}:{}: {}", command.line, command.text);
        session.logs.push((name.clone(), session.file(&command, "log")));
        eventually(&name, TIMEOUT, || session.attempt(&name, &command));
    }
}

/// A bash session.
struct Session {
    bash: Running,
    input: ChildStdin,
    dir: tempfile::TempDir,
    /// Commands with the files of their output.
    logs: Vec<(String, PathBuf)>,
}

impl Session {
    fn start(program: &Program) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let (bin, home) = (dir.path().join("bin"), dir.path().join("home"));
        std::fs::create_dir(&bin).and_then(|()| std::fs::create_dir(&home)).expect("two folders");
        let program = program.path().canonicalize().expect("the program exists");
        std::os::unix::fs::symlink(program, bin.join("consul")).expect("a link");
        let copy = Command::new("cp").arg("-R").arg(root().join("examples")).arg(&home).status();
        assert!(copy.expect("cp starts").success(), "cannot copy the examples");
        // HTTP errors are failures, and the output has no progress.
        std::fs::write(home.join(".curlrc"), "fail\nsilent\nshow-error\n")
            .expect("the settings of curl");
        let path = std::env::var("PATH").expect("PATH is set");
        let mut bash = Command::new("setpriv")
            .args([
                "--pdeathsig",
                "KILL",
                "unshare",
                "--user",
                "--map-root-user",
                "--net",
                "--mount",
                "--pid",
            ])
            .args(["--mount-proc", "--fork", "--kill-child", "bash", "-c", ENTER, "bash"])
            .arg(dir.path())
            .env_clear()
            .env("PATH", format!("{}:{path}", bin.display()))
            .env("HOME", home)
            .env("REPOSITORY", root())
            .stdin(Stdio::piped())
            .spawn()
            .expect("setpriv starts");
        let input = bash.stdin.take().expect("its input");
        Self { bash: Running(bash), input, dir, logs: Vec::new() }
    }

    /// A file about a command.
    fn file(&self, command: &page::Command, kind: &str) -> PathBuf {
        self.dir.path().join(format!("{}.{kind}", command.line))
    }

    /// Runs a command once.
    fn attempt(&mut self, name: &str, command: &page::Command) -> Result<(), String> {
        let [text, log, status] = ["command", "log", "status"].map(|kind| self.file(command, kind));
        std::fs::write(&text, &command.text).expect("the command is written");
        std::fs::write(&status, "").expect("the status is cleared");
        let [text, log_name, status_name] = [&text, &log, &status].map(|path| path.display());
        writeln!(self.input, ". {text} > {log_name} 2>&1 < /dev/null; echo $? > {status_name}")
            .expect("bash runs, which takes namespaces");
        let code = eventually(name, TIMEOUT, || match text_of(&status).strip_suffix('\n') {
            Some(code) => Ok(code.to_owned()),
            None => Err("still running".to_owned()),
        });
        let output = text_of(&log);
        match command.output.as_str() {
            "" if code == "0" => Ok(()),
            "" => Err(format!("exit code {code}")),
            rendered if contains(&output, rendered) => Ok(()),
            rendered => Err(format!("expected this output:\n{rendered}")),
        }
    }
}

impl Drop for Session {
    /// Ends bash, and everything that it started with it. If the test failed, shows the output of
    /// its commands.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // If bash has already ended, so has the rest.
            let _ = writeln!(self.input, "exit");
            let _ = self.bash.0.wait();
            return;
        }
        for (name, log) in &self.logs {
            let text = text_of(log);
            let lines: Vec<&str> = text.lines().collect();
            eprintln!(
                "{name}\n  {}",
                lines[lines.len().saturating_sub(PRINTED_LINES)..].join("\n  ")
            );
        }
    }
}

/// True if an output contains what a page shows. Numbers, spaces and line ends may differ, and a
/// word with `...` stands for any text.
fn contains(output: &str, rendered: &str) -> bool {
    let (output, rendered) = (without_numbers(output), without_numbers(rendered));
    let words: Vec<&str> = rendered.split(' ').collect();
    let mut rest = output.as_str();
    words.split(|word| word.contains("...")).all(|part| {
        let found = rest.split_once(&part.join(" "));
        rest = found.map_or("", |(_, after)| after);
        found.is_some()
    })
}

/// Replaces each number by 0, and white space by one space.
fn without_numbers(text: &str) -> String {
    let mut text = text
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace(|it: char| it.is_ascii_digit(), "0");
    while text.contains("00") {
        text = text.replace("00", "0");
    }
    text
}

#[test]
fn output_is_compared_without_the_parts_that_vary() {
    let output = "Node  Address         Status\nvm    127.0.0.1:8301  alive\n";
    assert!(contains(output, "Node Address Status\nn... 10.0.0.7:8301 alive"));
    assert!(!contains(output, "alive ... Node"));
    assert!(!contains(output, "vm 127.0.0.1:8301 left"));
}
