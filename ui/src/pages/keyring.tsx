// Gossip keys: their distribution among the agents, and key rotation.

import { useState } from "preact/hooks";
import { hasReason, write } from "../core/api";
import { toBase64 } from "../core/bytes";
import { mapped, useLive } from "../core/live";
import { useSecret } from "../core/token";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { ConfirmButton } from "../components/action";
import { ActionButton, Card, Empty, TextField } from "../components/common";

interface Ring {
  WAN: boolean;
  Datacenter: string;
  Keys: Record<string, number> | null;
  PrimaryKeys?: Record<string, number> | null;
  NumNodes: number;
}

interface Shown {
  key: string;
  pool: string;
  count: number;
  nodes: number;
  isPrimary: boolean;
}

const KEY_BYTES = 32;
/** Shortens a key, so that it can be recognized but not used. */
const SHOWN = 6;

function keysOf(ring: Ring): Shown[] {
  return Object.entries(ring.Keys ?? {}).map(([key, count]) => ({
    key,
    pool: `${ring.WAN ? "WAN" : "LAN"} of ${ring.Datacenter}`,
    count,
    nodes: ring.NumNodes,
    isPrimary: (ring.PrimaryKeys?.[key] ?? 0) > 0,
  }));
}

export function Keyring() {
  const [again, setAgain] = useState(0);
  const live = useLive<Ring[]>("/v1/operator/keyring", {}, 30_000, again);
  const rows = mapped(live, (rings) => rings.flatMap(keysOf));
  const change = (method: "POST" | "PUT" | "DELETE", Key: string) => async () => {
    await write(method, "/v1/operator/keyring", {}, { Key });
    setAgain((count) => count + 1);
  };
  // Agents without gossip encryption return an error that says so.
  if (rows.data?.length === 0 || hasReason(rows.error, "gossip-not-encrypted")) {
    return (
      <Empty>
        <p>Gossip is not encrypted: anyone who can reach its port can read messages and join the cluster.</p>
        <p>
          Generate a key with <code>consul keygen</code> and set it as <code>encrypt</code> on all agents.
        </p>
      </Empty>
    );
  }
  return (
    <>
      <Browse
        nouns="keys"
        live={rows}
        keyOf={(r) => `${r.pool} ${r.key}`}
        texts={(r) => [r.key.slice(0, SHOWN), r.pool]}
        orders={[
          { name: "pool", text: "Pool", by: (a, b) => compare(a.pool, b.pool) || Number(b.isPrimary) - Number(a.isPrimary) },
          { name: "count", text: "Fewest agents first", by: (a, b) => a.count - b.count },
        ]}
        empty=""
        row={(r) => (
          <Row
            mark={r.count === r.nodes ? "passing" : "warning"}
            title={`${r.key.slice(0, SHOWN)}…`}
            badges={r.isPrimary && <span class="tag kind">in use</span>}
            detail={r.pool}
            end={`${r.count} of ${r.nodes} agents have this key`}
            actions={
              !r.isPrimary && (
                <>
                  <ConfirmButton isMild verb="Use" plan={{ question: `All agents will encrypt messages with ${r.key.slice(0, SHOWN)}…. All of them must have it installed.`, run: change("PUT", r.key), done: "The key is in use." }} />
                  <ConfirmButton verb="Remove" plan={{ question: `Agents will no longer accept messages encrypted with ${r.key.slice(0, SHOWN)}….`, run: change("DELETE", r.key), done: "The key was removed." }} />
                </>
              )
            }
          />
        )}
      />
      <NewKey install={(key) => change("POST", key)()} />
    </>
  );
}

function NewKey({ install }: { install: (key: string) => Promise<void> }) {
  const [key, setKey] = useSecret();
  return (
    <Card title="Rotate the key">
      <p class="dim">Install a new key, use it once all agents have it, and then remove the old one. Store the new key for agents that you add later.</p>
      <form class="tools" onSubmit={(event) => event.preventDefault()}>
        <TextField label="New key" value={key} mistake={/^([\w+/]{22}==|[\w+/]{32}|[\w+/]{43}=)$/.test(key) ? undefined : "Enter 16, 24 or 32 bytes in base64, or choose “Generate”."} onInput={(text) => setKey(text.trim())} />
        <button type="button" onClick={() => setKey(toBase64(crypto.getRandomValues(new Uint8Array(KEY_BYTES))))}>
          Generate
        </button>
        <ActionButton validates kind="primary" disabled={key === ""} run={() => install(key)} done="The key was installed on all agents.">
          Install
        </ActionButton>
      </form>
    </Card>
  );
}
