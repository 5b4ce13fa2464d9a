// Health over time: a bar for each instance or check, and the changes with their output.

import { useState } from "preact/hooks";
import { agentNow, type Params } from "../core/api";
import { connection } from "../core/connection";
import { useHistory } from "../core/history";
import { lastLeaderContact } from "../core/live";
import { link, Link } from "../core/router";
import { useStore } from "../core/store";
import { clock, span } from "../core/time";
import { blindPeriods, type History, keyOf, outageBefore, type Segment, segmentsOf, type State, stateOf, timeOf, type Track } from "../core/timeline";
import type { Change, Check } from "../core/types";
import { AwaitHistory, ChangeList } from "../components/changes";
import { Card, Select, Unknown } from "../components/common";
import { useNow } from "../components/time";
import type { Instance } from "./instances";
import { sidecarsOf, useSidecars } from "./sidecars";

const HOUR = 3_600_000;
const PERIODS = [HOUR / 6, HOUR, 6 * HOUR, 24 * HOUR, 168 * HOUR];
const LANES_MAX = 20;
/** Maximum number of service names in a timeline: the service and its sidecars. Each needs its own request. */
const NAMES_MAX = 4;
/** Number of changes that are loaded for each listed one, so that the bars reach further back than the list. */
const LOADED_PER_ROW = 20;
const WORDS: Record<State, string> = {
  passing: "passing",
  warning: "warning",
  critical: "critical",
  maintenance: "in maintenance",
  flapping: "changing often",
  none: "no checks",
  absent: "not registered",
  unknown: "not recorded",
};

interface Lane {
  title: string;
  note: string;
  href?: string;
  tracks: Track[];
}

interface CheckTrack extends Track {
  name: string;
  node: string;
  /** Empty for a check of the node. */
  instance: string;
}

/** Returns a track for each check that exists or has changes. */
function checkTracks(checks: Check[], changes: Change[]): CheckTrack[] {
  const tracks = new Map<string, CheckTrack>();
  for (const { Node, CheckID, Name, Status, ServiceID = "" } of checks) {
    tracks.set(keyOf(Node, CheckID), { name: Name || CheckID, node: Node, instance: ServiceID, current: stateOf(CheckID, Status), changes: [] });
  }
  for (const change of changes.filter(({ Kind }) => Kind === "check")) {
    const key = keyOf(change.Node, change.Name);
    if (!tracks.has(key)) tracks.set(key, { name: change.Name, node: change.Node ?? "", instance: change.ServiceID ?? "", current: "absent", changes: [] });
    tracks.get(key)?.changes.push(change);
  }
  return [...tracks.values()];
}

function checkLanes(checks: Check[], changes: Change[]): Lane[] {
  return checkTracks(checks, changes).map((track) => ({ title: track.name, note: track.instance || "node", tracks: [track] }));
}

function grouped<T>(items: T[], key: (item: T) => string): (wanted: string) => T[] {
  const groups = Map.groupBy(items, key);
  return (wanted) => groups.get(wanted) ?? [];
}

const namesOf = (service: string, proxies: Instance[]) => [...new Set([service, ...proxies.map((proxy) => proxy.Service.Service).sort()])].slice(0, NAMES_MAX);

export function ServiceTimeline({ dc, name, instances }: { dc: string; name: string; instances: Instance[] }) {
  const sidecars = useSidecars(dc, name);
  const names = namesOf(name, sidecars.data ?? []);
  const proxies = (sidecars.data ?? []).filter((proxy) => names.includes(proxy.Service.Service));
  const lanesOf = (changes: Change[]): Lane[] => {
    const tracksOf = grouped(checkTracks([...instances, ...proxies].flatMap((one) => one.Checks), changes), (track) => keyOf(track.node, track.instance));
    const registrations = changes.filter((change) => change.Kind === "instance" && change.Service?.toLowerCase() === name.toLowerCase());
    const registrationsOf = grouped(registrations, (change) => keyOf(change.Node, change.Name));
    const proxiesOn = grouped(proxies, (proxy) => proxy.Node.Node);
    const lane = (node: string, id: string, instance?: Instance): [string, Lane] => {
      const owners = ["", id, ...(instance ? sidecarsOf(instance, proxiesOn(node)).map((proxy) => proxy.Service.ID) : [])];
      const registration: Track = { current: instance ? "none" : "absent", changes: registrationsOf(keyOf(node, id)) };
      const tracks = [registration, ...owners.flatMap((owner) => tracksOf(keyOf(node, owner)))];
      return [keyOf(node, id), { title: id, note: node, href: link(dc, ["services", name, node, id]), tracks }];
    };
    const past = registrations.map((change) => lane(change.Node ?? "", change.Name));
    return [...new Map([...past, ...instances.map((one) => lane(one.Node.Node, one.Service.ID, one))]).values()];
  };
  const isLoading = sidecars.data === undefined && sidecars.error === undefined;
  return (
    <>
      <Unknown subject="Sidecars" live={sidecars} permission="service:read" />
      <Timeline dc={dc} queries={isLoading ? [] : names.map((service) => ({ service }))} lanesOf={lanesOf} />
    </>
  );
}

