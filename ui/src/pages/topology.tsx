// Upstream and downstream services with their health and intentions.

import { segment } from "../core/api";
import { useLive, useOnce } from "../core/live";
import { link, Link, type Route } from "../core/router";
import { decision, type Edge, edges, type Gateway, type Rule } from "../core/topology";
import { Chip, Mark, worstOf } from "../components/status";
import { Card, Empty, Problem } from "../components/common";
import type { Instance } from "./instances";
import type { Summary } from "./services";

interface Chain {
  Chain: { Targets: Record<string, { Service: string; Datacenter: string }> | null };
}

export function Topology({ route, name }: { route: Route; name: string }) {
  const dc = route.datacenter;
  const services = useLive<Summary[]>("/v1/internal/ui/services", { dc });
  const again = services.data;
  const proxies = useOnce<Instance[]>("/v1/health/services", { dc, filter: 'Service.Kind == "connect-proxy"' }, again);
  const ingress = useOnce<Gateway[]>("/v1/config/ingress-gateway", { dc }, again);
  const terminating = useOnce<Gateway[]>("/v1/config/terminating-gateway", { dc }, again);
  const chain = useOnce<Chain>(`/v1/discovery-chain/${segment(name)}`, { dc }, again);
  const rules = useLive<Rule[]>("/v1/connect/intentions", { dc });
  const targets = Object.values(chain.data?.Chain.Targets ?? {}).filter((target) => target.Service !== name || target.Datacenter !== dc);
  const all = edges(
    {
      proxies: (proxies.data ?? []).map((instance) => instance.Service),
      ingress: ingress.data ?? [],
      terminating: terminating.data ?? [],
      rules: rules.data ?? [],
      routes: targets.map((target) => ({ from: name, to: target.Service, datacenter: target.Datacenter === dc ? "" : target.Datacenter })),
    },
    name,
  );
  const health = new Map((services.data ?? []).map((service) => [service.Name, worstOf(service)]));
  const column = (label: string, none: string, ends: [string, Edge][]) => (
    <ul aria-label={label}>
      {ends.length === 0 && <li class="none">{none}</li>}
      {ends.map(([other, edge]) => (
        <li key={`${other} ${edge.datacenter}`} class={edge.maybe ? "maybe" : ""}>
          <div class="line">
            <Mark status={health.get(other) ?? "none"} />
            <Link href={link(edge.datacenter || dc, ["services", other], { tab: "topology" })}>{other}</Link>
            {edge.datacenter && edge.datacenter !== dc && <span class="tag">{edge.datacenter}</span>}
          </div>
          <div class="detail">
            {edge.how} <Verdict route={route} rule={decision(rules.data ?? [], edge.from, edge.to)} />
          </div>
        </li>
      ))}
    </ul>
  );
  const failed = proxies.error ?? services.error;
  return (
    <>
      {failed !== undefined && <Problem error={failed} />}
      <div class="topology">
        {column(`Services that call ${name}`, "No known callers", all.filter((e) => e.to === name && e.from !== name).map((e) => [e.from, e]))}
        <div class="self">
          <Mark status={health.get(name) ?? "none"} /> <strong>{name}</strong>
        </div>
        {column(`Services that ${name} calls`, "No known upstreams", all.filter((e) => e.from === name && (e.to !== name || e.datacenter)).map((e) => [e.to, e]))}
      </div>
      <p class="dim">
        Derived from proxies, gateways, routes and intentions. A dashed frame means that only an intention allows the connection. Traffic outside
        the service mesh is not included.
      </p>
      <Rules route={route} name={name} rules={rules.data ?? []} />
    </>
  );
}

function Verdict({ route, rule }: { route: Route; rule: Rule | undefined }) {
  if (!rule) return null;
  return (
    <Link href={link(route.datacenter, ["intentions", rule.SourceName, rule.DestinationName])}>
      <Chip status={rule.Action === "allow" ? "passing" : "critical"}>{rule.Action === "allow" ? "allowed" : "denied"}</Chip>
    </Link>
  );
}

function Rules({ route, name, rules }: { route: Route; name: string; rules: Rule[] }) {
  const own = rules.filter((rule) => rule.DestinationName === name || rule.SourceName === name);
  const create = (
    <Link class="button" href={link(route.datacenter, ["intentions", "new"], { to: name })}>
      Create
    </Link>
  );
  return (
    <Card title="Intentions" actions={create}>
      {own.length === 0 && <Empty>There are no intentions for this service. Wildcard intentions or the default policy apply.</Empty>}
      {own.length > 0 && (
        <ul class="rows">
          {own.map((rule) => (
            <li key={`${rule.SourceName}/${rule.DestinationName}`} class="line">
              <Link href={link(route.datacenter, ["intentions", rule.SourceName, rule.DestinationName])}>{`${rule.SourceName} → ${rule.DestinationName}`}</Link>
              <Chip status={rule.Action === "allow" ? "passing" : "critical"}>{rule.Action}</Chip>
            </li>
          ))}
        </ul>
      )}
    </Card>
  );
}
