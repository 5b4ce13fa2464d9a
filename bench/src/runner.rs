//! Order of the rounds, programs and workloads, and handling of their failures.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::machine;
use crate::metric::Metrics;
use crate::options::Options;
use crate::results::{Results, Topic};
use crate::side::Side;
use crate::workloads::{GROUPS, Group, Schedule, WIDE, WorkloadSettings, other_programs, wide};

/// Runs the selected workloads. Their failures are part of the results.
///
/// # Errors
/// Fails when a program or the machine cannot be identified, or the results cannot be stored.
pub async fn run(options: &Options) -> Result<Results> {
    if options.publish.is_some() {
        options.results_file()?;
    }
    let results = machine::identify(options)?;
    let mut runner = Runner { options, results, started: Instant::now(), round: 1 };
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        runner.round = round;
        runner.results.floors.push(machine::measure(options.time)?);
        for group in GROUPS.iter().filter(|group| group.schedule == Schedule::EachRound) {
            runner.group(group).await?;
        }
        runner.other_programs().await?;
    }
    for group in GROUPS.iter().filter(|group| group.schedule != Schedule::EachRound) {
        runner.group(group).await?;
    }
    runner.wide().await?;
    let results = runner.results;
    ensure!(
        !results.rows.is_empty() || !results.failures.is_empty(),
        "--only matches no workload; bench/README.md lists them"
    );
    Ok(results)
}

struct Runner<'a> {
    options: &'a Options,
    results: Results,
    started: Instant,
    round: u32,
}

impl Runner<'_> {
    async fn group(&mut self, group: &Group) -> Result<()> {
        for (side, path) in self.options.programs.agents() {
            self.measure(side, path, group).await?;
        }
        Ok(())
    }

    async fn wide(&mut self) -> Result<()> {
        let (options, settings) = (self.options, self.settings(Side::Concord));
        for (name, topic, scale) in wide::SIZES {
            if !options.selects(name, WIDE.schedule) {
                continue;
            }
            let run = async {
                let mut clusters = Vec::new();
                for (side, path) in options.programs.agents() {
                    clusters.push((side, WIDE.start(side, path, options).await?));
                }
                wide::run(&clusters, settings, &options.operations, scale).await
            };
            let outcome = self.in_time(WIDE.schedule, Box::pin(run)).await;
            self.record(Side::Concord, topic, name, outcome)?;
        }
        Ok(())
    }

    async fn measure(&mut self, side: Side, path: &Path, group: &Group) -> Result<()> {
        let (options, mut running) = (self.options, None);
        for work in group.workloads.iter().filter(|it| options.selects(it.name, group.schedule)) {
            let settings = self.settings(side);
            // A failure drops the cluster, so the next workload gets a new one.
            let run = async {
                let mut cluster = match running.take() {
                    Some(cluster) => cluster,
                    None => group.start(side, path, options).await?,
                };
                let metrics = (work.run)(&mut cluster, settings).await?;
                running = Some(cluster);
                anyhow::Ok(metrics)
            };
            let outcome = self.in_time(group.schedule, Box::pin(run)).await;
            self.record(side, work.topic, work.name, outcome)?;
        }
        Ok(())
    }

    async fn other_programs(&mut self) -> Result<()> {
        let (options, schedule) = (self.options, Schedule::EachRound);
        if let Some(path) = &options.programs.etcd
            && options.selects("kv", schedule)
        {
            let run = other_programs::etcd(path, &options.cores, options.time);
            let outcome = self.in_time(schedule, Box::pin(run)).await;
            self.record(Side::Etcd, Topic::Keys, "kv", outcome)?;
        }
        if let Some(path) = &options.programs.unbound
            && options.selects("dns", schedule)
        {
            let run = other_programs::unbound(path, &options.cores, options.time);
            let outcome = self.in_time(schedule, Box::pin(run)).await;
            self.record(Side::Unbound, Topic::Dns, "dns", outcome)?;
        }
        Ok(())
    }

    /// Runs a workload within its own time limit and the time limit of the run.
    async fn in_time(
        &self,
        schedule: Schedule,
        run: impl Future<Output = Result<Metrics>>,
    ) -> Result<Metrics> {
        let mut limit = schedule.timeout(self.options.time);
        if let Some(minutes) = self.options.minutes {
            let total = Duration::from_secs(60) * minutes;
            limit = limit.min(total.saturating_sub(self.started.elapsed()));
        }
        ensure!(!limit.is_zero(), "not started, because the run had reached its time limit");
        let outcome = tokio::time::timeout(limit, run).await;
        outcome.with_context(|| format!("stopped after {limit:.0?}"))?
    }

    /// Adds an outcome and stores the results, so that an interrupted run keeps them.
    fn record(
        &mut self,
        side: Side,
        topic: Topic,
        name: &str,
        outcome: Result<Metrics>,
    ) -> Result<()> {
        let status = match &outcome {
            Ok(_) => "done".to_owned(),
            Err(error) => format!("FAILED: {error:#}"),
        };
        eprintln!("{:5} s  {}, {name}: {status}", self.started.elapsed().as_secs(), side.name());
        self.results.add(side, topic, name, outcome);
        let Some(root) = &self.options.publish else { return Ok(()) };
        self.results.store(&root.join(self.options.results_file()?))
    }

    fn settings(&self, side: Side) -> WorkloadSettings {
        WorkloadSettings {
            side,
            time: self.options.time,
            shrink: self.options.shrink.into(),
            agents: self.options.agents,
            rollout: self.options.rollout,
            has_floor: side == Side::Concord && self.round == 1,
        }
    }
}
