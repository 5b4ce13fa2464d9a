// A key: view and editor. Writes check the index that was read.

import { useState } from "preact/hooks";
import { ApiError } from "../core/api";
import { asHex, asText, download, fromBase64, fromText, size } from "../core/bytes";
import { guess, LARGEST, type Language } from "../core/highlight";
import { type Entry, kvPath, putIf, read, release, removeIf } from "../core/kv";
import { useLive } from "../core/live";
import { go, guardLeaving, link, Link, type Route } from "../core/router";
import { when } from "../core/time";
import { ObjectChanges } from "../components/changes";
import { Code, Editor } from "../components/code";
import { useGuard } from "../components/draft";
import { notify, notifyWithUndo } from "../components/notifications";
import { Remove } from "../components/remove";
import { ActionButton, Await, Card, Empty, Facts, Field, Page, Problem, Select, TextField } from "../components/common";
import { Conflict } from "../components/conflict";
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

function pathOf(name: string): { path?: string; error?: unknown } {
  try {
    return { path: kvPath(name) };
  } catch (error) {
    return { error };
  }
}

export function KeyPage({ route, name }: { route: Route; name: string }) {
  const dc = route.datacenter;
  const [edits, setEdits] = useState<Entry | undefined>();
  const { path, error } = pathOf(name);
  const live = useLive<Entry[]>(path, { dc, times: true });
  const entry = live.data?.[0];
  const remove = async () => {
    if (!entry) return;
    if (!(await removeIf(dc, name, entry.ModifyIndex))) throw new ApiError(409, "The key was changed in the meantime. Review it before you delete it.");
    go(link(dc, ["kv"], { prefix: parentOf(name) }));
    const back = async () => {
      if (!(await putIf(dc, name, fromBase64(entry.Value), entry.Flags, 0, entry.ExpireTime))) throw new ApiError(409, `The key ${name} was created again in the meantime and was not changed.`);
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
            <Remove verb="Delete" question={`This deletes ${name}, unless it was changed in the meantime.`} run={remove} />
          </>
        )
      }
    >
      {error !== undefined && <Problem error={error} />}
      {edits && <Edit route={route} entry={edits} onDone={() => setEdits(undefined)} />}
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
      <Remove
        verb="Release"
        question={`This releases the lock on ${entry.Key} and keeps the value. The holder is not notified and may continue as if it held the lock.`}
        run={() => release(route.datacenter, entry)}
        done="The lock was released."
      />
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

function Edit({ route, entry, onDone }: { route: Route; entry: Entry; onDone: () => void }) {
  const dc = route.datacenter;
  const before = asText(fromBase64(entry.Value)) ?? "";
  const [base, setBase] = useState({ text: before, index: entry.ModifyIndex, flags: entry.Flags, expires: entry.ExpireTime });
  const [text, setText] = useState(before);
  const [flags, setFlags] = useState(String(entry.Flags));
  const [theirs, setTheirs] = useState<Entry | null | undefined>();
  useGuard(text !== base.text);
  const save = async () => {
    if (!/^\d*$/.test(flags)) throw new ApiError(0, "Flags must be a whole number, 0 or more.");
    if (!(await putIf(dc, entry.Key, fromText(text), BigInt(flags), base.index, base.expires))) {
      setTheirs((await read(dc, entry.Key)) ?? null);
      return;
    }
    const back = async () => {
      const now = await read(dc, entry.Key);
      const isOurs = now && asText(fromBase64(now.Value)) === text;
      if (!isOurs || !(await putIf(dc, entry.Key, fromText(base.text), base.flags, now.ModifyIndex, now.ExpireTime))) {
        throw new ApiError(409, "The key was changed again in the meantime, so the change was not undone.");
      }
    };
    notifyWithUndo("Saved.", back, "The previous value was restored.");
    onDone();
  };
  const settle = (merged: string, over: string | null) => {
    if (theirs && flags === String(base.flags)) setFlags(String(theirs.Flags));
    setBase({ text: over ?? "", index: theirs?.ModifyIndex ?? 0, flags: theirs?.Flags ?? base.flags, expires: theirs?.ExpireTime });
    setText(merged);
    setTheirs(undefined);
  };
  // A value that was JSON is still validated as JSON while it is incomplete.
  const was = guess(before, entry.Key);
  const language = was === "text" ? guess(text, entry.Key) : was;
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <Field label="Value">{(id) => <Editor id={id} value={text} language={language} onInput={setText} rows={16} />}</Field>
      <TextField label="Flags" hint="An application-defined number." value={flags} onInput={setFlags} />
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        <button type="button" onClick={onDone}>
          Cancel
        </button>
      </div>
      {theirs !== undefined && (
        <Conflict
          noun="key"
          base={base.text}
          mine={text}
          theirs={theirs && asText(fromBase64(theirs.Value))}
          onSettle={settle}
          onBack={() => setTheirs(undefined)}
        />
      )}
    </form>
  );
}

export function NewKey({ route, prefix }: { route: Route; prefix: string }) {
  const dc = route.datacenter;
  const [name, setName] = useState(prefix);
  const [text, setText] = useState("");
  const isFolder = name.endsWith("/");
  useGuard(text !== "");
  const create = async () => {
    if (name === "" || name === prefix) throw new ApiError(0, "Enter the name of the key.");
    const created = await putIf(dc, name, fromText(isFolder ? "" : text), 0, 0);
    if (!created) throw new ApiError(409, `The key ${name} already exists. Open it to edit it.`);
    guardLeaving(undefined);
    notify(`${name} was created.`);
    go(link(dc, ["kv"], isFolder ? { prefix: name } : { key: name }));
  };
  return (
    <Page title="New key" crumbs={way(route, `${prefix}x`)}>
      <form onSubmit={(event) => event.preventDefault()}>
        <TextField label="Key" hint="Slashes create folders. A name that ends with / creates an empty folder." value={name} onInput={setName} />
        {!isFolder && <Field label="Value">{(id) => <Editor id={id} value={text} language={guess(text, name)} onInput={setText} rows={12} />}</Field>}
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
