// Observed calls between services, with rates, failures, denials and the shares of versions.

import { useMemo, useState } from "preact/hooks";
import { useLive } from "../core/live";
import { go, link, Link, type Route } from "../core/router";
import type { TrafficMap } from "../core/schema";
import { settings } from "../core/settings";
import { drawable, type Edge, formatRate, formatShare, graphOf, hasProxy, isProblem, type Vertex } from "../core/traffic";
import { plural } from "../core/words";
import { Absent, Await, Card, Checkbox, Empty, matches, Page, Search, Select } from "../components/common";
import { Chip } from "../components/status";
import { Drawing, problemOf, rateOf, Share } from "./traffic-map";

const WINDOWS = [
  { value: "2m", text: "2 minutes" },
  { value: "5m", text: "5 minutes" },
  { value: "15m", text: "15 minutes" },
  { value: "1h", text: "1 hour" },
];
/** Number of rows that the table adds at a time. */
const ROWS = 20;
/** Largest drawing, as a multiple of the first one. The layout of more services would block the page. */
const SIZE_MAX = 4;
/** Maximum number of services in the card with versions, and in the note about missing metrics. */
const NAMED_MAX = 8;

/** Returns the URL of the page with other parameters. */
const changed = (route: Route, query: Record<string, string | undefined>) => link(route.datacenter, ["traffic"], { ...Object.fromEntries(route.query), ...query });

export function Traffic({ route }: { route: Route }) {
  const { datacenter: dc, query } = route;
  const period = query.get("window") ?? "5m";
  const focus = query.get("service") ?? undefined;
  const [search, setSearch] = useState("");
  const live = useLive<TrafficMap>(settings.metrics && dc === settings.datacenter ? "/v1/internal/ui/traffic" : undefined, { window: period }, 10_000);
  if (dc !== settings.datacenter) {
    return (
      <Page title="Traffic">
        <Empty>Open the UI of an agent in {dc} to see its traffic.</Empty>
      </Page>
    );
  }
  if (!settings.metrics) {
    return (
      <Page title="Traffic">
        <Empty>
          <p>The map of calls needs Prometheus.</p>
          <p>
            On Kubernetes, set <code>spec.metrics.prometheus</code> to its URL. On machines, set <code>ui_config.metrics_provider</code> and <code>ui_config.metrics_proxy.base_url</code>.
          </p>
        </Empty>
      </Page>
    );
  }
  const isLocal = live.data?.Services.some((service) => service.Name === focus);
  const actions = focus && isLocal && (
    <Link class="button" href={link(dc, ["services", focus], { tab: "routing" })}>
      Configured routing
    </Link>
  );
  return (
    <Page title={focus ? `Traffic of ${focus}` : "Traffic"} crumbs={focus ? [["All traffic", changed(route, { service: undefined })]] : []} actions={actions}>
      <div class="tools">
        <Search label="Search by service" value={search} onInput={setSearch} />
        <Checkbox label="Only problems" value={query.has("problems")} onChange={(only) => go(changed(route, { problems: only ? "1" : undefined }), true)} />
        <Select label="Last" value={period} choices={WINDOWS} onChange={(window) => go(changed(route, { window }), true)} />
      </div>
      <Await live={live}>{(map) => <Observed route={route} map={map} focus={focus} search={search} />}</Await>
    </Page>
  );
}

function Observed({ route, map, focus, search }: { route: Route; map: TrafficMap; focus: string | undefined; search: string }) {
  const graph = useMemo(() => graphOf(map), [map]);
  const [size, setSize] = useState(1);
  if (graph.vertices.length === 0) {
    return (
      <Absent subject="traffic">
        <p>Prometheus has no metrics for the services that you can read.</p>
        <p>Check that it scrapes the proxies, and that the services have made calls.</p>
      </Absent>
    );
  }
  const isSelected = (edge: Edge) => (!focus || edge.from.id === focus || edge.to.id === focus) && matches(search, edge.from.title, edge.to.title) && (!route.query.has("problems") || isProblem(edge));
  const edges = graph.edges.filter(isSelected);
  const drawn = drawable(edges, size);
  const ends = [...new Set(edges.flatMap((edge) => [edge.to, edge.from]))].filter((vertex) => vertex.service);
  const split = ends.filter((vertex) => vertex.shares.length > 0);
  const linkTo = (service: string) => changed(route, { service, problems: undefined });
  const [failing, denied] = ["failing", "denied"].map((condition) => edges.filter((edge) => edge.condition === condition).length);
  return (
    <>
      <MissingMetrics vertices={graph.vertices.filter((vertex) => hasProxy(vertex.service) && (!focus || vertex.id === focus || ends.includes(vertex)))} />
      {edges.length === 0 ? (
        <Empty>The proxies have reported no {graph.edges.length > 0 && "matching "}calls in this period.</Empty>
      ) : (
        <>
          <div class="card">
            <div class="line">
              <strong>
                {plural(ends.length, "service")}, {plural(edges.length, "link")}
              </strong>
              {Boolean(failing) && <Chip status="critical">{failing} with failures</Chip>}
              {Boolean(denied) && <Chip status="warning">{denied} with denials</Chip>}
              <span class="detail">{drawn.length < edges.length ? `The map shows ${drawn.length} links, problems first.` : "Select a service to see only its calls."}</span>
              {drawn.length < edges.length && size < SIZE_MAX && (
                <button type="button" onClick={() => setSize(2 * size)}>
                  Draw more
                </button>
              )}
            </div>
            <Drawing edges={drawn} focus={focus} linkTo={linkTo} />
          </div>
          <div class={split.length > 0 ? "columns traffic-details" : ""}>
            <Links dc={route.datacenter} edges={edges} linkTo={linkTo} />
            {split.length > 0 && <Versions vertices={split} />}
          </div>
        </>
      )}
    </>
  );
}

