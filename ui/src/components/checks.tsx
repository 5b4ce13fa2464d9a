// Health checks with their output.

import type { Status } from "./status";
import { Health } from "./status";
import { Empty } from "./common";

export interface Check {
  Node: string;
  CheckID: string;
  Name: string;
  Status: string;
  Notes: string;
  Output: string;
  ServiceID: string;
  ServiceName: string;
  Type?: string;
}

const ORDER = ["critical", "warning", "passing"];

export function Checks({ checks }: { checks: Check[] }) {
  if (checks.length === 0) return <Empty>There are no checks, so the status is passing.</Empty>;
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
