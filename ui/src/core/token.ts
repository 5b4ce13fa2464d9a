// The user's token. It is kept in the browser's local storage and sent as a header, never in a URL.

import { useEffect, useState } from "preact/hooks";
import { keep, kept } from "./storage";
import { Store, useStore } from "./store";

const KEY = "concord:token";
const LOGIN_KEY = "concord:login-datacenter";
const SIGN_IN_EVENT = "concord:sign-in";

/** Changes when the token is replaced or stops being valid. Nothing that was read before may be shown afterwards. */
export const tokenVersion = new Store(0);

export function dropReadData(): void {
  tokenVersion.set(tokenVersion.value + 1);
}

/** Follows the token when another tab changes it. */
export function watchOtherTabs(): void {
  // An event without a key reports that the storage was cleared.
  addEventListener("storage", ({ key }) => (key === KEY || key === null) && dropReadData());
  // A page that the browser restores from its cache has missed these events.
  addEventListener("pageshow", ({ persisted }) => persisted && dropReadData());
}

export function token(): string {
  return kept(KEY);
}

/** Returns the datacenter of the login that has created the token; empty for an entered token. */
export const loginDatacenter = (): string => kept(LOGIN_KEY);

export function setToken(value: string, loginDc = ""): void {
  keep(LOGIN_KEY, loginDc);
  keep(KEY, value);
  dropReadData();
}

/** Returns the state of a secret on the page, such as a gossip key. Unlike other input, it is cleared when the token changes. */
export function useSecret(): [string, (secret: string) => void] {
  const [secret, setSecret] = useState("");
  useEffect(() => tokenVersion.subscribe(() => setSecret("")), []);
  // A response can arrive after the sign-out.
  const version = useStore(tokenVersion);
  return [secret, (next) => setSecret(version === tokenVersion.value ? next : "")];
}

/** Opens the token dialog from any page. */
export function requestSignIn(): void {
  dispatchEvent(new Event(SIGN_IN_EVENT));
}

export function onSignInRequest(open: () => void): () => void {
  addEventListener(SIGN_IN_EVENT, open);
  return () => removeEventListener(SIGN_IN_EVENT, open);
}
