// Autopilot settings.

import { changedMeanwhile } from "../core/action";
import { get, write } from "../core/api";
import { countMistake, durationMistake } from "../core/input";
import { mapped, usePolledPath } from "../core/live";
import type { AutopilotConfig } from "../core/schema";
import { useDraft } from "../components/draft";
import { ActionButton, Await, Card, TextField } from "../components/common";

type Config = Required<AutopilotConfig>;

/** The configuration with its numbers as they are typed. */
type Fields = Omit<Config, "MaxTrailingLogs" | "MinQuorum"> & { MaxTrailingLogs: string; MinQuorum: string };

const fieldsOf = (config: Config): Fields => ({ ...config, MaxTrailingLogs: String(config.MaxTrailingLogs), MinQuorum: String(config.MinQuorum) });

const PATH = "/v1/operator/autopilot/configuration";

export function AutopilotSettings({ dc }: { dc: string }) {
  const live = mapped(usePolledPath<Config>(PATH, { dc }, 5_000), fieldsOf);
  return (
    <Card title="Autopilot settings">
      <Await live={live}>{(found) => <Form dc={dc} found={found} />}</Await>
    </Card>
  );
}

function Form({ dc, found }: { dc: string; found: Fields }) {
  const read = () => get<Config>(PATH, { dc }).then(({ data }) => fieldsOf(data));
  const draft = useDraft("configuration", found, read);
  const { value, set } = draft;
  const save = () =>
    draft.save(async (merged) => {
      const body = { ...merged, MaxTrailingLogs: Number(merged.MaxTrailingLogs), MinQuorum: Number(merged.MinQuorum) };
      if (!(await write<boolean>("PUT", PATH, { dc, cas: merged.ModifyIndex }, body))) throw changedMeanwhile("The configuration");
      return read();
    });
  const input = (name: "LastContactThreshold" | "MaxTrailingLogs" | "ServerStabilizationTime" | "MinQuorum", check: (text: string) => string | undefined) => ({
    value: String(value[name]),
    mistake: check(String(value[name])),
    onInput: (text: string) => set({ [name]: text.trim() }),
  });
  return (
    <form onSubmit={(event) => event.preventDefault()}>
      <label class="inline">
        <input type="checkbox" checked={value.CleanupDeadServers} onChange={() => set({ CleanupDeadServers: !value.CleanupDeadServers })} />
        Remove dead servers when new ones join
      </label>
      <div class="fields">
        <TextField label="Last contact threshold" hint="Time without contact after which a server is unhealthy." {...input("LastContactThreshold", durationMistake)} />
        <TextField label="Max trailing logs" hint="Maximum number of log entries that a healthy server can lag behind." {...input("MaxTrailingLogs", countMistake)} />
        <TextField label="Server stabilization time" hint="Time for which a new server must be healthy before it can vote." {...input("ServerStabilizationTime", durationMistake)} />
        <TextField label="Min quorum" hint="Minimum number of servers to keep; 0 disables the limit." {...input("MinQuorum", countMistake)} />
      </div>
      <div class="actions">
        <ActionButton validates disabled={!draft.isEdited} run={save}>
          Save
        </ActionButton>
      </div>
      {draft.conflict}
    </form>
  );
}
