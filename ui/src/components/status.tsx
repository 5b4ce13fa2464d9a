// Health status, shown by color, icon and text, so that none of them is needed alone.

import type { ComponentChildren } from "preact";

export type Status = "passing" | "warning" | "critical" | "maintenance" | "none";

const SIGNS: Record<Status, string> = { passing: "✓", warning: "!", critical: "✕", maintenance: "‖", none: "–" };
const WORDS: Record<Status, string> = {
  passing: "passing",
  warning: "warning",
  critical: "critical",
  maintenance: "in maintenance",
  none: "no checks",
};

export interface CheckLike {
  CheckID: string;
  Status: string;
}

export interface Counts {
  ChecksPassing: number;
  ChecksWarning: number;
  ChecksCritical: number;
}

/** Returns the worst status of the checks. */
export function worst(checks: CheckLike[]): Status {
  if (checks.some((c) => c.CheckID === "_node_maintenance" || c.CheckID.startsWith("_service_maintenance:"))) return "maintenance";
  for (const status of ["critical", "warning", "passing"] as const) {
    if (checks.some((c) => c.Status === status)) return status;
  }
  return "none";
}

/** Returns the worst status with a nonzero count. */
export function worstOf(counts: Counts): Status {
  if (counts.ChecksCritical > 0) return "critical";
  if (counts.ChecksWarning > 0) return "warning";
  return counts.ChecksPassing > 0 ? "passing" : "none";
}

export const RANK: Record<Status, number> = { critical: 0, maintenance: 1, warning: 2, none: 3, passing: 4 };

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
