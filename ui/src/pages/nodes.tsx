// All nodes with their health and their round-trip time from the agent that serves the page.

import { type Coordinate, distance } from "../core/distance";
import { mapped, useLive } from "../core/live";
import { link, type Route } from "../core/router";
import { Browse, compare } from "../components/browse";
import type { Check } from "../components/checks";
import { Row } from "../components/list";
import { HEALTH_CHOICES, Health, RANK, worst } from "../components/status";
import { Page, plural } from "../components/common";

export interface NodeRow {
  ID: string;
  Node: string;
  Address: string;
  Meta: Record<string, string> | null;
}

export interface NodeCoordinate {
  Node: string;
  Segment: string;
  Coord: Coordinate;
}

interface Shown {
  node: NodeRow;
  checks: Check[];
  rtt: number | undefined;
}

/** Coordinates change constantly, so they are only refreshed occasionally. */
export const COORDINATES_INTERVAL = 10_000;

function grouped(checks: Check[]): Map<string, Check[]> {
  const map = new Map<string, Check[]>();
  for (const check of checks) {
    const some = map.get(check.Node);
    if (some) some.push(check);
    else map.set(check.Node, [check]);
  }
  return map;
}

const byName = (a: Shown, b: Shown) => compare(a.node.Node, b.node.Node);

export function Nodes({ route }: { route: Route }) {
  const dc = route.datacenter;
  const nodes = useLive<NodeRow[]>("/v1/catalog/nodes", { dc });
  const checks = useLive<Check[]>("/v1/health/state/any", { dc });
  const coordinates = useLive<NodeCoordinate[]>("/v1/coordinate/nodes", { dc }, COORDINATES_INTERVAL);
  const self = useLive<{ Config: { NodeName: string } }>("/v1/agent/self", {}, 60_000);
  const leader = useLive<string>("/v1/status/leader", { dc });
  const own = self.data?.Config.NodeName;
  const places = new Map((coordinates.data ?? []).map((spot) => [spot.Node, spot.Coord]));
  const from = own === undefined ? undefined : places.get(own);
  const map = grouped(checks.data ?? []);
  const live = mapped(nodes, (all) =>
    all.map((node): Shown => {
      const to = places.get(node.Node);
      return { node, checks: map.get(node.Node) ?? [], rtt: from && to && node.Node !== own ? distance(from, to) : undefined };
    }),
  );
  return (
    <Page title="Nodes" about={own ? `Round-trip times are measured from ${own}, whose agent serves this page.` : "All nodes in this datacenter."}>
      <Browse
        nouns="nodes"
        live={live}
        search="Search by name, address or metadata"
        keyOf={(r) => r.node.Node}
        texts={(r) => [r.node.Node, r.node.Address, ...Object.entries(r.node.Meta ?? {}).flat()]}
        orders={[
          { name: "health", text: "Worst first", by: (a, b) => RANK[worst(a.checks)] - RANK[worst(b.checks)] || byName(a, b) },
          { name: "name", text: "Name", by: byName },
          { name: "distance", text: "Nearest first", by: (a, b) => (a.rtt ?? Infinity) - (b.rtt ?? Infinity) || byName(a, b) },
        ]}
        filters={[{ name: "health", label: "Health", choices: HEALTH_CHOICES, fits: (r, value) => worst(r.checks) === value }]}
        empty={<p>There are no nodes, or your token cannot read them.</p>}
        row={(r) => (
          <Row
            mark={worst(r.checks)}
            href={link(dc, ["nodes", r.node.Node])}
            title={r.node.Node}
            badges={
              <>
                {leader.data?.startsWith(`${r.node.Address}:`) && <span class="tag kind">leader</span>}
                {r.node.Node === own && <span class="tag">this agent</span>}
              </>
            }
            detail={r.node.Address}
            end={<Health status={worst(r.checks)} />}
            under={r.rtt === undefined ? plural(r.checks.length, "check") : `${r.rtt.toFixed(2)} ms away`}
          />
        )}
      />
    </Page>
  );
}
