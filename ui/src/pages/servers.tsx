// The servers: leader, voters, failure tolerance and size of the state.

import { changedMeanwhile } from "../core/action";
import { get, write } from "../core/api";
import { connection } from "../core/connection";
import { mapped, onlyCurrent, useLive } from "../core/live";
import type { Route } from "../core/router";
import type { AgentMember, AutopilotState, RaftConfiguration, RaftServer, ServerState } from "../core/schema";
import { settings } from "../core/settings";
import { useStore } from "../core/store";
import { when } from "../core/time";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { ConfirmButton } from "../components/action";
import { Health } from "../components/status";
import { Card, Facts } from "../components/common";
import { AutopilotSettings } from "./autopilot";

type Server = Required<ServerState>;

type Autopilot = Omit<AutopilotState, "Servers"> & { Servers: Record<string, Server> };

interface Usage {
  Usage: Record<string, { Nodes: number; Services: number; ServiceInstances: number }>;
}

const STATE = "/v1/operator/autopilot/state";
/** Status of a gossip member that responds. */
const ALIVE = 1;
const EVERY = 3_000;
const byName = (a: Server, b: Server) => compare(a.Name, b.Name);
const isLeader = (server: Server) => server.Status === "leader";

export function Servers({ route }: { route: Route }) {
  const dc = route.datacenter;
  const { leader } = useStore(connection);
  const members = onlyCurrent(useLive<AgentMember[]>("/v1/agent/members", dc === settings.datacenter ? {} : { wan: 1 }, EVERY)).data;
  const hasFailed = (id: string | undefined) => {
    const member = members?.find(({ Tags }) => Tags?.["id"] === id);
    return member !== undefined && member.Status !== ALIVE;
  };
  return (
    <>
      {leader === "" ? <WithoutLeader dc={dc} hasFailed={hasFailed} /> : <WithLeader dc={dc} hasFailed={hasFailed} />}
      <AutopilotSettings dc={dc} />
    </>
  );
}

interface Props {
  dc: string;
  /** Reports whether gossip has lost the server with this ID. */
  hasFailed: (id: string | undefined) => boolean;
}

/** Only a leader knows the health of the servers. Without one, the list comes from the Raft configuration and from gossip. */
function WithoutLeader({ dc, hasFailed }: Props) {
  const live = useLive<RaftConfiguration>("/v1/operator/raft/configuration", { dc }, EVERY);
  const statusOf = (server: RaftServer) => (hasFailed(server.ID) ? "critical" : "unknown");
  return (
    <Browse
      nouns="servers"
      live={mapped(live, (configuration) => configuration.Servers ?? [])}
      keyOf={(s) => s.ID ?? ""}
      texts={(s) => [s.Node, s.Address, s.ID]}
      orders={[{ name: "name", text: "Name", by: (a, b) => compare(a.Node ?? "", b.Node ?? "") }]}
      empty={<p>There are no servers.</p>}
      row={(s) => (
        <Row
          mark={statusOf(s)}
          title={s.Node}
          badges={<span class="tag">{s.Voter ? "voter" : "non-voter"}</span>}
          detail={s.Address}
          end={<Health status={statusOf(s)} text={hasFailed(s.ID) ? "failed" : "unknown without a leader"} />}
        />
      )}
    />
  );
}

function WithLeader({ dc, hasFailed }: Props) {
  const live = onlyCurrent(useLive<Autopilot>(STATE, { dc }, EVERY));
  const kept = onlyCurrent(useLive<Usage>("/v1/operator/usage", { dc }, EVERY)).data?.Usage[dc];
  const servers = mapped(live, (all) => Object.values(all.Servers).map((server) => (server.Healthy && hasFailed(server.ID) ? { ...server, Healthy: false, NodeStatus: "failed" } : server)));
  const state = live.data && { ...live.data, Healthy: live.data.Healthy && servers.data?.every((server) => server.Healthy) };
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
        live={servers}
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
    </>
  );
}

/** The API takes no condition, so this checks that the server has not recovered. */
async function remove(dc: string, { ID, Name }: Server): Promise<void> {
  const { data } = await get<Autopilot>(STATE, { dc });
  if (data.Servers[ID]?.Healthy !== false) throw changedMeanwhile(`The health of ${Name}`);
  await write("DELETE", "/v1/operator/raft/peer", { dc, id: ID });
}

function Changes({ dc, server }: { dc: string; server: Server }) {
  if (isLeader(server)) return null;
  if (!server.Healthy) {
    return (
      <ConfirmButton
        verb="Remove"
        plan={{
          question: `This removes ${server.Name} from the Raft configuration. Only do this if it has failed permanently; it cannot return with its old data.`,
          run: () => remove(dc, server),
          done: `${server.Name} was removed.`,
        }}
      />
    );
  }
  if (server.Status !== "voter") return null;
  return (
    <ConfirmButton
      isMild
      verb="Make leader"
      plan={{
        question: `This transfers leadership to ${server.Name}. Writes are delayed for a moment.`,
        run: () => write("POST", "/v1/operator/raft/transfer-leader", { dc, id: server.ID }),
        done: `${server.Name} is the leader.`,
      }}
    />
  );
}
