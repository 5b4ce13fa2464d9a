// Entries of the history: what changed, when, and by whom.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { ApiError } from "../core/api";
import { useHistory } from "../core/history";
import type { Live } from "../core/live";
import { link, Link } from "../core/router";
import type { HistoryCaller, HistoryGap } from "../core/schema";
import { when } from "../core/time";
import { type History, stateOf, timeOf } from "../core/timeline";
import type { Change } from "../core/types";
import { plural } from "../core/words";
import { Await, Card } from "./common";
import { Chip } from "./status";
import { Age } from "./time";

/** Shortens an accessor ID to its first group, which the command line accepts too. */
export const shortId = (id: string) => (id.startsWith("00000000-") ? id : id.slice(0, 8));

/** Splits the name of a change into the kind and the name of a config entry. */
const entryOf = (name: string) => name.split(/\/(.*)/s, 2);

function hrefOf(dc: string, { Kind, Name, Change, Node = "", Service, ServiceID }: Change): string {
  switch (Kind) {
    case "instance":
    case "check":
    case "node":
      return link(dc, Service ? ["services", Service, Node, ServiceID ?? Name] : ["nodes", Node || Name], { tab: "timeline" });
    case "key":
    case "lock":
      return link(dc, ["kv"], Change === "deleted-tree" ? { prefix: Name } : { key: Name });
    case "token":
      return link(dc, ["acls", "tokens", Name]);
    case "policy":
      return link(dc, ["acls", "policies"], { q: Name });
    case "role":
      return link(dc, ["acls", "roles"], { q: Name });
    case "auth-method":
    case "binding-rule":
      return link(dc, ["acls", "methods"]);
    case "config":
      return link(dc, ["config", ...entryOf(Name)]);
    case "leader":
    case "restore":
      return link(dc, ["cluster"], { tab: "servers" });
  }
}

function Verb({ change: { Kind, Name, Change, Status } }: { change: Change }) {
  const isCatalog = ["instance", "check", "node"].includes(Kind);
  if (Kind === "check" && Change !== "deleted" && Status) {
    const state = stateOf(Name, Status);
    return <Chip status={state === "passing" || state === "critical" ? state : "warning"}>{state}</Chip>;
  }
  if (Change === "deleted" || Change === "deleted-tree") return <Chip status="warning">{isCatalog ? "deregistered" : "deleted"}</Chip>;
  return <Chip status="none">{isCatalog && Change === "created" ? "registered" : Change}</Chip>;
}

function Subject({ dc, change }: { dc: string; change: Change }) {
  const { Kind, Name, Node } = change;
  if (Kind === "restore") return <>a snapshot</>;
  const [noun, name = ""] = Kind === "config" ? entryOf(Name) : [Kind.replace("-", " "), Kind === "token" ? shortId(Name) : Name];
  return (
    <>
      <span class="dim">{change.Change === "deleted-tree" ? "all keys under" : noun}</span> <Link href={hrefOf(dc, change)}>{name || "/"}</Link>
      {Node && Node !== Name && <span class="dim"> on {Node}</span>}
    </>
  );
}

/** Describes where a request came from. Only the forwarding agent vouches for the address behind it. */
export function placeOf({ Address, Agent }: Pick<HistoryCaller, "Address" | "Agent">): string {
  if (!Address) return Agent ? `on agent ${Agent}` : "";
  return Agent ? `at ${Address} (reported by agent ${Agent})` : `at ${Address}`;
}

/** Names a caller, and marks the parts that the servers could not verify. */
function Caller({ dc, caller, isBrief }: { dc: string; caller: HistoryCaller; isBrief: boolean }) {
  const { AccessorID, ReportedAccessorID, Description } = caller;
  const token = (id: string, name?: string) => (
    <Link href={link(dc, ["acls", "tokens", id])} title={`Accessor ID ${id}`}>
      {name || `token ${shortId(id)}`}
    </Link>
  );
  const verified = AccessorID ? token(AccessorID, Description) : "anonymous";
  if (isBrief && AccessorID) return <>by {ReportedAccessorID ? <>{token(ReportedAccessorID)} (reported)</> : verified}</>;
  return (
    <>
      by {ReportedAccessorID ? <>{token(ReportedAccessorID)} (reported; written as {verified})</> : verified} {placeOf(caller)}
    </>
  );
}

/** Describes the earlier changes that the servers have folded into a change. */
function repetitionsOf({ Repeats, Similar, FirstTime }: Change): string {
  const counts = [Repeats && `${Repeats + 1} times`, Similar && `${Similar} more with similar names`].filter(Boolean);
  return FirstTime ? `${counts.join(", and ")} since ${when(FirstTime)}` : "";
}

