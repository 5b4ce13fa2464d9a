// A service instance: checks with their output, addresses, metadata and upstreams.

import { segment, write } from "../core/api";
import { mapped, useLive } from "../core/live";
import { go, link, Link, type Route } from "../core/router";
import type { ServiceHealth } from "../core/schema";
import { Checks } from "../components/checks";
import { Remove } from "../components/remove";
import { Health, worst } from "../components/status";
import { Await, Card, Empty, Facts, Meta, Page, Tags } from "../components/common";
import { type Instance, reach } from "./instances";

interface Props {
  route: Route;
  name: string;
  node: string;
  id: string;
}

export function InstancePage({ route, name, node, id }: Props) {
  const dc = route.datacenter;
  const all = useLive<Instance[]>(`/v1/health/service/${segment(name)}`, { dc });
  const live = mapped(all, (instances) => instances.find((i) => i.Node.Node === node && i.Service.ID === id) ?? null);
  const here = live.data;
  const health = useLive<ServiceHealth[]>("/v1/internal/ui/service-health", { dc, name }).data?.[0];
  const hasFailingSidecar = health?.FailingSidecars.some((other) => other.Node === node && other.ID === id);
  const deregister = async () => {
    await write("PUT", "/v1/catalog/deregister", { dc }, { Datacenter: dc, Node: node, ServiceID: id });
    go(link(dc, ["services", name]));
  };
  return (
    <Page
      title={id}
      crumbs={[
        ["Services", link(dc, ["services"])],
        [name, link(dc, ["services", name])],
      ]}
      badges={here && (hasFailingSidecar ? <Health status="critical" text="its sidecar is failing" /> : <Health status={worst(here.Checks)} />)}
      actions={
        here && (
          <Remove
            verb="Deregister"
            question={`This removes ${id} from the catalog. If it is still registered with the agent on ${node}, it will return within a minute; deregister it there instead.`}
            run={deregister}
            done={`${id} was deregistered.`}
          />
        )
      }
    >
      <Await live={live} gone={<Empty>This instance is no longer registered.</Empty>}>
        {(instance) => instance && <Details route={route} here={instance} />}
      </Await>
    </Page>
  );
}

function Details({ route, here }: { route: Route; here: Instance }) {
  const { Service, Node } = here;
  const dc = route.datacenter;
  const tagged = Object.entries(Service.TaggedAddresses ?? {}).map(([tag, at]): [string, string] => [tag, `${at.Address}:${at.Port}`]);
  const upstreams = Service.Proxy?.Upstreams ?? [];
  return (
    <>
      <Card>
        <Facts
          facts={[
            ["Address", <code>{reach(here)}</code>],
            ["Node", <Link href={link(dc, ["nodes", Node.Node])}>{Node.Node}</Link>],
            ["Kind", Service.Kind || "service"],
            ["Weights", Service.Weights ? `${Service.Weights.Passing} passing, ${Service.Weights.Warning} warning` : "—"],
            ["Tags", Service.Tags?.length ? <Tags tags={Service.Tags} /> : ""],
          ]}
        />
      </Card>
      <h2>Checks</h2>
      <Checks checks={here.Checks} dc={dc} />
      {tagged.length > 0 && (
        <Card title="Tagged addresses">
          <Facts facts={tagged} />
        </Card>
      )}
      <Meta title="Metadata" meta={Service.Meta} />
      {upstreams.length > 0 && (
        <Card title="Upstreams">
          <Facts
            facts={upstreams.map((u) => [
              u.DestinationName ?? "",
              `local port ${u.LocalBindPort ?? "—"}${u.Datacenter && u.Datacenter !== dc ? `, in ${u.Datacenter}` : ""}`,
            ])}
          />
        </Card>
      )}
    </>
  );
}
