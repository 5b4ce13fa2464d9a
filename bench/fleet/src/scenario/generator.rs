//! Processes that generate the load: the workers, and the real agents if the run has any.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bench::program::{Program, Start};
use nix::time::ClockId;
use tokio::net::UnixListener;
use tokio::sync::{broadcast, mpsc};

use crate::control::{Assignment, Channel, Command, Status, WORKER_COMMAND};
use crate::layout::{Layout, holds_lock};
use crate::options::Options;

/// Maximum number of commands that wait for a worker.
const COMMANDS_MAX: usize = 1 << 16;
/// Niceness of workers with a dilated clock. They can wait for the processes that keep real time.
const DILATED_NICENESS: u8 = 5;

/// The running load generator.
pub struct Generator {
    /// Its processes.
    pub processes: Vec<Program>,
    commands: broadcast::Sender<Command>,
    reports: Vec<mpsc::Receiver<Status>>,
}

impl Generator {
    /// Starts the workers and the gossip of hollow agents, but no agent yet.
    pub async fn start(layout: &Layout, options: &Options) -> Result<Self> {
        // The path of a Unix socket must be short.
        let dir = tempfile::tempdir()?;
        let socket = dir.path().join("control");
        let listener = UnixListener::bind(&socket)?;
        let commands = broadcast::Sender::new(COMMANDS_MAX);
        let mut generator = Self { processes: Vec::new(), commands, reports: Vec::new() };
        for (worker, assignment) in assignments(layout, options).into_iter().enumerate() {
            let niceness = if assignment.dilates_time { DILATED_NICENESS } else { 0 };
            let arguments = vec![
                format!("-n{niceness}"),
                std::env::current_exe()?.display().to_string(),
                WORKER_COMMAND.to_owned(),
                socket.display().to_string(),
            ];
            let start = Start { path: "nice".into(), arguments, cores: String::new() };
            generator.processes.push(Program::start(start, layout.agent_ip(worker))?);
            let mut channel = Channel::new(listener.accept().await?.0);
            channel.send(&assignment).await?;
            let (sender, receiver) = mpsc::channel(1);
            generator.reports.push(receiver);
            tokio::spawn(relay(channel, generator.commands.subscribe(), sender));
        }
        if !layout.is_real {
            crate::pool::start(layout, options.server_joins.get(), &generator.commands)?;
        }
        Ok(generator)
    }

    /// Sends a command to all workers.
    pub fn send(&self, command: Command) -> Result<()> {
        self.commands.send(command).map(drop).context("the workers have ended")
    }

    /// Returns the state of all applications, with the slowest clock.
    pub async fn status(&mut self, generation: u64) -> Result<Status> {
        self.send(Command::Report { generation })?;
        let mut total = Status { clock: Duration::MAX, ..Status::default() };
        for reports in &mut self.reports {
            let status = reports.recv().await.context("a worker has ended")?;
            total.current += status.current;
            total.clock = total.clock.min(status.clock);
            total.incidents += status.incidents;
        }
        Ok(total)
    }

    /// Returns the CPU time of its processes and of the main process.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let own = Duration::from(ClockId::CLOCK_PROCESS_CPUTIME_ID.now()?).as_secs_f64();
        Ok(own + self.processes.iter().map(Program::cpu_seconds).sum::<Result<f64>>()?)
    }

    /// Returns the resident memory of its processes.
    pub fn memory_mb(&self) -> Result<f64> {
        self.processes.iter().map(Program::resident_memory_mb).sum()
    }
}

/// Divides the agents among workers. Agents with locks never get a dilated clock, which would
/// stretch their timeouts and backoffs but not the TTL of their sessions.
fn assignments(layout: &Layout, options: &Options) -> Vec<Assignment> {
    let (dilated, undilated): (Vec<usize>, Vec<usize>) =
        (0..layout.agents).partition(|agent| options.dilate_time && !holds_lock(*agent));
    let workers_for = |agents: &[usize]| agents.len().div_ceil(options.agents_per_worker.get());
    let workers = workers_for(&dilated) + workers_for(&undilated);
    let mut assignments = Vec::new();
    for (group, dilates_time) in [(dilated, true), (undilated, false)] {
        let count = workers_for(&group);
        for first in 0..count {
            let agents = group.iter().skip(first).step_by(count).copied().collect();
            assignments.push(Assignment { layout: layout.clone(), agents, workers, dilates_time });
        }
    }
    assignments
}

/// Passes commands to a worker, and its reports back.
async fn relay(
    mut channel: Channel,
    mut commands: broadcast::Receiver<Command>,
    reports: mpsc::Sender<Status>,
) -> Result<()> {
    loop {
        tokio::select! {
            command = commands.recv() => channel.send(&command?).await?,
            status = channel.receive() => reports.send(status?).await?,
        }
    }
}
