// The search box in the navigation, which finds services, instances, nodes and keys.

import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, messageOf } from "../core/api";
import { onlyCurrent, request, usePolled } from "../core/live";
import { go, link } from "../core/router";
import type { SearchMatch, SearchMatches, SearchResult } from "../core/schema";
import { pause } from "../core/wait";
import { isAnonymous, settings } from "../core/settings";
import { Icon, type Sign } from "../components/icons";
import { Health } from "../components/status";
import { serviceLink } from "./instances";

/** Milliseconds without a keystroke before a request is sent. */
const DEBOUNCE = 150;

interface Option {
  sign: Sign;
  title: string;
  note: string;
  /** Missing for a note that leads nowhere. */
  href: string | undefined;
  /** Missing for an instance, whose checks do not show that it is outdated or that its sidecar fails. */
  health?: SearchMatch["Health"] | undefined;
}

function optionsOf(dc: string, q: string, found: SearchResult): Option[] {
  const noteOf = (noun: string, { Peer, Service, Node, Matched }: SearchMatch) =>
    [Peer ? `${noun} of peer ${Peer}` : Service ? `${noun} of ${Service} on ${Node}` : noun, Matched].filter(Boolean).join(" · ");
  // Servers of an older version find no instances.
  const group = (noun: string, sign: Sign, { Best, Total }: SearchMatches = { Best: [], Total: 0 }, hrefOf: (match: SearchMatch) => string, all?: string): Option[] => [
    ...Best.map((match) => ({ sign, title: match.Name, note: noteOf(noun, match), href: hrefOf(match), health: match.Service ? undefined : match.Health })),
    ...(Total > Best.length ? [{ sign: "search" as const, title: all ? `Show all ${Total} ${noun}s` : `${Total} ${noun}s match`, note: all ? "" : "add a service or a node", href: all }] : []),
  ];
  const keyLink = ({ Name }: SearchMatch) => link(dc, ["kv"], Name.endsWith("/") ? { prefix: Name } : { key: Name });
  return [
    ...group("service", "services", found.Services, (match) => serviceLink(dc, match.Name, match.Peer), link(dc, ["services"], { q, kind: "all" })),
    ...group("instance", "services", found.Instances, (match) => link(dc, ["services", match.Service, match.Node, match.Name])),
    ...group("node", "nodes", found.Nodes, (match) => link(dc, ["nodes", match.Name]), link(dc, ["nodes"], { q })),
    ...group("key", "file", found.Keys, keyLink, link(dc, ["kv"], { q, deep: "" })),
  ];
}

/** Returns the result for a text; `undefined` while it is loading. */
function useSearch(dc: string, text: string) {
  const search = async (signal: AbortSignal) => {
    await pause(DEBOUNCE, signal);
    // A stale read spares the leader, and also works without one.
    return optionsOf(dc, text, (await request<SearchResult>("/v1/internal/ui/search", { dc, text, stale: true }, signal)).data);
  };
  const { data, error } = onlyCurrent(usePolled([dc, text], text ? search : undefined, 10_000));
  return data || error !== undefined ? { options: data ?? [], error } : undefined;
}

function whyEmpty(error: unknown): string {
  if (error instanceof ApiError && error.unsupported) return "The search needs newer servers. Finish their upgrade.";
  if (error !== undefined) return messageOf(error);
  return isAnonymous() ? "Nothing found. Sign in to search with your permissions." : `No service, instance, node or key matches.${settings.acls ? " The search covers only what your token can read." : ""}`;
}

/** `onOpen` is called after the user has chosen a result. */
export function GlobalSearch({ dc, onOpen }: { dc: string; onOpen: () => void }) {
  const list = useRef<HTMLUListElement>(null);
  const [text, setText] = useState("");
  const [selected, setSelected] = useState(0);
  const [isSubmitted, setSubmitted] = useState(false);
  const result = useSearch(dc, text.trim());
  const options = result?.options ?? [];
  const type = (next: string) => {
    setText(next);
    setSelected(0);
    setSubmitted(false);
  };
  const open = (option: Option) => {
    if (!option.href) return setSubmitted(false);
    type("");
    if (go(option.href)) onOpen();
  };
  // Enter can come before the result of the last keystroke.
  useEffect(() => {
    if (isSubmitted && options[selected]) open(options[selected]);
  }, [isSubmitted, result?.options]);
  useEffect(() => void list.current?.children[selected]?.scrollIntoView({ block: "nearest" }), [selected]);
  const press = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: options.length - 1 }[event.key];
    if (step !== undefined && options.length > 0) setSelected((selected + step) % options.length);
    else if (event.key === "Enter") setSubmitted(true);
    else if (event.key === "Escape") type("");
    else return;
    event.preventDefault();
  };
  return (
    <div class="finder" role="search">
      <Icon sign="search" />
      <input
        role="combobox"
        aria-label="Global search"
        aria-keyshortcuts="Control+K"
        aria-autocomplete="list"
        aria-controls="found"
        aria-expanded={options.length > 0}
        aria-activedescendant={options[selected] && `found-${selected}`}
        placeholder="Name, tag, address…"
        autocomplete="off"
        spellcheck={false}
        value={text}
        onInput={(event) => type(event.currentTarget.value)}
        onKeyDown={press}
      />
      {options.length > 0 && (
        <ul id="found" class="found" ref={list} role="listbox" aria-label="Results" onMouseDown={(event) => event.preventDefault()}>
          {options.map((option, at) => (
            <li key={option.href ?? ""} id={`found-${at}`} role="option" aria-selected={at === selected} onClick={() => open(option)}>
              <Icon sign={option.sign} />
              <span>{option.title}</span> <span class="detail grow">{option.note}</span>
              {option.health && !["none", "unknown"].includes(option.health) && <Health status={option.health} />}
            </li>
          ))}
        </ul>
      )}
      {result && options.length === 0 && (
        <p class="found" role="status">
          {whyEmpty(result.error)}
        </p>
      )}
    </div>
  );
}
