// Error responses of the API, in words for the user of a form.

/** Consul's message for an invalid ACL rule, which prints the rule as a Go structure. */
const INVALID_RULE = /Invalid (?<kind>\w+) (?<field>policy|intentions policy): &?acl\.\w+\{(?:\w+:(?<name>"(?:[^"\\]|\\.)*"))?(?<rest>.*)\}/;

function describeRule({ kind = "", field, name, rest = "" }: Partial<Record<string, string>>): string {
  const attribute = field === "policy" ? "Policy" : "Intentions";
  const value = new RegExp(`${attribute}:("[^"]*")`).exec(rest)?.[1] ?? "this value";
  const levels = kind.startsWith("key") ? "read, list, write or deny" : "read, write or deny";
  return `Rules: in ${kind} ${name ?? ""}, ${attribute.toLowerCase()} cannot be ${value}. Use ${levels}.`;
}

/** Returns the causes for which a transaction failed; `undefined` for any other text. */
function transactionErrors(text: string): string | undefined {
  try {
    return (JSON.parse(text) as { Errors: { What: string }[] }).Errors.map(({ What }) => What).join("; ");
  } catch {
    return undefined;
  }
}

/** Rewrites the body of an error response. The API keeps Consul's texts, because programs match them. */
export function readable(body: string): string {
  const rule = INVALID_RULE.exec(body)?.groups;
  if (rule) return describeRule(rule);
  return (transactionErrors(body) ?? body)
    .replace(/^(Bad request: )?(\w+ decod(e|ing) failed: )?/, "")
    .replace(/^\d+ errors? occurred:\s*\* /, "")
    .replace(/\s*\n\s*\* /g, "; ")
    .replace(/time: [^"]*("[^"]*" in duration )?("[^"]*")/, "$2 is not a duration. Use a number with a unit, such as 30s or 8h")
    .replace(/^Request body\((\d+) bytes\) too large, max size: (\d+) bytes\..*#(\w+)\.$/, "The request has $1 bytes, but limits.$3 allows $2.");
}
