// The first page: what fails and since when, the state of the cluster, recent changes and the busiest callers.
// Each part has its own request, so that a missing permission or a slow response only affects that part.

import type { ComponentChildren } from "preact";
import { ApiError, segment } from "../core/api";
import { useHistory } from "../core/history";
import { type Live, onlyCurrent, useLive, usePolledPath } from "../core/live";
import { link, Link } from "../core/router";
import type { CallerLoad, Diagnosis, FailingCheck, Finding, Overview as Summary, TopCallers } from "../core/schema";
import { isAnonymous, settings } from "../core/settings";
import { failingSince, type History, keyOf, stateOf, timeOf } from "../core/timeline";
import type { Change, Token } from "../core/types";
import { plural } from "../core/words";
import { AwaitHistory, ChangeList, placeOf, shortId } from "../components/changes";
import { Absent, Await, Card, Page, Problem } from "../components/common";
import { causesOf, describe, Health, Mark, type Status } from "../components/status";
import { Age } from "../components/time";
import { serviceLink } from "./instances";

/** Intervals in milliseconds. A diagnosis contacts all servers, and probes their ports. */
const DIAGNOSIS_INTERVAL = 30_000;
const CRITICAL_DIAGNOSIS_INTERVAL = 5_000;
const SUMMARY_INTERVAL = 2_000;
const CALLERS_INTERVAL = 10_000;
const RECENT_ROWS = 8;
const INSTANCES_NAMED = 3;
/** Number of folded changes from which a change is routine, such as a heartbeat or a batch job. */
const ROUTINE_CHANGES_MIN = 10;
/** Kinds of changes that can cause an incident. Checks and locks follow from one, and would crowd out its cause. */
const CAUSES = "instance,node,acl,config,leader,restore";

const total = (counts: object) => (Object.values(counts) as number[]).reduce((sum, count) => sum + count, 0);

export function Overview({ dc }: { dc: string }) {
  const live = useLive<Summary>("/v1/internal/ui/overview", { dc }, SUMMARY_INTERVAL);
  const { data, error } = live;
  const isBlank = data ? total(data.Services) + total(data.Nodes) === 0 : error === undefined;
  const content = () => {
    if (error instanceof ApiError && error.denied) return <Problem error={error} />;
    if (isAnonymous() && isBlank) return <Await live={live}>{() => <Absent subject="this datacenter" />}</Await>;
    return <Dashboard dc={dc} live={live} />;
  };
  return <Page title="Overview">{content()}</Page>;
}

function Dashboard({ dc, live }: { dc: string; live: Live<Summary> }) {
  // An agent only examines its own datacenter.
  const isLocal = dc === settings.datacenter;
  const interval = (last: Diagnosis | null) => (last?.Status === "critical" ? CRITICAL_DIAGNOSIS_INTERVAL : DIAGNOSIS_INTERVAL);
  // A failed server shows in the health of the nodes, long before the next diagnosis is due.
  const failedNodes = live.data?.Nodes.critical ?? 0;
  const diagnosis = onlyCurrent(usePolledPath<Diagnosis>(isLocal ? "/v1/operator/diagnosis" : undefined, {}, interval, failedNodes));
  const top = useLive<TopCallers>(isLocal ? "/v1/operator/top" : undefined, { limit: 5 }, CALLERS_INTERVAL);
  const recent = useHistory(dc, [{ kind: CAUSES, fold: true }], 50);
  // Keys have their own query, so that a busy key does not displace all other changes.
  const keys = useHistory(dc, [{ kind: "key", fold: true }], 50).data;
  function forOperators<T>(part: Live<T>, show: (data: T) => ComponentChildren) {
    if (!isLocal) return <p class="dim">Open the UI of an agent in {dc} to see this.</p>;
    if (part.error instanceof ApiError && part.error.denied) return <p class="dim">{withCode("Your token needs `operator:read` to see this.")}</p>;
    return <Await live={part}>{show}</Await>;
  }
  return (
    <>
      {live.data && <Await live={live}>{(summary) => <Tiles dc={dc} summary={summary} />}</Await>}
      <div class="columns">
        <div>
          <Card title="Down or degraded" actions={<Link href={link(dc, ["services"])}>All services</Link>}>
            <Await live={live.data ? { data: live.data } : live}>{(summary) => <Failures dc={dc} summary={summary} recent={recent.data?.changes ?? []} />}</Await>
          </Card>
          <Card title="Busiest callers">{forOperators(top, (data) => <Callers dc={dc} top={data} />)}</Card>
        </div>
        <div>
          <Card title="Cluster" actions={<Link href={link(dc, ["cluster"], { tab: "servers" })}>Servers</Link>}>
            {forOperators(diagnosis, (data) => <Findings findings={data.Findings} />)}
          </Card>
          <Card title="Recent changes" actions={<Link href={link(dc, ["changes"])}>All changes</Link>}>
            <AwaitHistory live={recent}>{(history) => <ChangeList dc={dc} history={lastOfEachObject(history, keys)} isBrief />}</AwaitHistory>
          </Card>
        </div>
      </div>
    </>
  );
}

