// An ACL policy and its rules.

import { useState } from "preact/hooks";
import { segment, write } from "../core/api";
import { useLive } from "../core/live";
import { go, link, type Route } from "../core/router";
import { Editor } from "../components/code";
import { notify } from "../components/notifications";
import { Remove } from "../components/remove";
import { ActionButton, Await, Field, Page, TextField } from "../components/common";
import type { Policy } from "./access";

const EMPTY: Policy = { ID: "", Name: "", Description: "", Rules: "" };
const MANAGEMENT = "00000000-0000-0000-0000-000000000001";

export function PolicyPage({ route, id }: { route: Route; id: string }) {
  const isNew = id === "new";
  const live = useLive<Policy>(isNew ? undefined : `/v1/acl/policy/${segment(id)}`, { dc: route.datacenter });
  return (
    <Page title={isNew ? "New policy" : live.data?.Name || "Policy"} crumbs={[["Policies", link(route.datacenter, ["acls", "policies"])]]}>
      <Await live={isNew ? { data: EMPTY } : live}>{(found) => <Form key={found.ID} route={route} found={found} />}</Await>
    </Page>
  );
}

function Form({ route, found }: { route: Route; found: Policy }) {
  const dc = route.datacenter;
  const [value, setValue] = useState(found);
  const set = (change: Partial<Policy>) => setValue({ ...value, ...change });
  const save = async () => {
    const path = found.ID ? `/v1/acl/policy/${segment(found.ID)}` : "/v1/acl/policy";
    const { Name, Description, Rules, Datacenters } = value;
    await write("PUT", path, { dc }, { ...(found.ID ? { ID: found.ID } : {}), Name, Description, Rules, Datacenters: Datacenters?.filter(Boolean) ?? null });
    notify("The policy was saved.");
    go(link(dc, ["acls", "policies"]));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <TextField label="Name" hint="Letters, digits, - and _." value={value.Name} onInput={(Name) => set({ Name })} />
      <TextField label="Description" value={value.Description} onInput={(Description) => set({ Description })} />
      <Field label="Rules" hint='For example: key_prefix "app/" { policy = "write" }'>
        {(id) => <Editor id={id} value={value.Rules} language="hcl" onInput={(Rules) => set({ Rules })} rows={12} />}
      </Field>
      <TextField
        label="Datacenters"
        hint="Datacenters in which the policy is valid, separated by spaces. Empty: all."
        value={(value.Datacenters ?? []).join(" ")}
        onInput={(text) => set({ Datacenters: text === "" ? null : text.split(" ") })}
      />
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        {found.ID && found.ID !== MANAGEMENT && (
          <Remove
            verb="Delete"
            question={`All tokens and roles with the policy ${found.Name} lose its permissions.`}
            run={async () => {
              await write("DELETE", `/v1/acl/policy/${segment(found.ID)}`, { dc });
              go(link(dc, ["acls", "policies"]));
            }}
            done="The policy was deleted."
          />
        )}
      </div>
    </form>
  );
}
