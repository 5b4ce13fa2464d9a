// Explains why a token has or lacks a permission: the rule that applies, and the minimal rule that would grant it.

import { useState } from "preact/hooks";
import { get } from "../core/api";
import { onlyCurrent, usePolled } from "../core/live";
import type { AclExplanation } from "../core/schema";
import { Code } from "../components/code";
import { Health } from "../components/status";
import { Await, Card, Facts, Select, TextField } from "../components/common";

type ApiResponse = Required<AclExplanation>;

const NAMED = ["key", "service", "node", "session", "event", "query", "agent", "intention"];
const RESOURCES = [...NAMED, "operator", "keyring", "acl"].map((value) => ({ value, text: value }));
const LEVELS = ["read", "list", "write"].map((value) => ({ value, text: value }));

/** Checks the current token, or the one with this secret ID. */
export function Explain({ dc, secret }: { dc: string; secret?: string }) {
  const [resource, setResource] = useState("key");
  const [access, setAccess] = useState("read");
  const [name, setName] = useState("");
  const hasName = NAMED.includes(resource);
  const params = { dc, resource, access, name: hasName ? name : "" };
  const question = JSON.stringify([params, secret]);
  const [asked, setAsked] = useState("");
  const load = async (signal: AbortSignal) => (await get<ApiResponse>("/v1/acl/explain", params, { signal, secret })).data;
  const live = onlyCurrent(usePolled(question, asked === question ? load : undefined, 5_000));
  return (
    <Card title={secret === undefined ? "Permissions of the current token" : "Permissions of this token"}>
      <div class="tools">
        <Select label="Access" value={access} choices={LEVELS} onChange={setAccess} />
        <Select label="Resource" value={resource} choices={RESOURCES} onChange={setResource} />
        {hasName && <TextField label={`Name of the ${resource}`} value={name} onInput={setName} />}
        <button type="button" class="primary" onClick={() => setAsked(question)}>
          Explain
        </button>
      </div>
      {asked === question && <Await live={live}>{(answer) => <Explanation answer={answer} />}</Await>}
    </Card>
  );
}

function Explanation({ answer }: { answer: ApiResponse }) {
  return (
    <div role="region" aria-label="Explanation">
      <p>
        <Health status={answer.Allowed ? "passing" : "critical"} text={answer.Allowed ? "Allowed" : "Denied"} />
      </p>
      <Facts
        facts={[
          ["Decided by", answer.Rule ? <code>{answer.Rule}</code> : "default policy (no matching rule)"],
          ["Policy", answer.Policy ?? "—"],
        ]}
      />
      {answer.MinimalRule && (
        <>
          <p>Minimal rule that would allow it:</p>
          <Code text={answer.MinimalRule} language="hcl" label="Minimal rule" />
        </>
      )}
    </div>
  );
}
