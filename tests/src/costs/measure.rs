//! Measurement of single requests.

use std::time::Duration;

use super::cases::Case;
use super::scenario::wait_for_node;
use crate::attacks::HARDENED;
use crate::usage::cpu_time;
use crate::{Agent, LoopbackAddress, Program};

/// Growth after which the server is replaced, because free memory hides the growth from later
/// requests.
const REUSED_BYTES_MAX: u64 = 32 << 20;

/// Cost of a request.
#[derive(Clone, Debug)]
pub struct Measured {
    /// Description of the case.
    pub case: String,
    /// Size of the request in bytes.
    pub request: u64,
    /// Result of the request; `None` if there was no response.
    pub is_accepted: Option<bool>,
    /// Growth of the peak memory in bytes.
    pub memory: u64,
    /// CPU time of the server.
    pub cpu: Duration,
    /// Bytes that were written to the Raft log.
    pub log: u64,
}

impl Measured {
    /// Returns whether the server has responded, and has stayed within the bounds for one request.
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        self.is_accepted.is_some() && self.memory <= 100 << 20 && self.log <= 17 << 20
    }
}

fn number(path: &str, label: &str) -> u64 {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let rest = text.lines().find_map(|line| line.strip_prefix(label));
    rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Returns the directory in `/proc` of the thread that writes the log.
fn log_writer(process: &str) -> String {
    let threads = std::fs::read_dir(format!("{process}/task")).expect("it runs").flatten();
    let is_writer = |path: &String| {
        std::fs::read_to_string(format!("{path}/comm")).is_ok_and(|it| it.trim() == "raft-log")
    };
    threads.map(|it| it.path().display().to_string()).find(is_writer).expect("a writer")
}

/// Sends the requests to single servers, one after the other.
///
/// # Panics
/// Panics when a server does not start.
#[must_use]
pub fn measure_all(cases: &[Case<'_>]) -> Vec<Measured> {
    let mut all = Vec::new();
    while all.len() < cases.len() {
        let agent = Agent::start_with(
            &Program::ours(),
            LoopbackAddress::free(),
            &[("MALLOC_TRIM_THRESHOLD_", "131072")],
            &["-server", "-bootstrap-expect=1", "-node=n1", HARDENED],
        );
        wait_for_node(&agent);
        let process = format!("/proc/{}", agent.pid());
        let memory = |label| number(&format!("{process}/status"), label) << 10;
        let (writer, idle) = (log_writer(&process) + "/io", memory("RssAnon:"));
        // Code that runs for the first time is read from the file of the program.
        let sample = |label| {
            (
                memory(label).saturating_sub(memory("RssFile:")),
                cpu_time(agent.pid()),
                number(&writer, "wchar:"),
            )
        };
        for case in &cases[all.len()..] {
            case.prepare(&agent);
            std::fs::write(format!("{process}/clear_refs"), "5").expect("a reset of the peak");
            let (before, sent, after) =
                (sample("VmRSS:"), case.send(&agent).ok(), sample("VmHWM:"));
            let measured = Measured {
                case: case.to_string(),
                request: sent.map_or(1, |(size, _)| size as u64),
                is_accepted: sent.map(|(_, is_accepted)| is_accepted),
                memory: after.0.saturating_sub(before.0),
                cpu: after.1 - before.1,
                log: after.2.saturating_sub(before.2),
            };
            all.push(measured);
            if sent.is_none() || memory("RssAnon:") > idle + REUSED_BYTES_MAX {
                break;
            }
        }
    }
    all
}
