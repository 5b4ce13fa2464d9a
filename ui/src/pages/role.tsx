// An ACL role.

import { useState } from "preact/hooks";
import { segment, write } from "../core/api";
import { useLive } from "../core/live";
import { go, link, type Route } from "../core/router";
import { notify } from "../components/notifications";
import { Remove } from "../components/remove";
import { ActionButton, Await, Page, TextField } from "../components/common";
import type { Named, Policy, Role } from "./access";
import { Identities, nodeIdentities, nodeText, Pick, serviceIdentities, serviceText } from "./permissions";

const EMPTY: Role = { ID: "", Name: "", Description: "" };

export function RolePage({ route, id }: { route: Route; id: string }) {
  const isNew = id === "new";
  const live = useLive<Role>(isNew ? undefined : `/v1/acl/role/${segment(id)}`, { dc: route.datacenter });
  return (
    <Page title={isNew ? "New role" : live.data?.Name || "Role"} crumbs={[["Roles", link(route.datacenter, ["acls", "roles"])]]}>
      <Await live={isNew ? { data: EMPTY } : live}>{(found) => <Form key={found.ID} route={route} found={found} />}</Await>
    </Page>
  );
}

function Form({ route, found }: { route: Route; found: Role }) {
  const dc = route.datacenter;
  const [name, setName] = useState(found.Name);
  const [description, setDescription] = useState(found.Description);
  const [policies, setPolicies] = useState<Named[]>(found.Policies ?? []);
  const [services, setServices] = useState(serviceText(found.ServiceIdentities));
  const [nodes, setNodes] = useState(nodeText(found.NodeIdentities));
  const all = useLive<Policy[]>("/v1/acl/policies", { dc });
  const save = async () => {
    const body = {
      ...(found.ID ? { ID: found.ID } : {}),
      Name: name,
      Description: description,
      Policies: policies.map(({ ID }) => ({ ID })),
      ServiceIdentities: serviceIdentities(services),
      NodeIdentities: nodeIdentities(nodes, dc),
    };
    await write("PUT", found.ID ? `/v1/acl/role/${segment(found.ID)}` : "/v1/acl/role", { dc }, body);
    notify("The role was saved.");
    go(link(dc, ["acls", "roles"]));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <TextField label="Name" value={name} onInput={setName} />
      <TextField label="Description" value={description} onInput={setDescription} />
      <Pick label="Policies" all={all.data ?? []} chosen={policies} onChange={setPolicies} />
      <Identities services={services} nodes={nodes} onServices={setServices} onNodes={setNodes} />
      <div class="actions">
        <ActionButton kind="primary" run={save}>
          Save
        </ActionButton>
        {found.ID && (
          <Remove
            verb="Delete"
            question={`All tokens with the role ${found.Name} lose its permissions.`}
            run={async () => {
              await write("DELETE", `/v1/acl/role/${segment(found.ID)}`, { dc });
              go(link(dc, ["acls", "roles"]));
            }}
            done="The role was deleted."
          />
        )}
      </div>
    </form>
  );
}
