// Editor for the permissions of a token or role: policies, roles, service identities and node identities.

import { useState } from "preact/hooks";
import { matches, Search, TextField } from "../components/common";
import type { Named } from "./access";

interface PickProps {
  label: string;
  all: Named[];
  chosen: Named[];
  onChange: (chosen: Named[]) => void;
}

/** Number of names from which a search field is shown. */
const MANY = 12;

/** A list of check boxes for selecting names. */
export function Pick({ label, all, chosen, onChange }: PickProps) {
  const [words, setWords] = useState("");
  const has = (item: Named) => chosen.some((c) => c.ID === item.ID);
  return (
    <fieldset class="field">
      <legend>{label}</legend>
      {all.length === 0 && <p class="dim">None</p>}
      {all.length > MANY && <Search label={`Search ${label.toLowerCase()}`} value={words} onInput={setWords} />}
      {all.filter((item) => has(item) || matches(words, item.Name)).map((item) => (
        <label class="inline" key={item.ID}>
          <input
            type="checkbox"
            checked={has(item)}
            onChange={() => onChange(has(item) ? chosen.filter((c) => c.ID !== item.ID) : [...chosen, { ID: item.ID, Name: item.Name }])}
          />
          {item.Name}
        </label>
      ))}
    </fieldset>
  );
}

interface IdentitiesProps {
  services: string;
  nodes: string;
  onServices: (text: string) => void;
  onNodes: (text: string) => void;
}

export function Identities({ services, nodes, onServices, onNodes }: IdentitiesProps) {
  return (
    <>
      <TextField
        label="Service identities"
        hint="Names of services, separated by spaces. The token can register and discover them."
        value={services}
        onInput={onServices}
      />
      <TextField label="Node identities" hint="As node:datacenter, separated by spaces." value={nodes} onInput={onNodes} />
    </>
  );
}

const split = (text: string) => text.split(/[\s,]+/).filter(Boolean);

export function serviceIdentities(text: string): { ServiceName: string }[] {
  return split(text).map((ServiceName) => ({ ServiceName }));
}

export function nodeIdentities(text: string, datacenter: string): { NodeName: string; Datacenter: string }[] {
  return split(text).map((word) => {
    const at = word.lastIndexOf(":");
    return at < 0 ? { NodeName: word, Datacenter: datacenter } : { NodeName: word.slice(0, at), Datacenter: word.slice(at + 1) };
  });
}

export function serviceText(list: { ServiceName: string }[] | null | undefined): string {
  return (list ?? []).map((s) => s.ServiceName).join(" ");
}

export function nodeText(list: { NodeName: string; Datacenter: string }[] | null | undefined): string {
  return (list ?? []).map((n) => `${n.NodeName}:${n.Datacenter}`).join(" ");
}
