//! Processes that generate the load: the workers, and the real agents if the run has any.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bench::program::{Program, Start};
use nix::time::ClockId;
use tokio::net::UnixListener;
use tokio::sync::{broadcast, mpsc};

use crate::control::{Assignment, Channel, Command, Status, WORKER_COMMAND};
use crate::layout::Layout;
use crate::options::Options;

/// Maximum number of commands that wait for a worker.
const COMMANDS_MAX: usize = 1 << 16;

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
        let workers = layout.agents.div_ceil(options.agents_per_worker.get());
        for worker in 0..workers {
            let arguments = vec![WORKER_COMMAND.to_owned(), socket.display().to_string()];
            let start = Start { path: std::env::current_exe()?, arguments, cores: String::new() };
            generator.processes.push(Program::start(start, layout.agent_ip(worker))?);
            let mut channel = Channel::new(listener.accept().await?.0);
            channel
                .send(&Assignment {
                    layout: layout.clone(),
                    worker,
                    workers,
                    dilates_time: options.dilate_time,
                })
                .await?;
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

    /// Returns the state of all applications.
    pub async fn status(&mut self, generation: u64) -> Result<Status> {
        self.send(Command::Report { generation })?;
        let mut total = Status::default();
        for reports in &mut self.reports {
            let status = reports.recv().await.context("a worker has ended")?;
            total.current += status.current;
            total.clock += status.clock;
            total.incidents += status.incidents;
        }
        total.clock /= self.reports.len() as u32;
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
