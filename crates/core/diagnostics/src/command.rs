//! The diagnostic commands, for any transport: `consul` calls an agent, and `kubectl consul` calls
//! a server through the Kubernetes API.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;

use model::history::{HistoryEntry, HistoryPage, PAGE_ENTRIES_MAX};
use model::{CheckServiceNode, Timestamp, printable};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use verdict::{Health, ServiceHealth};

use crate::Severity;
use crate::call::{CallExplanation, CallQuery};
use crate::cluster::Diagnosis;
use crate::dns::{DnsExplanation, ServiceLookup};
use crate::health::{HealthReport, NO_INSTANCES};
use crate::hints::{Adviser, HintKind};
use crate::top::TopCallers;

/// Pages of the history that are searched for the times of failures.
const HISTORY_PAGES_MAX: usize = 20;

/// Remark on a result that was read without a leader.
const NO_LEADER: &str =
    "The cluster has no leader, so this can be outdated. Run `consul troubleshoot cluster`.";

/// Access to the HTTP API.
pub trait Api {
    /// Failure of a request.
    type Error: From<serde_json::Error>;

    /// Returns the body of a successful response. `target` is an encoded path with a query string.
    fn get(&self, target: &str) -> impl Future<Output = Result<Vec<u8>, Self::Error>>;

    /// Opens and closes a TCP connection to each address, and returns the errors in the same order.
    /// A transport that is outside of the network of the services tries none.
    fn connection_errors(
        &self,
        _addresses: &[SocketAddr],
    ) -> impl Future<Output = Vec<Option<String>>> {
        std::future::ready(Vec::new())
    }
}

/// Diagnostic command. Empty arguments select the default.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the fields are the arguments of the commands")]
pub enum Diagnostic<'a> {
    /// `troubleshoot call`.
    Call(&'a CallQuery),
    /// `troubleshoot cluster`.
    Cluster,
    /// `troubleshoot dns`.
    Dns { name: &'a str, record_type: &'a str, now: Timestamp },
    /// `services health`.
    Health { service: &'a str, datacenter: &'a str, stale: bool, now: Timestamp },
    /// `operator top`.
    Top { sort: &'a str, limit: Option<u64> },
}

/// Format of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Text for people.
    Pretty,
    /// Indented JSON.
    Json,
}

impl std::str::FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "pretty" => Ok(Self::Pretty),
            "json" => Ok(Self::Json),
            _ => Err(format!("Invalid format {text:?}: use pretty or json")),
        }
    }
}

/// Result of a command.
#[derive(Debug)]
pub struct Output {
    /// Text for stdout.
    pub text: String,
    /// Severity, which determines the exit code.
    pub status: Severity,
}

impl Format {
    fn output(
        self,
        status: Severity,
        result: &(impl Display + Serialize),
    ) -> serde_json::Result<Output> {
        let text = match self {
            Self::Pretty => result.to_string(),
            Self::Json => serde_json::to_string_pretty(result)? + "\n",
        };
        Ok(Output { text: printable::lines(&text).into_owned(), status })
    }
}

impl Diagnostic<'_> {
    /// Runs the command.
    ///
    /// # Errors
    /// Fails if the agent cannot be reached, or refuses the request.
    pub async fn run<A: Api>(self, api: &A, format: Format) -> Result<Output, A::Error> {
        Ok(match self {
            Self::Call(query) => {
                let explanation: CallExplanation = read(api, &query.target()).await?;
                format.output(explanation.status, &explanation)?
            }
            Self::Cluster => {
                let diagnosis: Diagnosis = read(api, "/v1/operator/diagnosis").await?;
                format.output(diagnosis.status, &diagnosis)?
            }
            Self::Dns { name, record_type, now } => {
                let target =
                    format!("/v1/agent/dns/{}?type={}", encoded(name), encoded(record_type));
                let mut explanation: DnsExplanation = read(api, &target).await?;
                if apply_verdicts(api, &mut explanation).await.is_err() {
                    let note = "The servers have not confirmed that this is current. Run `consul troubleshoot cluster`.";
                    explanation.doubt(note.to_owned());
                }
                // The explanation is complete without hints.
                let _ = add_hints(api, &mut explanation, now).await;
                format.output(explanation.status(), &explanation)?
            }
            Self::Health { service, datacenter, stale, now } => {
                health(api, service, datacenter, stale, now, format).await?
            }
            Self::Top { sort, limit } => {
                let limit = limit.map(|it| it.to_string()).unwrap_or_default();
                let target = format!("/v1/operator/top?sort={}&limit={limit}", encoded(sort));
                let top: TopCallers = read(api, &target).await?;
                let is_complete = top.unreachable.is_empty() && !top.agents.is_empty();
                format
                    .output(if is_complete { Severity::Passing } else { Severity::Unknown }, &top)?
            }
        })
    }
}

pub(crate) fn encoded(text: &str) -> impl Display {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

pub(crate) async fn read<A: Api, T: DeserializeOwned>(
    api: &A,
    target: &str,
) -> Result<T, A::Error> {
    Ok(serde_json::from_slice(&api.get(target).await?)?)
}

/// Returns the query string for reads in a datacenter, and whether the datacenter has a leader.
async fn read_options<A: Api>(
    api: &A,
    datacenter: &str,
    stale: bool,
) -> Result<(String, bool), A::Error> {
    let mut options = format!("dc={}", encoded(datacenter));
    let leader: String = read(api, &format!("/v1/status/leader?{options}")).await?;
    if stale || leader.is_empty() {
        options.push_str("&stale");
    }
    Ok((options, !leader.is_empty()))
}

/// Returns the verdict that the web UI also shows, for one service or for all.
async fn verdicts<A: Api>(
    api: &A,
    service: &str,
    options: &str,
) -> Result<Vec<ServiceHealth<'static>>, A::Error> {
    let name =
        if service.is_empty() { String::new() } else { format!("&name={}", encoded(service)) };
    read(api, &format!("/v1/internal/ui/service-health?{options}{name}")).await
}

