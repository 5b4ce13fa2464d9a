// Live results of `/v1/history`.

import { useEffect, useRef, useState } from "preact/hooks";
import type { Params } from "./api";
import { follow, type Live, request, type Tell, useWatched } from "./live";
import type { HistoryPage } from "./schema";
import { combine, type History } from "./timeline";

const PATH = "/v1/history";
/** Maximum size of a page in the API. */
const PAGE_MAX = 1000;
/** Maximum number of requests for older pages of one query. A page can be short or empty although more entries exist. */
const REQUESTS_MAX = 10;
/** Intervals in milliseconds: of polling while the page has no free connection, and the minimum between reloads. */
const POLL_INTERVAL = 5_000;
const POLL_INTERVAL_WITH_VERSION = 30_000;
const RELOAD_INTERVAL = 1_000;

/** Returns a value that follows `value`, but changes at most once in `RELOAD_INTERVAL`, and not during a load. */
function useThrottled(value: string | undefined, isLoading: { current: boolean }): string | undefined {
  const [throttled, setThrottled] = useState(value);
  const latest = useRef(value);
  latest.current = value;
  useEffect(() => {
    const timer = setInterval(() => isLoading.current || setThrottled(latest.current), RELOAD_INTERVAL);
    return () => clearInterval(timer);
  }, []);
  return throttled;
}

/** Appends older pages until the result has `count` entries. */
async function extend(first: HistoryPage, params: Params, count: number, signal: AbortSignal): Promise<HistoryPage> {
  let page = first;
  for (let sent = 0; page.Next && (page.Entries?.length ?? 0) < count && sent < REQUESTS_MAX; sent++) {
    const { data } = await request<HistoryPage>(PATH, { ...params, before: page.Next }, signal);
    page = { ...data, Entries: [...(page.Entries ?? []), ...(data.Entries ?? [])] };
  }
  return page;
}

/**
 * Follows the newest `count` entries of each query, and combines them. Without queries, no request is sent.
 * `version` describes the current state of the objects; the entries are reloaded when it changes.
 */
export function useHistory(dc: string, queries: Params[], count: number, version?: string): Live<History> {
  // A reload cancels the running requests, so a slow server would never complete one during an incident.
  const isLoading = useRef(false);
  const reloads = useThrottled(version, isLoading);
  const watch = (tell: Tell<History>, signal: AbortSignal) => {
    const pages = new Map<Params, HistoryPage>();
    const errors = new Map<Params, unknown>();
    isLoading.current = queries.length > 0;
    for (const query of queries) {
      const params = { ...query, dc, limit: Math.min(count, PAGE_MAX) };
      const update = async ({ data, error }: Live<HistoryPage>) => {
        if (error !== undefined) {
          errors.set(query, error);
          return tell({ error });
        }
        pages.set(query, await extend(data ?? {}, params, count, signal));
        errors.delete(query);
        isLoading.current = pages.size < queries.length;
        return isLoading.current || errors.size > 0 ? undefined : tell({ data: combine([...pages.values()]) });
      };
      void follow(PATH, params, signal, update, version === undefined ? POLL_INTERVAL : POLL_INTERVAL_WITH_VERSION);
    }
  };
  return useWatched([dc, queries], watch, JSON.stringify([count, reloads]));
}
