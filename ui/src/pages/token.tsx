// An ACL token. Its secret ID is only shown on request.

import { useState } from "preact/hooks";
import { latest, latestInPrimary, segment, write } from "../core/api";
import { durationMistake } from "../core/input";
import { useAclObject, useLive } from "../core/live";
import { go, link, type Route } from "../core/router";
import { when } from "../core/time";
import { setToken, token } from "../core/token";
import type { Policy, Role, Token } from "../core/types";
import { ObjectChanges } from "../components/changes";
import { useDraft } from "../components/draft";
import { AwaitForm } from "../components/form";
import { ConfirmButton } from "../components/action";
import { ActionButton, Card, Facts, Page, TextField } from "../components/common";
import { Explain } from "./explain";
import { Identities, Pick } from "./permissions";

const EMPTY: Token = { AccessorID: "", Description: "", Local: false };

const OWN_DELETION = { question: "You are signed in with this token, and a token cannot delete itself. Sign in with another one first." };

/** Returns the secret ID, or an empty text if the API hides it from a caller without `acl:write`. */
const secretOf = ({ SecretID = "" }: Token) => (SecretID === "<hidden>" ? "" : SecretID);

/** A draft outlasts a sign-out, so it must not contain the secret ID. An update keeps the secret ID. */
const withoutSecret = ({ SecretID: _, ...token }: Token): Token => token;

export function TokenPage({ route, id }: { route: Route; id: string }) {
  const isNew = id === "new";
  const read = useLive<Token>(isNew ? undefined : `/v1/acl/token/${segment(id)}`, { dc: route.datacenter });
  const live = useAclObject(read, route.datacenter);
  return (
    <Page title={isNew ? "New token" : live.data?.Description || "Token"} crumbs={[["Tokens", link(route.datacenter, ["acls", "tokens"])]]}>
      <AwaitForm live={isNew ? { data: EMPTY } : live}>{(found) => <Form key={found.AccessorID} route={route} found={live.data ? found : withoutSecret(found)} />}</AwaitForm>
      {!isNew && <ObjectChanges dc={route.datacenter} kind="token" name={id} />}
    </Page>
  );
}

function Form({ route, found }: { route: Route; found: Token }) {
  const dc = route.datacenter;
  const path = found.AccessorID ? `/v1/acl/token/${segment(found.AccessorID)}` : "/v1/acl/token";
  const read = () => (found.Local ? latest : latestInPrimary)<Token>(path, dc).then((now) => now && withoutSecret(now));
  const draft = useDraft("token", withoutSecret(found), found.AccessorID ? read : undefined);
  const { value, set } = draft;
  const [ttl, setTtl] = useState("");
  const allPolicies = useLive<Policy[]>("/v1/acl/policies", { dc });
  const allRoles = useLive<Role[]>("/v1/acl/roles", { dc });
  const save = async () => {
    const saved = await draft.save((merged) => write<Token>("PUT", path, { dc }, ttl ? { ...merged, ExpirationTTL: ttl } : merged).then(withoutSecret));
    if (saved && !found.AccessorID) go(link(dc, ["acls", "tokens", saved.AccessorID]));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      {found.AccessorID && (
        <Card>
          <Facts
            facts={[
              ["Secret ID", <Secret secret={secretOf(found)} />],
              ["Accessor ID", <code>{found.AccessorID}</code>],
              ["Created", when(found.CreateTime)],
              ["Expires", found.ExpirationTime ? when(found.ExpirationTime) : "never"],
              ["Valid in", found.Local ? "this datacenter" : "all datacenters"],
              ...(found.Rules ? ([["Legacy rules", found.Rules]] as [string, string][]) : []),
              ...(found.AuthMethod ? ([["Login with", found.AuthMethod]] as [string, string][]) : []),
            ]}
          />
        </Card>
      )}
      <TextField label="Description" value={value.Description} onInput={(Description) => set({ Description })} />
      <Pick label="Policies" live={allPolicies} chosen={value.Policies ?? []} onChange={(Policies) => set({ Policies })} />
      <Pick label="Roles" live={allRoles} chosen={value.Roles ?? []} onChange={(Roles) => set({ Roles })} />
      <Identities dc={dc} value={value} set={set} />
      {!found.AccessorID && (
        <>
          <label class="inline">
            <input type="checkbox" checked={value.Local} onChange={() => set({ Local: !value.Local })} />
            Valid only in this datacenter
          </label>
          <TextField label="TTL" hint="For example, 8h. Empty: the token does not expire." value={ttl} mistake={ttl ? durationMistake(ttl) : undefined} onInput={(text) => setTtl(text.trim())} />
        </>
      )}
      <div class="actions">
        <ActionButton validates kind="primary" run={save}>
          Save
        </ActionButton>
        {found.AccessorID && <Known route={route} found={found} remove={() => draft.remove(() => write("DELETE", path, { dc }))} />}
      </div>
      {draft.conflict}
      {secretOf(found) && <Explain dc={dc} secret={secretOf(found)} />}
    </form>
  );
}

function Known({ route, found, remove }: { route: Route; found: Token; remove: () => Promise<void> }) {
  const dc = route.datacenter;
  return (
    <>
      <ActionButton
        run={async () => {
          const copy = await write<Token>("PUT", `/v1/acl/token/${segment(found.AccessorID)}/clone`, { dc }, { Description: `${found.Description} (clone)` });
          go(link(dc, ["acls", "tokens", copy.AccessorID]));
        }}
        done="The token was cloned."
      >
        Clone
      </ActionButton>
      {secretOf(found) && (
        <ActionButton run={async () => setToken(secretOf(found))} done="The UI now uses this token.">
          Use here
        </ActionButton>
      )}
      <ConfirmButton
        verb="Delete"
        plan={secretOf(found) === token() && token() !== "" ? OWN_DELETION : {
          question: `All users of the token ${found.Description || found.AccessorID} immediately lose its permissions.`,
          run: async () => {
            await remove();
            go(link(dc, ["acls", "tokens"]));
          },
          done: "The token was deleted.",
        }}
      />
    </>
  );
}

function Secret({ secret }: { secret: string }) {
  const [shown, setShown] = useState(false);
  if (!secret) return <>hidden</>;
  return (
    <>
      {shown ? <code>{secret}</code> : "••••••••"}{" "}
      <button type="button" onClick={() => setShown(!shown)}>
        {shown ? "Hide" : "Show"}
      </button>
    </>
  );
}
