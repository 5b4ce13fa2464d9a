// Metrics of a service as reported by its proxies, from the configured Prometheus server.

import { ApiError, get } from "../core/api";
import { usePolled } from "../core/live";
import { Await, Card, Empty } from "../components/common";

type Point = [time: number, value: string];

interface ApiResponse {
  data: { result: { values: Point[] }[] };
}

interface Chart {
  title: string;
  unit: string;
  query: (labels: string) => string;
}

const CHARTS: Chart[] = [
  { title: "Requests", unit: "/s", query: (l) => `sum(rate(envoy_http_downstream_rq_total{${l}}[2m]))` },
  { title: "Errors", unit: "%", query: (l) => `100 * sum(rate(envoy_http_downstream_rq_xx{${l},envoy_response_code_class="5"}[2m])) / sum(rate(envoy_http_downstream_rq_total{${l}}[2m]))` },
  { title: "Median latency", unit: " ms", query: (l) => `histogram_quantile(0.5, sum(rate(envoy_http_downstream_rq_time_bucket{${l}}[2m])) by (le))` },
  { title: "99th percentile latency", unit: " ms", query: (l) => `histogram_quantile(0.99, sum(rate(envoy_http_downstream_rq_time_bucket{${l}}[2m])) by (le))` },
  { title: "Connections", unit: "/s", query: (l) => `sum(rate(envoy_tcp_downstream_cx_total{${l}}[2m]))` },
];
const SPAN = 30 * 60;
const STEP = 30;
const EVERY = 30_000;

/** Escapes a name for a PromQL label. */
function quoted(name: string): string {
  return name.replaceAll("\\", "\\\\").replaceAll('"', '\\"').replaceAll("\n", "\\n");
}

async function request(chart: Chart, name: string, signal: AbortSignal): Promise<[number, number][]> {
  const end = Math.floor(Date.now() / 1000);
  const query = chart.query(`local_cluster="${quoted(name)}"`);
  const { data } = await get<ApiResponse>("/v1/internal/ui/metrics-proxy/api/v1/query_range", { query, start: end - SPAN, end, step: STEP }, { signal });
  const values = data.data.result[0]?.values ?? [];
  return values.map(([time, value]): [number, number] => [time, Number(value)]).filter(([, value]) => Number.isFinite(value));
}

export function ServiceMetrics({ name }: { name: string }) {
  const live = usePolled(name, (signal) => Promise.all(CHARTS.map((chart) => request(chart, name, signal))), EVERY);
  if (live.error instanceof ApiError && live.error.status === 403) {
    return (
      <Empty>
        <p>
          These charts need a token that can read all services and nodes, and <code>/api/v1/query_range</code> in <code>ui_config.metrics_proxy.path_allowlist</code>.
        </p>
        <p>“Show traffic” needs neither.</p>
      </Empty>
    );
  }
  return (
    <Await live={live}>
      {(all) =>
        all.every((points) => points.length === 0) ? (
          <Empty>
            <p>Prometheus has no Envoy metrics for {name} in the last 30 minutes.</p>
            <p>Metrics are selected by the label local_cluster, which the proxies of the service mesh add.</p>
          </Empty>
        ) : (
          <div class="charts">
            {CHARTS.map((chart, i) => (all[i]?.length ? <Line key={chart.title} chart={chart} points={all[i]} /> : null))}
          </div>
        )
      }
    </Await>
  );
}

function formatValue(value: number): string {
  return value.toLocaleString(undefined, { maximumSignificantDigits: 3 });
}

function Line({ chart, points }: { chart: Chart; points: [number, number][] }) {
  const from = points[0]?.[0] ?? 0;
  const highest = Math.max(...points.map(([, value]) => value), Number.EPSILON);
  const path = points.map(([time, value]) => `${(((time - from) / SPAN) * 100).toFixed(1)},${(38 - (value / highest) * 36).toFixed(1)}`).join(" ");
  const now = points.at(-1)?.[1] ?? 0;
  return (
    <Card title={chart.title}>
      <p class="chart-value">
        {formatValue(now)}
        {chart.unit}
      </p>
      <svg viewBox="0 0 100 40" preserveAspectRatio="none" role="img" aria-label={`${chart.title}: ${formatValue(now)}${chart.unit} now, at most ${formatValue(highest)}${chart.unit} in the last 30 minutes`}>
        <polyline points={path} />
      </svg>
      <p class="detail">
        at most {formatValue(highest)}
        {chart.unit} in half an hour
      </p>
    </Card>
  );
}
