// All services with the health of their instances.

import { useLive } from "../core/live";
import { link, type Route } from "../core/router";
import type { ServiceHealth } from "../core/schema";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { describe, HEALTH_CHOICES, Health, RANK } from "../components/status";
import { Page, plural, Tags } from "../components/common";

const byName = (a: ServiceHealth, b: ServiceHealth) => compare(a.Name, b.Name);
const healthyShare = (service: ServiceHealth) => service.Healthy / service.Instances;
const HEALTH = HEALTH_CHOICES.flatMap((choice) => (choice.value === "critical" ? [{ ...choice, text: "Down" }, { value: "degraded", text: "Degraded" }] : [choice]));
const KINDS = [
  { value: "", text: "Any kind" },
  { value: "service", text: "Services" },
  { value: "proxy", text: "Proxies and gateways" },
];

export function Services({ route }: { route: Route }) {
  const live = useLive<ServiceHealth[]>("/v1/internal/ui/service-health", { dc: route.datacenter });
  return (
    <Page title="Services" about="All services in this datacenter.">
      <Browse
        nouns="services"
        live={live}
        search="Search by name or tag"
        keyOf={(s) => s.Name}
        texts={(s) => [s.Name, s.Kind, ...s.Tags]}
        orders={[
          { name: "health", text: "Worst first", by: (a, b) => RANK[a.Health] - RANK[b.Health] || healthyShare(a) - healthyShare(b) || byName(a, b) },
          { name: "name", text: "Name", by: byName },
          { name: "instances", text: "Most instances", by: (a, b) => b.Instances - a.Instances || byName(a, b) },
        ]}
        filters={[
          { name: "health", label: "Health", choices: HEALTH, fits: (s, value) => s.Health === value },
          { name: "kind", label: "Kind", choices: KINDS, fits: (s, value) => (value === "proxy") === Boolean(s.Kind) },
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
            href={link(route.datacenter, ["services", s.Name])}
            title={s.Name}
            badges={s.Kind && <span class="tag kind">{s.Kind}</span>}
            detail={s.Tags.length ? <Tags tags={s.Tags} /> : undefined}
            end={plural(s.Instances, "instance")}
            under={<Health status={s.Health} text={describe(s)} />}
          />
        )}
      />
    </Page>
  );
}
