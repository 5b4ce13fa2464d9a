// The sidecar proxies of services and instances.

import { segment } from "../core/api";
import { type Live, mapped, useLive } from "../core/live";
import type { Instance } from "./instances";

/** Follows the proxies of a service. Gateways and native instances are mesh endpoints too, but no sidecars. */
export function useSidecars(dc: string, service: string): Live<Instance[]> {
  const endpoints = useLive<Instance[]>(`/v1/health/connect/${segment(service)}`, { dc });
  return mapped(endpoints, (all) => all.filter((endpoint) => endpoint.Service.Kind === "connect-proxy"));
}

/** Returns the proxies that name an instance. Without one, returns those that name no instance, preferably on the same node. */
export function sidecarsOf(instance: Instance, proxies: Instance[]): Instance[] {
  const naming = (id: string) => proxies.filter((proxy) => (proxy.Service.Proxy?.DestinationServiceID ?? "") === id);
  const isNear = (proxy: Instance) => proxy.Node.Node === instance.Node.Node;
  return [naming(instance.Service.ID).filter(isNear), naming("").filter(isNear)].find((found) => found.length > 0) ?? naming("");
}
