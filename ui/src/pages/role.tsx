// An ACL role.

import { latestInPrimary, segment, write } from "../core/api";
import { useAclObject, useLive } from "../core/live";
import { go, link, type Route } from "../core/router";
import type { Policy, Role } from "../core/types";
import { ObjectChanges } from "../components/changes";
import { useDraft } from "../components/draft";
import { AwaitForm } from "../components/form";
import { ConfirmButton } from "../components/action";
import { ActionButton, Page, TextField } from "../components/common";
import { Identities, Pick } from "./permissions";

const EMPTY: Role = { ID: "", Name: "", Description: "" };

export function RolePage({ route, id }: { route: Route; id: string }) {
  const isNew = id === "new";
  const read = useLive<Role>(isNew ? undefined : `/v1/acl/role/${segment(id)}`, { dc: route.datacenter });
  const live = useAclObject(read, route.datacenter);
  return (
    <Page title={isNew ? "New role" : live.data?.Name || "Role"} crumbs={[["Roles", link(route.datacenter, ["acls", "roles"])]]}>
      <AwaitForm live={isNew ? { data: EMPTY } : live}>{(found) => <Form key={found.ID} route={route} found={found} />}</AwaitForm>
      {live.data && <ObjectChanges dc={route.datacenter} kind="role" name={live.data.Name} />}
    </Page>
  );
}

function Form({ route, found }: { route: Route; found: Role }) {
  const dc = route.datacenter;
  const all = useLive<Policy[]>("/v1/acl/policies", { dc });
  const path = found.ID ? `/v1/acl/role/${segment(found.ID)}` : "/v1/acl/role";
  const draft = useDraft("role", found, found.ID ? () => latestInPrimary<Role>(path, dc) : undefined);
  const { value, set } = draft;
  const save = async () => {
    if (await draft.save((merged) => write("PUT", path, { dc }, merged))) go(link(dc, ["acls", "roles"]));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <TextField label="Name" value={value.Name} onInput={(Name) => set({ Name })} />
      <TextField label="Description" value={value.Description} onInput={(Description) => set({ Description })} />
      <Pick label="Policies" live={all} chosen={value.Policies ?? []} onChange={(Policies) => set({ Policies })} />
      <Identities dc={dc} value={value} set={set} />
      <div class="actions">
        <ActionButton validates kind="primary" run={save}>
          Save
        </ActionButton>
        {found.ID && (
          <ConfirmButton
            verb="Delete"
            plan={{
              question: `All tokens with the role ${found.Name} lose its permissions.`,
              run: async () => {
                await draft.remove(() => write("DELETE", path, { dc }));
                go(link(dc, ["acls", "roles"]));
              },
              done: "The role was deleted.",
            }}
          />
        )}
      </div>
      {draft.conflict}
    </form>
  );
}
