// Health checks with their output.

import { onlyCurrent, useLive } from "../core/live";
import type { CheckRun } from "../core/schema";
import { span } from "../core/time";
import type { Check } from "../core/types";
import type { Status } from "./status";
import { Health } from "./status";
import { Empty, useMayBeHidden } from "./common";

/** Last run of a check that the cluster runs. */
type Run = Required<CheckRun>;

function describe(run: Run): string {
  if (run.Problem) return `Not run: ${run.Problem}`;
  if (run.LastRunAgoMs === null) return `No ${run.Type === "ttl" ? "heartbeat" : "run"} since the last election`;
  return `${run.Type === "ttl" ? "Heartbeat at" : "Run by"} ${run.Runner}, ${span(run.LastRunAgoMs)} ago`;
}

const ORDER = ["critical", "warning", "passing"];

/** Shows the checks of one node. */
export function Checks({ checks, dc }: { checks: Check[]; dc: string }) {
  // Agents keep the definitions of their own checks.
  const node = checks.find((check) => Object.keys(check.Definition ?? {}).length > 0)?.Node;
  const runs = onlyCurrent(useLive<Run[]>(node === undefined ? undefined : "/v1/health/runs", { dc, node }));
  const mayBeHidden = useMayBeHidden();
  if (checks.length === 0) return <Empty>{mayBeHidden ? "There are no checks that your token can read. Hidden ones may be failing." : "There are no checks, so the status is passing."}</Empty>;
  const sorted = [...checks].sort((a, b) => ORDER.indexOf(a.Status) - ORDER.indexOf(b.Status) || a.Name.localeCompare(b.Name));
  return (
    <ul class="stack">
      {sorted.map((check) => (
        <li key={check.CheckID} class={`card edge ${check.Status}`}>
          <div class="line">
            <strong>{check.Name || check.CheckID}</strong>
            <Health status={check.Status as Status} />
          </div>
          <div class="detail">
            {[check.CheckID, check.Type, check.ServiceName ? `of ${check.ServiceName}` : "of the node"].filter(Boolean).join(" · ")}
          </div>
          {runs.data?.filter((run) => run.CheckID === check.CheckID).map((run) => <div class="detail">{describe(run)}</div>)}
          {check.Notes && <p>{check.Notes}</p>}
          {check.Output && (
            <pre class="output" tabIndex={0} role="region" aria-label={`Output of ${check.Name || check.CheckID}`}>
              {check.Output}
            </pre>
          )}
        </li>
      ))}
    </ul>
  );
}
