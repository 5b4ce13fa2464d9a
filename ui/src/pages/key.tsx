// A key: view and editor. Writes check the index that was read.

import { useMemo, useState } from "preact/hooks";
import { changedMeanwhile } from "../core/action";
import { agentNow, ApiError } from "../core/api";
import { asHex, asText, download, fromBase64, fromText, size, toBase64 } from "../core/bytes";
import { guess, LARGEST, type Language } from "../core/highlight";
import { countMistake } from "../core/input";
import { type Entry, FLAGS_MAX, hasExpired, planRelease, putIf, read, removeIf, tryKvPath } from "../core/kv";
import { useLive } from "../core/live";
import { go, link, Link, type Route } from "../core/router";
import { when } from "../core/time";
import { discardUnsaved, useUnsaved } from "../core/unsaved";
import { ObjectChanges } from "../components/changes";
import { Code, Editor } from "../components/code";
import { notify, notifyWithUndo } from "../components/notifications";
import { ConfirmButton } from "../components/action";
import { ActionButton, Await, Card, Empty, Facts, Field, Page, Problem, Select, TextField } from "../components/common";
import { ChangedMeanwhile, Conflict } from "../components/conflict";
import { History } from "./history";
import { way } from "./kv";

const LANGUAGES = [
  { value: "text", text: "Text" },
  { value: "json", text: "JSON" },
  { value: "yaml", text: "YAML" },
  { value: "hcl", text: "HCL" },
];

function parentOf(name: string): string {
  return name.slice(0, name.lastIndexOf("/") + 1);
}

export function KeyPage({ route, name }: { route: Route; name: string }) {
  const dc = route.datacenter;
  const [edits, setEdits] = useState<Entry | undefined>();
  const { path, error } = tryKvPath(name);
  const live = useLive<Entry[]>(path, { dc, times: true });
  const entry = live.data?.[0];
  const stopEditing = () => {
    discardUnsaved();
    setEdits(undefined);
  };
  const remove = async () => {
    if (!entry) return;
    if (!(await removeIf(dc, name, entry.ModifyIndex))) throw changedMeanwhile("The key");
    go(link(dc, ["kv"], { prefix: parentOf(name) }));
    const back = async () => {
      if (!(await putIf(dc, name, fromBase64(entry.Value), entry.Flags, 0, entry.ExpireTime))) throw new ApiError(409, `The key ${name} has expired or was created again in the meantime. Nothing was written.`);
    };
    notifyWithUndo(`${name} was deleted.`, back, `${name} was restored.`);
  };
  return (
    <Page
      title={name.slice(parentOf(name).length) || name}
      crumbs={way(route, name)}
      actions={
        entry &&
        !edits && (
          <>
            <button type="button" class="primary" disabled={asText(fromBase64(entry.Value)) === undefined} onClick={() => setEdits(entry)}>
              Edit
            </button>
            <ActionButton run={async () => download(name.split("/").pop() || "value", new Blob([fromBase64(entry.Value) as Uint8Array<ArrayBuffer>]))}>
              Download
            </ActionButton>
            <ConfirmButton verb="Delete" plan={{ question: `This deletes ${name}${entry.Session ? " and its lock" : ""}, unless it was changed in the meantime.`, run: remove }} />
          </>
        )
      }
    >
      {error !== undefined && <Problem error={error} />}
      {edits && <Await live={live.data === undefined ? live : { ...live, data: [] }}>{() => <Edit route={route} entry={edits} now={entry} onDone={stopEditing} />}</Await>}
      {!edits && error === undefined && (
        <Await
          live={live}
          gone={
            <>
              <Empty>The key {name} does not exist. It may have been deleted.</Empty>
              <History route={route} name={name} now={undefined} />
            </>
          }
        >
          {([found]) => found && <View route={route} entry={found} />}
        </Await>
      )}
      {!edits && live.data !== undefined && <ObjectChanges dc={dc} kind="key,lock" name={name} />}
    </Page>
  );
}

