// Config entries: list, JSON editor with conflict detection, and deletion.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { askFirst, changedMeanwhile } from "../core/action";
import { ApiError, latestInPrimary, segment, write } from "../core/api";
import { jsonMistake, parseExact, stringify } from "../core/json";
import { useLive } from "../core/live";
import { go, link, Link, type Route } from "../core/router";
import type { Entry } from "../core/schema";
import type { Having } from "../core/types";
import { discardUnsaved, useUnsaved } from "../core/unsaved";
import { Browse, compare } from "../components/browse";
import { ObjectChanges } from "../components/changes";
import { Editor } from "../components/code";
import { Row } from "../components/list";
import { notify } from "../components/notifications";
import { AwaitForm } from "../components/form";
import { ConfirmButton } from "../components/action";
import { ActionButton, Empty, Field, Page, Select } from "../components/common";
import { ChangedMeanwhile, Conflict } from "../components/conflict";

type ConfigEntry = Having<Pick<Entry, "Name" | "CreateIndex" | "ModifyIndex">, "Name"> & { Kind: string };

/** Purpose of each kind, and the initial content of a new entry. */
const KINDS: Record<string, [about: string, start: object]> = {
  "service-defaults": ["Protocol and other defaults of a service.", { Name: "", Protocol: "http" }],
  "service-resolver": ["Selection of the instances that receive traffic for a service, and failover.", { Name: "", ConnectTimeout: "5s" }],
  "service-router": ["Routing of requests by path, headers and method.", { Name: "", Routes: [{ Match: { HTTP: { PathPrefix: "/" } }, Destination: { Service: "" } }] }],
  "service-splitter": ["Distribution of traffic between services.", { Name: "", Splits: [{ Weight: 100, Service: "" }] }],
  "service-intentions": ["Services that may call a service, and their HTTP rules.", { Name: "", Sources: [{ Name: "", Action: "allow" }] }],
  "proxy-defaults": ["Defaults for all proxies.", { Name: "global", Config: { protocol: "http" } }],
  mesh: ["Settings of the whole mesh, such as its TLS versions.", { Name: "mesh" }],
  "ingress-gateway": ["Services that are accessible from outside the mesh.", { Name: "", Listeners: [{ Port: 8080, Protocol: "http", Services: [{ Name: "" }] }] }],
  "terminating-gateway": ["Services outside the mesh.", { Name: "", Services: [{ Name: "" }] }],
  "api-gateway": ["Listeners of an API gateway.", { Name: "", Listeners: [{ Name: "http", Port: 8080, Protocol: "http" }] }],
  "http-route": ["HTTP routes of an API gateway.", { Name: "", Parents: [{ Name: "" }], Rules: [{ Services: [{ Name: "" }] }] }],
  "tcp-route": ["TCP routes of an API gateway.", { Name: "", Parents: [{ Name: "" }], Services: [{ Name: "" }] }],
  "jwt-provider": ["Issuers of the JWTs that intentions can require.", { Name: "", JSONWebKeySet: { Remote: { URI: "" } } }],
  "exported-services": ["Services that peers can use.", { Name: "default", Services: [{ Name: "", Consumers: [{ Peer: "" }] }] }],
};
const ALL_KINDS = Object.keys(KINDS);
const CHOICES = [{ value: "", text: "All kinds" }, ...ALL_KINDS.map((value) => ({ value, text: value }))];
/** Interval at which the list of all kinds polls those without a blocking query, in milliseconds. */
const ALL_KINDS_INTERVAL = 30_000;

/** Returns the name of an entry. The only entry of the kind `mesh` has no field for it. */
const nameOf = (entry: ConfigEntry) => (entry.Kind === "mesh" ? "mesh" : entry.Name);

