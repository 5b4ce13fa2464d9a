// All services with the health of their instances.

import { useLive } from "../core/live";
import type { Route } from "../core/router";
import type { ServiceHealth } from "../core/schema";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { sourceFilters, Sources } from "../components/source";
import { Chip, describe, HEALTH_CHOICES, Health, RANK } from "../components/status";
import { type Choice, Page, Tags } from "../components/common";
import { serviceLink } from "./instances";

const byName = (a: ServiceHealth, b: ServiceHealth) => compare(a.Name, b.Name) || compare(a.Peer ?? "", b.Peer ?? "");
const healthyShare = (service: ServiceHealth) => service.Healthy / Math.max(service.Instances, 1);
const HEALTH = HEALTH_CHOICES.flatMap((choice) => (choice.value === "critical" ? [{ ...choice, text: "Down" }, { value: "degraded", text: "Degraded" }] : [choice]));
const KINDS: (Choice & { fits: (service: ServiceHealth) => boolean })[] = [
  { value: "", text: "All but sidecars", fits: () => true },
  { value: "service", text: "Local services", fits: (s) => !s.Kind && !s.Peer },
  { value: "imported", text: "Imported services", fits: (s) => Boolean(s.Peer) },
  { value: "proxy", text: "Proxies and gateways", fits: (s) => Boolean(s.Kind) },
  { value: "all", text: "All", fits: () => true },
];

export function Services({ route }: { route: Route }) {
  const live = useLive<ServiceHealth[]>("/v1/internal/ui/service-health", { dc: route.datacenter });
  return (
    <Page title="Services" about="Services in this datacenter, and those imported from peers.">
      <Browse
        nouns="services"
        live={live}
        search="Search by name or tag"
        keyOf={(s) => `${s.Peer ?? ""}/${s.Name}`}
        texts={(s) => [s.Name, s.Kind, s.Peer, ...s.Tags, ...(s.Sources ?? []), ...(s.Sidecars ?? [])]}
        orders={[
          { name: "health", text: "Worst first", by: (a, b) => RANK[a.Health] - RANK[b.Health] || healthyShare(a) - healthyShare(b) || byName(a, b) },
          { name: "name", text: "Name", by: byName },
          { name: "instances", text: "Most instances", by: (a, b) => b.Instances - a.Instances || byName(a, b) },
        ]}
        filters={[
          { name: "health", label: "Health", choices: HEALTH, fits: (s, value) => s.Health === value },
          { name: "kind", label: "Kind", choices: KINDS, isListed: (s) => !s.IsSidecar, fits: (s, value) => KINDS.some((kind) => kind.value === value && kind.fits(s)) },
          ...sourceFilters(route, live.data, (s) => s.Sources ?? []),
        ]}
        empty={
          <>
            <p>There are no services, or your token cannot read any.</p>
            <p>
              Register one with <code>consul services register</code> or <code>PUT /v1/agent/service/register</code>.
            </p>
          </>
        }
        row={(s) => (
          <Row
            mark={s.Health}
            href={serviceLink(route.datacenter, s.Name, s.Peer)}
            title={s.Name}
            badges={
              <>
                {s.Kind && <span class="tag kind">{s.Kind}</span>}
                {s.Sidecars && <span class="tag kind">with sidecar</span>}
                <Sources sources={s.Sources} />
                {s.Peer && <Chip status="none">from peer {s.Peer}</Chip>}
              </>
            }
            detail={s.Tags.length ? <Tags tags={s.Tags} /> : undefined}
            end={plural(s.Instances, "instance")}
            under={<Health status={s.Health} text={describe(s)} />}
          />
        )}
      />
    </Page>
  );
}