const isRoutine = ({ Repeats = 0, Similar = 0 }: Change) => Repeats + Similar >= ROUTINE_CHANGES_MIN;

/** Merges two histories, and keeps the last change of each object. Routine changes only get the rows that others leave. */
function lastOfEachObject(history: History, other: History | null | undefined): History {
  const all = [...history.changes, ...(other?.changes ?? [])].sort((a, b) => timeOf(b) - timeOf(a));
  const objects = Map.groupBy(all, (change) => `${change.Kind}/${change.Node}/${change.Name}`);
  const gaps = [...history.gaps, ...(other?.gaps.filter((gap) => gap.Kind) ?? [])];
  const last = [...objects.values()].flatMap((changes) => changes.find((change) => !isRoutine(change)) ?? changes.slice(0, 1));
  const stepOf = (change: Change) => `${change.Kind}/${change.Service ?? change.Name}/${change.Change}`;
  const routineSteps = new Set(all.filter((change) => change.Service && isRoutine(change)).map(stepOf));
  const rank = (change: Change) => Number(isRoutine(change) || routineSteps.has(stepOf(change)));
  const shown = last.sort((a, b) => rank(a) - rank(b) || timeOf(b) - timeOf(a)).slice(0, RECENT_ROWS);
  return { ...history, gaps, next: last[RECENT_ROWS]?.ID ?? history.next, changes: shown.sort((a, b) => timeOf(b) - timeOf(a)) };
}

function Tiles({ dc, summary: { Services, Nodes } }: { dc: string; summary: Summary }) {
  const tile = (title: string, noun: string, counts: Summary["Services"], health: Status) => (
    <Link class={`card tile ${counts[health] ? health : ""}`} href={link(dc, [`${noun}s`], { health })}>
      <span>{title}</span> <strong>{counts[health] ?? 0}</strong> <span class="detail">of {plural(total(counts), noun)}</span>
    </Link>
  );
  return (
    <div class="tiles">
      {tile("Down", "service", Services, "critical")}
      {tile("Degraded", "service", Services, "degraded")}
      {tile("With warnings", "service", Services, "warning")}
      {tile("In maintenance", "service", Services, "maintenance")}
      {tile("Failed nodes", "node", Nodes, "critical")}
    </div>
  );
}

