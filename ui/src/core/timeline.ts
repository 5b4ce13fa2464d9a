// Past health, reconstructed from the history and the current checks. Times are milliseconds since 1970.
// A period about which the history is incomplete is `unknown`; it never inherits a neighboring status.

import type { FailingCheck, HistoryGap, HistoryPage } from "./schema";
import type { Change } from "./types";

export interface History {
  /** Newest first. */
  changes: Change[];
  gaps: HistoryGap[];
  /** Position of older changes that were not loaded. */
  next: string | undefined;
  /** The token lacks the permission to see callers. */
  hidesCallers: boolean;
}

/** Orders positions of the form `INDEX-SEQUENCE`. */
const byPosition = new Intl.Collator("en", { numeric: true }).compare;

/** Merges the pages of several queries, back to the position up to which all of them are complete. */
export function combine(pages: HistoryPage[]): History {
  const next = pages.flatMap((page) => page.Next ?? []).sort(byPosition).at(-1);
  const unique = <T>(items: T[], keyOf: (item: T) => string) => [...new Map(items.map((item) => [keyOf(item), item])).values()];
  const changes = unique(pages.flatMap((page) => (page.Entries ?? []) as Change[]), (change) => change.ID);
  return {
    changes: changes.filter((change) => !next || byPosition(change.ID, next) >= 0).sort((a, b) => byPosition(b.ID, a.ID)),
    gaps: unique(pages.flatMap((page) => page.Gaps ?? []), (gap) => JSON.stringify(gap)),
    next,
    hidesCallers: pages.some((page) => page.CallersHidden),
  };
}

export const timeOf = (change: Change) => Date.parse(change.Time);

/** States from best to worst. `none` means registered, and `flapping` that the history omits changes. */
const STATES = ["absent", "none", "passing", "warning", "unknown", "flapping", "critical", "maintenance"] as const;

export type State = (typeof STATES)[number];

/** Returns the state of a check with this ID and status. */
export function stateOf(id: string, status: string | undefined): State {
  if (id === "_node_maintenance" || id.startsWith("_service_maintenance:")) return "maintenance";
  return status === "passing" || status === "warning" ? status : status ? "critical" : "unknown";
}

/** A check, or the registration of an instance. */
export interface Track {
  current: State;
  /** Newest first. */
  changes: Change[];
}

export interface Period {
  from: number;
  until: number;
}

/** Returns the period before an election in which the datacenter may have had no leader, so that no check could change. */
export function outageBefore(change: Change): Period[] {
  const from = Date.parse(/^no write since (.+)/.exec(change.Detail ?? "")?.[1] ?? "");
  return change.Kind === "leader" && from > 0 ? [{ from, until: timeOf(change) }] : [];
}

/** Returns the periods in which checks may have changed without an entry. A restore is such a period without a length. */
export function blindPeriods({ changes, gaps, next }: History): Period[] {
  const oldest = changes.at(-1);
  return [
    ...gaps.filter((gap) => !gap.Kind || ["check", "instance"].includes(gap.Kind)).map((gap) => ({ from: gap.From ? Date.parse(gap.From) : -Infinity, until: Date.parse(gap.Until ?? "") })),
    ...changes.filter((change) => change.Kind === "restore").map((change) => ({ from: timeOf(change), until: timeOf(change) })),
    ...(next ? [{ from: -Infinity, until: oldest ? timeOf(oldest) : Infinity }] : []),
  ];
}

function stateAt({ current, changes }: Track, time: number, blind: Period[]): State {
  const isRecorded = (from: number, until: number) => !blind.some((period) => period.from < until && period.until > from);
  const state = (change: Change, status: string | undefined) => (change.Kind === "check" ? stateOf(change.Name, status) : "none");
  const earlier = changes.find((change) => timeOf(change) <= time);
  const later = changes.findLast((change) => timeOf(change) > time);
  if (later?.Omitted && later.Kind === "check") return earlier ? "flapping" : "unknown";
  if (earlier && isRecorded(timeOf(earlier), time)) return earlier.Change === "deleted" ? "absent" : state(earlier, earlier.Status);
  if (later && isRecorded(time, timeOf(later))) return later.Change === "created" ? "absent" : state(later, later.PreviousStatus ?? later.Status);
  return !later && isRecorded(time, Infinity) ? current : "unknown";
}

export interface Segment extends Period {
  state: State;
  /** Change with which the segment begins. */
  change: Change | undefined;
}

/**
 * Divides a period by the worst state of the tracks. While the first track is absent, the others do not count.
 * During `outages`, no status could be written, so a good one is unknown.
 */
export function segmentsOf(tracks: Track[], blind: Period[], period: Period, outages: Period[] = []): Segment[] {
  const changes = tracks.flatMap((track) => track.changes);
  const times = [...changes.map(timeOf), ...[...blind, ...outages].flatMap(({ from, until }) => [from, until])];
  const starts = [period.from, ...new Set(times.filter((time) => time > period.from && time < period.until))].sort((a, b) => a - b);
  const segments: Segment[] = [];
  starts.forEach((from, at) => {
    const until = starts[at + 1] ?? period.until;
    const states = tracks.map((track) => stateAt(track, (from + until) / 2, blind));
    if (outages.some((outage) => outage.from <= from && from < outage.until)) states.push("unknown");
    const state = (states[0] !== "absent" && STATES.findLast((one) => states.includes(one))) || "absent";
    const last = segments.at(-1);
    if (last?.state === state) last.until = until;
    else segments.push({ from, until, state, change: changes.findLast((change) => timeOf(change) === from) });
  });
  return segments;
}

/** Returns a text that is equal for the same check or instance. The catalog ignores case. */
export const keyOf = (node: string | undefined, id: string | undefined) => JSON.stringify([node, id]).toLowerCase();

/**
 * Returns the time since which `all` or `any` of the instances with these checks fail; `undefined` if the history does not say.
 * `current` has the change with which each check got its status.
 */
export function failingSince(checks: FailingCheck[], current: Change[], quantifier: "all" | "any"): number | undefined {
  const times = new Map(current.filter((change) => !["passing", "warning"].includes(change.Status ?? "")).map((change) => [keyOf(change.Node, change.Name), timeOf(change)]));
  const instances = new Map<string, number>();
  for (const check of checks) {
    const key = keyOf(check.Node, check.Instance);
    instances.set(key, Math.min(instances.get(key) ?? Infinity, times.get(keyOf(check.Node, check.CheckID)) ?? -Infinity));
  }
  const since = (quantifier === "all" ? Math.max : Math.min)(...instances.values());
  return Number.isFinite(since) ? since : undefined;
}
