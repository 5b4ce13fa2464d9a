//! The wide benchmark: the server's CPU time for each operation of the product, at two sizes.
//!
//! [`rows`] lists the operations, [`data`] fills the server, and [`driver`] sends the requests.

pub(super) mod churn;
mod data;
mod driver;
mod operation;
mod rows;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

pub(super) use self::data::{JWT, METHOD};
use self::driver::Driver;
use self::operation::{Action, Operation};
pub use self::rows::FLOOR;
use super::WorkloadSettings;
use crate::cluster::Cluster;
use crate::metric::{self, Metric, Metrics, Unit};
use crate::results::Topic;
use crate::side::Side;
use crate::summary::Summary;

/// Name that selects both sizes.
pub const NAME: &str = "wide";
/// Name of each size, its table, and its multiple of the usual data.
pub const SIZES: [(&str, Topic, usize); 2] =
    [("wide-usual", Topic::Operations, 1), ("wide-large", Topic::OperationsLarge, 10)];
/// Number of samples of a row for each second of `--seconds`. Both programs take the same number,
/// because many samples add an object, which lengthens the lists of later ones.
const SAMPLES_PER_SECOND: f64 = 6.0;
/// Number of samples of a row, unless it is very slow. The first one can fill a cache.
const SAMPLES_MIN: usize = 3;
/// Divisor of `--seconds` for the time after which a slow row takes no more than [`SAMPLES_MIN`].
const TIME_DIVISOR: u32 = 4;
/// Factor for the samples of the floor, which decides about all other rows.
const FLOOR_SAMPLES_FACTOR: u32 = 10;

/// Measures the rows that contain one of the `texts`, with `scale` times the usual data. The programs
/// take turns for each row, because the speed of a shared machine can halve within minutes.
pub async fn run(
    clusters: &[(Side, Cluster)],
    settings: WorkloadSettings,
    texts: &[String],
    scale: usize,
) -> Result<Metrics> {
    let size = data::Size::new(scale, settings.shrink);
    let mut programs = Vec::new();
    for (side, cluster) in clusters {
        let peer = data::fill(cluster, size, *side).await;
        let peer = peer.with_context(|| format!("cannot store the data in {}", side.name()))?;
        programs.push((*side, Driver::new(cluster, size).await?, peer));
    }
    eprintln!("stored the data");
    let is_selected = |row: &&Operation| {
        let name = row.name();
        name == FLOOR || texts.is_empty() || texts.iter().any(|text| name.contains(text.as_str()))
    };
    let rows = Vec::from_iter(rows::all().filter(|row| row.untimed.is_none()).filter(is_selected));
    let mut metrics = Vec::new();
    for row in rows {
        let time = settings.time * if row.name() == FLOOR { FLOOR_SAMPLES_FACTOR } else { 1 };
        for (side, driver, _) in &mut programs {
            if *side == Side::Consul && !row.is_in_consul {
                continue;
            }
            let values = match Box::pin(measure(driver, row, time)).await {
                Ok(values) => values,
                Err(error) => {
                    driver.reconnect().await?;
                    vec![Metric::failed(row.name(), &error)]
                }
            };
            metrics.extend(metric::attribute(values, *side));
        }
    }
    Ok(metrics)
}

/// Returns the median CPU time of a row, and the median size of its responses.
async fn measure(driver: &mut Driver<'_>, row: &Operation, time: Duration) -> Result<Metrics> {
    let mut audience = driver.gather(row.audience).await?;
    let (mut costs, mut sizes) = (Vec::new(), Vec::new());
    let started = Instant::now();
    let samples = ((time.as_secs_f64() * SAMPLES_PER_SECOND) as usize).max(1);
    while costs.len() < samples
        && started.elapsed() < if costs.len() < SAMPLES_MIN { time } else { time / TIME_DIVISOR }
    {
        driver.choose_input();
        if row.follows_a_write() {
            driver.request_with(data::CHANGE, "busy").await?;
        }
        for request in row.preparation {
            driver.request(request).await.context("cannot prepare the operation")?;
        }
        let before = driver.settled_cpu(Duration::ZERO).await?;
        let bytes = match row.action {
            Action::Http(request) => driver.request_with(request, row.expected).await?,
            Action::Dns(name, kind) => driver.resolve(name, kind, row.expected).await?,
            Action::Command(line) => driver.command(line, row.expected).await?,
            Action::Proxy => driver.new_proxy().await?,
        };
        costs.push((driver.settled_cpu(row.audience.delay()).await? - before) * 1e6);
        sizes.push(bytes as f64);
        audience.check()?;
    }
    driver.dismiss(audience).await?;
    for request in row.cleanup {
        driver.request(request).await.context("cannot clean up")?;
    }
    let median = |values: &[f64]| Summary::of(values).map(|it| it.median).context("no samples");
    Ok(vec![
        Metric::new(row.name(), Unit::CpuMicros, median(&costs)?),
        Metric::new(row.name(), Unit::Bytes, median(&sizes)?),
    ])
}
