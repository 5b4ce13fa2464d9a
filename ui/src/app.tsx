// The layout: navigation, datacenter, token and theme.

import { useEffect, useRef, useState } from "preact/hooks";
import { useLive } from "./core/live";
import { go, link, Link, type Place, usePlace } from "./core/router";
import { settings } from "./core/settings";
import { keep, kept } from "./core/storage";
import { Icon, type Sign } from "./parts/icons";
import { Notes } from "./parts/notes";
import { Empty, Select } from "./parts/tools";
import { Access } from "./pages/access";
import { Cluster } from "./pages/cluster";
import { Entries, EntryPage } from "./pages/entries";
import { InstancePage } from "./pages/instance";
import { IntentionPage, Intentions } from "./pages/intentions";
import { Kv } from "./pages/kv";
import { NodePage } from "./pages/node";
import { Nodes } from "./pages/nodes";
import { PolicyPage } from "./pages/policy";
import { ProxyPage } from "./pages/proxies";
import { RolePage } from "./pages/role";
import { Service } from "./pages/service";
import { Services } from "./pages/services";
import { Sessions } from "./pages/sessions";
import { SignIn } from "./pages/sign-in";
import { TokenPage } from "./pages/token";

const PAGES: [name: Sign, title: string][][] = [
  [
    ["services", "Services"],
    ["nodes", "Nodes"],
  ],
  [
    ["kv", "Key/value"],
    ["sessions", "Sessions"],
  ],
  [
    ["intentions", "Intentions"],
    ["config", "Config"],
  ],
  [
    ["acls", "Access"],
    ["cluster", "Cluster"],
  ],
];

function Shown({ place }: { place: Place }) {
  const [page, a, b, c] = place.path;
  switch (page) {
    case undefined:
    case "services":
      if (a !== undefined && b !== undefined && c !== undefined) return <InstancePage place={place} name={a} node={b} id={c} />;
      return a === undefined ? <Services place={place} /> : <Service key={a} place={place} name={a} />;
    case "nodes":
      return a === undefined ? <Nodes place={place} /> : <NodePage key={a} place={place} name={a} />;
    case "kv":
      return <Kv place={place} />;
    case "sessions":
      return <Sessions place={place} />;
    case "intentions":
      if (a === "proxies" && b !== undefined) return <ProxyPage key={b} place={place} id={b} />;
      return a === undefined ? <Intentions place={place} /> : <IntentionPage key={`${a}/${b}`} place={place} source={a} destination={b} />;
    case "config":
      return a === undefined ? <Entries place={place} /> : <EntryPage key={`${a}/${b}`} place={place} kind={a} name={b} />;
    case "acls":
      if (a === "tokens" && b !== undefined) return <TokenPage key={b} place={place} id={b} />;
      if (a === "policies" && b !== undefined) return <PolicyPage key={b} place={place} id={b} />;
      if (a === "roles" && b !== undefined) return <RolePage key={b} place={place} id={b} />;
      return <Access place={place} />;
    case "cluster":
      return <Cluster place={place} />;
    default:
      return (
        <Empty>
          <p>This page does not exist.</p>
          <Link class="button" href={link(place.datacenter, ["services"])}>
            Show services
          </Link>
        </Empty>
      );
  }
}

/** Makes “/” focus the search field of the page. */
function useSearchKey(): void {
  useEffect(() => {
    const press = (event: KeyboardEvent) => {
      const target = event.target as HTMLElement;
      if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName)) return;
      const search = document.querySelector<HTMLInputElement>("main input[type=search]");
      if (!search) return;
      event.preventDefault();
      search.focus();
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
}

export function App() {
  const place = usePlace();
  const main = useRef<HTMLElement>(null);
  const [open, setOpen] = useState(false);
  const where = place.path.join("/") || "services";
  useSearchKey();
  useEffect(() => {
    document.title = `${[...place.path].reverse().join(" · ") || "services"} – Concord`;
    setOpen(false);
    // After a navigation, screen readers start at the content. The initial page keeps the browser's behavior.
    if (document.activeElement !== document.body) main.current?.focus({ preventScroll: true });
  }, [where, place.datacenter]);
  return (
    <>
      <a class="skip" href="#main" onClick={(event) => (event.preventDefault(), main.current?.focus())}>
        Skip to content
      </a>
      <header class={open ? "frame open" : "frame"}>
        <div class="brand">
          <Link href={link(place.datacenter, ["services"])}>
            <img src="icon.svg" alt="" width="26" height="26" />
            Concord
          </Link>
          <button type="button" class="menu" aria-expanded={open} aria-label="Menu" onClick={() => setOpen(!open)}>
            <Icon sign="menu" />
          </button>
        </div>
        <div class="more">
          <Datacenters place={place} />
          <nav aria-label="Pages">
            {PAGES.map((group, i) => (
              <ul key={i}>
                {group.map(([name, title]) => (
                  <li key={name}>
                    <Link href={link(place.datacenter, [name])} aria-current={(place.path[0] ?? "services") === name ? "page" : undefined}>
                      <Icon sign={name} />
                      {title}
                    </Link>
                  </li>
                ))}
              </ul>
            ))}
          </nav>
          <div class="foot">
            {settings.acls && <SignIn place={place} />}
            <Theme />
            <p>{`Concord ${settings.version}`}</p>
          </div>
        </div>
      </header>
      <main id="main" ref={main} tabIndex={-1}>
        <Shown place={place} />
      </main>
      <Notes />
    </>
  );
}

/** The datacenter menu. Pages of a single object are left when the datacenter changes, because the object may not exist there. */
function Datacenters({ place }: { place: Place }) {
  const live = useLive<string[]>("/v1/catalog/datacenters", {}, 10_000);
  const names = [...new Set([place.datacenter, ...(live.data ?? [])])].sort();
  const choices = names.map((value) => ({ value, text: value }));
  return <Select label="Datacenter" value={place.datacenter} choices={choices} onChange={(dc) => go(link(dc, place.path.slice(0, 1)))} />;
}

const THEMES = [
  { value: "", text: "System" },
  { value: "light", text: "Light" },
  { value: "dark", text: "Dark" },
];
const KEY = "concord:theme";

function Theme() {
  const [theme, setTheme] = useState(() => kept(KEY));
  useEffect(() => {
    if (theme) document.documentElement.dataset["theme"] = theme;
    else delete document.documentElement.dataset["theme"];
    keep(KEY, theme);
  }, [theme]);
  return <Select label="Theme" value={theme} choices={THEMES} onChange={setTheme} />;
}