export function Entries({ route }: { route: Route }) {
  const dc = route.datacenter;
  const kind = route.query.get("kind") ?? "";
  const create = (
    <Link class="button primary" href={link(dc, ["config", kind || "service-defaults"], { new: "" })}>
      Create
    </Link>
  );
  return (
    <Page title="Config entries" about="Cluster-wide settings of the service mesh." actions={create}>
      <div class="tools">
        <Select label="Kind" value={kind} choices={CHOICES} onChange={(next) => go(link(dc, ["config"], next ? { kind: next } : {}))} />
        <span class="dim">{KINDS[kind]?.[0]}</span>
      </div>
      <EntryList key={kind} dc={dc} kind={kind} create={create} />
    </Page>
  );
}

/** Lists the entries of one kind, or of all. The kind must not change, because it determines the number of hooks. */
function EntryList({ dc, kind, create }: { dc: string; kind: string; create: ComponentChildren }) {
  const lists = (kind ? [kind] : ALL_KINDS).map((one) => useLive<ConfigEntry[]>(`/v1/config/${segment(one)}`, { dc }, kind ? undefined : ALL_KINDS_INTERVAL));
  // A token may read only some kinds, and Consul may know only some during a migration.
  const answered = lists.filter((list) => !(list.error instanceof ApiError && [400, 403].includes(list.error.status)));
  const relevant = answered.length > 0 ? answered : lists;
  const { data: _, ...state } = relevant.find((list) => list.error !== undefined) ?? relevant.find((list) => list.outdatedSince !== undefined) ?? {};
  const hidden = ALL_KINDS.filter((_kind, at) => !kind && lists[at] && !relevant.includes(lists[at]));
  const isComplete = relevant.every((list) => list.data !== undefined);
  const byName = (a: ConfigEntry, b: ConfigEntry) => compare(nameOf(a), nameOf(b)) || compare(a.Kind, b.Kind);
  return (
    <Browse
      nouns="entries"
      live={{ ...state, isPartial: lists.some((list) => list.isPartial), ...(isComplete && { data: relevant.flatMap((list) => list.data ?? []) }) }}
      keyOf={(e) => `${e.Kind}/${nameOf(e)}`}
      texts={(e) => [nameOf(e), kind ? undefined : e.Kind]}
      orders={[
        { name: "name", text: "Name", by: byName },
        { name: "new", text: "Last modified first", by: (a, b) => (b.ModifyIndex ?? 0) - (a.ModifyIndex ?? 0) },
      ]}
      empty={
        <>
          <p>{kind ? `There is no ${kind}.` : "There are no entries of these kinds."}</p>
          {create}
        </>
      }
      actions={hidden.length > 0 && <span class="dim">Not readable, and not listed: {hidden.join(", ")}.</span>}
      height={48}
      row={(e) => <Row href={link(dc, ["config", e.Kind, nameOf(e)])} title={nameOf(e)} end={kind ? `index ${e.ModifyIndex}` : e.Kind} />}
    />
  );
}

export function EntryPage({ route, kind, name }: { route: Route; kind: string; name: string | undefined }) {
  const live = useLive<ConfigEntry>(name === undefined ? undefined : `/v1/config/${segment(kind)}/${segment(name)}`, { dc: route.datacenter });
  const start = { Kind: kind, Name: "", ...KINDS[kind]?.[1], ...(route.query.get("new") && { Name: route.query.get("new") ?? "" }) };
  const gone = (
    <Empty>
      <p>{`The ${kind} ${name} does not exist.`}</p>
      <Link class="button primary" href={link(route.datacenter, ["config", kind], { new: name })}>
        Create
      </Link>
    </Empty>
  );
  return (
    <Page title={name ?? `New ${kind}`} crumbs={[["Config entries", link(route.datacenter, ["config"], { kind })]]} about={KINDS[kind]?.[0]}>
      <AwaitForm live={name === undefined ? { data: start } : live} gone={gone}>
        {(found) => <Form key={name} route={route} found={found} isNew={name === undefined} />}
      </AwaitForm>
      {name !== undefined && <ObjectChanges dc={route.datacenter} kind="config" name={`${kind}/${name}`} />}
    </Page>
  );
}

/** Returns the editable fields of an entry. */
function textOf({ CreateIndex: _, ModifyIndex: __, ...content }: ConfigEntry): string {
  return stringify(content, 2);
}

