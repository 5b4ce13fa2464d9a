// Explains why a token has or lacks a permission: the rule that applies, and the minimal rule that would grant it.

import { useState } from "preact/hooks";
import { get } from "../core/api";
import type { AclExplanation } from "../core/schema";
import { Code } from "../components/code";
import { Health } from "../components/status";
import { ActionButton, Card, Facts, Select, TextField } from "../components/common";

type ApiResponse = Required<AclExplanation>;

const NAMED = ["key", "service", "node", "session", "event", "query", "agent", "intention"];
const RESOURCES = [...NAMED, "operator", "keyring", "acl"].map((value) => ({ value, text: value }));
const LEVELS = ["read", "list", "write"].map((value) => ({ value, text: value }));

/** Checks the current token, or the one with this secret ID. */
export function Explain({ secret }: { secret?: string }) {
  const [resource, setResource] = useState("key");
  const [access, setAccess] = useState("read");
  const [name, setName] = useState("");
  const [answer, setAnswer] = useState<ApiResponse | undefined>();
  const hasName = NAMED.includes(resource);
  const request = async () => {
    const { data } = await get<ApiResponse>("/v1/acl/explain", { resource, access, name: hasName ? name : "" }, undefined, secret);
    setAnswer(data);
  };
  return (
    <Card title={secret === undefined ? "Permissions of the current token" : "Permissions of this token"}>
      <div class="tools">
        <Select label="Access" value={access} choices={LEVELS} onChange={setAccess} />
        <Select label="Resource" value={resource} choices={RESOURCES} onChange={setResource} />
        {hasName && <TextField label={`Name of the ${resource}`} value={name} onInput={setName} />}
        <ActionButton kind="primary" run={request}>
          Explain
        </ActionButton>
      </div>
      {answer && (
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
      )}
    </Card>
  );
}
