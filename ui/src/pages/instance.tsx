// A service instance: checks with their output, sidecars, timeline, addresses, metadata and upstreams.

import { followedBy } from "../core/action";
import { segment } from "../core/api";
import { mapped, onlyCurrent, useLive } from "../core/live";
import { planDeregistration } from "../core/owner";
import { go, link, Link, type Route } from "../core/router";
import type { ServiceHealth } from "../core/schema";
import { Checks } from "../components/checks";
import { ConfirmButton } from "../components/action";
import { Maintenance } from "../components/maintenance";
import { Sources, sourcesOf } from "../components/source";
import { Health, overrides, worst } from "../components/status";
import { Tabs } from "../components/tabs";
import { Absent, Await, Card, Facts, Meta, Page, Tags, Unknown } from "../components/common";
import { type Instance, reach } from "./instances";
import { sidecarsOf, useSidecars } from "./sidecars";
import { InstanceTimeline } from "./timeline";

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
  const proxies = useSidecars(dc, name);
  const sidecars = here ? sidecarsOf(here, proxies.data ?? []) : [];
  const health = onlyCurrent(useLive<ServiceHealth[]>("/v1/internal/ui/service-health", { dc, name })).data;
  const override = overrides(health ?? [])(node, id);
  const timeline = (parts: Instance[]) => <InstanceTimeline dc={dc} name={name} node={node} id={id} parts={parts} />;
  const deregistration = async (instance: Instance) => followedBy(await planDeregistration(dc, instance), () => go(link(dc, ["services", name])));
  return (
    <Page
      title={id}
      crumbs={[
        ["Services", link(dc, ["services"])],
        [name, link(dc, ["services", name])],
      ]}
      badges={
        here && (
          <>
            {override ? <Health {...override} /> : health && <Health status={worst(here.Checks)} />}
            <Sources sources={sourcesOf(here.Service)} />
          </>
        )
      }
      actions={
        here && (
          <>
            <Maintenance dc={dc} subject={here} />
            <ConfirmButton verb="Deregister" plan={() => deregistration(here)} />
          </>
        )
      }
    >
      {here && <Unknown subject="Sidecars" live={proxies} permission="service:read" />}
      <Await live={live} gone={<Absent subject="this instance">This instance is no longer registered, or your token cannot read it.</Absent>}>
        {(instance) => (
          <Tabs
            route={route}
            tabs={[
              { name: "details", title: "Details", show: () => <Details route={route} here={instance} sidecars={sidecars} /> },
              { name: "timeline", title: "Timeline", show: () => timeline([instance, ...sidecars]) },
            ]}
          />
        )}
      </Await>
      {here === null && timeline([])}
    </Page>
  );
}

function Details({ route, here, sidecars }: { route: Route; here: Instance; sidecars: Instance[] }) {
  const { Service, Node } = here;
  const dc = route.datacenter;
  const tagged = Object.entries(Service.TaggedAddresses ?? {}).map(([tag, at]): [string, string] => [tag, `${at.Address}:${at.Port}`]);
  const upstreams = [here, ...sidecars].flatMap((one) => one.Service.Proxy?.Upstreams ?? []);
  const destination = Service.Proxy?.DestinationServiceName;
  return (
    <>
      <Card>
        <Facts
          facts={[
            ["Address", <code>{reach(here)}</code>],
            ["Node", <Link href={link(dc, ["nodes", Node.Node])}>{Node.Node}</Link>],
            destination ? ["Sidecar of", <Link href={link(dc, ["services", destination])}>{destination}</Link>] : ["Kind", Service.Kind || "service"],
            ["Weights", Service.Weights ? `${Service.Weights.Passing} passing, ${Service.Weights.Warning} warning` : "—"],
            ["Tags", Service.Tags?.length ? <Tags tags={Service.Tags} /> : ""],
          ]}
        />
      </Card>
      <h2>Checks</h2>
      <Checks checks={here.Checks} dc={dc} />
      {sidecars.map((proxy) => (
        <section key={`${proxy.Node.Node}/${proxy.Service.ID}`}>
          <h2>
            Sidecar <Link href={link(dc, ["services", proxy.Service.Service, proxy.Node.Node, proxy.Service.ID])}>{proxy.Service.ID}</Link> at {reach(proxy)}
          </h2>
          <Checks checks={proxy.Checks.filter((check) => check.ServiceID || check.Node !== Node.Node)} dc={dc} />
        </section>
      ))}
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
