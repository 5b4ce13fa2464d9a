// Autopilot settings.

import { ApiError, latest, write } from "../core/api";
import { useOnce } from "../core/live";
import type { AutopilotConfig } from "../core/schema";
import { useDraft } from "../components/draft";
import { ActionButton, Card, TextField } from "../components/common";

type Config = Required<AutopilotConfig>;

const PATH = "/v1/operator/autopilot/configuration";

export function AutopilotSettings({ dc }: { dc: string }) {
  const live = useOnce<Config>(PATH, { dc }, undefined);
  return live.data ? <Form dc={dc} found={live.data} /> : null;
}

function Form({ dc, found }: { dc: string; found: Config }) {
  const read = () => latest<Config>(PATH, dc);
  const draft = useDraft("configuration", found, read);
  const { value, set } = draft;
  const save = () =>
    draft.save(async (merged) => {
      if ([merged.MaxTrailingLogs, merged.MinQuorum].some(Number.isNaN)) throw new Error("Max trailing logs and min quorum must be numbers.");
      if (!(await write<boolean>("PUT", PATH, { dc, cas: merged.ModifyIndex }, merged))) {
        throw new ApiError(409, "The configuration was changed in the meantime. Nothing was written; try again.");
      }
      return (await read()) ?? merged;
    });
  return (
    <Card title="Autopilot settings">
      <form onSubmit={(event) => event.preventDefault()}>
        <label class="inline">
          <input type="checkbox" checked={value.CleanupDeadServers} onChange={() => set({ CleanupDeadServers: !value.CleanupDeadServers })} />
          Remove dead servers when new ones join
        </label>
        <div class="fields">
          <TextField label="Last contact threshold" hint="Time without contact after which a server is unhealthy." value={String(value.LastContactThreshold)} onInput={(text) => set({ LastContactThreshold: text })} />
          <TextField label="Max trailing logs" hint="Maximum number of log entries that a healthy server can lag behind." value={String(value.MaxTrailingLogs)} onInput={(text) => set({ MaxTrailingLogs: Number(text) })} />
          <TextField label="Server stabilization time" hint="Time for which a new server must be healthy before it can vote." value={String(value.ServerStabilizationTime)} onInput={(text) => set({ ServerStabilizationTime: text })} />
          <TextField label="Min quorum" hint="Minimum number of servers to keep; 0 disables the limit." value={String(value.MinQuorum)} onInput={(text) => set({ MinQuorum: Number(text) })} />
        </div>
        <div class="actions">
          <ActionButton disabled={!draft.isEdited} run={save}>
            Save
          </ActionButton>
        </div>
        {draft.conflict}
      </form>
    </Card>
  );
}
