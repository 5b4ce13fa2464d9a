// URLs of the pages: `<base><datacenter>/<page>/<segments>?<query>`.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { pendingAction } from "./action";
import { fromConsul, withoutScope } from "./consul-links";
import { settings } from "./settings";
import { mayLeave } from "./unsaved";

export interface Route {
  datacenter: string;
  /** Decoded path segments after the datacenter. */
  path: string[];
  query: URLSearchParams;
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Parses a URL. */
export function route(url: URL): Route {
  const rest = url.pathname.startsWith(settings.base) ? url.pathname.slice(settings.base.length) : "";
  const segments = rest.split("/").filter((part) => part !== "");
  const [datacenter, ...given] = withoutScope(segments.map(decode));
  const [path, implied] = fromConsul(given, rest.endsWith("/"));
  const query = new URLSearchParams({ ...implied, ...Object.fromEntries(url.searchParams) });
  return { datacenter: datacenter ?? settings.datacenter, path, query };
}

/** Returns the URL of a route. */
export function link(datacenter: string, path: string[], query: Record<string, string | undefined> = {}): string {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) if (value !== undefined) search.set(name, value);
  const tail = search.toString();
  return settings.base + [datacenter, ...path].map(encodeURIComponent).join("/") + (tail ? `?${tail}` : "");
}

const MOVED = "concord:moved";
/** Times in milliseconds. Browsers limit how often a page may change its URL. */
const REMEMBER_DELAY = 300;
const RESTORE_TIMEOUT = 10_000;
let remembered: Record<string, string> = {};
let rememberTimer = 0;
let restoring = new AbortController();

/** Writes the parameters of `remember` and the scroll position into the current entry of the browser's history. */
function storePlace(): void {
  clearTimeout(rememberTimer);
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(remembered)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  remembered = {};
  history.replaceState({ top: scrollY }, "", url);
}

/** Scrolls to the stored position as soon as the page is long enough. The browser would do that before a list is loaded. */
function restorePlace(): void {
  const { top = 0 } = (history.state ?? {}) as { top?: number };
  restoring.abort();
  restoring = new AbortController();
  const signal = AbortSignal.any([restoring.signal, AbortSignal.timeout(RESTORE_TIMEOUT)]);
  const observer = new ResizeObserver(() => scrollTo(0, top));
  observer.observe(document.body);
  signal.addEventListener("abort", () => observer.disconnect());
  for (const input of ["wheel", "pointerdown", "keydown"]) addEventListener(input, () => restoring.abort(), { signal });
}

/** Opens a page. Returns false if the user stays because of unsaved changes. */
export function go(href: string, replace = false): boolean {
  if (!mayLeave()) return false;
  restoring.abort();
  storePlace();
  if (replace) history.replaceState(null, "", href);
  else history.pushState(null, "", href);
  dispatchEvent(new Event(MOVED));
  if (!replace) scrollTo(0, 0);
  return true;
}

/** Stores parameters in the URL, so that they survive navigation and can be shared. Empty ones are removed. */
export function remember(query: Record<string, string>): void {
  Object.assign(remembered, query);
  clearTimeout(rememberTimer);
  rememberTimer = window.setTimeout(storePlace, REMEMBER_DELAY);
}

/** Returns the current place and follows the browser's navigation. */
export function useRoute(): Route {
  const [href, setHref] = useState(location.href);
  useEffect(() => {
    let last = location.href;
    const follow = () => {
      last = location.href;
      setHref(last);
    };
    // The browser has already navigated back; this restores the URL if the user stays.
    const back = () => {
      if (!mayLeave()) return history.pushState(null, "", last);
      remembered = {};
      clearTimeout(rememberTimer);
      pendingAction.set(undefined);
      restorePlace();
      return follow();
    };
    history.scrollRestoration = "manual";
    addEventListener("popstate", back);
    addEventListener(MOVED, follow);
    return () => {
      removeEventListener("popstate", back);
      removeEventListener(MOVED, follow);
    };
  }, []);
  return route(new URL(href));
}

interface LinkProps {
  href: string;
  class?: string;
  title?: string;
  "aria-current"?: "page" | undefined;
  children?: ComponentChildren;
}

/** A link to another page of the UI, which does not reload the document. */
export function Link({ href, children, ...rest }: LinkProps) {
  const click = (event: MouseEvent) => {
    if (event.defaultPrevented || event.button !== 0 || event.metaKey || event.ctrlKey || event.shiftKey) return;
    event.preventDefault();
    go(href);
  };
  return (
    <a href={href} onClick={click} {...rest}>
      {children}
    </a>
  );
}
