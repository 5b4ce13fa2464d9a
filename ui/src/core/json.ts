// JSON with exact 64-bit integers. A JavaScript number would round the flags that `consul lock` sets, for example.

const isRounded = (value: unknown) => Number.isInteger(value) && !Number.isSafeInteger(value);
const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };

/** Parses JSON. Integers beyond 2^53 become a `bigint` if the browser provides their source text. */
export function parseExact(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value: unknown, { source = "" }: { source?: string } = {}) => (isRounded(value) && /^-?\d+$/.test(source) ? BigInt(source) : value));
}

/** Returns the place of the syntax error in a JSON text, as far as the browser reports it; `undefined` if the text is valid. */
export function jsonMistake(text: string): string | undefined {
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    const { message } = error as Error;
    const place = /line \d+ column \d+/.exec(message)?.[0].replace(" column", ", column") ?? /".*"/s.exec(message)?.[0].replace(/\s+/g, " ");
    return `Not valid JSON${place ? ` near ${place}` : ""}. Check the quotes, commas and brackets.`;
  }
}

/** Encodes a value that can contain a `bigint`. */
export function stringify(value: unknown, indent?: number): string {
  return JSON.stringify(value, (_, item: unknown) => (typeof item === "bigint" && rawJSON ? rawJSON(String(item)) : item), indent);
}

/** Throws if a value has a large integer, and this browser rounds such integers when it reads them. */
export function requireExact(value: unknown): void {
  if (rawJSON) return;
  if (isRounded(typeof value === "bigint" ? Number(value) : value)) throw new Error("This browser rounds large numbers. Update it, or use the command line.");
  if (typeof value === "object" && value !== null) Object.values(value).forEach(requireExact);
}