/** `parts` has the instance and its sidecars, as far as they are still registered. */
export function InstanceTimeline({ dc, name, node, id, parts }: { dc: string; name: string; node: string; id: string; parts: Instance[] }) {
  const near = parts.filter((part) => part.Node.Node === node);
  const ids = [id, ...near.map((part) => part.Service.ID)];
  const queries = namesOf(name, near).map((service) => ({ service, node }));
  const checks = near.flatMap((part) => part.Checks);
  return <Timeline dc={dc} queries={queries} isRelevant={(change) => ids.includes(change.ServiceID ?? id)} lanesOf={(changes) => checkLanes(checks, changes)} />;
}

export function NodeTimeline({ dc, node, checks }: { dc: string; node: string; checks: Check[] }) {
  return <Timeline dc={dc} queries={[{ node }]} lanesOf={(changes) => checkLanes(checks, changes)} />;
}

interface Props {
  dc: string;
  queries: Params[];
  isRelevant?: (change: Change) => boolean;
  lanesOf: (changes: Change[]) => Lane[];
}

function Timeline({ dc, queries, isRelevant = () => true, lanesOf }: Props) {
  const [count, setCount] = useState(15);
  const live = useHistory(dc, queries.length > 0 ? [...queries, { kind: "leader" }] : [], count * LOADED_PER_ROW, JSON.stringify(lanesOf([])));
  const leaderLostAt = useStore(lastLeaderContact);
  const knownUntil = Math.min(live.outdatedSince ?? Infinity, useStore(connection).leader === "" ? leaderLostAt : Infinity) + agentNow() - Date.now();
  return (
    <AwaitHistory live={live}>
      {(history) => {
        const changes = history.changes.filter(isRelevant);
        return (
          <>
            <Chart history={history} lanes={lanesOf(changes)} knownUntil={knownUntil} />
            <Card title="Changes">
              <ChangeList dc={dc} history={{ ...history, changes }} count={count} onOlder={() => setCount(count * 3)} />
            </Card>
          </>
        );
      }}
    </AwaitHistory>
  );
}

const isTrouble = ({ state }: Segment) => ["critical", "flapping", "warning", "maintenance"].includes(state);
/** Ranks a lane by its last trouble; 0 if it had none. */
const lastTrouble = (segments: Segment[]) => segments.findLast(isTrouble)?.until ?? 0;
const describe = ({ state, from, until }: Segment) => `${WORDS[state]} for ${span(until - from)}`;

/** After `knownUntil`, the page has had no contact with a leader. */
function Chart({ history, lanes, knownUntil }: { history: History; lanes: Lane[]; knownUntil: number }) {
  const newest = history.changes[0] ? timeOf(history.changes[0]) : 0;
  // The clock of the leader can be ahead of the agent's clock.
  const until = Math.max(useNow(5_000), newest + 1000);
  const [length, setLength] = useState(PERIODS.find((period) => period >= HOUR && until - newest < period) ?? 168 * HOUR);
  const blind = blindPeriods(history);
  const outages = [...history.changes.flatMap(outageBefore), { from: knownUntil, until: Infinity }];
  const all = lanes.map((lane) => ({ ...lane, segments: segmentsOf(lane.tracks, blind, { from: until - length, until }, outages) }));
  all.sort((a, b) => lastTrouble(b.segments) - lastTrouble(a.segments) || `${a.title} ${a.note}`.localeCompare(`${b.title} ${b.note}`));
  const shown = all.slice(0, LANES_MAX);
  if (shown.length === 0) return null;
  // The chart begins with the first known state, so that the bars of a new service are not mostly empty.
  const known = shown.flatMap((lane) => lane.segments).filter(({ state }) => state !== "absent" && state !== "unknown");
  const from = known.length > 0 ? Math.min(...known.map((segment) => segment.from)) : until - length;
  for (const lane of shown) lane.segments = lane.segments.filter((segment) => segment.until > from).map((segment) => ({ ...segment, from: Math.max(from, segment.from) }));
  const states = (Object.keys(WORDS) as State[]).filter((state) => shown.some((lane) => lane.segments.some((segment) => segment.state === state)));
  const choices = PERIODS.map((period) => ({ value: String(period), text: span(period) }));
  return (
    <Card title="Health over time" actions={<Select label="Up to" value={String(length)} choices={choices} onChange={(value) => setLength(Number(value))} />}>
      <div class="lanes">
        {shown.map(({ title, note, href, segments }) => (
          <>
            <div class="name" title={`${title}, ${note}`}>
              {href ? <Link href={href}>{title}</Link> : title} <span class="detail">{note}</span>
            </div>
            <div class="bar" role="img" aria-label={`${title}, ${note}: ${segments.slice(-10).map(describe).join(", then ")}`}>
              {segments.map((segment) => (
                <span class={segment.state} style={{ flexGrow: segment.until - segment.from }} title={`${clock(segment.from, until)}: ${describe(segment)}\n${segment.change?.Detail ?? ""}`} />
              ))}
            </div>
          </>
        ))}
        <div class="axis detail">
          <span>{clock(from, until)}</span>
          <span>{clock((from + until) / 2, until)}</span>
          <span>now</span>
        </div>
      </div>
      <div class="line detail legend">
        {states.map((state) => (
          <span key={state} class="inline">
            <span class="bar">
              <span class={state} />
            </span>
            {WORDS[state]}
          </span>
        ))}
        {all.length > shown.length && `Showing ${shown.length} of ${all.length}, the most recent failures first.`}
      </div>
    </Card>
  );
}
