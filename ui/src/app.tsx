// The layout: navigation, datacenter, token and theme.

import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { useLive } from "./core/live";
import { go, link, Link, type Route, useRoute } from "./core/router";
import { settings } from "./core/settings";
import { keep, kept } from "./core/storage";
import { PendingAction } from "./components/action";
import { Icon, type Sign } from "./components/icons";
import { ConnectionBanner } from "./components/leader";
import { Notes } from "./components/notifications";
import { Empty, Problem, Select } from "./components/common";
import { Access } from "./pages/access";
import { ChangesPage } from "./pages/changes";
import { Cluster } from "./pages/cluster";
import { Entries, EntryPage } from "./pages/entries";
import { InstancePage } from "./pages/instance";
import { IntentionById, IntentionPage, Intentions } from "./pages/intentions";
import { Kv } from "./pages/kv";
import { NodePage } from "./pages/node";
import { Nodes } from "./pages/nodes";
import { Overview } from "./pages/overview";
import { ImportedService, PeerPage, Peers } from "./pages/peers";
import { PolicyPage } from "./pages/policy";
import { ProxyPage } from "./pages/proxies";
import { RolePage } from "./pages/role";
import { GlobalSearch } from "./pages/search";
import { Service } from "./pages/service";
import { Services } from "./pages/services";
import { Sessions } from "./pages/sessions";
import { SignIn } from "./pages/sign-in";
import { TokenPage } from "./pages/token";
import { Traffic } from "./pages/traffic";

const PAGES: [name: Sign, title: string][][] = [
  [
    ["overview", "Overview"],
    ["changes", "Changes"],
  ],
  [
    ["services", "Services"],
    ["nodes", "Nodes"],
    ["peers", "Peers"],
  ],
  [
    ["kv", "Key/value"],
    ["sessions", "Sessions"],
  ],
  [
    ["traffic", "Traffic"],
    ["intentions", "Intentions"],
    ["config", "Config"],
  ],
  [
    ["acls", "Access"],
    ["cluster", "Cluster"],
  ],
];

function Shown({ route }: { route: Route }) {
  const [page, a, b, c] = route.path;
  switch (page) {
    case undefined:
    case "overview":
      return <Overview dc={route.datacenter} />;
    case "changes":
      return <ChangesPage route={route} />;
    case "services":
      if (a !== undefined && b !== undefined && c !== undefined) return <InstancePage key={route.path.join("/")} route={route} name={a} node={b} id={c} />;
      return a === undefined ? <Services route={route} /> : <Service key={a} route={route} name={a} />;
    case "nodes":
      return a === undefined ? <Nodes route={route} /> : <NodePage key={a} route={route} name={a} />;
    case "peers":
      if (a !== undefined && b !== undefined) return <ImportedService key={`${a}/${b}`} route={route} peer={a} name={b} />;
      return a === undefined ? <Peers route={route} /> : <PeerPage key={a} route={route} name={a} />;
    case "kv":
      return <Kv route={route} />;
    case "sessions":
      return <Sessions route={route} />;
    case "traffic":
      return <Traffic key={route.query.get("service")} route={route} />;
    case "intentions":
      if (a === "proxies" && b !== undefined && !route.query.has("peer")) return <ProxyPage key={b} route={route} id={b} />;
      if (a !== undefined && a !== "new" && b === undefined) return <IntentionById key={a} route={route} id={a} />;
      return a === undefined ? <Intentions route={route} /> : <IntentionPage key={`${a}/${b}?${route.query}`} route={route} source={a} destination={b} />;
    case "config":
      return a === undefined ? <Entries route={route} /> : <EntryPage key={`${a}/${b}`} route={route} kind={a} name={b} />;
    case "acls":
      if (a === "tokens" && b !== undefined) return <TokenPage key={b} route={route} id={b} />;
      if (a === "policies" && b !== undefined) return <PolicyPage key={b} route={route} id={b} />;
      if (a === "roles" && b !== undefined) return <RolePage key={b} route={route} id={b} />;
      return <Access route={route} />;
    case "cluster":
      return <Cluster route={route} />;
    default:
      return (
        <Empty>
          <p>This page does not exist.</p>
          <Link class="button" href={link(route.datacenter, ["services"])}>
            Show services
          </Link>
        </Empty>
      );
  }
}

