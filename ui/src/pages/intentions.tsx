// Intentions between services.

import { useState } from "preact/hooks";
import { get, write } from "../core/api";
import { useLive } from "../core/live";
import { go, link, Link, type Route } from "../core/router";
import type { Rule } from "../core/topology";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { notify } from "../components/notifications";
import { Remove } from "../components/remove";
import { Chip } from "../components/status";
import { Tabs } from "../components/tabs";
import { ActionButton, Await, Page, Select, TextField } from "../components/common";
import { Proxies } from "./proxies";

interface Intention extends Rule {
  Description?: string;
  /** L7 permissions, which replace the action. */
  Permissions?: unknown[];
}

const EXACT = "/v1/connect/intentions/exact";

const actionOf = (i: Intention) => (i.Permissions ? `${i.Permissions.length} permissions` : i.Action);

const ACTIONS = [
  { value: "allow", text: "Allow" },
  { value: "deny", text: "Deny" },
];

export function Intentions({ route }: { route: Route }) {
  return (
    <Page
      title="Intentions"
      about="Rules for connections between services of the mesh. The most specific matching rule applies."
      actions={
        <Link class="button primary" href={link(route.datacenter, ["intentions", "new"])}>
          Create
        </Link>
      }
    >
      <Tabs
        route={route}
        tabs={[
          { name: "rules", title: "Rules", show: () => <Rules route={route} /> },
          { name: "check", title: "Check a connection", show: () => <Check route={route} /> },
          { name: "proxies", title: "Proxies", show: () => <Proxies route={route} /> },
        ]}
      />
    </Page>
  );
}

function Rules({ route }: { route: Route }) {
  const dc = route.datacenter;
  const live = useLive<Intention[]>("/v1/connect/intentions", { dc });
  const byNames = (a: Intention, b: Intention) => compare(a.DestinationName, b.DestinationName) || compare(a.SourceName, b.SourceName);
  return (
    <Browse
      nouns="intentions"
      live={live}
      search="Search by service or description"
      keyOf={(i) => `${i.SourceName}/${i.DestinationName}`}
      texts={(i) => [i.SourceName, i.DestinationName, actionOf(i), i.Description ?? ""]}
      orders={[
        { name: "exact", text: "Highest precedence first", by: (a, b) => b.Precedence - a.Precedence || byNames(a, b) },
        { name: "to", text: "Destination", by: byNames },
        { name: "from", text: "Source", by: (a, b) => compare(a.SourceName, b.SourceName) || byNames(a, b) },
      ]}
      filters={[{ name: "action", label: "Action", choices: [{ value: "", text: "Any action" }, ...ACTIONS], fits: (i, value) => i.Action === value }]}
      empty={
        <>
          <p>There are no intentions. The default policy applies to all connections.</p>
          <Link class="button primary" href={link(dc, ["intentions", "new"])}>
            Create an intention
          </Link>
        </>
      }
      row={(i) => (
        <Row
          href={link(dc, ["intentions", i.SourceName, i.DestinationName])}
          title={`${i.SourceName} → ${i.DestinationName}`}
          detail={i.Description || undefined}
          end={<Chip status={i.Action === "allow" ? "passing" : "critical"}>{actionOf(i)}</Chip>}
        />
      )}
    />
  );
}

function Check({ route }: { route: Route }) {
  const [source, setSource] = useState("");
  const [destination, setDestination] = useState("");
  const [allowed, setAllowed] = useState<boolean | undefined>();
  const request = async () => {
    const { data } = await get<{ Allowed: boolean }>("/v1/connect/intentions/check", { dc: route.datacenter, source, destination });
    setAllowed(data.Allowed);
  };
  const change = (set: (value: string) => void) => (value: string) => {
    set(value);
    setAllowed(undefined);
  };
  return (
    <form class="narrow" onSubmit={(event) => event.preventDefault()}>
      <TextField label="Source" hint="The service that opens the connection." value={source} onInput={change(setSource)} />
      <TextField label="Destination" hint="The service that accepts the connection." value={destination} onInput={change(setDestination)} />
      <div class="actions">
        <ActionButton kind="primary" disabled={!source || !destination} run={request}>
          Check
        </ActionButton>
        {allowed !== undefined && (
          <span role="status">
            <Chip status={allowed ? "passing" : "critical"}>{allowed ? "The connection is allowed" : "The connection is denied"}</Chip>
          </span>
        )}
      </div>
    </form>
  );
}

export function IntentionPage({ route, source, destination }: { route: Route; source: string; destination: string | undefined }) {
  const isNew = destination === undefined;
  const live = useLive<Intention>(isNew ? undefined : EXACT, { dc: route.datacenter, source, destination });
  const empty: Intention = { SourceName: "", DestinationName: route.query.get("to") ?? "", Action: "allow", Description: "", Precedence: 0 };
  const known = live.data;
  return (
    <Page
      title={isNew ? "New intention" : known ? `${known.SourceName} → ${known.DestinationName}` : "Intention"}
      crumbs={[["Intentions", link(route.datacenter, ["intentions"])]]}
    >
      <Await live={isNew ? { data: empty } : live}>{(found) => <Form route={route} found={found} isNew={isNew} />}</Await>
    </Page>
  );
}

function Form({ route, found, isNew }: { route: Route; found: Intention; isNew: boolean }) {
  const dc = route.datacenter;
  const [value, setValue] = useState(found);
  const set = (change: Partial<Intention>) => setValue({ ...value, ...change });
  const save = async () => {
    const rule = value.Permissions ? { Permissions: value.Permissions } : { Action: value.Action };
    const ends = (i: Intention) => ({ dc, source: i.SourceName, destination: i.DestinationName });
    await write("PUT", EXACT, ends(value), { ...rule, Description: value.Description ?? "" });
    const isMoved = value.SourceName !== found.SourceName || value.DestinationName !== found.DestinationName;
    if (!isNew && isMoved) await write("DELETE", EXACT, ends(found));
    notify("The intention was saved.");
    go(link(dc, ["intentions"]));
  };
  return (
    <form class="narrow" onSubmit={(event) => event.preventDefault()}>
      <TextField label="Source" hint="Name of a service, or * for all." value={value.SourceName} onInput={(SourceName) => set({ SourceName })} />
      <TextField label="Destination" hint="Name of a service, or * for all." value={value.DestinationName} onInput={(DestinationName) => set({ DestinationName })} />
      <div class="field">
        {value.Permissions ? (
          <p>It has {value.Permissions.length} rules for single requests; change them in the config entry.</p>
        ) : (
          <Select label="Action" value={value.Action} choices={ACTIONS} onChange={(Action) => set({ Action })} />
        )}
      </div>
      <TextField label="Description" value={value.Description ?? ""} onInput={(Description) => set({ Description })} />
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        {!isNew && (
          <Remove
            verb="Delete"
            question={`This deletes the intention ${found.SourceName} → ${found.DestinationName}.`}
            run={async () => {
              await write("DELETE", EXACT, { dc, source: found.SourceName, destination: found.DestinationName });
              go(link(dc, ["intentions"]));
            }}
            done="The intention was deleted."
          />
        )}
      </div>
    </form>
  );
}