function Failures({ dc, summary, recent }: { dc: string; summary: Summary; recent: Change[] }) {
  const { Services, Nodes, FailingServices, FailingNodes } = summary;
  // Servers of an older version omit the list.
  const inMaintenance = (summary as Partial<Summary>).NodesInMaintenance ?? [];
  const isCalm = FailingServices.length + FailingNodes.length === 0;
  const current = useHistory(dc, isCalm ? [] : [{ current: true }], 500, JSON.stringify(summary)).data ?? undefined;
  const more = (noun: string, count: number) =>
    count > 0 && (
      <li>
        <Link href={link(dc, [`${noun}s`])}>Show {plural(count, `more ${noun}`)}</Link>
      </li>
    );
  if (total(Services) + total(Nodes) === 0) return <p class="dim">Your token cannot read any service or node.</p>;
  return (
    <ul class="rows feed" aria-label="Failures">
      {isCalm && (
        <li>
          <Mark status="passing" /> No service or node {settings.acls && "that your token can read "}is failing.
        </li>
      )}
      {FailingServices.map(({ Service, Checks }) => {
        const { Name, Peer } = Service;
        const removal = recent.find((change) => !Peer && change.Service === Name && change.Change === "deleted");
        return (
          <Failure key={`${Peer}/${Name}`} dc={dc} status={Service.Health} checks={Checks} cause={causesOf(Service)[0]} current={current} removal={removal}>
            <Link href={Peer ? serviceLink(dc, Name, Peer) : link(dc, ["services", Name], { tab: "timeline" })}>{Name}</Link>
            {Peer && <span class="tag">from peer {Peer}</span>}
            <span class={`verdict ${Service.Health}`}>{describe(Service)}</span>
          </Failure>
        );
      })}
      {more("service", (Services.critical ?? 0) + (Services.degraded ?? 0) + (Services.outdated ?? 0) - FailingServices.length)}
      {FailingNodes.map(({ Name, Instances, Checks }) => (
        <Failure key={Name} dc={dc} status="critical" checks={Checks} current={current}>
          <Link href={link(dc, ["nodes", Name], { tab: "timeline" })}>{Name}</Link>
          <span class="verdict critical">failed node with {plural(Instances, "instance")}</span>
        </Failure>
      ))}
      {more("node", (Nodes.critical ?? 0) - FailingNodes.length)}
      {inMaintenance.map(({ Name, Instances, Checks }) => (
        <li key={Name}>
          <Mark status="maintenance" />
          <div class="grow">
            <div class="line">
              <Link href={link(dc, ["nodes", Name])}>{Name}</Link>
              <span class="verdict degraded">node in maintenance with {plural(Instances, "instance")}</span>
            </div>
            <div class="detail clamped">{Checks.find((check) => stateOf(check.CheckID, "critical") === "maintenance")?.Output}</div>
          </div>
        </li>
      ))}
      {more("node", (Nodes.maintenance ?? 0) - inMaintenance.length)}
      {Services.starting && <li class="dim">Starting, and without a healthy instance so far: {plural(Services.starting, "service")}.</li>}
      {Services.unknown && <li class="dim">The health of {plural(Services.unknown, "service")} is unknown, because your token cannot read the sidecars or the targets of routes.</li>}
    </ul>
  );
}

interface FailureProps {
  dc: string;
  status: Status;
  checks: FailingCheck[];
  /** Cause that no check shows. */
  cause?: string | undefined;
  /** Changes with which the failing checks of the datacenter got their status. */
  current: History | undefined;
  /** Last deregistration of an instance. A service also goes down when it loses its last healthy instance. */
  removal?: Change | undefined;
  children: ComponentChildren;
}

function Failure({ dc, status, checks, cause, current, removal, children }: FailureProps) {
  // In a large incident, the list for the datacenter is truncated. The missing checks then need their own queries.
  const listed = new Set(current?.changes.map((change) => keyOf(change.Node, change.Name)));
  const missing = current?.next ? checks.filter((check) => !listed.has(keyOf(check.Node, check.CheckID))) : [];
  const queries = new Map(missing.map(({ ServiceName: service, Node: node }) => [service || node, { current: true, ...(service ? { service } : { node }) }]));
  const own = useHistory(dc, [...queries.values()].slice(0, 2), 500, JSON.stringify(missing)).data;
  const since = failingSince(checks, [...(current?.changes ?? []), ...(own?.changes ?? [])], status === "critical" ? "all" : "any");
  const failed = checks.filter((check) => stateOf(check.CheckID, "critical") !== "maintenance");
  const example = failed.find((check) => check.Output) ?? failed[0] ?? checks[0];
  const instances = [...new Set([example ?? [], failed].flat().filter((check) => check.Instance).map((check) => `${check.Instance} on ${check.Node}`))];
  return (
    <li>
      <Mark status={status} />
      <div class="grow">
        <div class="line">
          {children}
          <div class="detail age">{since === undefined ? current && "start unknown" : <>for <Age time={since} /></>}</div>
        </div>
        {cause && <div class="detail">{cause}</div>}
        {instances.length > 0 && (
          <div class="detail">
            {instances.slice(0, INSTANCES_NAMED).join(", ")}
            {instances.length > INSTANCES_NAMED && ` and ${instances.length - INSTANCES_NAMED} more`}
          </div>
        )}
        {example && (
          <div class="detail clamped" title={example.Output}>
            {example.Name || example.CheckID}
            {stateOf(example.CheckID, "critical") !== "maintenance" && `: ${example.Output || "fails without output"}`}
          </div>
        )}
        {removal && status === "critical" && timeOf(removal) > (since ?? 0) && (
          <div class="detail">
            {removal.Name} on {removal.Node} was deregistered <Age time={timeOf(removal)} /> ago
          </div>
        )}
      </div>
    </li>
  );
}

