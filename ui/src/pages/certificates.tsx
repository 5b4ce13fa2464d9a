// Expiration times of the service mesh's certificates and the agent's own certificate.

import { mapped, useLive } from "../core/live";
import type { Route } from "../core/router";
import type { CaRoot } from "../core/schema";
import { span, when } from "../core/time";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { Health, type Status } from "../components/status";
import { Card, Facts, Known } from "../components/common";

type Root = Required<CaRoot>;

interface Metrics {
  Gauges: { Name: string; Value: number }[];
}

const EVERY = 60_000;
const GAUGE = "agent.tls.cert.expiry";
/** Remaining lifetime below which a certificate should be renewed. */
const RENEW_BEFORE = 30 * 86_400_000;

function left(milliseconds: number): [Status, string] {
  if (milliseconds <= 0) return ["critical", "expired"];
  return [milliseconds < RENEW_BEFORE ? "warning" : "passing", `${span(milliseconds)} left`];
}

function Left({ time }: { time: number }) {
  const [status, text] = left(time);
  return <Health status={status} text={text} />;
}

export function Certificates({ route }: { route: Route }) {
  const live = useLive<{ Roots: Root[] | null; TrustDomain: string }>("/v1/connect/ca/roots", { dc: route.datacenter });
  const metrics = useLive<Metrics>("/v1/agent/metrics", {}, EVERY);
  const own = ({ Gauges }: Metrics) => {
    const seconds = Gauges.find((gauge) => gauge.Name.endsWith(GAUGE))?.Value;
    return seconds === undefined ? "none: the agent reports no certificate" : <Left time={seconds * 1000} />;
  };
  return (
    <>
      <Card>
        <Facts
          facts={[
            ["Certificate of this agent", <Known live={metrics} permission="agent:read">{own}</Known>],
            ["Trust domain", live.data?.TrustDomain || "—"],
          ]}
        />
      </Card>
      <Browse
        nouns="root certificates"
        live={mapped(live, (all) => all.Roots)}
        keyOf={(r) => r.ID}
        texts={(r) => [r.Name, r.ID]}
        orders={[
          { name: "end", text: "Expires first", by: (a, b) => Date.parse(a.NotAfter) - Date.parse(b.NotAfter) },
          { name: "name", text: "Name", by: (a, b) => compare(a.Name, b.Name) },
        ]}
        empty={<p>The service mesh has no CA yet.</p>}
        row={(r) => (
          <Row
            mark={left(Date.parse(r.NotAfter) - Date.now())[0]}
            title={r.Name}
            badges={r.Active && <span class="tag kind">in use</span>}
            detail={`${when(r.NotBefore)} to ${when(r.NotAfter)}`}
            end={<Left time={Date.parse(r.NotAfter) - Date.now()} />}
          />
        )}
      />
    </>
  );
}
