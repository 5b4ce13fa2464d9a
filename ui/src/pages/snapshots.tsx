// Download and restore of snapshots.

import { pendingAction } from "../core/action";
import { bytes } from "../core/api";
import { download } from "../core/bytes";
import type { Route } from "../core/router";
import { ActionButton, Card } from "../components/common";
import { FileButton } from "./kv";

/** Timeout in milliseconds. A snapshot can have gigabytes. */
const TRANSFER_TIMEOUT = 1_800_000;

export function Snapshots({ route }: { route: Route }) {
  const dc = route.datacenter;
  const save = async () => {
    const blob = await bytes("GET", "/v1/snapshot", { dc }, undefined, TRANSFER_TIMEOUT);
    download(`${dc}-${new Date().toISOString().replaceAll(":", "-")}.snap`, blob);
  };
  const restore = (file: File) => {
    const run = () => bytes("PUT", "/v1/snapshot", { dc }, file, TRANSFER_TIMEOUT);
    pendingAction.set({ verb: "Restore", plan: { question: `This replaces the complete state of ${dc} with the content of ${file.name}.`, run, done: "The snapshot was restored." } });
  };
  return (
    <div class="sides">
      <Card title="Save">
        <p>A snapshot contains the complete state of the servers: keys, services, sessions and ACLs with their secrets. Store it securely.</p>
        <ActionButton kind="primary" run={save} done="The snapshot was saved.">
          Save a snapshot
        </ActionButton>
      </Card>
      <Card title="Restore">
        <p>Everything in {dc} is replaced by what the snapshot holds. The file is checked before anything changes.</p>
        <FileButton onFile={restore}>Choose a snapshot</FileButton>
      </Card>
    </div>
  );
}
