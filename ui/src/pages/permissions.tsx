// Editor for the permissions of a token or role: policies, roles, identities and templated policies.

import { useState } from "preact/hooks";
import { wordsMistake, wordsOf } from "../core/input";
import type { Live } from "../core/live";
import type { AclLink, AclToken, NodeIdentity, ServiceIdentity, TemplatedPolicy, TemplateVariables } from "../core/schema";
import { Known, matches, Search, TextField } from "../components/common";

interface PickProps {
  label: string;
  live: Live<Required<AclLink>[]>;
  chosen: AclLink[];
  onChange: (chosen: AclLink[]) => void;
}

/** Number of names from which a search field is shown. */
const MANY = 12;

/** A list of check boxes for selecting names. */
export function Pick({ label, live, chosen, onChange }: PickProps) {
  const [words, setWords] = useState("");
  // What is chosen stays visible while the other names are unknown, and after its deletion, so that it can be removed.
  const unlisted = chosen.filter((item) => !live.data?.some(({ ID }) => ID === item.ID));
  const all = [...(live.data ?? []), ...unlisted];
  const has = (item: AclLink) => chosen.some((c) => c.ID === item.ID);
  return (
    <fieldset class="field">
      <legend>{label}</legend>
      <Known live={live} permission="acl:read">{({ length }) => length === 0 && <p class="dim">None</p>}</Known>
      {all.length > MANY && <Search label={`Search ${label.toLowerCase()}`} value={words} onInput={setWords} />}
      {all.filter((item) => has(item) || matches(words, item.Name)).map((item) => (
        <label class="inline" key={item.ID}>
          <input
            type="checkbox"
            checked={has(item)}
            onChange={() => onChange(has(item) ? chosen.filter((c) => c.ID !== item.ID) : [...chosen, { ID: item.ID ?? "", Name: item.Name ?? "" }])}
          />
          {item.Name}
          {live.data && unlisted.includes(item) && <span class="wrong">was deleted; clear it to save</span>}
        </label>
      ))}
    </fieldset>
  );
}

/** Notation of an item as one word. */
interface Notation<T> {
  format: (item: T) => string;
  parse: (word: string) => T;
  /** Returns the valid form if the word does not have it. */
  expected: (word: string) => string | undefined;
}

interface WordsProps<T> extends Notation<T> {
  label: string;
  hint: string;
  items: T[] | undefined;
  onChange: (items: T[]) => void;
}

/** An input for a list, with one word for each item. An item whose word is unchanged keeps all its fields. */
export function WordsField<T>({ label, hint, items = [], format, parse, expected, onChange }: WordsProps<T>) {
  const [typed, setTyped] = useState<{ text: string; items: T[] }>();
  const input = (text: string) => {
    const next = wordsOf(text).map((word) => items.find((item) => format(item) === word) ?? parse(word));
    setTyped({ text, items: next });
    onChange(next);
  };
  const text = typed?.items === items ? typed.text : items.map(format).join(" ");
  const wrong = wordsOf(text).find(expected);
  const mistake = wordsMistake(text) ?? (wrong && `Write “${wrong}” as ${expected(wrong)}.`);
  return <TextField label={label} hint={hint} value={text} mistake={mistake} onInput={input} />;
}

const joined = (...parts: (string | undefined)[]) => parts.join(":").replace(/:+$/, "");
const datacenters = (parts: string[]) => parts.join(":").split(",").filter(Boolean);

const SERVICE: Notation<ServiceIdentity> = {
  format: (identity) => joined(identity.ServiceName, identity.Datacenters?.join(",")),
  parse(word) {
    const [ServiceName = "", ...rest] = word.split(":");
    return { ServiceName, Datacenters: datacenters(rest) };
  },
  expected: (word) => (/^[^:]+(:[^:]*)?$/.test(word) ? undefined : "service:dc1,dc2, with commas between the datacenters"),
};

/** Responses spell the variable in lowercase, as in Consul. */
const variable = ({ Name, name }: TemplateVariables & { name?: string }) => Name ?? name;

/** Templates without a variable. The API ignores a name for them, so `builtin/dns:dc2` must be read as a datacenter. */
const NAMELESS = ["builtin/dns", "builtin/nomad-server", "builtin/nomad-client"];

const TEMPLATE: Notation<TemplatedPolicy> = {
  format: (policy) => joined(policy.TemplateName, variable(policy.TemplateVariables ?? {}), policy.Datacenters?.join(",")),
  parse(word) {
    const [TemplateName = "", ...rest] = word.split(":");
    const Name = NAMELESS.includes(TemplateName) ? "" : rest.shift();
    return { TemplateName, TemplateVariables: Name ? { Name } : null, Datacenters: datacenters(rest.filter(Boolean)) };
  },
  expected(word) {
    if (NAMELESS.includes(word.split(":")[0] ?? "")) return /^[^:]+(::?[^:]*)?$/.test(word) ? undefined : "template:dc1,dc2";
    return /^[^:]+(:[^:,]*(:[^:]*)?)?$/.test(word) ? undefined : "template:name:dc1,dc2, with one name";
  },
};

const formatNode = (identity: NodeIdentity) => joined(identity.NodeName, identity.Datacenter);

type Grants = Pick<AclToken, "ServiceIdentities" | "NodeIdentities" | "TemplatedPolicies">;

export function Identities({ dc, value, set }: { dc: string; value: Grants; set: (change: Grants) => void }) {
  const parseNode = (word: string): NodeIdentity => {
    const [NodeName = "", ...rest] = word.split(":");
    return { NodeName, Datacenter: rest.join(":") || dc };
  };
  return (
    <>
      <WordsField
        label="Service identities"
        hint="Separated by spaces: web is valid in all datacenters, web:dc1,dc2 only in these two."
        items={value.ServiceIdentities}
        onChange={(ServiceIdentities) => set({ ServiceIdentities })}
        {...SERVICE}
      />
      <WordsField
        label="Node identities"
        hint="As node:datacenter, separated by spaces."
        items={value.NodeIdentities}
        onChange={(NodeIdentities) => set({ NodeIdentities })}
        format={formatNode}
        parse={parseNode}
        expected={(word) => (/^[^:]+(:[^:,]*)?$/.test(word) ? undefined : "node:datacenter, once for each datacenter")}
      />
      <WordsField
        label="Templated policies"
        hint="As template:name:datacenters, separated by spaces. For example: builtin/dns builtin/service:web:dc1,dc2"
        items={value.TemplatedPolicies}
        onChange={(TemplatedPolicies) => set({ TemplatedPolicies })}
        {...TEMPLATE}
      />
    </>
  );
}

/** Summarizes the permissions of a token or role. */
export function granted(of: AclToken): string {
  return [
    ...[...(of.Policies ?? []), ...(of.Roles ?? [])].map((linked) => linked.Name),
    ...(of.ServiceIdentities ?? []).map((identity) => `service ${SERVICE.format(identity)}`),
    ...(of.NodeIdentities ?? []).map((identity) => `node ${formatNode(identity)}`),
    ...(of.TemplatedPolicies ?? []).map(TEMPLATE.format),
  ].join(", ");
}