/** Renders the parts of a text that are between backticks as code. */
function withCode(text: string): ComponentChildren {
  return text.split("`").map((part, at) => (at % 2 === 1 ? <code>{part}</code> : part));
}

function Findings({ findings }: { findings: Finding[] }) {
  const passing = findings.filter((finding) => finding.Status === "passing");
  const unknown = findings.filter((finding) => finding.Status === "unknown");
  const problems = findings.filter((finding) => !passing.includes(finding) && !unknown.includes(finding));
  const list = (some: Finding[]) => (
    <ul class="rows findings">
      {some.map(({ Topic, Status, Node, Cause, Remedy }) => (
        <li>
          <Health status={Status} text={`${Topic.replace("-", " ")}${Node ? ` on ${Node}` : ""}`} />
          <span class="spoken">{Status}</span>
          <div>{withCode(Cause)}</div>
          {Remedy && <div class="detail">{withCode(Remedy)}</div>}
        </li>
      ))}
    </ul>
  );
  const folded = (some: Finding[], status: Status, text: string) =>
    some.length > 0 && (
      <details>
        <summary>
          <Health status={status} text={text} />
        </summary>
        {list(some)}
      </details>
    );
  const rest = problems.slice(3);
  return (
    <>
      {problems.length > 0 && list(problems.slice(0, 3))}
      {folded(rest, rest[0]?.Status ?? "warning", plural(rest.length, "more problem"))}
      {folded(unknown, "unknown", `${plural(unknown.length, "check")} could not run`)}
      {folded(passing, "passing", `${plural(passing.length, "check")} passed`)}
    </>
  );
}

const rate = (value: number) => (value > 0 && value < 0.1 ? "<0.1" : value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 }));

function Callers({ dc, top: { Callers, Unreachable } }: { dc: string; top: TopCallers }) {
  return (
    <>
      <table class="callers">
        <thead>
          <tr>
            <th>Caller</th>
            <th>Requests/s</th>
            <th>Rejected/s</th>
            <th>Watches</th>
          </tr>
        </thead>
        <tbody>
          {Callers.map((caller) => (
            <CallerRow key={caller.Caller} dc={dc} caller={caller} />
          ))}
        </tbody>
      </table>
      {Unreachable.length > 0 && <p class="detail">Not counted: {Unreachable.join("; ")}</p>}
    </>
  );
}

function CallerRow({ dc, caller }: { dc: string; caller: CallerLoad }) {
  const { AccessorID } = caller;
  const token = usePolledPath<Token>(AccessorID ? `/v1/acl/token/${segment(AccessorID)}` : undefined, { dc }, 60_000).data;
  return (
    <tr>
      <td>
        {AccessorID ? <Link href={link(dc, ["acls", "tokens", AccessorID])}>{token?.Description || `token ${shortId(AccessorID)}`}</Link> : caller.Caller}{" "}
        {AccessorID && <span class="detail">{placeOf(caller)}</span>}
        <div class="detail clipped" title={caller.Endpoints.map((endpoint) => `${endpoint.Name}: ${rate(endpoint.RequestsPerSecond)}/s`).join("\n")}>
          {caller.Endpoints[0]?.Name}
          {caller.Endpoints.length > 1 && ` and ${caller.Endpoints.length - 1} more`}
        </div>
      </td>
      <td>{rate(caller.RequestsPerSecond)}</td>
      <td class={caller.RejectionsPerSecond ? "verdict critical" : ""}>{rate(caller.RejectionsPerSecond)}</td>
      <td>{caller.Watches}</td>
    </tr>
  );
}
