// Envoy proxies that this agent configures: what they rejected, and their configuration.

import { segment } from "../core/api";
import { onlyCurrent, useLive } from "../core/live";
import { link, type Route } from "../core/router";
import { Browse, compare } from "../components/browse";
import { Code } from "../components/code";
import { Row } from "../components/list";
import { Chip } from "../components/status";
import { Await, Card, Facts, Page } from "../components/common";

interface Rejection {
  Type: string;
  Name: string;
  Reason: string;
}

interface Proxy {
  ProxyID: string;
  Service: string;
  EnvoyVersion: string;
  Rejected: Rejection[];
  Finding?: string;
}

const PROXIES = "/v1/agent/connect/proxies";

const byId = (a: Proxy, b: Proxy) => compare(a.ProxyID, b.ProxyID);
const versionOf = (proxy: Proxy) => (proxy.EnvoyVersion ? `Envoy ${proxy.EnvoyVersion}` : "Unknown version");

function State({ proxy }: { proxy: Proxy }) {
  if (proxy.Finding) return <Chip status="critical">Token refused</Chip>;
  const count = proxy.Rejected.length;
  return <Chip status={count > 0 ? "critical" : "passing"}>{count > 0 ? `${count} rejected` : "Accepted"}</Chip>;
}

export function Proxies({ route }: { route: Route }) {
  const live = useLive<Proxy[]>(PROXIES);
  return (
    <Browse
      nouns="proxies"
      live={live}
      search="Search by proxy or service"
      keyOf={(p) => p.ProxyID}
      texts={(p) => [p.ProxyID, p.Service, p.EnvoyVersion]}
      orders={[
        { name: "rejected", text: "Rejected first", by: (a, b) => b.Rejected.length - a.Rejected.length || byId(a, b) },
        { name: "name", text: "Name", by: byId },
      ]}
      empty={<p>No Envoy proxy is connected to this agent, or your token cannot read its service. Each agent configures the proxies on its node.</p>}
      row={(p) => (
        <Row
          href={link(route.datacenter, ["intentions", "proxies", p.ProxyID])}
          title={p.ProxyID}
          detail={`For ${p.Service}`}
          end={<State proxy={p} />}
          under={p.Finding ?? versionOf(p)}
        />
      )}
    />
  );
}

export function ProxyPage({ route, id }: { route: Route; id: string }) {
  const proxies = useLive<Proxy[]>(PROXIES);
  const configuration = useLive<Record<string, unknown>>(`/v1/agent/connect/proxy/${segment(id)}`);
  const found = onlyCurrent(proxies).data?.find((proxy) => proxy.ProxyID === id);
  return (
    <Page
      title={id}
      crumbs={[
        ["Intentions", link(route.datacenter, ["intentions"])],
        ["Proxies", `${link(route.datacenter, ["intentions"])}?tab=proxies`],
      ]}
      badges={found && <State proxy={found} />}
    >
      {found && (
        <Facts
          facts={[
            ["Service", found.Service],
            ["Version", versionOf(found)],
          ]}
        />
      )}
      {found?.Rejected.map((it) => (
        <Card key={`${it.Type}/${it.Name}`} title={`Rejected ${it.Type}: ${it.Name}`}>
          <p>The proxy keeps the previous version of this part.</p>
          <Code text={it.Reason} language="text" label={`Reason for ${it.Name}`} />
        </Card>
      ))}
      <Await live={configuration}>
        {(parts) =>
          Object.entries(parts).map(([kind, resources]) => (
            <Card key={kind} title={kind}>
              <Code text={JSON.stringify(resources, null, 2)} language="json" label={`Configuration: ${kind}`} />
            </Card>
          ))
        }
      </Await>
    </Page>
  );
}
