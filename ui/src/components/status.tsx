// Health status, shown by color, icon and text, so that none of them is needed alone.

import type { ComponentChildren } from "preact";
import type { Health as Status, ServiceHealth } from "../core/schema";

export type { Status };

const SIGNS: Record<Status, string> = { passing: "✓", warning: "!", unknown: "?", degraded: "◐", critical: "✕", maintenance: "‖", none: "–" };
const WORDS: Record<Status, string> = {
  passing: "passing",
  warning: "warning",
  unknown: "unknown: your token cannot read its sidecars",
  degraded: "degraded",
  critical: "critical",
  maintenance: "in maintenance",
  none: "no checks",
};

export interface CheckLike {
  CheckID: string;
  Status: string;
}

/** Returns the worst status of the checks. */
export function worst(checks: CheckLike[]): Status {
  if (checks.some((c) => c.CheckID === "_node_maintenance" || c.CheckID.startsWith("_service_maintenance:"))) return "maintenance";
  for (const status of ["critical", "warning", "passing"] as const) {
    if (checks.some((c) => c.Status === status)) return status;
  }
  return "none";
}

/** Explains the health of a service: `down: 0 of 3 healthy, 3 with a failing sidecar`. */
export function describe(service: ServiceHealth): string {
  if (service.Healthy === service.Instances || service.Health === "maintenance") return WORDS[service.Health];
  const parts = [`${service.HasHiddenSidecars ? "at most " : ""}${service.Healthy} of ${service.Instances} healthy`];
  if (service.FailingSidecars.length > 0) parts.push(`${service.FailingSidecars.length} with a failing sidecar`);
  if (service.InMaintenance > 0) parts.push(`${service.InMaintenance} in maintenance`);
  return `${service.Health === "critical" ? "down" : "degraded"}: ${parts.join(", ")}`;
}

export const RANK: Record<Status, number> = { critical: 0, maintenance: 1, degraded: 2, warning: 3, unknown: 4, none: 5, passing: 6 };

export const HEALTH_CHOICES = [
  { value: "", text: "Any health" },
  { value: "critical", text: "Critical" },
  { value: "warning", text: "Warning" },
  { value: "maintenance", text: "In maintenance" },
  { value: "passing", text: "Passing" },
  { value: "none", text: "No checks" },
];

export function Health({ status, text }: { status: Status; text?: string }) {
  return (
    <span class={`health ${status}`}>
      <span class="sign" aria-hidden="true">
        {SIGNS[status]}
      </span>
      {text ?? WORDS[status]}
    </span>
  );
}

/** The icon without text, for use next to an equivalent text. */
export function Mark({ status }: { status: Status }) {
  return (
    <span class={`mark ${status}`} aria-hidden="true">
      {SIGNS[status]}
    </span>
  );
}

/** A text in the color of a status. */
export function Chip({ status, children }: { status: Status; children: ComponentChildren }) {
  return <span class={`chip ${status}`}>{children}</span>;
}
