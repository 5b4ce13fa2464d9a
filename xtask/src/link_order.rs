//! Links the shipped `consul` a second time, with the functions that a proxy and a server execute next to each other.
//!
//! Linux maps a program in blocks of 64 KB or more. A proxy executes 6 % of the code, but in the compiler's order that is
//! spread over a third of the blocks. The names of functions change with each build, so a short run under callgrind
//! records them.

use std::collections::{BTreeSet, HashSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use object::{Object as _, ObjectSection as _, ObjectSymbol as _, RelocationTarget};
use serde_json::{Value, json};

use crate::kubernetes::wait_until;
use crate::shell::{command, run};
use crate::tools;

/// Environment variable with the path of an order that an earlier build recorded. It reproduces that build.
const RECORDED_ORDER: &str = "CONCORD_LINK_ORDER";
/// Separates the functions of the proxy from those that only the server executes.
const SEPARATOR: &str = "\n# server\n";
/// Timeout for each request of the recorded run.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);
/// Local port of the upstream in the recorded run.
const UPSTREAM_PORT: u16 = 9000;

/// Returns the compiler flags that preserve the inputs of [`relink`].
pub fn compiler_flags() -> [String; 3] {
    ["-Csave-temps".into(), "-Cstrip=debuginfo".into(), format!("--print=link-args={}", link_command().display())]
}

fn link_command() -> PathBuf {
    tools::target_dir().join("consul-link-command")
}

/// Links a program that was built with [`compiler_flags`] again, without symbols. Writes it to `target`, and the order of
/// its functions to `target` with the extension `order`.
///
/// # Errors
/// Fails when the program does not run under callgrind, or cannot be linked.
pub fn relink(program: &Path, target: &Path) -> Result<()> {
    let link = std::fs::read_to_string(link_command())
        .context("cannot read the link command; run `touch agent/src/main.rs` and build again")?;
    if !link.contains("-fuse-ld=lld") {
        // Only LLD, the default on x86-64, can order functions.
        return run(command("strip", ["-o"]).arg(target).arg(program)).map(drop);
    }
    let work = tempfile::tempdir()?;
    let order = match std::env::var_os(RECORDED_ORDER) {
        Some(path) => std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?,
        None => record(program, work.path())?,
    };
    let (of_proxy, _) = order.split_once(SEPARATOR).context("the recorded order is incomplete")?;
    let object =
        link.split('"').find(|word| word.ends_with(".rcgu.o")).context("the link command has no object file")?;
    std::fs::write(work.path().join("constants.ld"), constants_script(&std::fs::read(object)?, of_proxy)?)?;
    std::fs::write(work.path().join("order"), &order)?;
    // Packed relocations, which each start reads, have 25 KB instead of 1 MB.
    let flags = "-Wl,--symbol-ordering-file=order,--script=constants.ld,-z,pack-relative-relocs,--strip-all -o consul";
    run(command("sh", ["-c", &format!("{} {flags}", link.trim())]).current_dir(work.path()))?;
    std::fs::copy(work.path().join("consul"), target)?;
    std::fs::write(target.with_extension("order"), order)?;
    run(&mut command(target, ["version"])).context("packed relocations need glibc 2.36 or newer").map(drop)
}

/// Returns a linker script that groups the constants of some functions, given one per line. Constants have no symbols
/// by which the linker could order them.
fn constants_script(object: &[u8], functions: &str) -> Result<String> {
    let (file, functions) = (object::File::parse(object)?, functions.lines().collect::<HashSet<_>>());
    let section_of = |symbol: object::Symbol<'_, '_>| file.section_by_index(symbol.section_index()?).ok();
    let executed = file.symbols().filter(|symbol| symbol.name().is_ok_and(|name| functions.contains(name)));
    let mut constants = BTreeSet::new();
    for (_, relocation) in executed.filter_map(section_of).flat_map(|code| code.relocations()) {
        if let RelocationTarget::Symbol(index) = relocation.target()
            && let Some(section) = section_of(file.symbol_by_index(index)?)
            && section.name()?.starts_with(".rodata.")
        {
            constants.insert(format!("\"{}\"\n", section.name()?));
        }
    }
    ensure!(!constants.is_empty(), "the recorded order belongs to another program");
    Ok(format!("SECTIONS {{ .rodata.proxy : {{ *({}) }} }} INSERT BEFORE .rodata;\n", String::from_iter(constants)))
}

/// Sends requests through two proxies to a server. Returns the executed functions, one per line.
fn record(program: &Path, work: &Path) -> Result<String> {
    tools::install_packages(&[("valgrind", "valgrind")])?;
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = Ipv4Addr::new(127, high | 128, middle, low);
    std::fs::write(work.join("server.json"), server_config(address).to_string())?;
    let request = |port: u16, arguments: &[&str]| {
        let mut consul = command(program, arguments);
        consul.env_clear().env("CONSUL_HTTP_ADDR", format!("{address}:{port}"));
        wait_until("a request of the recorded run", REQUEST_TIMEOUT, || run(&mut consul).map(|_| true))
    };
    let server = Recording::start(program, &["agent", "-config-file=server.json"], work)?;
    request(8500, &["kv", "put", "key", "value"])?;
    let agent = format!("-http-addr={address}:8500");
    let proxy = |service| Recording::start(program, &["connect", "proxy", &agent, "-sidecar-for", service], work);
    let (api, web) = (proxy("api")?, proxy("web")?);
    for arguments in [&["kv", "get", "key"][..], &["intention", "create", "-replace", "web", "api"], &["members"]] {
        request(UPSTREAM_PORT, arguments)?;
    }
    let of_proxy = &web.finish()? | &api.finish()?;
    let of_server = &server.finish()? - &of_proxy;
    Ok([of_proxy, of_server].map(|functions| Vec::from_iter(functions).join("\n")).join(SEPARATOR))
}

/// Returns the configuration of a server with two services. `api` is the HTTP API of the server itself.
fn server_config(address: Ipv4Addr) -> Value {
    let service = |name: &str, port: u16, upstreams: Value| {
        let proxy =
            json!({"local_service_address": address, "config": {"bind_address": address}, "upstreams": upstreams});
        let check = json!({"name": "listener", "tcp": format!("{address}:{port}"), "interval": "1s"});
        json!({"name": name, "port": 8500, "connect": {"sidecar_service": {"port": port, "proxy": proxy, "checks": [check]}}})
    };
    let upstream = json!({"destination_name": "api", "local_bind_address": address, "local_bind_port": UPSTREAM_PORT});
    json!({
        "server": true, "bootstrap_expect": 1, "data_dir": "data", "bind_addr": address, "client_addr": address,
        "retry_join": [address], "ports": {"grpc": 8502},
        "services": [service("api", 21_000, json!([])), service("web", 21_001, json!([upstream]))],
    })
}

/// A process under callgrind, which is killed when dropped.
struct Recording {
    child: Child,
    profile: PathBuf,
}

impl Recording {
    fn start(program: &Path, arguments: &[&str], work: &Path) -> Result<Self> {
        let options =
            ["--tool=callgrind", "--quiet", "--demangle=no", "--compress-strings=no", "--show-below-main=yes"];
        let mut valgrind = command("valgrind", options);
        valgrind.arg(program).args(arguments).current_dir(work).stdin(Stdio::null()).stdout(Stdio::null());
        let child = valgrind.spawn().context("cannot start valgrind")?;
        Ok(Self { profile: work.join(format!("callgrind.out.{}", child.id())), child })
    }

    /// Stops the process. Returns the functions that it executed.
    fn finish(mut self) -> Result<BTreeSet<String>> {
        kill(Pid::from_raw(self.child.id().try_into()?), Signal::SIGTERM)?;
        self.child.wait()?;
        Ok(functions(&std::fs::read_to_string(&self.profile).context("callgrind wrote no profile")?))
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        // The process has ended already, unless the run failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the functions in a profile of callgrind, which appends `'2` to recursive calls.
fn functions(profile: &str) -> BTreeSet<String> {
    profile.lines().filter_map(|line| line.strip_prefix("fn=")?.split('\'').next()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_function_of_a_profile_is_named_once() {
        let profile = "fl=???\nfn=main\n0 12\ncfn=parse\ncalls=1 0\n\nfn=parse\n0 3\nfn=parse'2\n0 3\n";
        assert_eq!(Vec::from_iter(functions(profile)), ["main", "parse"]);
    }
}
