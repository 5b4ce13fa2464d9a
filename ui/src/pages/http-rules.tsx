// Editor for the HTTP rules of an intention. Each input changes one field of a rule, and keeps the others.

import { COMPARISONS, comparisonOf } from "../core/http-match";
import type { HeaderPermission, HttpPermission, Permission } from "../core/schema";
import { Checkbox, Select } from "../components/common";

export const ACTIONS = [
  { value: "allow", text: "Allow" },
  { value: "deny", text: "Deny" },
];
const PATHS = { PathPrefix: "starts with", PathExact: "is", PathRegex: "matches" } as const;
const METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"];
/** The path is empty, so that a new rule allows nothing by accident. */
export const NEW_RULE: Permission = { Action: "allow", HTTP: { PathPrefix: "" } };

const choicesOf = (texts: Record<string, string>) => Object.entries(texts).map(([value, text]) => ({ value, text }));
const pathFieldOf = (http: HttpPermission) => (Object.keys(PATHS) as (keyof typeof PATHS)[]).find((field) => http[field] !== undefined);

/** Throws if an input is empty. The API ignores an empty condition, so the rule would match more requests than it appears to. */
export function requireComplete(rules: Permission[]): void {
  if (rules.length === 0) throw new Error("Add a rule, or choose another action.");
  for (const [at, rule] of rules.entries()) {
    const http = rule.HTTP ?? {};
    const path = pathFieldOf(http);
    if (path && !http[path]) throw new Error(`Enter the path of rule ${at + 1}.`);
    if (http.Methods?.length === 0) throw new Error(`Choose the methods of rule ${at + 1}.`);
    if (rule.HTTP && !path && !http.Methods && !http.Header?.length) throw new Error(`Rule ${at + 1} has no condition. To match all requests, let the path start with /.`);
    const isIncomplete = (header: HeaderPermission) => !header.Name || !header[comparisonOf(header) ?? "Present"];
    if (http.Header?.some(isIncomplete)) throw new Error(`Enter the name and the value of each header in rule ${at + 1}.`);
  }
}

interface Props<T> {
  value: T;
  onChange: (value: T) => void;
}

function Input({ label, value, onChange }: Props<string> & { label: string }) {
  return <input class="grow" aria-label={label} placeholder={label} value={value} autocomplete="off" spellcheck={false} onInput={(event) => onChange(event.currentTarget.value)} />;
}

export function HttpRules({ value: rules, onChange }: Props<Permission[]>) {
  return (
    <div class="field">
      <small>The first matching rule decides. If none matches, the default policy applies. The protocol of the destination must be http, http2 or grpc.</small>
      {rules.map((rule, at) => {
        const others = rules.toSpliced(at, 1);
        return (
          <div key={at} class={`card rule edge ${rule.Action === "allow" ? "passing" : "critical"}`} role="group" aria-label={`Rule ${at + 1}`}>
            <div class="line">
              <Select label={`Rule ${at + 1}`} value={rule.Action ?? ""} choices={ACTIONS} onChange={(Action) => onChange(rules.with(at, { ...rule, Action }))} />
              <span class="grow">{rule.JWT && <span class="tag">requires a JWT from {rule.JWT.Providers?.map((provider) => provider.Name).join(" or ")}</span>}</span>
              <button type="button" aria-label="Move up" disabled={at === 0} onClick={() => onChange(others.toSpliced(at - 1, 0, rule))}>
                ↑
              </button>
              <button type="button" aria-label="Move down" disabled={at === others.length} onClick={() => onChange(others.toSpliced(at + 1, 0, rule))}>
                ↓
              </button>
              <button type="button" class="danger" onClick={() => onChange(others)}>
                Remove rule
              </button>
            </div>
            <Conditions value={rule.HTTP ?? {}} onChange={(HTTP) => onChange(rules.with(at, { ...rule, HTTP }))} />
          </div>
        );
      })}
      <div>
        <button type="button" onClick={() => onChange([...rules, NEW_RULE])}>
          Add rule
        </button>
      </div>
    </div>
  );
}

function Conditions({ value: http, onChange }: Props<HttpPermission>) {
  // Only an absent list stands for all methods, so that clearing the last one does not widen the rule.
  const { Methods = [], ...withAllMethods } = http;
  const { Header = [] } = http;
  const field = pathFieldOf(http);
  const path = (field && http[field]) ?? "";
  const setPath = (next: string, text: string) => {
    const changed = { ...http };
    if (field) delete changed[field];
    onChange(next ? { ...changed, [next]: text } : changed);
  };
  const setMethod = (method: string, isOn: boolean) => onChange({ ...http, Methods: isOn ? [...Methods, method] : Methods.filter((other) => other !== method) });
  return (
    <>
      <div class="line">
        <Select label="Path" value={field ?? ""} choices={choicesOf({ ...PATHS, "": "is anything" })} onChange={(next) => setPath(next, path)} />
        {field && <Input label={field === "PathRegex" ? "Regular expression" : "Path"} value={path} onChange={(text) => setPath(field, field === "PathRegex" ? text : text.trim())} />}
      </div>
      <div class="line methods" role="group" aria-label="Methods">
        <span class="caption">Methods</span>
        <Checkbox label="all" value={!http.Methods} onChange={(isOn) => onChange(isOn ? withAllMethods : { ...http, Methods: [] })} />
        {[...new Set([...METHODS, ...Methods])].map((method) => (
          <Checkbox key={method} label={method} value={Methods.includes(method)} onChange={(isOn) => setMethod(method, isOn)} />
        ))}
      </div>
      {Header.map((header, at) => (
        <div key={at} class="line" role="group" aria-label={`Header ${at + 1}`}>
          <HeaderCondition value={header} onChange={(next) => onChange({ ...http, Header: Header.with(at, next) })} />
          <button type="button" aria-label="Remove header" onClick={() => onChange({ ...http, Header: Header.toSpliced(at, 1) })}>
            ✕
          </button>
        </div>
      ))}
      <div class="line">
        <span class="caption" />
        <button type="button" onClick={() => onChange({ ...http, Header: [...Header, { Name: "", Exact: "" }] })}>
          Add header
        </button>
      </div>
    </>
  );
}

/** Reports whether the API accepts `IgnoreCase` with a comparison. */
const canIgnoreCase = (field: string) => field !== "Present" && field !== "Regex";

function HeaderCondition({ value: header, onChange }: Props<HeaderPermission>) {
  const field = comparisonOf(header) ?? "Present";
  const text = field === "Present" ? "" : (header[field] ?? "");
  const setField = (next: string) => {
    const changed = { ...header };
    delete changed[field];
    if (!canIgnoreCase(next)) delete changed.IgnoreCase;
    onChange({ ...changed, [next]: next === "Present" ? true : text });
  };
  return (
    <>
      <span class="caption">Header</span>
      <Input label="Name" value={header.Name ?? ""} onChange={(Name) => onChange({ ...header, Name: Name.trim() })} />
      <Select label="Comparison" hidesLabel value={field} choices={choicesOf({ ...COMPARISONS, Present: "is present" })} onChange={setField} />
      {field !== "Present" && <Input label="Value" value={text} onChange={(next) => onChange({ ...header, [field]: next })} />}
      {canIgnoreCase(field) && <Checkbox label="ignore case" value={header.IgnoreCase ?? false} onChange={(IgnoreCase) => onChange({ ...header, IgnoreCase })} />}
      <Checkbox label="invert" value={header.Invert ?? false} onChange={(Invert) => onChange({ ...header, Invert })} />
    </>
  );
}
