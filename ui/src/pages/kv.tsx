// Folders in the KV store.

import { useState } from "preact/hooks";
import { askFirst, followedBy, pendingAction } from "../core/action";
import { messageOf } from "../core/api";
import { download } from "../core/bytes";
import { stringify } from "../core/json";
import { exportTree, hiddenKeysIn, parseExport, tryKvPath } from "../core/kv";
import { planFolderDeletion, planImport } from "../core/kv-bulk";
import { useLive } from "../core/live";
import { go, link, Link, remember, type Route } from "../core/router";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { Icon } from "../components/icons";
import { Row } from "../components/list";
import { notify } from "../components/notifications";
import { carryOut, ConfirmButton } from "../components/action";
import { Tree } from "../components/tree";
import { ActionButton, Page, Problem } from "../components/common";
import { KeyPage, NewKey } from "./key";

export function Kv({ route }: { route: Route }) {
  const key = route.query.get("key");
  // A folder ends with a slash. As a prefix, `old` would include `older/` too.
  const prefix = (route.query.get("prefix") ?? "").replace(/([^/])$/, "$1/");
  const isNew = route.query.has("new");
  return (
    <div class="panes">
      <Tree route={route} current={key ?? prefix} />
      <div class="pane">
        {isNew && <NewKey key={prefix} route={route} prefix={prefix} />}
        {!isNew && key === null && <Folder key={prefix} route={route} prefix={prefix} />}
        {!isNew && key !== null && <KeyPage key={key} route={route} name={key} />}
      </div>
    </div>
  );
}

/** Returns the parent folders of a key or folder for the breadcrumbs. */
export function way(route: Route, name: string): [string, string][] {
  const parts = name.replace(/\/$/, "").split("/").slice(0, -1);
  const folders = parts.map((part, i): [string, string] => {
    const prefix = `${parts.slice(0, i + 1).join("/")}/`;
    return [part || "(no name)", link(route.datacenter, ["kv"], { prefix })];
  });
  return name === "" ? [] : [["Keys", link(route.datacenter, ["kv"])], ...folders];
}

/** Maximum number of keys that a search covers, so that the page remains fast. */
const SEARCHED_MAX = 50_000;

function Folder({ route, prefix }: { route: Route; prefix: string }) {
  const dc = route.datacenter;
  const [deep, setDeep] = useState(route.query.has("deep"));
  const toggleDeep = () => {
    setDeep(!deep);
    remember({ deep: deep ? "" : "1" });
  };
  const { path, error } = tryKvPath(prefix);
  const live = useLive<string[]>(path, deep ? { dc, keys: true, limit: SEARCHED_MAX } : { dc, keys: true, separator: "/" });
  const names = live.data === undefined ? live : { ...live, data: (live.data ?? []).filter((name) => name !== prefix) };
  const isCut = deep && (live.data?.length ?? 0) >= SEARCHED_MAX;
  const title = prefix.replace(/\/$/, "").split("/").pop();
  return (
    <Page title={prefix === "" ? "Key/value" : title || "(no name)"} crumbs={way(route, prefix)} actions={<FolderActions route={route} prefix={prefix} />}>
      {error !== undefined ? (
        <Problem error={error} />
      ) : (
        <Browse
          nouns={deep ? "keys" : "entries"}
          live={names}
          search={deep ? "Search all subfolders" : "Search in this folder"}
          keyOf={(name) => name}
          texts={(name) => [name.slice(prefix.length)]}
          orders={[
            { name: "folders", text: "Folders first", by: (a, b) => Number(b.endsWith("/")) - Number(a.endsWith("/")) || compare(a, b) },
            { name: "name", text: "Name", by: compare },
            { name: "reverse", text: "Name, descending", by: (a, b) => compare(b, a) },
          ]}
          actions={
            <label class="inline">
              <input type="checkbox" checked={deep} onChange={toggleDeep} />
              Include subfolders
            </label>
          }
          empty={
            <>
              <p>{prefix ? "This folder is empty." : "There are no keys, or your token cannot read any."}</p>
              <Link class="button primary" href={link(dc, ["kv"], { prefix, new: "" })}>
                Create a key
              </Link>
            </>
          }
          height={48}
          row={(name) => {
            const isFolder = name.endsWith("/");
            return (
              <>
                <Icon sign={isFolder ? "folder" : "file"} />
                <Row href={link(dc, ["kv"], isFolder ? { prefix: name } : { key: name })} title={name.slice(prefix.length)} />
              </>
            );
          }}
        />
      )}
      {isCut && <p class="dim">Only the first {SEARCHED_MAX} keys are shown. Open a folder to see its keys.</p>}
    </Page>
  );
}

function FolderActions({ route, prefix }: { route: Route; prefix: string }) {
  const dc = route.datacenter;
  const exportAll = async () => {
    const { rows, isPartial } = await exportTree(dc, prefix);
    const run = async () => download(`${prefix.replaceAll("/", "-") || "keys"}.json`, new Blob([stringify(rows, 2)], { type: "application/json" }));
    const question = `${hiddenKeysIn(prefix)} The export has only the ${plural(rows.length, "key")} that you can read, so do not rely on it as a backup.`;
    await askFirst("Export anyway", isPartial && question, run);
  };
  const deletion = async () => followedBy(await planFolderDeletion(dc, prefix), () => go(link(dc, ["kv"])));
  return (
    <>
      <Link class="button primary" href={link(dc, ["kv"], { prefix, new: "" })}>
        Create
      </Link>
      <Import dc={dc} prefix={prefix} />
      <ActionButton run={exportAll}>Export</ActionButton>
      {prefix && <ConfirmButton verb="Delete folder" plan={deletion} />}
    </>
  );
}

function Import({ dc, prefix }: { dc: string; prefix: string }) {
  const [progress, setProgress] = useState("");
  const start = async (file: File) => {
    setProgress("Reading…");
    try {
      const entries = parseExport(await file.text());
      const plan = await planImport(dc, entries);
      const outside = entries.filter(({ key }) => !key.startsWith(prefix)).length;
      if (outside > 0) plan.question += ` The file has full names, and ${outside} of them ${outside === 1 ? "is" : "are"} outside of ${prefix}.`;
      if (plan.names.length > 0 || outside > 0) pendingAction.set({ verb: "Import", plan });
      else await carryOut(plan, setProgress);
    } catch (error) {
      notify(messageOf(error), true);
    } finally {
      setProgress("");
    }
  };
  return (
    <FileButton accept="application/json,.json" onFile={(file) => void start(file)}>
      {progress || "Import"}
    </FileButton>
  );
}

/** A file upload button; its input field remains accessible by keyboard. */
export function FileButton({ accept, onFile, children }: { accept?: string; onFile: (file: File) => void; children: string }) {
  return (
    <label class="button file">
      {children}
      <input
        type="file"
        accept={accept}
        onChange={(event) => {
          const file = event.currentTarget.files?.[0];
          event.currentTarget.value = "";
          if (file) onFile(file);
        }}
      />
    </label>
  );
}
