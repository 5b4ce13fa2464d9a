//! `consul troubleshoot cluster`, which must not be green while the application keeps failing.

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diagnostics::Severity;
use diagnostics::cluster::Diagnosis;

use super::host::Host;
use super::journal::Check;
use super::scene::Scene;
use crate::Program;

/// Time after which the diagnosis must know about a failure. Gossip needs part of it.
const PATIENCE: Duration = Duration::from_secs(25);

/// Runs the command at an agent, and fails with its findings unless it is green. The topic
/// `versions` does not count, because it always lists the client agents of Consul.
pub(super) fn is_green(scene: &Scene, host: &Host) -> Result<(), String> {
    let mut command = Command::new(Program::ours().path());
    command.args(["troubleshoot", "cluster", "-format=json"]).env_clear();
    let output = host.within(|| command.env("CONSUL_HTTP_TOKEN", &scene.root).output());
    let output = output.expect("the command starts");
    let diagnosis: Diagnosis = serde_json::from_slice(&output.stdout)
        .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let findings = diagnosis.findings.iter();
    let problems = findings.filter(|it| it.status != Severity::Passing && it.topic != "versions");
    let mut causes = Vec::from_iter(problems.map(|it| it.cause.as_str()));
    // Consul 1.8 calls this method for a moment after its start.
    causes.retain(|it| !it.contains("ACL.GetPolicy"));
    if causes.is_empty() { Ok(()) } else { Err(causes.join("; ")) }
}

/// Asks for a diagnosis once for each lasting failure, at the agent that the application uses.
pub(super) fn start(scene: &Arc<Scene>) {
    let mut diagnosed = BTreeSet::new();
    scene.repeat(Duration::from_secs(2), move |scene| {
        let lasting = || scene.journal.lock().failing(PATIENCE);
        for host in scene.agents() {
            let mut new = lasting();
            new.retain(|(it, time)| {
                it.0 == host.name && diagnosed.insert((it.clone(), time.start))
            });
            if new.is_empty() || is_green(scene, &host).is_err() {
                continue;
            }
            // The cause may have ended just before the diagnosis.
            let later = Instant::now() + PATIENCE / 5;
            std::thread::sleep(PATIENCE / 2);
            let goes_on = |(probe, time): &&(_, Range<Instant>)| {
                time.end > later && new.iter().any(|it| it.0 == *probe && it.1.start == time.start)
            };
            if let Some(((_, kind), _)) = lasting().iter().find(goes_on) {
                scene.violation(
                    Check::Diagnosis,
                    &host,
                    &format!("green while this fails: {kind}"),
                );
            }
        }
    });
}
