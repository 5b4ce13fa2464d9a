// All nodes with their health and their round-trip time from the agent that serves the page.

import { connection } from "../core/connection";
import { type Coordinate, distance } from "../core/distance";
import { mapped, useLive } from "../core/live";
import { link, type Route } from "../core/router";
import { useStore } from "../core/store";
import type { NodeHealth } from "../core/types";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { Chip, HEALTH_CHOICES, Health, RANK } from "../components/status";
import { Page } from "../components/common";

export interface NodeCoordinate {
  Node: string;
  Segment: string;
  Coord: Coordinate;
}

type Shown = NodeHealth & { rtt: number | undefined };

/** Coordinates change constantly, so they are only refreshed occasionally. */
export const COORDINATES_INTERVAL = 10_000;

/** A badge for the failing services of a node. They do not affect the health of the node itself. */
export function FailingServices({ node }: { node: NodeHealth }) {
  return node.FailingInstances > 0 ? <Chip status="warning">{`${node.FailingInstances} of ${plural(node.Instances, "service")} failing`}</Chip> : null;
}

const byName = (a: Shown, b: Shown) => compare(a.Node.Node, b.Node.Node);

export function Nodes({ route }: { route: Route }) {
  const dc = route.datacenter;
  const nodes = useLive<NodeHealth[]>("/v1/internal/ui/node-health", { dc });
  const coordinates = useLive<NodeCoordinate[]>("/v1/coordinate/nodes", { dc }, COORDINATES_INTERVAL);
  const self = useLive<{ Config: { NodeName: string } }>("/v1/agent/self", {}, 60_000);
  const { leader } = useStore(connection);
  const own = self.data?.Config.NodeName;
  const places = new Map((coordinates.data ?? []).map((spot) => [spot.Node, spot.Coord]));
  const from = own === undefined ? undefined : places.get(own);
  const live = mapped(nodes, (all) =>
    all.map((node): Shown => {
      const to = places.get(node.Node.Node);
      return { ...node, rtt: from && to && node.Node.Node !== own ? distance(from, to) : undefined };
    }),
  );
  return (
    <Page title="Nodes" about={own ? `Round-trip times are measured from ${own}, whose agent serves this page.` : "All nodes in this datacenter."}>
      <Browse
        nouns="nodes"
        live={live}
        search="Search by name, address or metadata"
        keyOf={(r) => r.Node.Node}
        texts={(r) => [r.Node.Node, r.Node.ID, r.Node.Address, ...Object.values(r.Node.TaggedAddresses ?? {}), ...Object.entries(r.Node.Meta ?? {}).flat()]}
        orders={[
          { name: "health", text: "Worst first", by: (a, b) => RANK[a.Health] - RANK[b.Health] || b.FailingInstances - a.FailingInstances || byName(a, b) },
          { name: "name", text: "Name", by: byName },
          { name: "distance", text: "Nearest first", by: (a, b) => (a.rtt ?? Infinity) - (b.rtt ?? Infinity) || byName(a, b) },
        ]}
        filters={[{ name: "health", label: "Health", choices: HEALTH_CHOICES, fits: (r, value) => r.Health === value }]}
        empty={<p>There are no nodes, or your token cannot read them.</p>}
        row={(r) => (
          <Row
            mark={r.Health}
            href={link(dc, ["nodes", r.Node.Node])}
            title={r.Node.Node}
            badges={
              <>
                {leader?.startsWith(`${r.Node.Address}:`) && <span class="tag kind">leader</span>}
                {r.Node.Node === own && <span class="tag">this agent</span>}
                <FailingServices node={r} />
              </>
            }
            detail={r.Node.Address}
            end={<Health status={r.Health} />}
            under={r.rtt === undefined ? plural(r.Instances, "service") : `${r.rtt.toFixed(2)} ms away`}
          />
        )}
      />
    </Page>
  );
}
