// Live data through consecutive blocking queries.

import { createContext } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";
import { type ApiResponse, ApiError, get, type Params, hasReason } from "./api";
import { onToken } from "./token";

export interface Live<T> {
  /** Latest response, which is kept while the agent is unreachable; `null` if the object does not exist. */
  data?: T | null;
  /** Error that prevents an update. */
  error?: unknown;
  /** Time until which the data is known to be current, in milliseconds since 1970. */
  asOf?: number;
}

/** Set while the datacenter has no leader. Reads are then stale, and report the time of their data to this function. */
export const StaleReads = createContext<((asOf: number) => void) | undefined>(undefined);

const WAIT = "55s";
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
const VERDICT_WAIT = "10s";

function pause(time: number, signal: AbortSignal): Promise<void> {
  return new Promise((done) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      done();
    };
    const timer = setTimeout(end, time);
    signal.addEventListener("abort", end);
  });
}

/** Waits while the page is hidden, so that background windows hold no connections. */
function seen(signal: AbortSignal): Promise<void> {
  if (!document.hidden || signal.aborted) return Promise.resolve();
  return new Promise((done) => {
    const onChange = () => {
      if (document.hidden && !signal.aborted) return;
      document.removeEventListener("visibilitychange", onChange);
      signal.removeEventListener("abort", onChange);
      done();
    };
    document.addEventListener("visibilitychange", onChange);
    signal.addEventListener("abort", onChange);
  });
}

/** Waits for a change after `index`. Returns `undefined` if the page is hidden in the meantime. */
async function change<T>(path: string, params: Params, index: number, signal: AbortSignal): Promise<ApiResponse<T> | undefined> {
  const out = new AbortController();
  const leave = () => document.hidden && out.abort();
  document.addEventListener("visibilitychange", leave);
  waiting++;
  try {
    return await request<T>(path, { ...params, index, wait: VERDICTS.test(path) ? VERDICT_WAIT : WAIT }, AbortSignal.any([signal, out.signal]));
  } catch (error) {
    if (out.signal.aborted) return undefined;
    throw error;
  } finally {
    waiting--;
    document.removeEventListener("visibilitychange", leave);
  }
}

/** Sends a request. Treats a missing object as a response if a blocking query can wait for it. */
async function request<T>(path: string, params: Params, signal: AbortSignal): Promise<ApiResponse<T>> {
  try {
    return await get<T>(path, params, signal);
  } catch (error) {
    if (error instanceof ApiError && error.missing && error.index > 0) return { data: null as T, index: error.index };
    // During a rolling upgrade, a follower can know a request that the leader does not.
    if (error instanceof ApiError && error.unsupported && !params["stale"]) return request(path, { ...params, stale: true }, signal);
    throw error;
  }
}

/** Follows an endpoint until `signal` is aborted. Endpoints without blocking queries are polled every `every` milliseconds. */
export async function follow<T>(
  path: string,
  params: Params,
  signal: AbortSignal,
  tell: (live: Live<T>) => void | Promise<void>,
  every: number,
): Promise<void> {
  // Any write of a key ends the query for a list of keys.
  const isSummary = SUMMARIES.test(path) || Boolean(params["keys"]);
  let index = 0;
  let wait = FIRST_PAUSE;
  let data: T | undefined;
  while (!signal.aborted) {
    await seen(signal);
    try {
      const waits = index > 0 && waiting < WAITING_MAX;
      const started = performance.now();
      const answer = waits ? await change<T>(path, params, index, signal) : await request<T>(path, params, signal);
      if (signal.aborted) return;
      if (!answer) continue;
      const blocks = answer.index > 0;
      const isChanged = answer.index !== index;
      if (isChanged || !blocks || VERDICTS.test(path)) {
        data = answer.data;
        const age = answer.headers?.get("X-Consul-LastContact");
        await tell(Number(age) > 0 ? { data, asOf: Date.now() - Number(age) } : { data });
      }
      // If the index decreases, the state was replaced, so start again.
      index = answer.index < index ? 0 : answer.index;
      wait = FIRST_PAUSE;
      if (!blocks || waiting >= WAITING_MAX) await pause(every, signal);
      // Some endpoints have an index, but return immediately.
      else if (waits && (!isChanged || isSummary)) await pause(started + (isChanged ? SUMMARY_INTERVAL : every) - performance.now(), signal);
    } catch (error) {
      if (signal.aborted) return;
      index = 0;
      await tell(data === undefined ? { error } : { data, error });
      // The agent logs each denied request, and permissions rarely change.
      const isForbidden = hasReason(error, "permission-denied");
      await pause(isForbidden ? Math.max(every, LONGEST_PAUSE) : wait, signal);
      wait = Math.min(wait * 2, LONGEST_PAUSE);
    }
  }
}

/** Changes with the token, so that all data is requested again. */
export function useTokenVersion(): number {
  const [tokenVersion, setTokenVersion] = useState(0);
  useEffect(() => onToken(() => setTokenVersion((n) => n + 1)), []);
  return tokenVersion;
}

/** Returns the state of an endpoint while the component is mounted. Without a path, no request is sent. */
export function useLive<T>(path: string | undefined, params: Params = {}, every = 5_000): Live<T> {
  const [live, setLive] = useState<Live<T>>({});
  const tokenVersion = useTokenVersion();
  const key = JSON.stringify([path, params]);
  const reportStale = useContext(StaleReads);
  useEffect(() => setLive({}), [key, tokenVersion]);
  useEffect(() => {
    if (path === undefined) return undefined;
    const stop = new AbortController();
    const update = (next: Live<T>) => {
      if (next.asOf !== undefined) reportStale?.(next.asOf);
      // The data outlives the loss of the leader, so that open forms stay.
      setLive((last) => (last.data === undefined ? next : { data: last.data, ...next }));
    };
    void follow<T>(path, { ...params, stale: Boolean(reportStale) }, stop.signal, update, every);
    return () => stop.abort();
  }, [key, tokenVersion, reportStale]);
  return live;
}

/** Returns a single response of an endpoint. It is requested again when `again` changes; the old response is kept until then. */
export function useOnce<T>(path: string | undefined, params: Params, again: unknown): Live<T> {
  const [live, setLive] = useState<Live<T>>({});
  const tokenVersion = useTokenVersion();
  const stale = Boolean(useContext(StaleReads));
  useEffect(() => {
    if (path === undefined) return undefined;
    const stop = new AbortController();
    request<T>(path, { ...params, stale }, stop.signal).then(
      ({ data }) => setLive({ data }),
      (error: unknown) => stop.signal.aborted || setLive({ error }),
    );
    return () => stop.abort();
  }, [path, JSON.stringify(params), again, tokenVersion, stale]);
  return live;
}

/** Recognizes a missing ACL object. During a migration, Consul reports it with the same error as an unknown token of the caller. */
export function useAclObject<T>(live: Live<T>, dc: string): Live<T> {
  const isNotFound = live.data === undefined && hasReason(live.error, "unknown-acl-object", "unknown-token");
  const self = useOnce(isNotFound ? "/v1/acl/token/self" : undefined, { dc }, undefined);
  if (!isNotFound || self.error !== undefined) return live;
  return self.data ? { data: null } : {};
}

/** Returns the same state with converted data. */
export function mapped<A, B>(live: Live<A>, make: (data: A) => B | null): Live<B> {
  const error = live.error === undefined ? {} : { error: live.error };
  return live.data === undefined ? error : { data: live.data === null ? null : make(live.data), ...error };
}
