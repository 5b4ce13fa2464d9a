// The user's token: entered manually or obtained by a login through an OIDC auth method.

import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, get, hasReason, messageOf, write } from "../core/api";
import { usePolledPath } from "../core/live";
import { go, link, type Route } from "../core/router";
import { settings } from "../core/settings";
import { keep, kept } from "../core/storage";
import { useStore } from "../core/store";
import { when } from "../core/time";
import { dropReadData, loginDatacenter, onSignInRequest, setToken, token, tokenVersion } from "../core/token";
import { Dialog } from "../components/dialog";
import { Icon } from "../components/icons";
import { notify } from "../components/notifications";
import { ActionButton, Field, TextField } from "../components/common";
import type { Token } from "../core/types";

const WAITING = "concord:oidc";
/** Storage key for the last auth method, which is preselected. */
const METHOD = "concord:method";

/** Time in milliseconds. */
const CHECK_INTERVAL = 2_000;

/** Returns the token in use. A blocking query would not notice its expiration or a change of its permissions, so this polls it. */
function useOwnToken(dc: string): { own: Token | undefined; isInvalid: boolean } {
  useStore(tokenVersion);
  const secret = token();
  const { data, error } = usePolledPath<Token>(secret ? "/v1/acl/token/self" : undefined, { dc }, CHECK_INTERVAL);
  const isInvalid = hasReason(error, "unknown-token");
  const rights = isInvalid ? "none" : data && JSON.stringify([data.Policies, data.Roles, data.ServiceIdentities, data.NodeIdentities, data.TemplatedPolicies, data.Rules]);
  const last = useRef<{ secret: string; rights: string }>(undefined);
  useEffect(() => {
    if (!rights) return;
    const isChanged = last.current?.secret === secret ? last.current.rights !== rights : isInvalid;
    last.current = { secret, rights };
    if (isChanged) dropReadData();
  }, [secret, rights]);
  return { own: data ?? undefined, isInvalid };
}

const nameOf = (own: Token) => own.Description || own.Name || own.AccessorID;

export function SignIn({ route }: { route: Route }) {
  const [open, setOpen] = useState(false);
  const { own, isInvalid } = useOwnToken(route.datacenter);
  const has = token() !== "";
  const label = `Token: ${own ? nameOf(own) : isInvalid ? "expired or deleted" : has ? "not checked" : "none"}`;
  useEffect(() => onSignInRequest(() => setOpen(true)), []);
  useEffect(() => void finish(route), []);
  return (
    <>
      <button type="button" class="account" title={label} onClick={() => setOpen(true)}>
        <Icon sign="acls" />
        <span class={isInvalid ? "clipped wrong" : "clipped"}>{label}</span>
      </button>
      {open && <Enter route={route} onClose={() => setOpen(false)} has={has} own={own} />}
    </>
  );
}

function Enter({ route, onClose, has, own }: { route: Route; onClose: () => void; has: boolean; own: Token | undefined }) {
  const [secret, setSecret] = useState("");
  const [method, setMethod] = useState(() => kept(METHOD));
  const use = async () => {
    if (!/^[ -~]+$/.test(secret.trim())) throw new Error("Secret ID: it has characters that no token contains. Copy it again.");
    const stale = (await get<string>("/v1/status/leader", { dc: route.datacenter }, { secret: "" })).data === "";
    const self = await get<Token>("/v1/acl/token/self", { dc: route.datacenter, stale }, { secret: secret.trim() }).catch((error: unknown) => {
      if (!(error instanceof ApiError) || !error.denied) throw error;
      throw new ApiError(error.status, `There is no token with this secret ID (${error.message}). Check that it is complete; the token may also have expired or been deleted.`);
    });
    setToken(secret.trim());
    notify(`Signed in as ${nameOf(self.data)}.`);
    onClose();
  };
  const signOut = async () => {
    const [old, loginDc] = [token(), loginDatacenter()];
    setToken("");
    onClose();
    // A token from a login is no longer needed and is deleted; the servers refuse that for any other token.
    await write("POST", "/v1/acl/logout", { dc: loginDc || route.datacenter }, undefined, old).catch((error: unknown) => {
      if (loginDc && !hasReason(error, "unknown-token")) notify(`The token of your login may still be valid. ${messageOf(error)}`, true);
    });
  };
  return (
    <Dialog title="Your token" onClose={onClose}>
      {own && (
        <p>
          Signed in as <strong>{nameOf(own)}</strong>, with the accessor ID <code>{own.AccessorID}</code>.{own.ExpirationTime && ` It expires ${when(own.ExpirationTime)}.`}
        </p>
      )}
      <form onSubmit={(event) => event.preventDefault()}>
        <Field label="Secret ID" hint="Stored in this browser until you sign out, and only sent to this agent.">
          {(id) => <input id={id} type="password" autocomplete="off" value={secret} onInput={(event) => setSecret(event.currentTarget.value)} />}
        </Field>
        <div class="actions">
          <ActionButton kind="primary" submits disabled={secret.trim() === ""} run={use}>
            Use this token
          </ActionButton>
          {has && (
            <ActionButton run={signOut} done="You signed out.">
              Sign out
            </ActionButton>
          )}
        </div>
      </form>
      <form class="apart" onSubmit={(event) => event.preventDefault()}>
        <TextField
          label="Or sign in with an OIDC auth method"
          hint="Name of the auth method. Its provider then asks you to log in."
          value={method}
          onInput={setMethod}
        />
        <div class="actions">
          <ActionButton submits disabled={method.trim() === ""} run={() => begin(route, method.trim())}>
            Sign in
          </ActionButton>
          <button type="button" class="last" onClick={onClose}>
            Close
          </button>
        </div>
      </form>
    </Dialog>
  );
}

const back = () => `${location.origin}${settings.base}oidc/callback`;

async function begin(route: Route, method: string): Promise<void> {
  const nonce = [...crypto.getRandomValues(new Uint8Array(20))].map((b) => b.toString(16).padStart(2, "0")).join("");
  const { AuthURL } = await write<{ AuthURL: string }>("POST", "/v1/acl/oidc/auth-url", { dc: route.datacenter }, { AuthMethod: method, RedirectURI: back(), ClientNonce: nonce });
  if (!/^https?:\/\//i.test(AuthURL)) throw new Error(`The auth method ${method} has no login URL. Check that its type is oidc.`);
  sessionStorage.setItem(WAITING, JSON.stringify({ nonce, method, dc: route.datacenter }));
  keep(METHOD, method);
  location.assign(AuthURL);
}

/** Completes a login: the provider redirects here with a code in the URL, which is removed immediately. */
async function finish(route: Route): Promise<void> {
  if (route.datacenter !== "oidc" || route.path[0] !== "callback") return;
  const code = route.query.get("code") ?? "";
  const state = route.query.get("state") ?? "";
  go(link(settings.datacenter, ["overview"]), true);
  try {
    const waiting = JSON.parse(sessionStorage.getItem(WAITING) ?? "null") as { nonce: string; method: string; dc: string } | null;
    sessionStorage.removeItem(WAITING);
    if (!waiting || !code) throw new Error(route.query.get("error_description") ?? "The login was not completed. Try again.");
    const body = { AuthMethod: waiting.method, State: state, Code: code, ClientNonce: waiting.nonce };
    const made = await write<Token>("POST", "/v1/acl/oidc/callback", { dc: waiting.dc }, body);
    setToken(made.SecretID ?? "", waiting.dc);
    notify("You are signed in.");
  } catch (error) {
    notify(messageOf(error), true);
  }
}
