// Autopilot settings.

import { useState } from "preact/hooks";
import { ApiError, write } from "../core/api";
import { useOnce } from "../core/live";
import { ActionButton, Card, TextField } from "../components/common";

interface Config {
  CleanupDeadServers: boolean;
  LastContactThreshold: string;
  MaxTrailingLogs: number;
  MinQuorum: number;
  ServerStabilizationTime: string;
  ModifyIndex: number;
}

const PATH = "/v1/operator/autopilot/configuration";

export function AutopilotSettings({ dc }: { dc: string }) {
  const [saved, setSaved] = useState(0);
  const live = useOnce<Config>(PATH, { dc }, saved);
  if (!live.data) return null;
  return <Form key={live.data.ModifyIndex} dc={dc} found={live.data} onSaved={() => setSaved(saved + 1)} />;
}

function Form({ dc, found, onSaved }: { dc: string; found: Config; onSaved: () => void }) {
  const [value, setValue] = useState(found);
  const set = (change: Partial<Config>) => setValue({ ...value, ...change });
  const save = async () => {
    const { ModifyIndex, ...body } = value;
    if (!(await write<boolean>("PUT", PATH, { dc, cas: ModifyIndex }, body))) {
      onSaved();
      throw new ApiError(409, "The settings were changed in the meantime. Review them before you save again.");
    }
    onSaved();
  };
  return (
    <Card title="Autopilot settings">
      <form onSubmit={(event) => event.preventDefault()}>
        <label class="inline">
          <input type="checkbox" checked={value.CleanupDeadServers} onChange={() => set({ CleanupDeadServers: !value.CleanupDeadServers })} />
          Remove dead servers when new ones join
        </label>
        <div class="fields">
          <TextField label="Last contact threshold" hint="Time without contact after which a server is unhealthy." value={value.LastContactThreshold} onInput={(text) => set({ LastContactThreshold: text })} />
          <TextField label="Max trailing logs" hint="Maximum number of log entries that a healthy server can lag behind." value={String(value.MaxTrailingLogs)} onInput={(text) => set({ MaxTrailingLogs: Number(text) })} />
          <TextField label="Server stabilization time" hint="Time for which a new server must be healthy before it can vote." value={value.ServerStabilizationTime} onInput={(text) => set({ ServerStabilizationTime: text })} />
          <TextField label="Min quorum" hint="Minimum number of servers to keep; 0 disables the limit." value={String(value.MinQuorum)} onInput={(text) => set({ MinQuorum: Number(text) })} />
        </div>
        <div class="actions">
          <ActionButton disabled={value === found} run={save} done="The settings were saved.">
            Save
          </ActionButton>
        </div>
      </form>
    </Card>
  );
}
