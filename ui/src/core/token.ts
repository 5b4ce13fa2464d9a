// The user's token. It is kept in the browser's local storage and sent as a header, never in a URL.

import { keep, kept } from "./storage";
import { Store } from "./store";

const KEY = "concord:token";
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

export function setToken(value: string): void {
  keep(KEY, value);
  dropReadData();
}

/** Opens the token dialog from any page. */
export function requestSignIn(): void {
  dispatchEvent(new Event(SIGN_IN_EVENT));
}

export function onSignInRequest(open: () => void): () => void {
  addEventListener(SIGN_IN_EVENT, open);
  return () => removeEventListener(SIGN_IN_EVENT, open);
}
