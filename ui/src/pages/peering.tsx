// Creation, establishment and deletion of peerings. The API does these only in the datacenter of the agent.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { changedMeanwhile } from "../core/action";
import { latest, segment, write } from "../core/api";
import { go, link } from "../core/router";
import type { PeeringDocument } from "../core/schema";
import { useStore } from "../core/store";
import { tokenVersion } from "../core/token";
import { ConfirmButton } from "../components/action";
import { Code } from "../components/code";
import { ActionButton, plural, TextField } from "../components/common";
import { Dialog } from "../components/dialog";

const NAME_HINT = "Name of the other cluster in this one: lowercase letters, digits and hyphens.";

const pathOf = (name: string): string => `/v1/peering/${segment(name)}`;

interface FormProps {
  dc: string;
  onClose: () => void;
}

/** Throws if a working peering has this name. The API would replace its secret or its addresses without a question. */
async function requireInactive(dc: string, name: string): Promise<void> {
  const peering = await latest<PeeringDocument>(pathOf(name), dc);
  if (peering?.State === "ACTIVE") throw new Error(`Name of the peer: ${name} is an active peering. Choose another name, or delete it first.`);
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
  const [created, setCreated] = useState<{ secret: string; version: number }>();
  const version = useStore(tokenVersion);
  const generate = async () => {
    await requireInactive(dc, name.trim());
    const body = { PeerName: name.trim(), ServerExternalAddresses: addresses.split(/[\s,]+/).filter(Boolean) };
    const { PeeringToken } = await write<{ PeeringToken: string }>("POST", "/v1/peering/token", {}, body);
    setCreated({ secret: PeeringToken, version });
  };
  // The peering token is a secret, so it disappears with a sign-out.
  const secret = created?.version === version && created.secret;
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
            <ActionButton kind="primary" submits disabled={name.trim() === ""} run={generate}>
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
  const [secret, setSecret] = useState("");
  const establish = async () => {
    await requireInactive(dc, name.trim());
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
          <ActionButton kind="primary" submits disabled={name.trim() === "" || secret.trim() === ""} run={establish}>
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
    // The API takes no condition. A peering that was created again, or established with another cluster, has other IDs.
    const now = await latest<PeeringDocument>(pathOf(name), dc);
    if (now?.ID !== peering.ID || now?.PeerID !== peering.PeerID) throw changedMeanwhile(`The peering ${name}`);
    await write("DELETE", pathOf(name));
    go(link(dc, ["peers"]));
  };
  const question = `This cluster loses ${plural(ImportedServices.length, "service")} of ${name}, and ${name} loses ${plural(ExportedServices.length, "service")} of this cluster. Peering again needs a new token.`;
  return <ConfirmButton verb="Delete" plan={{ question, run, done: `The peering ${name} was deleted.` }} />;
}
