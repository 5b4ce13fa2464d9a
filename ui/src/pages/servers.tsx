// The servers: leader, voters, failure tolerance and size of the state.

import { write } from "../core/api";
import { mapped, useLive } from "../core/live";
import type { Route } from "../core/router";
import type { AutopilotState, ServerState } from "../core/schema";
import { when } from "../core/time";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { Remove } from "../components/remove";
import { Health } from "../components/status";
import { Card, Facts, plural } from "../components/common";
import { AutopilotSettings } from "./autopilot";

type Server = Required<ServerState>;

type Autopilot = Omit<AutopilotState, "Servers"> & { Servers: Record<string, Server> };

interface Usage {
  Usage: Record<string, { Nodes: number; Services: number; ServiceInstances: number }>;
}

const EVERY = 3_000;
const byName = (a: Server, b: Server) => compare(a.Name, b.Name);
const isLeader = (server: Server) => server.Status === "leader";

export function Servers({ route }: { route: Route }) {
  const dc = route.datacenter;
  const live = useLive<Autopilot>("/v1/operator/autopilot/state", { dc }, EVERY);
  const usage = useLive<Usage>("/v1/operator/usage", { dc }, EVERY);
  const state = live.data;
  const kept = usage.data?.Usage[dc];
  return (
    <>
      {state && (
        <Card>
          <Facts
            facts={[
              ["Autopilot", <Health status={state.Healthy ? "passing" : "critical"} text={state.Healthy ? "all servers are healthy" : "some servers are unhealthy"} />],
              ["Failure tolerance", String(state.FailureTolerance)],
              ["Voters", String(state.Voters?.length ?? 0)],
              ...(kept ? ([["Catalog", `${plural(kept.Nodes, "node")}, ${plural(kept.Services, "service")}, ${plural(kept.ServiceInstances, "instance")}`]] as [string, string][]) : []),
            ]}
          />
          {state.FailureTolerance === 0 && <p class="dim">If one more server fails, writes are not possible until it recovers. Three servers tolerate one failure, five tolerate two.</p>}
        </Card>
      )}
      <Browse
        nouns="servers"
        live={mapped(live, (all) => Object.values(all.Servers))}
        keyOf={(s) => s.ID}
        texts={(s) => [s.Name, s.Address, s.ID, s.Status, s.Version]}
        orders={[
          { name: "leader", text: "Leader first", by: (a, b) => Number(isLeader(b)) - Number(isLeader(a)) || byName(a, b) },
          { name: "health", text: "Worst first", by: (a, b) => Number(a.Healthy) - Number(b.Healthy) || byName(a, b) },
          { name: "name", text: "Name", by: byName },
        ]}
        empty={<p>There are no servers.</p>}
        row={(s) => (
          <Row
            mark={s.Healthy ? "passing" : "critical"}
            title={s.Name}
            badges={<span class={isLeader(s) ? "tag kind" : "tag"}>{s.Status}</span>}
            detail={`${s.Address} · ${s.Version}`}
            end={<Health status={s.Healthy ? "passing" : "critical"} text={s.Healthy ? "healthy" : `unhealthy, ${s.NodeStatus}`} />}
            under={isLeader(s) ? `since ${when(s.StableSince)}` : `last contact ${s.LastContact} ago`}
            actions={<Changes dc={dc} server={s} />}
          />
        )}
      />
      <AutopilotSettings dc={dc} />
    </>
  );
}

function Changes({ dc, server }: { dc: string; server: Server }) {
  if (isLeader(server)) return null;
  if (!server.Healthy) {
    return (
      <Remove
        verb="Remove"
        question={`This removes ${server.Name} from the Raft configuration. Only do this if it has failed permanently; it cannot return with its old data.`}
        run={() => write("DELETE", "/v1/operator/raft/peer", { dc, id: server.ID })}
        done={`${server.Name} was removed.`}
      />
    );
  }
  if (server.Status !== "voter") return null;
  return (
    <Remove
      mild
      verb="Make leader"
      question={`This transfers leadership to ${server.Name}. Writes are delayed for a moment.`}
      run={() => write("POST", "/v1/operator/raft/transfer-leader", { dc, id: server.ID })}
      done={`${server.Name} is the leader.`}
    />
  );
}
