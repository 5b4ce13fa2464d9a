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

pub use page::{Command as PageCommand, Page};

use crate::{Program, Running, eventually, text_of};

/// Longest that a command may take, together with what it waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The same for a command of a recipe, which can reboot several machines.
const RECIPE_TIMEOUT: Duration = Duration::from_secs(400);

/// Prepares the namespaces and starts bash. `$1` is the folder of the session.
const ENTER: &str = r#"mount --bind "$1" "$1" && mount -o remount,bind,ro / && ip link set lo up && cd "$1/home" &&
    exec bash -u -o pipefail"#;

/// Lines of output that a failed test shows of each command.
const PRINTED_LINES: usize = 20;

/// Number of the last commands that a failed test shows.
const PRINTED_COMMANDS: usize = 30;

fn root() -> PathBuf {
    Path::new("..").canonicalize().expect("tests run in the directory of their package")
}

/// Reads a page, given by its path in the repository.
///
/// # Panics
/// Panics if the page is missing or has an unclear block.
#[must_use]
pub fn read(path: &str) -> Page {
    let text = std::fs::read_to_string(root().join(path)).expect("a page");
    Page::parse(&text).unwrap_or_else(|error| panic!("{path}:{error}"))
}

/// Returns the visible commands in a section of a page, without its subsections. Each of the
/// `headings` is the start of a heading after the previous one. `replacements` are the changes that
/// the page asks its readers to make.
///
/// # Panics
/// Panics if a heading or a text to replace is missing.
#[must_use]
pub fn section(path: &str, headings: &[&str], replacements: &[(&str, &str)]) -> Vec<PageCommand> {
    let page = std::fs::read_to_string(root().join(path)).expect("a page");
    let start = headings.iter().fold(0, |start, heading| {
        start + page[start..].find(&format!("## {heading}")).expect(heading)
    });
    let text = page[start..].split("\n##").next().unwrap_or_default();
    let text = replacements.iter().fold(text.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{headings:?} does not contain {old}");
        text.replace(old, new)
    });
    // The commands keep their line numbers.
    let text = "\n".repeat(page[..start].matches('\n').count()) + &text;
    Page::parse(&text).unwrap_or_else(|error| panic!("{path}:{error}")).into_visible()
}

/// Returns the commands of a numbered step for machines in the production guide.
#[must_use]
pub fn production_step(number: u8, replacements: &[(&str, &str)]) -> Vec<PageCommand> {
    let headings = ["On machines", &format!("{number}. ")];
    section("docs/operations/production.md", &headings, replacements)
}

/// Splits commands before the first one with this start.
///
/// # Panics
/// Panics if there is none.
#[must_use]
pub fn split_before<'a>(
    commands: &'a [PageCommand],
    start: &str,
) -> (&'a [PageCommand], &'a [PageCommand]) {
    commands.split_at(commands.iter().position(|it| it.text.starts_with(start)).expect(start))
}

/// Runs the commands of a page. `tools` has the names and paths of further programs that it calls.
pub fn run(path: &str, tools: &[(&str, &Path)]) {
    run_page(path, &read(path), tools);
}

/// Like [`run`], for a page that is already parsed.
pub fn run_page(path: &str, page: &Page, tools: &[(&str, &Path)]) {
    Session::start(tools).follow(path, &page.commands);
}

/// A bash session.
pub struct Session {
    bash: Running,
    input: ChildStdin,
    dir: tempfile::TempDir,
    /// Commands with the files of their output.
    logs: Vec<(String, PathBuf)>,
}

impl Session {
    /// Starts a session. `tools` has the names and paths of programs that it needs besides `consul`.
    ///
    /// # Panics
    /// Panics if bash does not start.
    #[must_use]
    pub fn start(tools: &[(&str, &Path)]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let (bin, home) = (dir.path().join("bin"), dir.path().join("home"));
        std::fs::create_dir(&bin).and_then(|()| std::fs::create_dir(&home)).expect("two folders");
        let program = Program::ours().path().canonicalize().expect("the program exists");
        for (name, target) in tools.iter().chain(&[("consul", program.as_path())]) {
            std::os::unix::fs::symlink(target, bin.join(name)).expect("a link");
        }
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
            .args(["--mount-proc", "--fork", "--kill-child"])
            // Under `nohup`, bash could not trap the signal of a reload.
            .args(["env", "--default-signal=HUP", "bash", "-c", ENTER, "bash"])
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

    /// Returns the home directory of the session.
    #[must_use]
    pub fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    /// Returns the network namespace of a process, given by its ID in the session.
    #[must_use]
    pub fn network_of(&self, process: &str) -> PathBuf {
        format!("/proc/{}/root/proc/{process}/ns/net", self.bash.0.id()).into()
    }

    /// Runs commands of the page at `path`, and repeats each until it succeeds.
    pub fn follow(&mut self, path: &str, commands: &[PageCommand]) {
        for command in commands {
            let name = self.begin(path, command);
            eventually(&name, TIMEOUT, || self.attempt(&name, command, TIMEOUT));
        }
    }

    /// Runs commands that do their own waiting, and so must succeed at the first attempt.
    ///
    /// # Panics
    /// Panics if one fails.
    pub fn follow_once(&mut self, path: &str, commands: &[PageCommand]) {
        for command in commands {
            let name = self.begin(path, command);
            let result = self.attempt(&name, command, RECIPE_TIMEOUT);
            result.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
    }

    /// Runs a command of the test once, and returns its output.
    ///
    /// # Panics
    /// Panics if it fails.
    pub fn run_once(&mut self, text: &str) -> String {
        self.follow_once(
            "test",
            &[PageCommand { text: text.to_owned(), ..PageCommand::default() }],
        );
        self.last_output()
    }

    /// Repeats a command of the test until it succeeds, and returns its output.
    pub fn run(&mut self, text: &str) -> String {
        self.follow("test", &[PageCommand { text: text.to_owned(), ..PageCommand::default() }]);
        self.last_output()
    }

    fn last_output(&self) -> String {
        self.logs.last().map(|(_, log)| text_of(log)).unwrap_or_default()
    }

    /// Gives a command its log, and returns its name.
    fn begin(&mut self, path: &str, command: &PageCommand) -> String {
        let name = format!("{path}:{}: {}", command.line, command.text);
        self.logs.push((name.clone(), self.dir.path().join(format!("{}.log", self.logs.len()))));
        name
    }

    /// Runs the current command once.
    fn attempt(
        &mut self,
        name: &str,
        command: &PageCommand,
        limit: Duration,
    ) -> Result<(), String> {
        let (_, log) = self.logs.last().expect("the command has begun");
        let [text, log, status] = ["command", "log", "status"].map(|kind| log.with_extension(kind));
        std::fs::write(&text, &command.text).expect("the command is written");
        std::fs::write(&status, "").expect("the status is cleared");
        let [text, log_name, status_name] = [&text, &log, &status].map(|path| path.display());
        writeln!(self.input, ". {text} > {log_name} 2>&1 < /dev/null; echo $? > {status_name}")
            .expect("bash runs, which takes namespaces");
        let code = eventually(name, limit, || match text_of(&status).strip_suffix('\n') {
            Some(code) => Ok(code.to_owned()),
            None => Err("still running".to_owned()),
        });
        command.check(&code, &text_of(&log))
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
        for (name, log) in &self.logs[self.logs.len().saturating_sub(PRINTED_COMMANDS)..] {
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
