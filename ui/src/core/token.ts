// The user's token. It is kept in the browser's local storage and sent as a header, never in a URL.

import { keep, kept } from "./storage";

const KEY = "concord:token";
const SIGN_IN_EVENT = "concord:sign-in";
const listeners = new Set<() => void>();

export function token(): string {
  return kept(KEY);
}

export function setToken(value: string): void {
  keep(KEY, value);
  listeners.forEach((tell) => tell());
}

/** Calls `tell` when the token changes. Returns a function that unsubscribes. */
export function onToken(tell: () => void): () => void {
  listeners.add(tell);
  return () => listeners.delete(tell);
}

/** Opens the token dialog from any page. */
export function requestSignIn(): void {
  dispatchEvent(new Event(SIGN_IN_EVENT));
}

export function onSignInRequest(open: () => void): () => void {
  addEventListener(SIGN_IN_EVENT, open);
  return () => removeEventListener(SIGN_IN_EVENT, open);
}
