// Descriptions of the HTTP conditions in routes and intentions.

import type { HeaderPermission, HttpMatch } from "./schema";

/** Comparisons of a header or query parameter with a text, by the name of their field. */
export const COMPARISONS = { Exact: "is", Prefix: "starts with", Suffix: "ends with", Contains: "contains", Regex: "matches" } as const;

export type Comparison = keyof typeof COMPARISONS;

/** Returns the comparison of a condition; `undefined` if it only asks for presence. */
export function comparisonOf(condition: HeaderPermission): Comparison | undefined {
  return (Object.keys(COMPARISONS) as Comparison[]).find((field) => condition[field] !== undefined);
}

function describeCondition(noun: string, condition: HeaderPermission): string {
  const field = comparisonOf(condition);
  return `${condition.Invert ? "unless " : ""}${noun} ${condition.Name} ${field ? `${COMPARISONS[field]} ${condition[field]}` : "is present"}`;
}

/** Returns one line for each condition; no line if all requests match. */
export function describeMatch(match: HttpMatch): string[] {
  return [
    match.PathExact && `path is ${match.PathExact}`,
    match.PathPrefix !== "/" && match.PathPrefix && `path starts with ${match.PathPrefix}`,
    match.PathRegex && `path matches ${match.PathRegex}`,
    match.CaseInsensitive && "path ignores case",
    match.Methods?.join(", "),
    ...(match.Header ?? []).map((header) => describeCondition("header", header)),
    ...(match.QueryParam ?? []).map((parameter) => describeCondition("query", parameter)),
  ].filter((line): line is string => Boolean(line));
}