function Lock({ route, entry }: { route: Route; entry: Entry }) {
  return (
    <div class="banner">
      <span>
        Locked by session <Link href={link(route.datacenter, ["sessions"], { q: entry.Session })}>{entry.Session}</Link>
      </span>
      <ConfirmButton verb="Release" plan={planRelease(route.datacenter, entry)} />
    </div>
  );
}

function View({ route, entry }: { route: Route; entry: Entry }) {
  const data = fromBase64(entry.Value);
  const text = asText(data);
  const guessed = text === undefined ? "text" : guess(text, entry.Key);
  const [language, setLanguage] = useState<Language | undefined>();
  const [whole, setWhole] = useState(false);
  const long = text !== undefined && text.length > LARGEST && !whole;
  return (
    <>
      {entry.Session && <Lock route={route} entry={entry} />}
      <Card
        title="Value"
        actions={
          text !== undefined && (
            <>
              {long && (
                <button type="button" onClick={() => setWhole(true)}>
                  Show all {size(data.length)}
                </button>
              )}
              <Select label="Format" value={language ?? guessed} choices={LANGUAGES} onChange={(value) => setLanguage(value as Language)} />
            </>
          )
        }
      >
        {text === undefined && <p class="dim">This value is not text. Download it, or replace it with consul kv put.</p>}
        {text === undefined && <Code text={asHex(data)} language="text" label="Bytes of the value" />}
        {text === "" && <p class="dim">The value is empty.</p>}
        {text && <Code text={long ? `${text.slice(0, LARGEST)}\n…` : text} language={language ?? guessed} label="Value" />}
      </Card>
      <Card>
        <Facts
          facts={[
            ["Size", size(data.length)],
            ["Flags", String(entry.Flags)],
            ["Written", `${entry.ModifyTime ? `${when(entry.ModifyTime)}, ` : ""}index ${entry.ModifyIndex}`],
            ["Created", `${entry.CreateTime ? `${when(entry.CreateTime)}, ` : ""}index ${entry.CreateIndex}`],
            ...(entry.ExpireTime ? ([["Expires", when(entry.ExpireTime)]] as [string, string][]) : []),
          ]}
        />
      </Card>
      <History route={route} name={entry.Key} now={entry} />
    </>
  );
}

const textOf = (entry: Entry) => asText(fromBase64(entry.Value));

/** Returns all that a conflict must show of a version of a key. */
function versionOf(entry: Entry): string {
  const facts = [`Flags: ${entry.Flags}`, entry.Session && `Locked by: ${entry.Session}`, entry.ExpireTime && `Expires: ${when(entry.ExpireTime)}`];
  return [...facts.filter(Boolean), "Value:", textOf(entry) ?? `(not text)\n${asHex(fromBase64(entry.Value))}`].join("\n");
}