const pathOf = (entry: ConfigEntry) => `/v1/config/${segment(entry.Kind)}/${segment(nameOf(entry))}`;

const PROTOCOLS = ["tcp", "http", "http2", "grpc"];

/** Returns a warning about an unknown protocol, which the API accepts. */
function protocolWarning({ Protocol, Config }: ConfigEntry & { Protocol?: unknown; Config?: { protocol?: unknown } }): string | undefined {
  const protocol = String(Protocol ?? Config?.protocol ?? "");
  return protocol && !PROTOCOLS.includes(protocol.toLowerCase()) ? `The protocol “${protocol}” is none of ${PROTOCOLS.join(", ")}, so HTTP features do not apply to it.` : undefined;
}

function Form({ route, found, isNew }: { route: Route; found: ConfigEntry; isNew: boolean }) {
  const dc = route.datacenter;
  // Text of the stored version that a write may replace; `null` if the entry must not exist.
  const stored = textOf(found);
  const [{ base, text }, update] = useUnsaved("entry", { base: isNew ? null : stored, text: stored }, (state) => state.text !== (state.base ?? stored));
  const [theirs, setTheirs] = useState<ConfigEntry | null | undefined>();
  /** Runs a check-and-set if the entry still has the text `base`, and shows the conflict otherwise. `result` is its text after the change. */
  const ifUnchanged = async (entry: ConfigEntry, change: (cas: number) => Promise<boolean>, result?: string) => {
    const now = await latestInPrimary<ConfigEntry>(pathOf(entry), dc);
    // An earlier write that timed out can have taken effect.
    if (now && textOf(now) === result) return true;
    if (now && isNew) throw new ApiError(409, `The ${now.Kind} ${nameOf(now)} already exists. Open it to edit it.`);
    if ((now && textOf(now)) === base && (await change(now?.ModifyIndex ?? 0))) return true;
    setTheirs(await latestInPrimary<ConfigEntry>(pathOf(entry), dc));
    return false;
  };
  const save = async () => {
    const mistake = jsonMistake(text);
    if (mistake) throw new Error(`Entry as JSON: ${mistake}`);
    const body = (parseExact(text) ?? {}) as ConfigEntry;
    if (![body.Kind, nameOf(body)].every((name) => name && typeof name === "string")) throw new Error("Enter the Kind and the Name of the entry, as strings in one object.");
    if (!isNew && pathOf(body) !== pathOf(found)) throw new ApiError(0, "Kind and Name cannot be changed. Create a new entry instead.");
    await askFirst("Save anyway", protocolWarning(body), async () => {
      if (!(await ifUnchanged(body, (cas) => write("PUT", "/v1/config", { dc, cas }, body), textOf(body)))) return;
      discardUnsaved();
      notify("The entry was saved.");
      go(link(dc, ["config"], { kind: found.Kind }));
    });
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      {!isNew && base !== stored && <ChangedMeanwhile noun="entry" onUpdate={text === base ? () => update({ base: stored, text: stored }) : undefined} />}
      <Field label="Entry as JSON">{(id) => <Editor id={id} value={text} language="json" onInput={(next) => update({ text: next })} rows={16} />}</Field>
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        {!isNew && (
          <ConfirmButton
            verb="Delete"
            plan={{
              question: `This deletes ${found.Kind} ${nameOf(found)}.`,
              run: async () => {
                if (!(await ifUnchanged(found, (cas) => write("DELETE", pathOf(found), { dc, cas })))) {
                  throw changedMeanwhile("The entry");
                }
                discardUnsaved();
                go(link(dc, ["config"], { kind: found.Kind }));
              },
              done: "The entry was deleted.",
            }}
          />
        )}
      </div>
      {theirs !== undefined && (
        <Conflict
          noun="entry"
          base={base ?? ""}
          mine={text}
          theirs={theirs && textOf(theirs)}
          onSettle={(choice) => {
            const other = theirs && textOf(theirs);
            update({ base: other, text: choice === "theirs" && other ? other : text });
            setTheirs(undefined);
          }}
          onBack={() => setTheirs(undefined)}
        />
      )}
    </form>
  );
}
