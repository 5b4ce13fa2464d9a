// Data that stays current through blocking queries or polling, with its state.

import { useEffect, useState } from "preact/hooks";
import { type ApiResponse, ApiError, get, type Params, hasReason, isFiltered, TIMEOUT } from "./api";
import { connection } from "./connection";
import { Store, useStore } from "./store";
import { tokenVersion } from "./token";
import { pause, untilVisible } from "./wait";

/**
 * Data in one of these states:
 * - loading: no field is set
 * - current: `data`
 * - outdated: `data` and `outdatedSince`, and `error` unless an update is on its way
 * - forbidden or failed: only `error`
 */
export interface Live<T> {
  /** Latest response; `null` if the object does not exist. */
  data?: T | null;
  /** Error that prevents an update. */
  error?: unknown;
  /** Time until which outdated data is known to have been current, in milliseconds since 1970. */
  outdatedSince?: number;
  /** The servers have left out objects that the token cannot read. */
  isPartial?: boolean;
}

/** Receives the outcome of each request: `data` or `error`. */
export type Tell<T> = (outcome: Live<T>) => void | Promise<void>;

/** Time of the oldest data that was read without a leader, in milliseconds since 1970. */
export const lastLeaderContact = new Store(Infinity);
connection.subscribe(() => connection.value.leader !== "" && lastLeaderContact.set(Infinity));

/** Endpoints that have no stale reads, because the agent or the leader answers them. */
const NEVER_STALE = /^\/v1\/(agent\/|acl\/explain|catalog\/datacenters|health\/runs|operator\/(keyring|autopilot\/state|diagnosis|top)|internal\/(peering-link|ui\/(traffic|metrics-proxy)))/;
/** Times in milliseconds. */
const WAIT = 30_000;
const FIRST_PAUSE = 500;
const LONGEST_PAUSE = 15_000;
/**
 * Maximum number of concurrent blocking queries of this page. A browser opens up to six connections to a host for all its
 * windows, and blocking queries must not use all of them. Further endpoints are polled.
 */
const WAITING_MAX = 2;
let waiting = 0;
/** Endpoints whose results any check in the catalog can change, and the minimum interval of their queries in milliseconds. */
const SUMMARIES = /^\/v1\/(internal\/ui\/|history)/;
const SUMMARY_INTERVAL = 1_000;
/** Endpoints whose results also change without a new index, because agents report an outdated status through gossip. */
const VERDICTS = /^\/v1\/internal\/ui\/(service-health|node-health|overview|topology)/;
const VERDICT_WAIT = 10_000;

/** Waits for a change after `index`. Returns `undefined` if the page is hidden in the meantime. */
async function change<T>(path: string, params: Params, index: number, signal: AbortSignal): Promise<ApiResponse<T> | undefined> {
  const out = new AbortController();
  const leave = () => document.hidden && out.abort();
  document.addEventListener("visibilitychange", leave);
  waiting++;
  try {
    const wait = VERDICTS.test(path) ? VERDICT_WAIT : WAIT;
    return await request<T>(path, { ...params, index, wait: `${wait}ms` }, AbortSignal.any([signal, out.signal]), wait + TIMEOUT);
  } catch (error) {
    if (out.signal.aborted) return undefined;
    throw error;
  } finally {
    waiting--;
    document.removeEventListener("visibilitychange", leave);
  }
}

/** Sends a request, which is stale while there is no leader. Treats a missing object as a response if a blocking query can wait for it. */
export async function request<T>(path: string, params: Params, signal: AbortSignal, timeout?: number): Promise<ApiResponse<T>> {
  const isLeaderless = connection.value.leader === "";
  const canBeStale = !NEVER_STALE.test(path);
  try {
    const answer = await get<T>(path, { stale: isLeaderless && canBeStale, ...params }, { signal, timeout });
    const age = Number(answer.headers?.get("X-Consul-LastContact"));
    if (isLeaderless && age > 0 && Date.now() - age < lastLeaderContact.value) lastLeaderContact.set(Date.now() - age);
    return answer;
  } catch (error) {
    if (error instanceof ApiError && error.missing && error.index > 0) return { data: null as T, index: error.index, headers: error.headers };
    // During a rolling upgrade, a follower can know a request that the leader does not.
    if (error instanceof ApiError && error.unsupported && canBeStale && !params["stale"]) return request(path, { ...params, stale: true }, signal, timeout);
    throw error;
  }
}

/** Runs `step` again and again until `signal` is aborted. Reports its errors, and backs off after them. */
async function repeat(signal: AbortSignal, tell: Tell<never>, step: () => Promise<void>): Promise<void> {
  let wait = FIRST_PAUSE;
  while (!signal.aborted) {
    await untilVisible(signal);
    try {
      await step();
      wait = FIRST_PAUSE;
    } catch (error) {
      if (signal.aborted) return;
      await tell({ error });
      // The agent logs each denied request, and permissions rarely change.
      await pause(hasReason(error, "permission-denied") ? LONGEST_PAUSE : wait, signal);
      wait = Math.min(wait * 2, LONGEST_PAUSE);
    }
  }
}

