// A service: instances, sidecars, timeline, topology, routing, metrics and tags.

import { segment } from "../core/api";
import { type Live, mapped, onlyCurrent, useLive } from "../core/live";
import { link, Link, type Route } from "../core/router";
import type { ServiceHealth } from "../core/schema";
import { dashboardOf, settings } from "../core/settings";
import type { Check } from "../core/types";
import { plural } from "../core/words";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { sourceFilters, Sources, sourcesOf } from "../components/source";
import { causesOf, describe, failing, HEALTH_CHOICES, Health, overrides, RANK, worst } from "../components/status";
import { Tabs } from "../components/tabs";
import { Await, Page, Tags } from "../components/common";
import { ServiceMetrics } from "./service-metrics";
import { type Instance, reach } from "./instances";
import { Routing } from "./routing";
import { useSidecars } from "./sidecars";
import { ServiceTimeline } from "./timeline";
import { Topology } from "./topology";

export function Service({ route, name }: { route: Route; name: string }) {
  const live = useLive<Instance[]>(`/v1/health/service/${segment(name)}`, { dc: route.datacenter });
  const dashboard = dashboardOf(name, route.datacenter);
  const verdict = useLive<ServiceHealth[]>("/v1/internal/ui/service-health", { dc: route.datacenter, name });
  const known = verdict.data?.[0];
  const health = onlyCurrent(verdict).data?.[0];
  const kind = known?.Kind;
  return (
    <Page
      title={name}
      crumbs={[["Services", link(route.datacenter, ["services"])]]}
      badges={
        <>
          {health && <Health status={health.Health} text={describe(health)} />}
          {kind && <span class="tag kind">{kind}</span>}
          <Sources sources={health?.Sources} />
        </>
      }
      actions={
        <>
          {settings.metrics && (
            <Link class="button" href={link(route.datacenter, ["traffic"], { service: name })}>
              Show traffic
            </Link>
          )}
          {dashboard && (
            <a class="button" href={dashboard} target="_blank" rel="noopener noreferrer">
              Dashboard <span aria-hidden="true">↗</span>
            </a>
          )}
        </>
      }
    >
      {/* Without the verdict, an instance with a failing sidecar would look healthy. */}
      {verdict.error !== undefined && live.error === undefined && <Await live={verdict}>{() => null}</Await>}
      {health && causesOf(health).map((cause) => <p class={`verdict ${health.Health}`}>{cause}</p>)}
      <Tabs
        route={route}
        tabs={[
          { name: "instances", title: "Instances", show: () => <Instances route={route} name={name} live={live} health={known} /> },
          ...(known?.Sidecars ? [{ name: "sidecars", title: "Sidecars", show: () => <Sidecars route={route} name={name} /> }] : []),
          { name: "timeline", title: "Timeline", show: () => <Await live={live}>{(all) => <ServiceTimeline dc={route.datacenter} name={name} instances={all} />}</Await> },
          { name: "topology", title: "Topology", show: () => <Topology route={route} name={name} /> },
          ...(kind ? [] : [{ name: "routing", title: "Routing", show: () => <Routing dc={route.datacenter} name={name} /> }]),
          ...(settings.metrics ? [{ name: "figures", title: "Metrics", show: () => <ServiceMetrics name={name} /> }] : []),
          { name: "tags", title: "Tags", show: () => <AllTags route={route} name={name} live={live} /> },
        ]}
      />
    </Page>
  );
}

const byId = (a: Instance, b: Instance) => compare(a.Service.ID, b.Service.ID) || compare(a.Node.Node, b.Node.Node);