function MissingMetrics({ vertices }: { vertices: Vertex[] }) {
  const names = vertices.filter(({ service }) => service && !service.Peer && !service.Datacenter && service.Metrics !== "Complete").map(({ title }) => title);
  if (names.length === 0) return null;
  return (
    <div class="banner">
      Prometheus lacks metrics from proxies of {names.slice(0, NAMED_MAX).join(", ")}
      {names.length > NAMED_MAX && ` and ${names.length - NAMED_MAX} more`}. Calls and denials can be missing.
    </div>
  );
}

function Links({ dc, edges, linkTo }: { dc: string; edges: Edge[]; linkTo: (id: string) => string }) {
  const [count, setCount] = useState(ROWS);
  const name = (vertex: Vertex) => (vertex.service ? <Link href={linkTo(vertex.id)}>{vertex.title}</Link> : vertex.title);
  const part = (rate: number, total: number, status: "critical" | "warning") => (rate > 0 ? <Chip status={status}>{formatShare(rate, total)}</Chip> : <span class="dim">{total > 0 ? "0%" : "–"}</span>);
  return (
    <Card title="Calls">
      <table class="callers calls">
        <thead>
          <tr>
            <th>From and to</th>
            <th>Rate</th>
            <th>Failed</th>
            <th>Denied</th>
          </tr>
        </thead>
        <tbody>
          {edges.slice(0, count).map((edge) => (
            <tr key={edge.id}>
              <td>
                {name(edge.from)} → {name(edge.to)}{" "}
                {edge.rates.Denied > 0 && edge.to.service && (
                  <Link class="tag" href={link(dc, ["services", edge.to.service.Name], { tab: "topology" })}>
                    intentions
                  </Link>
                )}
              </td>
              <td>{rateOf(edge)}</td>
              <td>{part(edge.rates.Failed, edge.rates.Total, "critical")}</td>
              <td>{edge.calls.DenialsKnown || edge.rates.Denied > 0 ? part(edge.rates.Denied, edge.rates.Total, "warning") : <span class="dim">unknown</span>}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {edges.length > count && (
        <button type="button" onClick={() => setCount(count + ROWS)}>
          Show more
        </button>
      )}
      <p class="detail">Only Envoy counts requests (req). A rate of new connections (conn) says nothing about failed requests in them.</p>
    </Card>
  );
}

function Versions({ vertices }: { vertices: Vertex[] }) {
  return (
    <Card title="Versions">
      <ul class="rows" aria-label="Versions">
        {vertices.slice(0, NAMED_MAX).flatMap(({ id, title, shares }) =>
          shares.map(({ unit, total, parts }) => (
            <li key={`${id}/${unit}`}>
              <strong>{title}</strong> <span class="detail">share of {unit === "req" ? "requests" : "new connections"}</span>
              {parts.map(([name, rates]) => (
                <div key={name} class="version">
                  <Share name={name} rates={rates} total={total} />
                  <span class="detail">{formatRate(rates.Total, unit)}</span>
                  <span>{problemOf(rates) && <Chip status={rates.Failed > rates.Denied ? "critical" : "warning"}>{problemOf(rates)}</Chip>}</span>
                </div>
              ))}
            </li>
          )),
        )}
      </ul>
      {vertices.length > NAMED_MAX && <p class="detail">Search to see the other {plural(vertices.length - NAMED_MAX, "service")}.</p>}
    </Card>
  );
}
