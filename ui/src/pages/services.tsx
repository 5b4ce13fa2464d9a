// All services with the health of their instances.

import { useLive } from "../core/live";
import { link, type Route } from "../core/router";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { type Counts, HEALTH_CHOICES, Health, RANK, worstOf } from "../components/status";
import { Page, plural, Tags } from "../components/common";

export interface Summary extends Counts {
  Kind?: string;
  Name: string;
  Tags: string[] | null;
  Nodes: string[] | null;
  InstanceCount: number;
}

const byName = (a: Summary, b: Summary) => compare(a.Name, b.Name);
const KINDS = [
  { value: "", text: "Any kind" },
  { value: "service", text: "Services" },
  { value: "proxy", text: "Proxies and gateways" },
];

/** Formats the number of checks per status, the worst first: `2 critical, 3 passing`. */
function counted(s: Counts): string {
  const parts: [number, string][] = [
    [s.ChecksCritical, "critical"],
    [s.ChecksWarning, "warning"],
    [s.ChecksPassing, "passing"],
  ];
  return parts.filter(([count]) => count > 0).map(([count, word]) => `${count} ${word}`).join(", ");
}

export function Services({ route }: { route: Route }) {
  const live = useLive<Summary[]>("/v1/internal/ui/services", { dc: route.datacenter });
  return (
    <Page title="Services" about="All services in this datacenter.">
      <Browse
        nouns="services"
        live={live}
        search="Search by name or tag"
        keyOf={(s) => s.Name}
        texts={(s) => [s.Name, s.Kind, ...(s.Tags ?? [])]}
        orders={[
          { name: "health", text: "Worst first", by: (a, b) => RANK[worstOf(a)] - RANK[worstOf(b)] || byName(a, b) },
          { name: "name", text: "Name", by: byName },
          { name: "instances", text: "Most instances", by: (a, b) => b.InstanceCount - a.InstanceCount || byName(a, b) },
        ]}
        filters={[
          { name: "health", label: "Health", choices: HEALTH_CHOICES.filter((c) => c.value !== "maintenance"), fits: (s, value) => worstOf(s) === value },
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
            mark={worstOf(s)}
            href={link(route.datacenter, ["services", s.Name])}
            title={s.Name}
            badges={s.Kind && <span class="tag kind">{s.Kind}</span>}
            detail={s.Tags?.length ? <Tags tags={s.Tags} /> : undefined}
            end={plural(s.InstanceCount, "instance")}
            under={<Health status={worstOf(s)} text={counted(s) || "no checks"} />}
          />
        )}
      />
    </Page>
  );
}
