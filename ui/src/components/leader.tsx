// Banners for the time without a leader, or without a response from the agent.

import { useEffect } from "preact/hooks";
import { connection, watchConnection } from "../core/connection";
import { lastLeaderContact } from "../core/live";
import { link, Link } from "../core/router";
import { useStore } from "../core/store";
import { span } from "../core/time";
import { Outdated } from "./common";
import { useNow } from "./time";

/** Watches the connection to a datacenter, and marks the page that follows as outdated while it is impaired. */
export function ConnectionBanner({ dc }: { dc: string }) {
  const { leader, error, lostAt } = useStore(connection);
  useEffect(() => {
    const stop = new AbortController();
    void watchConnection(dc, stop.signal);
    return () => stop.abort();
  }, [dc]);
  // Without an earlier response, the page shows the errors of its own requests.
  if (lostAt !== undefined) return <Outdated class="pinned" since={lostAt} error={error} />;
  return leader === "" ? <NoLeader dc={dc} /> : null;
}

function NoLeader({ dc }: { dc: string }) {
  useNow(1_000);
  const oldest = useStore(lastLeaderContact);
  const age = oldest > 0 && oldest < Infinity ? `The data is ${span(Date.now() - oldest)} old` : "The data may be out of date";
  return (
    <div class="banner stale pinned">
      <span>
        <strong role="status">{dc} has no leader.</strong> {age}, and changes cannot be saved.
      </span>
      <Link class="button" href={link(dc, ["cluster"], { tab: "servers" })}>
        Show servers
      </Link>
    </div>
  );
}
