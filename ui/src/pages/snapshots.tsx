// Download and restore of snapshots.

import { useState } from "preact/hooks";
import { bytes, messageOf } from "../core/api";
import { download } from "../core/bytes";
import type { Route } from "../core/router";
import { Confirm } from "../components/dialog";
import { notify } from "../components/notifications";
import { ActionButton, Card } from "../components/common";
import { FileButton } from "./kv";

export function Snapshots({ route }: { route: Route }) {
  const dc = route.datacenter;
  const [file, setFile] = useState<File | undefined>();
  const save = async () => {
    const blob = await bytes("GET", "/v1/snapshot", { dc });
    download(`${dc}-${new Date().toISOString().replaceAll(":", "-")}.snap`, blob);
  };
  const restore = async () => {
    const chosen = file;
    setFile(undefined);
    if (!chosen) return;
    try {
      await bytes("PUT", "/v1/snapshot", { dc }, chosen);
      notify("The snapshot was restored.");
    } catch (error) {
      notify(messageOf(error), true);
    }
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
        <FileButton onFile={setFile}>Choose a snapshot</FileButton>
      </Card>
      {file && (
        <Confirm
          title="Restore the snapshot?"
          text={`This replaces the complete state of ${dc} with the content of ${file.name}.`}
          verb="Restore"
          onYes={() => void restore()}
          onNo={() => setFile(undefined)}
        />
      )}
    </div>
  );
}
