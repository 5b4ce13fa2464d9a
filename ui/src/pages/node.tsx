// A node: checks, timeline, services, round-trip times and sessions.

import { segment } from "../core/api";
import { distance } from "../core/distance";
import { mapped, onlyCurrent, useLive } from "../core/live";
import { isShared } from "../core/owner";
import { link, type Route } from "../core/router";
import type { ServiceHealth } from "../core/schema";
import type { Check, NodeHealth, NodeRow, NodeService } from "../core/types";
import { Browse, compare } from "../components/browse";
import { Checks } from "../components/checks";
import { Row } from "../components/list";
import { Maintenance } from "../components/maintenance";
import { Health, overrides, RANK, worst } from "../components/status";
import { Tabs } from "../components/tabs";
import { Absent, Await, Card, Empty, Facts, Page, Tags } from "../components/common";
import { COORDINATES_INTERVAL, FailingServices, type NodeCoordinate } from "./nodes";
import { SessionList } from "./sessions";
import { NodeTimeline } from "./timeline";

interface NodeDetail {
  Node: NodeRow;
  Services: Record<string, NodeService> | null;
}

export function NodePage({ route, name }: { route: Route; name: string }) {
  const dc = route.datacenter;
  const detail = useLive<NodeDetail>(`/v1/catalog/node/${segment(name)}`, { dc });
  const checks = useLive<Check[]>(`/v1/health/node/${segment(name)}`, { dc });
  const health = onlyCurrent(useLive<NodeHealth[]>("/v1/internal/ui/node-health", { dc, name })).data?.[0];
  const subject = detail.data && checks.data && { Node: detail.data.Node, Checks: checks.data };
  const timeline = <Await live={checks}>{(all) => <NodeTimeline dc={dc} node={name} checks={all} />}</Await>;
  const badges = health && (
    <>
      <Health status={health.Health} />
      <FailingServices node={health} />
    </>
  );
  return (
    <Page title={name} crumbs={[["Nodes", link(dc, ["nodes"])]]} badges={badges} actions={subject && !isShared(subject) && <Maintenance dc={dc} subject={subject} />}>
      <Await live={detail} gone={<Absent subject="this node">This node is no longer in the catalog, or your token cannot read it.</Absent>}>
        {(found) => (
          <>
            <Card>
              <Facts
                facts={[
                  ["Address", <code>{found.Node.Address}</code>],
                  ["ID", <code>{found.Node.ID}</code>],
                  ...others(found.Node.TaggedAddresses, found.Node.Address),
                ]}
              />
            </Card>
            <Tabs
              route={route}
              tabs={[
                { name: "checks", title: "Checks", show: () => <Await live={checks}>{(all) => <Checks checks={all} dc={dc} />}</Await> },
                { name: "timeline", title: "Timeline", show: () => timeline },
                { name: "services", title: "Services", show: () => <Await live={checks}>{(all) => <NodeServices route={route} detail={found} checks={all} />}</Await> },
                { name: "rtt", title: "Round-trip times", show: () => <Distances route={route} name={name} /> },
                { name: "sessions", title: "Sessions", show: () => <SessionList route={route} node={name} /> },
                { name: "meta", title: "Metadata", show: () => <NodeMeta meta={found.Node.Meta} /> },
              ]}
            />
          </>
        )}
      </Await>
      {detail.data === null && timeline}
    </Page>
  );
}

/** Returns the tagged addresses that differ from the node's address. */
function others(tagged: Record<string, string> | null | undefined, known: string): [string, string][] {
  return Object.entries(tagged ?? {})
    .filter(([, at]) => at !== known)
    .map(([tag, at]) => [`Address ${tag}`, at]);
}

function NodeMeta({ meta }: { meta: Record<string, string> | null | undefined }) {
  const rows = Object.entries(meta ?? {});
  if (!rows.length) return <Empty>The node has no metadata. Set node_meta in the configuration of its agent.</Empty>;
  return (
    <Card>
      <Facts facts={rows} />
    </Card>
  );
}

function NodeServices({ route, detail, checks }: { route: Route; detail: NodeDetail; checks: Check[] }) {
  const node = detail.Node.Node;
  const services = useLive<ServiceHealth[]>("/v1/internal/ui/service-health", { dc: route.datacenter });
  const override = overrides(services.data ?? []);
  const health = (s: NodeService) => override(node, s.ID)?.status ?? worst(checks.filter((c) => !c.ServiceID || c.ServiceID === s.ID));
  const byId = (a: NodeService, b: NodeService) => compare(a.ID, b.ID);
  return (
    <Browse
      nouns="services"
      live={mapped(services, () => Object.values(detail.Services ?? {}))}
      keyOf={(s) => s.ID}
      texts={(s) => [s.ID, s.Service, ...(s.Tags ?? [])]}
      orders={[
        { name: "name", text: "Name", by: byId },
        { name: "health", text: "Worst first", by: (a, b) => RANK[health(a)] - RANK[health(b)] || byId(a, b) },
      ]}
      empty={<p>There are no services on this node.</p>}
      row={(s) => (
        <Row
          mark={health(s)}
          href={link(route.datacenter, ["services", s.Service, node, s.ID])}
          title={s.ID}
          badges={<Tags tags={s.Tags} />}
          detail={s.Service === s.ID ? undefined : s.Service}
          end={<Health status={health(s)} />}
          under={override(node, s.ID)?.text ?? (s.Port ? `port ${s.Port}` : undefined)}
        />
      )}
    />
  );
}

interface Way {
  node: string;
  rtt: number;
}

function Distances({ route, name }: { route: Route; name: string }) {
  const coordinates = useLive<NodeCoordinate[]>("/v1/coordinate/nodes", { dc: route.datacenter }, COORDINATES_INTERVAL);
  const ways = mapped(coordinates, (all): Way[] | null => {
    const from = all.find((s) => s.Node === name);
    if (!from) return null;
    const rest = all.filter((s) => s.Node !== name && s.Segment === from.Segment);
    return rest.map((s) => ({ node: s.Node, rtt: distance(from.Coord, s.Coord) })).sort((a, b) => a.rtt - b.rtt);
  });
  const rows = ways.data ?? [];
  const at = (share: number) => `${rows[Math.min(rows.length - 1, Math.floor(share * rows.length))]?.rtt.toFixed(2)} ms`;
  return (
    <>
      {rows.length > 1 && (
        <Card>
          <Facts
            facts={[
              ["Nearest", at(0)],
              ["Median", at(0.5)],
              ["Farthest", at(1)],
            ]}
          />
        </Card>
      )}
      <Browse
        nouns="nodes"
        live={ways}
        isUnfiltered
        keyOf={(r) => r.node}
        texts={(r) => [r.node]}
        height={48}
        orders={[
          { name: "distance", text: "Nearest first", by: (a, b) => a.rtt - b.rtt },
          { name: "far", text: "Farthest first", by: (a, b) => b.rtt - a.rtt },
          { name: "name", text: "Name", by: (a, b) => compare(a.node, b.node) },
        ]}
        empty={<p>There are no round-trip times yet. Agents measure them through gossip, which can take a minute.</p>}
        row={(r) => <Row href={link(route.datacenter, ["nodes", r.node])} title={r.node} end={`${r.rtt.toFixed(2)} ms`} />}
      />
    </>
  );
}
