// Config entries: list, JSON editor with conflict detection, and deletion.

import { useState } from "preact/hooks";
import { ApiError, get, segment, write } from "../core/api";
import { useLive } from "../core/live";
import { go, guardLeaving, link, Link, type Route } from "../core/router";
import { Browse, compare } from "../components/browse";
import { Editor } from "../components/code";
import { Row } from "../components/list";
import { notify } from "../components/notifications";
import { Remove } from "../components/remove";
import { ActionButton, Await, Field, Page, Select } from "../components/common";
import { Conflict } from "./conflict";
import { useGuard } from "./key";

interface ConfigEntry {
  Kind: string;
  Name: string;
  CreateIndex?: number;
  ModifyIndex?: number;
}

/** Purpose of each kind, and the initial content of a new entry. */
const KINDS: Record<string, [about: string, start: object]> = {
  "service-defaults": ["Protocol and other defaults of a service.", { Name: "", Protocol: "http" }],
  "service-resolver": ["Selection of the instances that receive traffic for a service, and failover.", { Name: "", ConnectTimeout: "5s" }],
  "service-router": ["Routing of requests by path, headers and method.", { Name: "", Routes: [{ Match: { HTTP: { PathPrefix: "/" } }, Destination: { Service: "" } }] }],
  "service-splitter": ["Distribution of traffic between services.", { Name: "", Splits: [{ Weight: 100, Service: "" }] }],
  "proxy-defaults": ["Defaults for all proxies.", { Name: "global", Config: { protocol: "http" } }],
  "ingress-gateway": ["Services that are accessible from outside the mesh.", { Name: "", Listeners: [{ Port: 8080, Protocol: "http", Services: [{ Name: "" }] }] }],
  "terminating-gateway": ["Services outside the mesh.", { Name: "", Services: [{ Name: "" }] }],
};
const CHOICES = Object.keys(KINDS).map((value) => ({ value, text: value }));

export function Entries({ route }: { route: Route }) {
  const dc = route.datacenter;
  const kind = route.query.get("kind") ?? "service-defaults";
  const live = useLive<ConfigEntry[]>(`/v1/config/${segment(kind)}`, { dc });
  const create = (
    <Link class="button primary" href={link(dc, ["config", kind], { new: "" })}>
      Create
    </Link>
  );
  return (
    <Page title="Config entries" about="Cluster-wide settings of the service mesh." actions={create}>
      <div class="tools">
        <Select label="Kind" value={kind} choices={CHOICES} onChange={(next) => go(link(dc, ["config"], { kind: next }))} />
        <span class="dim">{KINDS[kind]?.[0]}</span>
      </div>
      <Browse
        key={kind}
        nouns="entries"
        live={live}
        keyOf={(e) => e.Name}
        texts={(e) => [e.Name]}
        orders={[
          { name: "name", text: "Name", by: (a, b) => compare(a.Name, b.Name) },
          { name: "new", text: "Last modified first", by: (a, b) => (b.ModifyIndex ?? 0) - (a.ModifyIndex ?? 0) },
        ]}
        empty={
          <>
            <p>There is no {kind}.</p>
            {create}
          </>
        }
        height={48}
        row={(e) => <Row href={link(dc, ["config", kind, e.Name])} title={e.Name} end={`index ${e.ModifyIndex}`} />}
      />
    </Page>
  );
}

export function EntryPage({ route, kind, name }: { route: Route; kind: string; name: string | undefined }) {
  const live = useLive<ConfigEntry>(name === undefined ? undefined : `/v1/config/${segment(kind)}/${segment(name)}`, { dc: route.datacenter });
  const start = { Kind: kind, Name: "", ...KINDS[kind]?.[1] };
  return (
    <Page title={name ?? `New ${kind}`} crumbs={[["Config entries", link(route.datacenter, ["config"], { kind })]]} about={KINDS[kind]?.[0]}>
      <Await live={name === undefined ? { data: start } : live}>
        {(found) => <Form key={name} route={route} found={found} isNew={name === undefined} />}
      </Await>
    </Page>
  );
}

/** Returns the editable fields of an entry. */
function textOf({ CreateIndex: _, ModifyIndex: __, ...content }: ConfigEntry): string {
  return JSON.stringify(content, null, 2);
}

function Form({ route, found, isNew }: { route: Route; found: ConfigEntry; isNew: boolean }) {
  const dc = route.datacenter;
  const [base, setBase] = useState({ text: textOf(found), index: found.ModifyIndex ?? 0 });
  const [text, setText] = useState(base.text);
  const [theirs, setTheirs] = useState<ConfigEntry | null | undefined>();
  useGuard(text !== base.text);
  const save = async () => {
    let body: ConfigEntry;
    try {
      body = JSON.parse(text) as ConfigEntry;
    } catch (error) {
      throw new ApiError(0, `Invalid JSON: ${(error as Error).message}`);
    }
    if (!(await write<boolean>("PUT", "/v1/config", { dc, cas: base.index }, body))) {
      const path = `/v1/config/${segment(body.Kind)}/${segment(body.Name)}`;
      const now = await get<ConfigEntry>(path, { dc }).catch((error: unknown) => {
        if (error instanceof ApiError && error.missing) return { data: null };
        throw error;
      });
      setTheirs(now.data);
      return;
    }
    guardLeaving(undefined);
    notify("The entry was saved.");
    go(link(dc, ["config"], { kind: found.Kind }));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <Field label="Entry as JSON">{(id) => <Editor id={id} value={text} language="json" onInput={setText} rows={16} />}</Field>
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        {!isNew && (
          <Remove
            verb="Delete"
            question={`This deletes ${found.Kind} ${found.Name}.`}
            run={async () => {
              await write("DELETE", `/v1/config/${segment(found.Kind)}/${segment(found.Name)}`, { dc });
              guardLeaving(undefined);
              go(link(dc, ["config"], { kind: found.Kind }));
            }}
            done="The entry was deleted."
          />
        )}
      </div>
      {theirs !== undefined && (
        <Conflict
          noun="entry"
          base={base.text}
          mine={text}
          theirs={theirs && textOf(theirs)}
          onSettle={(merged, over) => {
            setBase({ text: over ?? "", index: theirs?.ModifyIndex ?? 0 });
            setText(merged);
            setTheirs(undefined);
          }}
          onBack={() => setTheirs(undefined)}
        />
      )}
    </form>
  );
}
