// Sessions and their locks.

import { useState } from "preact/hooks";
import { changedMeanwhile, followedBy, type Plan } from "../core/action";
import { ApiError, segment, write } from "../core/api";
import { type Entry, locked, planRelease, type Scan } from "../core/kv";
import { mapped, useLive, usePolled } from "../core/live";
import { link, Link, type Route } from "../core/router";
import type { Session as StoredSession } from "../core/schema";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { ConfirmButton } from "../components/action";
import { Tabs } from "../components/tabs";
import { Empty, Page, TextField } from "../components/common";

export type Session = Required<StoredSession>;

export function Sessions({ route }: { route: Route }) {
  return (
    <Page title="Sessions and locks" about="When a session ends, its locks are released. With the behavior “delete”, the locked keys are deleted.">
      <Tabs
        route={route}
        tabs={[
          { name: "sessions", title: "Sessions", show: () => <SessionList route={route} /> },
          { name: "locks", title: "Locks", show: () => <Locks route={route} /> },
        ]}
      />
    </Page>
  );
}

async function planInvalidation(dc: string, { ID, Name, Behavior }: Session): Promise<Plan> {
  // A token can end a session without the permission to list keys.
  const readable = () => locked(dc, "").catch((error: unknown) => (error instanceof ApiError && error.denied ? undefined : Promise.reject(error)));
  const held = (found: Scan<Entry> | undefined) => found?.rows.filter((entry) => entry.Session === ID).map((entry) => entry.Key) ?? [];
  const seen = await readable();
  const names = held(seen);
  const effect = Behavior === "delete" ? "deletes the keys that it has locked, with their values" : "releases its locks";
  const run = async () => {
    // The API takes no condition.
    if (held(await readable()).some((key) => !names.includes(key))) throw changedMeanwhile("The set of keys that the session has locked");
    await write("PUT", `/v1/session/destroy/${segment(ID)}`, { dc });
  };
  const count = seen ? `${plural(names.length, "key")}${seen.isPartial ? " that you can read, and an unknown number of others" : ""}` : "an unknown number of keys, because your token cannot list them";
  const question = `This ends the session ${Name || ID} and ${effect}: ${count}. The holder is not notified.`;
  return { question, names, run, done: "The session was invalidated." };
}

export function SessionList({ route, node }: { route: Route; node?: string }) {
  const dc = route.datacenter;
  const live = useLive<Session[]>(node === undefined ? "/v1/session/list" : `/v1/session/node/${segment(node)}`, { dc });
  const byName = (a: Session, b: Session) => compare(a.Name, b.Name) || compare(a.ID, b.ID);
  return (
    <Browse
      nouns="sessions"
      live={live}
      search="Search by name, ID or node"
      keyOf={(s) => s.ID}
      texts={(s) => [s.Name, s.ID, s.Node]}
      orders={[
        { name: "name", text: "Name", by: byName },
        { name: "node", text: "Node", by: (a, b) => compare(a.Node, b.Node) || byName(a, b) },
        { name: "new", text: "Newest first", by: (a, b) => b.CreateIndex - a.CreateIndex },
      ]}
      filters={[
        {
          name: "behavior",
          label: "Behavior",
          choices: [
            { value: "", text: "Any behavior" },
            { value: "release", text: "Release" },
            { value: "delete", text: "Delete" },
          ],
          fits: (s, value) => s.Behavior === value,
        },
      ]}
      empty={
        <>
          <p>There are no sessions.</p>
          <p>Programs create them to hold locks, for example with consul lock.</p>
        </>
      }
      row={(s) => (
        <Row
          title={s.Name || "(no name)"}
          badges={
            <Link class="tag" href={link(dc, ["nodes", s.Node])}>
              {s.Node}
            </Link>
          }
          detail={<code>{s.ID}</code>}
          end={s.TTL ? `TTL ${s.TTL}` : "no TTL"}
          under={`${s.Behavior}, lock-delay ${s.LockDelay / 1e9} s`}
          actions={<ConfirmButton verb="Invalidate" plan={() => planInvalidation(dc, s)} />}
        />
      )}
    />
  );
}

function Locks({ route }: { route: Route }) {
  const dc = route.datacenter;
  const [prefix, setPrefix] = useState("");
  const [searched, setSearched] = useState<string>();
  const [again, setAgain] = useState(0);
  const found = usePolled([dc, searched], searched === undefined ? undefined : (signal) => locked(dc, searched, signal), 10_000, again);
  const live = { ...mapped(found, ({ rows }) => rows), isPartial: Boolean(found.data?.isPartial) };
  const sessions = useLive<Session[]>("/v1/session/list", { dc });
  const names = new Map((sessions.data ?? []).map((s) => [s.ID, s]));
  const refresh = () => setAgain((count) => count + 1);
  const search = () => {
    setSearched(prefix);
    refresh();
  };
  return (
    <>
      <form class="tools" onSubmit={(event) => event.preventDefault()}>
        <TextField label="Folder" placeholder="all keys" value={prefix} onInput={setPrefix} />
        <button type="submit" class="primary" onClick={search}>
          Find locks
        </button>
      </form>
      {searched === undefined && <Empty>Locks are keys that are held by a session. Enter the folder of your locks, or search all keys.</Empty>}
      {searched !== undefined && (
        <Browse
          nouns="locks"
          live={live}
          keyOf={(e) => e.Key}
          texts={(e) => [e.Key, e.Session, names.get(e.Session ?? "")?.Name]}
          orders={[
            { name: "name", text: "Key", by: (a, b) => compare(a.Key, b.Key) },
            { name: "session", text: "Session", by: (a, b) => compare(a.Session ?? "", b.Session ?? "") },
          ]}
          empty={<p>There are no locks.</p>}
          row={(e) => (
            <Row
              href={link(dc, ["kv"], { key: e.Key })}
              title={e.Key}
              detail={`held by ${names.get(e.Session ?? "")?.Name || e.Session} on ${names.get(e.Session ?? "")?.Node ?? "an unknown node"}`}
              end={`acquired ${plural(e.LockIndex, "time")}`}
              actions={<ConfirmButton verb="Release" plan={followedBy(planRelease(dc, e), refresh)} />}
            />
          )}
        />
      )}
    </>
  );
}