function Instances({ route, name, live, health }: { route: Route; name: string; live: Live<Instance[]>; health: ServiceHealth | undefined }) {
  const override = overrides(health ? [health] : []);
  const statusOf = (i: Instance) => override(i.Node.Node, i.Service.ID)?.status ?? worst(i.Checks);
  // A list reads the URL before its items arrive, and drops choices that it does not know.
  const tags = new Set([route.query.get("tag") ?? "", ...(live.data ?? []).flatMap((i) => i.Service.Tags ?? [])].filter(Boolean));
  const tagChoices = [{ value: "", text: "Any tag" }, ...[...tags].sort(compare).map((tag) => ({ value: tag, text: tag }))];
  return (
    <Browse
      nouns="instances"
      live={live}
      search="Search by instance, node, address or tag"
      keyOf={(i) => `${i.Node.Node}/${i.Service.ID}`}
      texts={(i) => [i.Service.ID, i.Node.Node, reach(i), ...(i.Service.Tags ?? []), ...failing(i.Checks).flatMap((check) => [check.Name, check.Output])]}
      orders={[
        { name: "health", text: "Worst first", by: (a, b) => RANK[statusOf(a)] - RANK[statusOf(b)] || byId(a, b) },
        { name: "name", text: "Name", by: byId },
        { name: "node", text: "Node", by: (a, b) => compare(a.Node.Node, b.Node.Node) || byId(a, b) },
      ]}
      filters={[
        { name: "health", label: "Health", choices: HEALTH_CHOICES, fits: (i, value) => statusOf(i) === value },
        ...(tags.size > 0 ? [{ name: "tag", label: "Tag", choices: tagChoices, fits: (i: Instance, tag: string) => Boolean(i.Service.Tags?.includes(tag)) }] : []),
        ...sourceFilters(route, live.data, (i) => sourcesOf(i.Service)),
      ]}
      empty={<p>{`The service ${name} does not exist. If it was deregistered, its timeline shows when.${settings.acls ? " It also looks like this if your token cannot read the service or its nodes." : ""}`}</p>}
      row={(i) => (
        <Row
          mark={statusOf(i)}
          href={link(route.datacenter, ["services", i.Service.Service, i.Node.Node, i.Service.ID])}
          title={i.Service.ID}
          badges={
            <>
              <Sources sources={sourcesOf(i.Service)} />
              <Tags tags={i.Service.Tags} />
            </>
          }
          detail={
            <>
              {`${reach(i)} on ${i.Node.Node}${i.Service.Proxy?.DestinationServiceID ? `, for ${i.Service.Proxy.DestinationServiceID}` : ""}`}
              <Failure checks={i.Checks} />
            </>
          }
          end={<Health status={statusOf(i)} />}
          under={override(i.Node.Node, i.Service.ID)?.text ?? summaryOf(i.Checks)}
        />
      )}
    />
  );
}

/** Longest part of a check's output that a row contains, in characters. */
const OUTPUT_MAX = 200;

/** Returns the name of the worst failing check, or else the number of checks. */
function summaryOf(checks: Check[]): string {
  const [first, ...others] = failing(checks);
  if (!first) return plural(checks.length, "check");
  return `${first.Name || first.CheckID}${others.length > 0 ? ` and ${others.length} more` : ""}`;
}

/** Shows the start of the output of the worst failing check. Maintenance has its reason in the notes. */
function Failure({ checks }: { checks: Check[] }) {
  const [first] = failing(checks);
  const text = first?.Output || (worst(checks) === "maintenance" && first?.Notes);
  return text ? <span class={`failure ${first?.Status}`}> · {text.slice(0, OUTPUT_MAX)}</span> : null;
}

function Sidecars({ route, name }: { route: Route; name: string }) {
  return <Instances route={route} name={name} live={useSidecars(route.datacenter, name)} health={undefined} />;
}

function AllTags({ route, name, live }: { route: Route; name: string; live: Live<Instance[]> }) {
  const counted = mapped(live, (all) => {
    const counts = new Map<string, number>();
    for (const instance of all) for (const tag of instance.Service.Tags ?? []) counts.set(tag, (counts.get(tag) ?? 0) + 1);
    return [...counts];
  });
  return (
    <Browse
      nouns="tags"
      isUnfiltered={Boolean(live.data?.length)}
      live={counted}
      keyOf={([tag]) => tag}
      texts={([tag]) => [tag]}
      orders={[
        { name: "name", text: "Name", by: (a, b) => compare(a[0], b[0]) },
        { name: "count", text: "Most instances", by: (a, b) => b[1] - a[1] || compare(a[0], b[0]) },
      ]}
      empty={<p>The instances have no tags.</p>}
      height={48}
      row={([tag, count]) => <Row href={link(route.datacenter, ["services", name], { tag })} title={tag} end={plural(count, "instance")} />}
    />
  );
}