function ChangeRow({ dc, change, isBrief }: { dc: string; change: Change; isBrief: boolean }) {
  const isCheck = change.Kind === "check";
  const age = [<Age time={timeOf(change)} />, " ago"];
  const notes = [
    isBrief && age,
    change.Change === "status" ? `was ${change.PreviousStatus}` : isCheck && change.Change === "created" && "registered",
    !isCheck && !isBrief && change.Detail,
    change.Cause,
    change.Caller && <Caller dc={dc} caller={change.Caller} isBrief={isBrief} />,
    repetitionsOf(change),
    change.Omitted > 0 && `${plural(change.Omitted, "earlier change")} omitted`,
  ].filter(Boolean);
  return (
    <li>
      <Verb change={change} />
      <div class="grow">
        <Subject dc={dc} change={change} />
        <div class="detail">{notes.map((note, at) => [at > 0 && " · ", note])}</div>
        {isCheck && change.Detail && <pre>{change.Detail}</pre>}
      </div>
      {!isBrief && (
        <div class="detail age">
          {age}
          <div>{when(change.Time)}</div>
        </div>
      )}
    </li>
  );
}

function GapRow({ gap }: { gap: HistoryGap }) {
  const period = gap.From ? `from ${when(gap.From)} to ${when(gap.Until)}` : `before ${when(gap.Until)}`;
  return <li class="detail gap">{`${gap.Kind ? `Changes of the kind ${gap.Kind}` : "Changes"} ${period} may be missing: ${gap.Reason}.`}</li>;
}

interface ListProps {
  dc: string;
  history: History;
  /** Number of rows; the default is all loaded changes. */
  count?: number;
  /** Leaves out details, for a narrow column. */
  isBrief?: boolean;
  /** The user has selected words or a period. */
  isFiltered?: boolean;
  /** Shows a button if older changes exist. */
  onOlder?: () => void;
}

/** Lists changes with the gaps between them, newest first. */
export function ChangeList({ dc, history, count, isBrief = false, isFiltered, onOlder }: ListProps) {
  const changes = history.changes.slice(0, count);
  const hasOlder = Boolean(history.next) || changes.length < history.changes.length;
  /** Returns the gaps that end between the change at this position and the next newer one. */
  const gapsAbove = (at: number) => {
    const isAfter = (gap: HistoryGap, change: Change) => Date.parse(gap.Until ?? "") > timeOf(change);
    const gaps = history.gaps.filter((gap) => changes.findLastIndex((change) => !isAfter(gap, change)) === at - 1);
    return gaps.map((gap) => <GapRow gap={gap} />);
  };
  return (
    <>
      <ul class="rows feed" aria-label="Changes">
        {changes.length === 0 && <li class="dim">The history has no {hasOlder && "recent "}{isFiltered && "matching "}changes that your token can read.</li>}
        {changes.map((change, at) => [gapsAbove(at), <ChangeRow key={change.ID} dc={dc} change={change} isBrief={isBrief} />])}
        {!hasOlder && gapsAbove(changes.length)}
      </ul>
      {history.hidesCallers && changes.length > 0 && (
        <p class="detail">
          Your token needs <code>operator:read</code> to see who made these changes.
        </p>
      )}
      {hasOlder && onOlder && (
        <button type="button" onClick={onOlder}>
          Show older changes
        </button>
      )}
    </>
  );
}

/** Like `Await`, but servers without a history are not an error. */
export function AwaitHistory({ live, children }: { live: Live<History>; children: (history: History) => ComponentChildren }) {
  const { error } = live;
  if (error instanceof ApiError && (error.missing || error.unsupported)) return <p class="dim">The history is disabled, or the servers are too old for it.</p>;
  if (error instanceof ApiError && error.denied) return <p class="dim">Your token cannot read the history.</p>;
  return <Await live={live}>{children}</Await>;
}

/** The changes of one object, also after its deletion. `kind` and `name` are parameters of `/v1/history`. */
export function ObjectChanges({ dc, kind, name, title = "Changes" }: { dc: string; kind: string; name: string; title?: string }) {
  const [count, setCount] = useState(5);
  const live = useHistory(dc, [{ kind, name }], count);
  return (
    <Card title={title}>
      <AwaitHistory live={live}>{(history) => <ChangeList dc={dc} history={history} count={count} onOlder={() => setCount(count * 4)} />}</AwaitHistory>
    </Card>
  );
}