/// Adds the reasons why the status behind a DNS response may be outdated, and notes whether its
/// service is passing.
async fn apply_verdicts<A: Api>(api: &A, explanation: &mut DnsExplanation) -> Result<(), A::Error> {
    let local = explanation.instances.iter().filter(|it| !it.datacenter.is_empty());
    let services = BTreeSet::from_iter(local.map(|it| (it.datacenter.clone(), it.service.clone())));
    let mut worst = None;
    for (datacenter, service) in services {
        let (options, has_leader) = read_options(api, &datacenter, false).await?;
        if !has_leader {
            explanation.doubt(NO_LEADER.to_owned());
            break;
        }
        for verdict in verdicts(api, &service, &options).await? {
            explanation.doubt_outdated(&verdict.outdated);
            worst = worst.max(Some(verdict.health));
        }
    }
    explanation.is_service_passing = worst.is_some_and(|health| health <= Health::Passing);
    Ok(())
}

/// Adds the likely mistakes behind the DNS response for a service.
async fn add_hints<A: Api>(
    api: &A,
    explanation: &mut DnsExplanation,
    now: Timestamp,
) -> Result<(), A::Error> {
    let Some(ServiceLookup { service, tag, datacenter }) = &explanation.lookup else {
        return Ok(());
    };
    let (options, _) = read_options(api, datacenter, false).await?;
    let verdicts = verdicts(api, service, &options).await?;
    let rows = rows(api, service, &verdicts, &options).await?;
    let adviser = Adviser { api, options: &options, now };
    let mut hints = adviser.on_lookup(service, tag, &rows).await;
    if hints.iter().any(|it| it.kind == HintKind::Name) {
        explanation.notes.retain(|note| note != NO_INSTANCES);
    }
    hints.extend(adviser.on_services(&verdicts, &rows, true).await);
    hints.extend(adviser.on_changes(service, &verdicts, &rows).await);
    explanation.hints = hints;
    Ok(())
}

/// Returns the instances of one service and of its sidecars, or of all services.
async fn rows<A: Api>(
    api: &A,
    service: &str,
    verdicts: &[ServiceHealth<'_>],
    options: &str,
) -> Result<Vec<CheckServiceNode>, A::Error> {
    if service.is_empty() {
        return read(api, &format!("/v1/health/services?{options}")).await;
    }
    let mut rows = Vec::new();
    let sidecars = verdicts.iter().flat_map(|it| &it.sidecars);
    for name in Vec::from_iter(sidecars.map(|it| &**it).chain([service])) {
        let target = format!("/v1/health/service/{}?{options}", encoded(name));
        rows.extend(read::<_, Vec<CheckServiceNode>>(api, &target).await?);
    }
    Ok(rows)
}

async fn health<A: Api>(
    api: &A,
    service: &str,
    datacenter: &str,
    stale: bool,
    now: Timestamp,
    format: Format,
) -> Result<Output, A::Error> {
    let (options, has_leader) = read_options(api, datacenter, stale).await?;
    let verdicts = verdicts(api, service, &options).await?;
    let is_detailed = !service.is_empty();
    let rows = rows(api, service, &verdicts, &options).await?;
    let failing = rows.iter().filter(|row| row.checks.iter().any(|it| !it.is_passing()));
    let mut changes = Vec::new();
    for name in
        BTreeSet::from_iter(failing.map(|it| if is_detailed { &*it.service.service } else { "" }))
    {
        changes.extend(status_changes(api, name, &options).await);
    }
    let mut report = HealthReport::new(&verdicts, &rows, &changes, is_detailed, now);
    let adviser = Adviser { api, options: &options, now };
    report.hints = adviser.on_services(&verdicts, &rows, is_detailed).await;
    if is_detailed {
        report.hints.extend(adviser.on_changes(service, &verdicts, &rows).await);
    }
    if verdicts.is_empty() {
        report.hints.extend(adviser.on_lookup(service, "", &[]).await);
        report.notes.push(NO_INSTANCES);
    }
    if !has_leader {
        report.status = report.status.max(Severity::Unknown);
        report.notes.push(NO_LEADER);
    }
    Ok(format.output(report.status, &report)?)
}

/// Returns the changes with which checks have got their status, as far as the history is available.
async fn status_changes(api: &impl Api, service: &str, options: &str) -> Vec<HistoryEntry> {
    let first = format!(
        "/v1/history?current&limit={PAGE_ENTRIES_MAX}&service={}&{options}",
        encoded(service)
    );
    let mut target = first.clone();
    let mut changes = Vec::new();
    for _ in 0..HISTORY_PAGES_MAX {
        let Ok(HistoryPage { entries, next, .. }) = read(api, &target).await else { break };
        changes.extend(entries);
        let Some(next) = next else { break };
        target = format!("{first}&before={}", String::from(next));
    }
    changes
}
