// Peered clusters, the state of their links, and the services that cross them.

import { type Live, mapped, onlyCurrent, useLive } from "../core/live";
import { link, type Route } from "../core/router";
import type { PeeringDocument, PeeringLink, PeeringStreams } from "../core/schema";
import { settings } from "../core/settings";
import { span } from "../core/time";
import type { Having } from "../core/types";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { HEALTH_CHOICES, Health, RANK, type Status, worst } from "../components/status";
import { Await, Card, Empty, Facts, Page, Tags } from "../components/common";
import { Tabs } from "../components/tabs";
import { type Instance, reach } from "./instances";
import { AddPeering, DeletePeering } from "./peering";

type Peer = Having<PeeringDocument, "Name" | "State"> & { StreamStatus: Required<PeeringStreams> };

const STATES: Record<string, [Status, string]> = {
  PENDING: ["warning", "The peer has not used its token yet."],
  ESTABLISHING: ["warning", "The peer has not accepted this cluster yet."],
  ACTIVE: ["passing", "Both clusters exchange their services."],
  FAILING: ["critical", "The link is down. Imported services and their health may be out of date."],
  DELETING: ["none", "The peering is being deleted."],
  TERMINATED: ["critical", "The peer has deleted the peering. Delete it here too, or use a new token."],
};

const statusOf = (peer: Peer): Status => STATES[peer.State]?.[0] ?? "none";
const direction = (peer: Peer) => (peer.PeerServerAddresses ? `This cluster dials ${peer.PeerServerAddresses.join(", ")}` : "The peer dials this cluster");
const byName = (a: Peer, b: Peer) => compare(a.Name, b.Name);

function State({ peer }: { peer: Peer }) {
  return <Health status={statusOf(peer)} text={peer.State.toLowerCase()} />;
}

function usePeer(dc: string, name: string): Live<Peer> {
  return useLive<Peer>(`/v1/peering/${encodeURIComponent(name)}`, { dc });
}

export function Peers({ route }: { route: Route }) {
  const dc = route.datacenter;
  const live = useLive<Peer[]>("/v1/peerings", { dc });
  return (
    <Page title="Peers" about="Independent clusters that share services with this one." actions={dc === settings.datacenter ? <AddPeering dc={dc} /> : <span class="dim">Open the UI of an agent in {dc} to change peerings.</span>}>
      <Browse
        nouns="peers"
        isUnfiltered
        live={live}
        search="Search by name or service"
        keyOf={(peer) => peer.Name}
        texts={(peer) => [peer.Name, ...peer.StreamStatus.ImportedServices, ...peer.StreamStatus.ExportedServices]}
        orders={[
          { name: "health", text: "Worst first", by: (a, b) => RANK[statusOf(a)] - RANK[statusOf(b)] || byName(a, b) },
          { name: "name", text: "Name", by: byName },
        ]}
        empty={
          <p>
            This cluster has no peers. Choose “Create” in one cluster, and “Establish” in the other.
          </p>
        }
        row={(peer) => (
          <Row
            mark={statusOf(peer)}
            href={link(dc, ["peers", peer.Name])}
            title={peer.Name}
            detail={direction(peer)}
            end={<State peer={peer} />}
            under={`${peer.StreamStatus.ImportedServices.length} imported, ${peer.StreamStatus.ExportedServices.length} exported`}
          />
        )}
      />
    </Page>
  );
}

function LinkFacts({ dc, peer }: { dc: string; peer: Peer }) {
  const path = dc === settings.datacenter ? `/v1/internal/peering-link/${encodeURIComponent(peer.Name)}` : undefined;
  // The age in an earlier response is no longer true.
  const seen = onlyCurrent(useLive<PeeringLink>(path)).data;
  const facts: [string, string][] = [
    ["Direction", direction(peer)],
    ["Last contact", !seen ? "unknown" : typeof seen.SilenceMillis !== "number" ? "none with the current leader" : `${span(seen.SilenceMillis)} ago`],
  ];
  if (seen?.Failure) facts.push(["Last failure", seen.Failure]);
  return (
    <Card>
      <Facts facts={facts} />
    </Card>
  );
}

export function PeerPage({ route, name }: { route: Route; name: string }) {
  const dc = route.datacenter;
  const live = usePeer(dc, name);
  const services = (names: string[], path: string[], empty: string) => () => (
    <Browse
      key={path[0]}
      nouns="services"
      live={{ data: names }}
      isUnfiltered
      keyOf={(service) => service}
      texts={(service) => [service]}
      orders={[{ name: "name", text: "Name", by: compare }]}
      empty={<p>{empty}</p>}
      row={(service) => <Row href={link(dc, [...path, service])} title={service} />}
    />
  );
  return (
    <Page
      title={name}
      crumbs={[["Peers", link(dc, ["peers"])]]}
      badges={live.data && <State peer={live.data} />}
      about={live.data && STATES[live.data.State]?.[1]}
      actions={live.data && dc === settings.datacenter && <DeletePeering dc={dc} name={name} peering={live.data} />}
    >
      <Await live={live} gone={<Empty>This cluster has no peer with this name.</Empty>}>
        {(peer) => (
          <>
            <LinkFacts dc={dc} peer={peer} />
            <Tabs
              route={route}
              tabs={[
                { name: "imported", title: "Imported", show: services(peer.StreamStatus.ImportedServices, ["peers", name], "This cluster has no services from the peer.") },
                { name: "exported", title: "Exported", show: services(peer.StreamStatus.ExportedServices, ["services"], "No config entry of the kind exported-services names this peer.") },
              ]}
            />
          </>
        )}
      </Await>
    </Page>
  );
}

export function ImportedService({ route, peer, name }: { route: Route; peer: string; name: string }) {
  const dc = route.datacenter;
  const live = useLive<Instance[]>(`/v1/health/service/${encodeURIComponent(name)}`, { dc, peer });
  const state = mapped(usePeer(dc, peer), (found) => found.State).data;
  return (
    <Page
      title={name}
      crumbs={[
        ["Peers", link(dc, ["peers"])],
        [peer, link(dc, ["peers", peer])],
      ]}
      about={`Instances that ${peer} exports to this cluster.`}
    >
      {state && state !== "ACTIVE" && (
        <div class="stale" role="status">
          {STATES[state]?.[1]}
        </div>
      )}
      <Browse
        nouns="instances"
        live={live}
        keyOf={(i) => `${i.Node.Node}/${i.Service.ID}`}
        texts={(i) => [i.Service.ID, i.Node.Node, reach(i), ...(i.Service.Tags ?? [])]}
        orders={[{ name: "health", text: "Worst first", by: (a, b) => RANK[worst(a.Checks)] - RANK[worst(b.Checks)] || compare(a.Service.ID, b.Service.ID) }]}
        filters={[{ name: "health", label: "Health", choices: HEALTH_CHOICES, fits: (i, value) => worst(i.Checks) === value }]}
        empty={<p>This service has no instances, or your token cannot read them.</p>}
        row={(i) => (
          <Row mark={worst(i.Checks)} title={i.Service.ID} badges={<Tags tags={i.Service.Tags} />} detail={`${reach(i)} on ${i.Node.Node}`} end={<Health status={worst(i.Checks)} />} />
        )}
      />
    </Page>
  );
}