/** Follows an endpoint until `signal` is aborted. Endpoints without blocking queries are polled every `every` milliseconds. */
export function follow<T>(path: string, params: Params, signal: AbortSignal, tell: Tell<T>, every: number): Promise<void> {
  // Any write of a key ends the query for a list of keys.
  const isSummary = SUMMARIES.test(path) || Boolean(params["keys"]);
  let index = 0;
  const fail: Tell<never> = (outcome) => {
    index = 0;
    return tell(outcome);
  };
  return repeat(signal, fail, async () => {
    const waits = index > 0 && waiting < WAITING_MAX;
    const started = performance.now();
    const answer = waits ? await change<T>(path, params, index, signal) : await request<T>(path, params, signal);
    if (signal.aborted || !answer) return;
    const blocks = answer.index > 0;
    const isChanged = answer.index !== index;
    // Permissions and gossip can change a result without a new index.
    await tell({ data: answer.data, isPartial: isFiltered(answer) });
    // If the index decreases, the state was replaced, so start again.
    index = answer.index < index ? 0 : answer.index;
    if (!blocks || waiting >= WAITING_MAX) await pause(every, signal);
    // Some endpoints have an index, but return immediately.
    else if (waits && (!isChanged || isSummary)) await pause(started + (isChanged ? SUMMARY_INTERVAL : every) - performance.now(), signal);
  });
}

/**
 * Returns the state of the data that `watch` reports until its signal is aborted. All data on a page comes through this function.
 * `subject` identifies the data: another subject or token never gets earlier data. A change of `again` only restarts `watch`.
 */
export function useWatched<T>(subject: unknown, watch: ((tell: Tell<T>, signal: AbortSignal) => unknown) | undefined, again?: unknown): Live<T> {
  const link = useStore(connection);
  const key = JSON.stringify([subject, Boolean(watch), useStore(tokenVersion)]);
  const [last, setLast] = useState<{ key: string; epoch: number; readAt: number; live: Live<T> }>();
  useEffect(() => {
    const stop = new AbortController();
    const tell: Tell<T> = (outcome) => {
      if (stop.signal.aborted) return;
      const { error } = outcome;
      const isGone = error instanceof ApiError && (error.denied || error.missing);
      setLast((old) => {
        if (error === undefined || isGone || old?.key !== key || old.live.data === undefined) return { key, epoch: link.epoch, readAt: Date.now(), live: outcome };
        return { ...old, live: { ...old.live, error, outdatedSince: old.readAt } };
      });
    };
    watch?.(tell, stop.signal);
    return () => stop.abort();
  }, [key, link.epoch, link.leader === "", again]);
  if (last?.key !== key) return {};
  const { live, readAt, epoch } = last;
  if (live.data === undefined) return epoch === link.epoch ? live : {};
  if (link.lostAt !== undefined) return { ...live, error: link.error, outdatedSince: live.outdatedSince ?? Math.max(readAt, link.lostAt) };
  return epoch === link.epoch ? live : { outdatedSince: readAt, ...live };
}

/** Returns the state of an endpoint while the component is mounted. Without a path, no request is sent. */
export function useLive<T>(path: string | undefined, params: Params = {}, every = 5_000, again?: unknown): Live<T> {
  return useWatched<T>([path, params], path === undefined ? undefined : (tell, signal) => follow(path, params, signal, tell, every), again);
}

/** Like `useLive`, for the results of a function. `every` can depend on the last result. */
export function usePolled<T>(subject: unknown, load: ((signal: AbortSignal) => Promise<T | null>) | undefined, every: number | ((data: T | null) => number), again?: unknown): Live<T> {
  const watch = (tell: Tell<T>, signal: AbortSignal) =>
    repeat(signal, tell, async () => {
      const data = (await load?.(signal)) ?? null;
      await tell({ data });
      await pause(typeof every === "number" ? every : every(data), signal);
    });
  return useWatched(subject, load && watch, again);
}

/** Polls an endpoint, so that it takes none of the few connections for blocking queries. */
export function usePolledPath<T>(path: string | undefined, params: Params, every: number | ((data: T | null) => number), again?: unknown): Live<T> {
  return usePolled([path, params], path === undefined ? undefined : async (signal) => (await request<T>(path, params, signal)).data, every, again);
}

/** Drops outdated data. A verdict, or a value that has no note about its age next to it, is better missing than old. */
export function onlyCurrent<T>(live: Live<T>): Live<T> {
  return live.outdatedSince === undefined ? live : { error: live.error };
}

/** Recognizes a missing ACL object. During a migration, Consul reports it with the same error as an unknown token of the caller. */
export function useAclObject<T>(live: Live<T>, dc: string): Live<T> {
  const isNotFound = live.data === undefined && hasReason(live.error, "unknown-acl-object", "unknown-token");
  const self = usePolledPath(isNotFound ? "/v1/acl/token/self" : undefined, { dc }, LONGEST_PAUSE);
  if (!isNotFound || self.error !== undefined) return live;
  return self.data ? { data: null } : {};
}

/** Returns the same state with converted data. */
export function mapped<A, B>({ data, ...state }: Live<A>, make: (data: A) => B | null): Live<B> {
  return data === undefined ? state : { ...state, data: data === null ? null : make(data) };
}
