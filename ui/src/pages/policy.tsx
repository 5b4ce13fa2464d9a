// An ACL policy and its rules.

import { latestInPrimary, segment, write } from "../core/api";
import { useAclObject, useLive } from "../core/live";
import { go, link, type Route } from "../core/router";
import type { Policy } from "../core/types";
import { Editor } from "../components/code";
import { ObjectChanges } from "../components/changes";
import { useDraft } from "../components/draft";
import { AwaitForm } from "../components/form";
import { ConfirmButton } from "../components/action";
import { ActionButton, Field, Page, TextField } from "../components/common";
import { WordsField } from "./permissions";

const EMPTY: Policy = { ID: "", Name: "", Description: "", Rules: "" };
const MANAGEMENT = "00000000-0000-0000-0000-000000000001";

export function PolicyPage({ route, id }: { route: Route; id: string }) {
  const isNew = id === "new";
  const read = useLive<Policy>(isNew ? undefined : `/v1/acl/policy/${segment(id)}`, { dc: route.datacenter });
  const live = useAclObject(read, route.datacenter);
  return (
    <Page title={isNew ? "New policy" : live.data?.Name || "Policy"} crumbs={[["Policies", link(route.datacenter, ["acls", "policies"])]]}>
      <AwaitForm live={isNew ? { data: EMPTY } : live}>{(found) => <Form key={found.ID} route={route} found={found} />}</AwaitForm>
      {live.data && <ObjectChanges dc={route.datacenter} kind="policy" name={live.data.Name} />}
    </Page>
  );
}

function Form({ route, found }: { route: Route; found: Policy }) {
  const dc = route.datacenter;
  const path = found.ID ? `/v1/acl/policy/${segment(found.ID)}` : "/v1/acl/policy";
  const draft = useDraft("policy", found, found.ID ? () => latestInPrimary<Policy>(path, dc) : undefined);
  const { value, set } = draft;
  const save = async () => {
    if (await draft.save((merged) => write("PUT", path, { dc }, merged))) go(link(dc, ["acls", "policies"]));
  };
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <TextField label="Name" hint="Letters, digits, - and _." value={value.Name} onInput={(Name) => set({ Name })} />
      <TextField label="Description" value={value.Description} onInput={(Description) => set({ Description })} />
      <Field label="Rules" hint='For example: key_prefix "app/" { policy = "write" }'>
        {(id) => <Editor id={id} value={value.Rules ?? ""} language="hcl" onInput={(Rules) => set({ Rules })} rows={12} />}
      </Field>
      <WordsField
        label="Datacenters"
        hint="Datacenters in which the policy is valid, separated by spaces. Empty: all."
        items={value.Datacenters}
        onChange={(Datacenters) => set({ Datacenters })}
        format={String}
        parse={String}
        expected={(word) => (word.includes(":") ? "names with spaces between them" : undefined)}
      />
      <div class="actions">
        <ActionButton validates kind="primary" run={save}>
          Save
        </ActionButton>
        {found.ID && found.ID !== MANAGEMENT && (
          <ConfirmButton
            verb="Delete"
            plan={{
              question: `All tokens and roles with the policy ${found.Name} lose its permissions.`,
              run: async () => {
                await draft.remove(() => write("DELETE", path, { dc }));
                go(link(dc, ["acls", "policies"]));
              },
              done: "The policy was deleted.",
            }}
          />
        )}
      </div>
      {draft.conflict}
    </form>
  );
}
