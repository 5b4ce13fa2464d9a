// Creation, establishment and deletion of peerings. The API does these only in the datacenter of the agent.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { changedMeanwhile, pendingAction } from "../core/action";
import { latest, segment, write } from "../core/api";
import { go, link } from "../core/router";
import type { PeeringDocument } from "../core/schema";
import { useSecret } from "../core/token";
import { plural } from "../core/words";
import { ConfirmButton } from "../components/action";
import { Code } from "../components/code";
import { ActionButton, TextField } from "../components/common";
import { Dialog } from "../components/dialog";

const NAME_HINT = "Name of the other cluster in this one: lowercase letters, digits and hyphens.";

const pathOf = (name: string): string => `/v1/peering/${segment(name)}`;

/** A peering that was created again, or established with another cluster, has other IDs. */
const isSame = (now: PeeringDocument | null, seen: PeeringDocument): boolean => now?.ID === seen.ID && now?.PeerID === seen.PeerID;

interface FormProps {
  dc: string;
  onClose: () => void;
}

/** Runs `send` if the name is free. The API replaces the secret and the addresses of a peering with this name, so that needs a confirmation. */
async function sendOrAsk(dc: string, name: string, send: () => Promise<void>): Promise<void> {
  const read = () => latest<PeeringDocument>(pathOf(name), dc);
  const seen = await read();
  if (!seen) return send();
  if (seen.State === "ACTIVE") throw new Error(`Name of the peer: ${name} is an active peering. Choose another name, or delete it first.`);
  const run = async () => {
    const now = await read();
    if (!isSame(now, seen) || now?.State === "ACTIVE") throw changedMeanwhile(`The peering ${name}`);
    await send();
  };
  const question = `The peering ${name} already exists, and is ${seen.State?.toLowerCase()}. This replaces its secret, so an earlier peering token stops working. The cluster of the new token gets the services that are exported to ${name}.`;
  pendingAction.set({ verb: "Replace", plan: { question, run } });
}

export function AddPeering({ dc }: { dc: string }): JSX.Element {
  const [form, setForm] = useState<"create" | "establish">();
  const close = () => setForm(undefined);
  return (
    <>
      <button type="button" class="primary" onClick={() => setForm("create")}>
        Create
      </button>
      <button type="button" onClick={() => setForm("establish")}>
        Establish
      </button>
      {form === "create" && <Create dc={dc} onClose={close} />}
      {form === "establish" && <Establish dc={dc} onClose={close} />}
    </>
  );
}

function Create({ dc, onClose }: FormProps): JSX.Element {
  const [name, setName] = useState("");
  const [addresses, setAddresses] = useState("");
  const [secret, setSecret] = useSecret();
  const generate = async () => {
    const body = { PeerName: name.trim(), ServerExternalAddresses: addresses.split(/[\s,]+/).filter(Boolean) };
    const { PeeringToken } = await write<{ PeeringToken: string }>("POST", "/v1/peering/token", {}, body);
    setSecret(PeeringToken);
  };
  return (
    <Dialog title="Create a peering" onClose={onClose}>
      <form onSubmit={(event) => event.preventDefault()}>
        {secret ? (
          <>
            <p>Choose “Establish” in the other cluster, and enter this token. It is a secret, and is shown only once.</p>
            <div class="secret">
              <Code text={secret} language="text" label="Peering token" />
            </div>
          </>
        ) : (
          <>
            <TextField label="Name of the peer" hint={NAME_HINT} value={name} onInput={setName} />
            <TextField label="Addresses" hint="Optional: host:port under which the peer reaches the servers of this cluster, separated by spaces." value={addresses} onInput={setAddresses} />
          </>
        )}
        <div class="actions">
          <button type="button" onClick={onClose}>
            Close
          </button>
          {!secret && (
            <ActionButton kind="primary" submits disabled={name.trim() === ""} run={() => sendOrAsk(dc, name.trim(), generate)}>
              Generate token
            </ActionButton>
          )}
        </div>
      </form>
    </Dialog>
  );
}

function Establish({ dc, onClose }: FormProps): JSX.Element {
  const [name, setName] = useState("");
  const [secret, setSecret] = useSecret();
  const establish = async () => {
    await write("POST", "/v1/peering/establish", {}, { PeerName: name.trim(), PeeringToken: secret.replace(/\s/g, "") });
    go(link(dc, ["peers", name.trim()]));
  };
  return (
    <Dialog title="Establish a peering" onClose={onClose}>
      <form onSubmit={(event) => event.preventDefault()}>
        <TextField label="Name of the peer" hint={NAME_HINT} value={name} onInput={setName} />
        <TextField label="Peering token" hint="The token from “Create” in the other cluster." value={secret} onInput={setSecret} />
        <div class="actions">
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <ActionButton kind="primary" submits disabled={name.trim() === "" || secret.trim() === ""} run={() => sendOrAsk(dc, name.trim(), establish)}>
            Establish
          </ActionButton>
        </div>
      </form>
    </Dialog>
  );
}

export function DeletePeering({ dc, name, peering }: { dc: string; name: string; peering: PeeringDocument }): JSX.Element {
  const { ImportedServices = [], ExportedServices = [] } = peering.StreamStatus ?? {};
  const run = async () => {
    // The API takes no condition.
    if (!isSame(await latest<PeeringDocument>(pathOf(name), dc), peering)) throw changedMeanwhile(`The peering ${name}`);
    await write("DELETE", pathOf(name));
    go(link(dc, ["peers"]));
  };
  const question = `This cluster loses ${plural(ImportedServices.length, "service")} of ${name}, and ${name} loses ${plural(ExportedServices.length, "service")} of this cluster. Peering again needs a new token.`;
  return <ConfirmButton verb="Delete" plan={{ question, run, done: `The peering ${name} was deleted.` }} />;
}
