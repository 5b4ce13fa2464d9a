// Previous versions of a key, if the servers keep them, with an option to restore one.

import { useState } from "preact/hooks";
import { changedMeanwhile } from "../core/action";
import { ApiError } from "../core/api";
import { asText, fromBase64, size } from "../core/bytes";
import { type Entry, kvPath, putIf } from "../core/kv";
import { usePolledPath } from "../core/live";
import type { Route } from "../core/router";
import { when } from "../core/time";
import { ActionButton, Await, Card } from "../components/common";
import { Changes } from "../components/conflict";

interface Version extends Entry {
  Deleted?: boolean;
}

export function History({ route, name, now }: { route: Route; name: string; now: Entry | undefined }) {
  const live = usePolledPath<Version[]>(kvPath(name), { dc: route.datacenter, history: true }, 60_000, now?.ModifyIndex);
  // The servers refuse the request if they keep no history.
  const isOff = live.error instanceof ApiError && live.error.status === 400;
  const none = (
    <p class="dim">
      There are no past versions. Set <code>limits.kv_history_versions</code> on the servers to keep them.
    </p>
  );
  const list = (versions: Version[]) => {
    const past = versions.filter((version) => version.ModifyIndex !== now?.ModifyIndex);
    return past.length === 0 ? none : <ul class="rows">{past.map((version) => <Past key={version.ModifyIndex} route={route} name={name} now={now} version={version} />)}</ul>;
  };
  return (
    <Card title="Past versions">
      <Await live={isOff ? { data: null } : live} gone={none}>
        {list}
      </Await>
    </Card>
  );
}

function Past({ route, name, now, version }: { route: Route; name: string; now: Entry | undefined; version: Version }) {
  const [open, setOpen] = useState(false);
  const data = fromBase64(version.Value);
  const text = asText(data);
  const current = now ? asText(fromBase64(now.Value)) : "";
  const restoreVersion = async () => {
    const done = await putIf(route.datacenter, name, data, version.Flags, now?.ModifyIndex ?? 0, now?.ExpireTime);
    if (!done) throw changedMeanwhile("The key");
  };
  return (
    <li>
      <div class="line">
        <strong>{version.ModifyTime ? when(version.ModifyTime) : `Index ${version.ModifyIndex}`}</strong>
        <span class="dim">{version.Deleted ? "deleted" : `${size(data.length)} · index ${version.ModifyIndex}`}</span>
        {!version.Deleted && (
          <span class="actions">
            {text !== undefined && current !== undefined && (
              <button type="button" aria-expanded={open} onClick={() => setOpen(!open)}>
                {open ? "Hide" : now ? "Compare with current" : "Show"}
              </button>
            )}
            <ActionButton run={restoreVersion} done="The version was restored.">
              Restore
            </ActionButton>
          </span>
        )}
      </div>
      {open && <Changes before={text ?? ""} after={now ? (current ?? "") : (text ?? "")} />}
    </li>
  );
}
