// Checks of typed text. Each returns the fix, or `undefined` if the text is valid.

export function durationMistake(text: string): string | undefined {
  return /^(0|(\d+(\.\d+)?(ns|us|µs|ms|s|m|h))+)$/.test(text) ? undefined : "Enter a duration that is not negative, with a unit, such as 200ms, 10s or 8h.";
}

export function countMistake(text: string, max = BigInt(Number.MAX_SAFE_INTEGER)): string | undefined {
  return /^\d+$/.test(text) && BigInt(text) <= max ? undefined : `Enter a whole number from 0 to ${max}.`;
}

/** Splits a list of words of the form `name:dc1,dc2`. A comma before a space separates words too. */
export function wordsOf(text: string): string[] {
  // As two words, `web: dc2` would be valid in all datacenters.
  const words = text.replace(/\s*:\s*/g, ":").replace(/\s+,/g, ",").split(/\s+/);
  return words.map((word) => word.replace(/,+$/, "")).filter(Boolean);
}

/** Checks a list for `wordsOf`. */
export function wordsMistake(text: string): string | undefined {
  // The last word of `web:dc1, dc2` can be a datacenter or a name.
  const [, first, next] = /(\S*:\s*[^\s,]\S*?)\s*,\s+([^\s:,]+)(?=,|$|\s+[^\s:]|\s+$)/.exec(text) ?? [];
  if (first) return `Write “${first},${next}” if ${next} is a datacenter, or “${first} ${next}” if it is a name.`;
  const joined = wordsOf(text).find((word) => /^[^:]*,|,.*:/.test(word));
  return joined && `Separate the items in “${joined}” with spaces. A comma only separates datacenters.`;
}