/** Shows a page. If it throws, it would otherwise keep showing its last data. */
function Guarded({ route }: { route: Route }) {
  const [error] = useErrorBoundary();
  return error ? <Problem error={error} /> : <Shown route={route} />;
}

/** Makes Ctrl+K focus the global search, and “/” the search field of the page if it has one. */
function useSearchKey(): void {
  useEffect(() => {
    const press = (event: KeyboardEvent) => {
      const target = event.target as HTMLElement;
      const hasModifier = event.ctrlKey || event.metaKey;
      const isSlash = event.key === "/" && !hasModifier && !event.altKey && !/^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName);
      if (!isSlash && !(hasModifier && event.key === "k")) return;
      const search = (isSlash && document.querySelector<HTMLElement>("main input[type=search]")) || document.querySelector<HTMLElement>(".finder input");
      if (!search) return;
      event.preventDefault();
      search.focus();
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
}

export function App() {
  const route = useRoute();
  const main = useRef<HTMLElement>(null);
  const [open, setOpen] = useState(false);
  // Lists read their filters from the URL only once, so each search result opens a new page.
  const [searches, setSearches] = useState(0);
  const where = route.path.join("/") || "overview";
  useSearchKey();
  useEffect(() => {
    document.title = `${[...route.path].reverse().join(" · ") || "overview"} – Concord`;
    setOpen(false);
    // After a navigation, screen readers start at the content. The initial page keeps the browser's behavior.
    if (document.activeElement !== document.body) main.current?.focus({ preventScroll: true });
  }, [where, route.datacenter, searches]);
  return (
    <>
      <a class="skip" href="#main" onClick={(event) => (event.preventDefault(), main.current?.focus())}>
        Skip to content
      </a>
      <header class={open ? "frame open" : "frame"}>
        <div class="brand">
          <Link href={link(route.datacenter, ["overview"])}>
            <img src="icon.svg" alt="" width="26" height="26" />
            Concord
          </Link>
          <button type="button" class="menu" aria-expanded={open} aria-label="Menu" onClick={() => setOpen(!open)}>
            <Icon sign="menu" />
          </button>
        </div>
        <div class="more">
          <GlobalSearch dc={route.datacenter} onOpen={() => setSearches(searches + 1)} />
          <Datacenters route={route} />
          <nav aria-label="Pages">
            {PAGES.map((group, i) => (
              <ul key={i}>
                {group.map(([name, title]) => (
                  <li key={name}>
                    <Link href={link(route.datacenter, [name])} aria-current={(route.path[0] ?? "overview") === name ? "page" : undefined}>
                      <Icon sign={name} />
                      {title}
                    </Link>
                  </li>
                ))}
              </ul>
            ))}
          </nav>
          <div class="foot">
            {settings.acls && <SignIn route={route} />}
            <Theme />
            <p>{`Concord ${settings.version}`}</p>
          </div>
        </div>
      </header>
      <main id="main" ref={main} tabIndex={-1}>
        <ConnectionBanner dc={route.datacenter} />
        <Guarded key={`${route.datacenter}/${where}/${searches}`} route={route} />
      </main>
      <PendingAction />
      <Notes />
    </>
  );
}

/** The datacenter menu. Pages of a single object are left when the datacenter changes, because the object may not exist there. */
function Datacenters({ route }: { route: Route }) {
  const live = useLive<string[]>("/v1/catalog/datacenters", {}, 10_000);
  const names = [...new Set([route.datacenter, ...(live.data ?? [])])].sort();
  const choices = names.map((value) => ({ value, text: value }));
  return <Select label="Datacenter" value={route.datacenter} choices={choices} onChange={(dc) => go(link(dc, route.path.slice(0, 1)))} />;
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
