// Tree of folders next to the page of a key. Folders are loaded when they are opened.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { messageOf } from "../core/api";
import { kvPath } from "../core/kv";
import { request, useLive, usePolled } from "../core/live";
import { link, Link, type Route } from "../core/router";
import { above, parent, treeNodes } from "../core/tree";
import { compare } from "./browse";
import { Icon } from "./icons";

/** The names in a folder, or the error that prevents reading them. */
interface Folder {
  prefix: string;
  names: string[];
  error?: unknown;
}

/** Intervals in milliseconds. */
const RELOAD = 60_000;
const RETRY = 15_000;

async function folder(dc: string, prefix: string, signal: AbortSignal): Promise<Folder> {
  try {
    const { data } = await request<string[]>(kvPath(prefix), { dc, keys: true, separator: "/" }, signal);
    return { prefix, names: (data ?? []).filter((name) => name !== prefix).sort(compare) };
  } catch (error) {
    return { prefix, names: [], error };
  }
}

/** Returns the top level and the open folders, which are reloaded after each change in the tree. */
function useFolders(dc: string, open: Set<string>): Folder[] {
  const top = useLive<string[]>("/v1/kv/", { dc, keys: true, separator: "/" });
  const load = (signal: AbortSignal) => Promise.all([...open].map((prefix) => folder(dc, prefix, signal)));
  const reloads = useMemo(() => ({}), [top.data, [...open].sort().join("\n")]);
  const every = (folders: Folder[] | null) => (folders?.some(({ error }) => error) ? RETRY : RELOAD);
  const names = useMemo(() => [...(top.data ?? [])].sort(compare), [top.data]);
  return [{ prefix: "", names }, ...(usePolled(dc, load, every, reloads).data ?? [])];
}

export function Tree({ route, current }: { route: Route; current: string }) {
  const [open, setOpen] = useState(() => new Set(above(current)));
  const box = useRef<HTMLUListElement>(null);
  const folders = useFolders(route.datacenter, open);
  const errors = new Map(folders.map(({ prefix, error }) => [prefix, error]));
  useEffect(() => {
    const missing = above(current).filter((prefix) => !open.has(prefix));
    if (missing.length) setOpen(new Set([...open, ...missing]));
  }, [current]);
  const all = treeNodes(new Map(folders.map(({ prefix, names }) => [prefix, names])), open);
  const turn = (name: string, wants = !open.has(name)) => {
    const next = new Set([...open].filter((prefix) => wants || !prefix.startsWith(name)));
    if (wants) next.add(name);
    setOpen(next);
  };
  const press = (event: KeyboardEvent) => {
    const links = [...(box.current?.querySelectorAll<HTMLElement>("a") ?? [])];
    const at = links.indexOf(document.activeElement as HTMLElement);
    const treeNode = all[at];
    if (!treeNode) return;
    const steps: Record<string, () => void> = {
      ArrowDown: () => links[at + 1]?.focus(),
      ArrowUp: () => links[at - 1]?.focus(),
      Home: () => links[0]?.focus(),
      End: () => links.at(-1)?.focus(),
      ArrowRight: () => (treeNode.isFolder && !open.has(treeNode.name) ? turn(treeNode.name, true) : links[at + 1]?.focus()),
      ArrowLeft: () => (open.has(treeNode.name) ? turn(treeNode.name, false) : links[all.findIndex((one) => one.name === parent(treeNode.name))]?.focus()),
    };
    const step = steps[event.key];
    if (!step) return;
    event.preventDefault();
    step();
  };
  if (all.length === 0) return null;
  return (
    <nav class="tree card" aria-label="Folders and keys">
      <ul ref={box} onKeyDown={press}>
        {all.map(({ name, level, isFolder }) => (
          <li key={name} style={{ paddingInlineStart: `${(level - 1) * 16}px` }}>
            {isFolder ? (
              <button type="button" class="turn" tabIndex={-1} aria-expanded={open.has(name)} aria-label={`Open or close ${name}`} onClick={() => turn(name)}>
                <Icon sign={open.has(name) ? "open" : "closed"} />
              </button>
            ) : (
              <span class="turn" />
            )}
            <Link
              href={link(route.datacenter, ["kv"], isFolder ? { prefix: name } : { key: name })}
              title={name}
              aria-current={name === current ? "page" : undefined}
            >
              <Icon sign={isFolder ? "folder" : "file"} />
              {name.slice(parent(name).length).replace(/\/$/, "") || "(no name)"}
            </Link>
            {errors.get(name) !== undefined && (
              <small class="wrong" title={messageOf(errors.get(name))}>
                not loaded
              </small>
            )}
          </li>
        ))}
      </ul>
    </nav>
  );
}
