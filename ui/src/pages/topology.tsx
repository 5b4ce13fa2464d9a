// Upstream and downstream services with their health and intentions.

import { segment } from "../core/api";
import { useLive } from "../core/live";
import { link, Link, type Route } from "../core/router";
import type { Connection, ConnectionOrigin, Topology as Graph } from "../core/schema";
import { settings } from "../core/settings";
import type { Intention } from "../core/types";
import { plural } from "../core/words";
import { ActionChip, intentionLink, intentionTitle, Verdict } from "../components/intention";
import { Chip, Mark } from "../components/status";
import { Await, Card, Empty } from "../components/common";

const ORIGINS: Record<ConnectionOrigin, string> = {
  upstream: "upstream of its proxy",
  "ingress-gateway": "ingress gateway",
  "terminating-gateway": "terminating gateway",
  route: "routed by a config entry",
  failover: "failover target",
  intention: "named in an intention",
};

export function Topology({ route, name }: { route: Route; name: string }) {
  const dc = route.datacenter;
  const live = useLive<Graph>(`/v1/internal/ui/topology/${segment(name)}`, { dc });
  const rules = useLive<Intention[]>("/v1/connect/intentions", { dc });
  const column = (label: string, none: string, connections: Connection[]) => (
    <ul aria-label={label}>
      {connections.length === 0 && <li class="none">{none}</li>}
      {connections.map((other) => (
        <Neighbor key={`${other.Name}/${other.Datacenter}/${other.Peer}`} dc={dc} other={other} />
      ))}
    </ul>
  );
  return (
    <Await live={live}>
      {(graph) => (
        <>
          {graph.Omitted > 0 && <div class="banner">The graph is too large, and omits {plural(graph.Omitted, "connection")}.</div>}
          <div class="topology">
            {column(`Services that call ${name}`, "No known callers", graph.Callers)}
            <div class="self">
              <Mark status={graph.Health ?? "none"} /> <strong>{name}</strong>
            </div>
            {column(`Services that ${name} calls`, "No known upstreams", graph.Upstreams)}
          </div>
          <p class="dim">
            Derived from proxies, gateways, routes and intentions. A dashed frame means that only an intention names the connection. Traffic outside
            the service mesh is not included.
          </p>
          <Await live={rules}>{(all) => <Rules route={route} name={name} rules={all} />}</Await>
        </>
      )}
    </Await>
  );
}

function Neighbor({ dc, other }: { dc: string; other: Connection }) {
  const href = other.Peer ? link(dc, ["peers", other.Peer, other.Name]) : link(other.Datacenter || dc, ["services", other.Name], { tab: "topology" });
  const remote = other.Peer ? `peer ${other.Peer}` : other.Datacenter;
  return (
    <li class={other.Origin === "intention" ? "maybe" : ""}>
      <div class="line">
        <Mark status={other.Health ?? "none"} />
        <Link href={href}>{other.Name}</Link>
        {!other.Health && <span class="tag">{remote || "no visible instances"}</span>}
        {other.Health === "critical" && <Chip status="critical">down</Chip>}
        {other.Health === "unknown" && <Chip status="none">sidecars hidden</Chip>}
        {(other.Health === "degraded" || other.Health === "outdated") && <Chip status="warning">{other.Health}</Chip>}
      </div>
      <div class="detail">
        {ORIGINS[other.Origin]}{other.Via && `, through ${other.Via}`} {other.Verdict && <Verdict dc={dc} verdict={other.Verdict} />}
      </div>
    </li>
  );
}

function Rules({ route, name, rules }: { route: Route; name: string; rules: Intention[] }) {
  const own = rules.filter((rule) => rule.DestinationName === name || (rule.SourceName === name && !rule.SourcePeer));
  const create = (
    <Link class="button" href={link(route.datacenter, ["intentions", "new"], { to: name })}>
      Create
    </Link>
  );
  return (
    <Card title="Intentions" actions={create}>
      {own.length === 0 && <Empty>There are no intentions for this service{settings.acls && " that your token can read"}. Wildcard intentions or the default policy apply.</Empty>}
      {own.length > 0 && (
        <ul class="rows">
          {own.map((rule) => (
            <li key={intentionTitle(rule)} class="line">
              <Link href={intentionLink(route.datacenter, rule)}>{intentionTitle(rule)}</Link>
              <ActionChip intention={rule} />
            </li>
          ))}
        </ul>
      )}
    </Card>
  );
}
