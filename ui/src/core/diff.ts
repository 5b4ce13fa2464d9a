// Line-based diff of two texts.

import { diffArrays } from "diff";
import { commonEnds } from "./line-ends";

export type Side = "same" | "old" | "new";
export interface Line {
  side: Side;
  text: string;
}

/** Milliseconds after which the search for common lines ends. */
const TIMEOUT = 300;
/** Unchanged lines, and unchanged characters of a long line, that an excerpt has around a change. */
const CONTEXT_LINES = 3;
const CONTEXT_CHARACTERS = 60;

/** Returns the changes from `before` to `after`. */
export function diff(before: string, after: string): Line[] {
  const [a, b] = [before.split("\n"), after.split("\n")];
  const parts = diffArrays(a, b, { timeout: TIMEOUT }) ?? [{ value: a, removed: true, added: false }, { value: b, removed: false, added: true }];
  return parts.flatMap(({ value, removed, added }) => value.map((text): Line => ({ side: removed ? "old" : added ? "new" : "same", text })));
}

/** Shortens the common start and end of a line, so that its change is in view. */
function shortened(text: string, [head, tail]: [number, number]): string {
  const [from, until] = [Math.max(0, head - CONTEXT_CHARACTERS), text.length - Math.max(0, tail - CONTEXT_CHARACTERS)];
  return `${from > 0 ? "…" : ""}${text.slice(from, until)}${until < text.length ? "…" : ""}`;
}

/** Like `diff`, without the unchanged text that is far from a change. */
export function excerpt(before: string, after: string): Line[] {
  const runs: Line[][] = [];
  for (const line of diff(before, after)) {
    if (runs.at(-1)?.[0]?.side === line.side) runs.at(-1)?.push(line);
    else runs.push([line]);
  }
  return runs.flatMap((run, at): Line[] => {
    const side = run[0]?.side;
    if (side === "same") {
      const hidden = run.length - 2 * CONTEXT_LINES;
      const kept = hidden > 1 ? run.toSpliced(CONTEXT_LINES, hidden, { side, text: `… ${hidden} unchanged lines` }) : run;
      return kept.map(({ text }) => ({ side, text: shortened(text, [0, text.length - CONTEXT_CHARACTERS]) }));
    }
    // A replaced line is at the same position in the neighboring run.
    const others = runs[side === "old" ? at + 1 : at - 1];
    return run.map((line, row) => {
      const other = others?.[row];
      const text = other && other.side !== "same" ? shortened(line.text, commonEnds(line.text, other.text)) : line.text;
      return { ...line, text: text.replaceAll("\r", "␍") };
    });
  });
}