/** `entry` is the version that the user has opened, and `now` the live one. */
function Edit({ route, entry, now, onDone }: { route: Route; entry: Entry; now: Entry | undefined; onDone: () => void }) {
  const dc = route.datacenter;
  const before = useMemo(() => textOf(entry) ?? "", [entry]);
  // `base` is the version that a write replaces. Its index is 0 if the key must not exist, and its expiration time is empty if that has passed.
  const [{ base, text, flags }, update] = useUnsaved("key", { base: entry, text: before, flags: String(entry.Flags) }, (state) => state.base !== entry || state.text !== before || state.flags !== String(entry.Flags));
  const [theirs, setTheirs] = useState<Entry | null | undefined>();
  const mine = (): Entry => ({ ...base, Value: toBase64(fromText(text)), Flags: BigInt(flags) });
  const save = async () => {
    const isOurs = (stored: Entry) => (stored.Value ?? "") === mine().Value && BigInt(stored.Flags) === BigInt(flags);
    if (!(await putIf(dc, entry.Key, fromText(text), BigInt(flags), base.ModifyIndex, base.ExpireTime))) {
      const stored = await read(dc, entry.Key);
      // An earlier write that timed out can have taken effect.
      if (!stored || !isOurs(stored) || hasExpired(stored.ExpireTime, agentNow())) return setTheirs(stored ?? null);
      notify("The key already has this value.");
      return onDone();
    }
    const back = async () => {
      const stored = await read(dc, entry.Key);
      const undo = (index: number) => (base.ModifyIndex === 0 ? removeIf(dc, entry.Key, index) : putIf(dc, entry.Key, fromBase64(base.Value), base.Flags, index, stored?.ExpireTime));
      if (!stored || !isOurs(stored) || !(await undo(stored.ModifyIndex))) throw new ApiError(409, "The key was changed again in the meantime, so the change was not undone.");
    };
    notifyWithUndo("Saved.", back, base.ModifyIndex === 0 ? "The key was deleted again." : "The previous value was restored.");
    onDone();
  };
  const settle = (choice: "mine" | "theirs") => {
    setTheirs(undefined);
    if (!theirs) return update({ base: { ...base, ModifyIndex: 0, ...(hasExpired(base.ExpireTime, agentNow()) && { ExpireTime: "" }) } });
    // Only what the user has edited replaces the other version.
    const merged = { base: theirs, flags: choice === "mine" && flags !== String(base.Flags) ? flags : String(theirs.Flags) };
    const value = choice === "mine" && text !== textOf(base) ? text : textOf(theirs);
    if (value !== undefined) return update({ ...merged, text: value });
    return choice === "theirs" ? onDone() : update(merged);
  };
  // A value that was JSON is still validated as JSON while it is incomplete.
  const was = guess(before, entry.Key);
  const language = was === "text" ? guess(text, entry.Key) : was;
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      {(now?.ModifyIndex ?? 0) !== base.ModifyIndex && <ChangedMeanwhile noun="key" />}
      <Field label="Value">{(id) => <Editor id={id} value={text} language={language} onInput={(next) => update({ text: next })} rows={16} />}</Field>
      <TextField label="Flags" hint="An application-defined number." value={flags} mistake={countMistake(flags, FLAGS_MAX)} onInput={(next) => update({ flags: next.trim() })} />
      {base.ExpireTime && <p class="dim">The key expires {when(base.ExpireTime)}. Saving keeps that time.</p>}
      {base.ExpireTime === "" && <p class="wrong">The key has expired. Saving creates it again, without an expiration time.</p>}
      <div class="actions">
        <ActionButton validates kind="primary" run={save}>
          Save
        </ActionButton>
        <button type="button" onClick={onDone}>
          Cancel
        </button>
      </div>
      {theirs !== undefined && (
        <Conflict
          noun="key"
          base={versionOf(base)}
          mine={versionOf(mine())}
          theirs={theirs && versionOf(theirs)}
          onSettle={settle}
          onBack={() => setTheirs(undefined)}
        />
      )}
    </form>
  );
}

export function NewKey({ route, prefix }: { route: Route; prefix: string }) {
  const dc = route.datacenter;
  const [{ name, text }, update] = useUnsaved("new key", { name: prefix, text: "" }, (state) => state.text !== "");
  const isFolder = name.endsWith("/");
  const create = async () => {
    if (name === "" || name === prefix) throw new ApiError(0, "Enter the name of the key.");
    if (name.startsWith("/") || name !== name.trim()) throw new Error("Key: remove the slash at its start, and spaces at either end.");
    const created = await putIf(dc, name, fromText(isFolder ? "" : text), 0, 0);
    if (!created) throw new ApiError(409, `The key ${name} already exists. Open it to edit it.`);
    discardUnsaved();
    notify(`${name} was created.`);
    go(link(dc, ["kv"], isFolder ? { prefix: name } : { key: name }));
  };
  return (
    <Page title="New key" crumbs={way(route, `${prefix}x`)}>
      <form onSubmit={(event) => event.preventDefault()}>
        <TextField label="Key" hint="Slashes create folders. A name that ends with / creates an empty folder." value={name} onInput={(next) => update({ name: next })} />
        {!isFolder && <Field label="Value">{(id) => <Editor id={id} value={text} language={guess(text, name)} onInput={(next) => update({ text: next })} rows={12} />}</Field>}
        <div class="actions">
          <ActionButton kind="primary" run={create}>
            Create
          </ActionButton>
          <Link class="button" href={link(dc, ["kv"], { prefix })}>
            Cancel
          </Link>
        </div>
      </form>
    </Page>
  );
}
