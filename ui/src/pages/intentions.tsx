// Intentions between services.

import { useState } from "preact/hooks";
import { askFirst } from "../core/action";
import { ApiError, segment } from "../core/api";
import { identity, readSource, replaceSource, sourceOf } from "../core/intentions";
import { mapped, onlyCurrent, useLive } from "../core/live";
import { go, link, Link, type Route } from "../core/router";
import type { AccessVerdict } from "../core/schema";
import type { Intention } from "../core/types";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { ObjectChanges } from "../components/changes";
import { Row } from "../components/list";
import { useDraft } from "../components/draft";
import { ActionChip, actionOf, intentionLink, intentionTitle, Verdict } from "../components/intention";
import { AwaitForm, useWhileEdited } from "../components/form";
import { ConfirmButton } from "../components/action";
import { Tabs } from "../components/tabs";
import { ActionButton, Await, Page, Select, TextField } from "../components/common";
import { ACTIONS, HttpRules, NEW_RULE, requireComplete } from "./http-rules";
import { Proxies } from "./proxies";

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
      keyOf={intentionTitle}
      texts={(i) => [intentionTitle(i), actionOf(i), i.Description ?? ""]}
      orders={[
        { name: "exact", text: "Highest precedence first", by: (a, b) => (b.Precedence ?? 0) - (a.Precedence ?? 0) || byNames(a, b) },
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
          href={intentionLink(dc, i)}
          title={intentionTitle(i)}
          detail={i.Description || undefined}
          end={<ActionChip intention={i} />}
        />
      )}
    />
  );
}

function Check({ route }: { route: Route }) {
  const [source, setSource] = useState("");
  const [destination, setDestination] = useState("");
  const [isAsked, setAsked] = useState(false);
  const live = onlyCurrent(useLive<AccessVerdict>(isAsked ? "/v1/internal/ui/access" : undefined, { dc: route.datacenter, source: source.trim(), destination: destination.trim() }));
  const change = (set: (value: string) => void) => (value: string) => {
    set(value);
    setAsked(false);
  };
  return (
    <form class="narrow" onSubmit={(event) => event.preventDefault()}>
      <TextField label="Source" hint="The service that opens the connection." value={source} onInput={change(setSource)} />
      <TextField label="Destination" hint="The service that accepts the connection." value={destination} onInput={change(setDestination)} />
      <div class="actions">
        <button type="submit" class="primary" disabled={!source.trim() || !destination.trim()} onClick={() => setAsked(true)}>
          Check
        </button>
      </div>
      <div class="field" role="status">{isAsked && <Await live={live}>{(verdict) => <Verdict dc={route.datacenter} verdict={verdict} prefix="The connection is " />}</Await>}</div>
    </form>
  );
}

/** Shows the intention with a UUID. Only intentions from `POST /v1/connect/intentions` have one. */
export function IntentionById({ route, id }: { route: Route; id: string }) {
  const read = useLive<Intention>(`/v1/connect/intentions/${segment(id)}`, { dc: route.datacenter });
  const live = useWhileEdited<Intention>(read.error instanceof ApiError && read.error.missing ? { data: null } : read);
  return <Await live={live}>{(found) => <IntentionPage route={route} source={found.SourceName} destination={found.DestinationName} />}</Await>;
}

export function IntentionPage({ route, source, destination }: { route: Route; source: string; destination: string | undefined }) {
  const isNew = destination === undefined;
  const all = useLive<Intention[]>(isNew ? undefined : "/v1/connect/intentions", { dc: route.datacenter });
  const wanted = identity({ Name: source, Peer: route.query.get("peer") ?? "", SamenessGroup: route.query.get("group") ?? "" });
  const live = mapped(all, (rows) => rows.find((i) => i.DestinationName.toLowerCase() === destination?.toLowerCase() && identity(sourceOf(i)) === wanted) ?? null);
  const empty: Intention = { SourceName: "", DestinationName: route.query.get("to") ?? "", Action: "allow" };
  const known = live.data;
  return (
    <Page
      title={isNew ? "New intention" : known ? intentionTitle(known) : "Intention"}
      badges={known && <ActionChip intention={known} />}
      crumbs={[["Intentions", link(route.datacenter, ["intentions"])]]}
    >
      <AwaitForm live={isNew ? { data: empty } : live}>{(found) => <Form route={route} found={found} isNew={isNew} />}</AwaitForm>
      {!isNew && <ObjectChanges dc={route.datacenter} kind="config" name={`service-intentions/${destination}`} title={`Changes of the intentions to ${destination}`} />}
    </Page>
  );
}

function Form({ route, found, isNew }: { route: Route; found: Intention; isNew: boolean }) {
  const dc = route.datacenter;
  const [destination, setDestination] = useState(found.DestinationName);
  const draft = useDraft("intention", sourceOf(found), isNew ? undefined : () => readSource(dc, destination, sourceOf(found)));
  const { value, set } = draft;
  // An intention has an action or rules. The form keeps the rules in case the user switches back.
  const [lastRules, setLastRules] = useState([NEW_RULE]);
  const setAction = (Action: string) => {
    if (!value.Action) setLastRules(value.Permissions);
    set({ Action, Permissions: Action ? [] : lastRules });
  };
  const save = async () => {
    if (!value.Name || !destination) throw new Error("Enter a source and a destination.");
    // A denial with such a name would apply to no service.
    const padded = [value.Name, value.Peer, destination].find((name) => name !== name.trim());
    if (padded) throw new Error(`Remove the spaces around “${padded}”.`);
    if (!value.Action) requireComplete(value.Permissions);
    // A service can have such a name, but a list is more likely.
    const list = [value.Name, destination].find((name) => /[\s,;]/.test(name) && (isNew || ![found.SourceName, found.DestinationName].includes(name)));
    await askFirst("Save anyway", list && `“${list}” is saved as the name of one service. For several services, create an intention for each.`, async () => {
      const saved = await draft.save((merged, replaced) => replaceSource(dc, destination, isNew ? null : replaced, merged).then(() => merged));
      if (saved) go(link(dc, ["intentions"]));
    });
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <div class="sides">
        <TextField label="Source" hint="Name of a service, or * for all." value={value.Name} onInput={(Name) => set({ Name })} />
        {!value.SamenessGroup && <TextField label="Peer" hint="Cluster of the source. Empty: this cluster." value={value.Peer} onInput={(Peer) => set({ Peer })} />}
        {isNew && <TextField label="Destination" hint="Name of a service, or * for all." value={destination} onInput={setDestination} />}
      </div>
      <div class="field">
        <Select label="Action" value={value.Action} choices={[...ACTIONS, { value: "", text: "Depends on HTTP rules" }]} onChange={setAction} />
        {value.Action && found.Permissions?.length ? <small class="wrong">Saving removes {plural(found.Permissions.length, "HTTP rule")}.</small> : null}
      </div>
      {!value.Action && <HttpRules value={value.Permissions} onChange={(Permissions) => set({ Permissions })} />}
      <TextField label="Description" value={value.Description} onInput={(Description) => set({ Description })} />
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        {!isNew && (
          <ConfirmButton
            verb="Delete"
            plan={{
              question: `This deletes the intention ${intentionTitle(found)}.`,
              run: async () => {
                await draft.remove((deleted) => replaceSource(dc, destination, deleted, null));
                go(link(dc, ["intentions"]));
              },
              done: "The intention was deleted.",
            }}
          />
        )}
      </div>
      {draft.conflict}
    </form>
  );
}
