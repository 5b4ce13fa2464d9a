// Stale reads and a banner for the time without a leader.

import type { ComponentChildren } from "preact";
import { useCallback, useEffect, useState } from "preact/hooks";
import { StaleReads, useLive } from "../core/live";
import { link, Link } from "../core/router";
import { span } from "../core/time";

/** Interval of the check for a leader in milliseconds. Each check also updates the displayed age. */
const EVERY = 3_000;

/** Lets its children read stale data while the datacenter has no leader. */
export function LeaderWatch({ dc, children }: { dc: string; children: ComponentChildren }) {
  const isLeaderless = useLive<string>("/v1/status/leader", { dc }, EVERY).data === "";
  const [oldest, setOldest] = useState(Infinity);
  const report = useCallback((time: number) => setOldest((known) => Math.min(known, time)), []);
  useEffect(() => setOldest(Infinity), [isLeaderless]);
  const age = oldest > 0 && oldest < Infinity ? `The data is ${span(Date.now() - oldest)} old` : "The data may be out of date";
  return (
    <StaleReads.Provider value={isLeaderless ? report : undefined}>
      {isLeaderless && (
        <div class="banner">
          <span>
            <strong role="status">{dc} has no leader.</strong> {age}, and changes cannot be saved.
          </span>
          <Link class="button" href={link(dc, ["cluster"])}>
            Show members
          </Link>
        </div>
      )}
      {children}
    </StaleReads.Provider>
  );
}
