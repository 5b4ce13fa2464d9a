// Service instances in the API, and links to services.

import { link } from "../core/router";
import type { Check, NodeRow, NodeService } from "../core/types";

export interface Instance {
  Node: NodeRow;
  Service: NodeService;
  Checks: Check[];
}

/** Returns the URL of a local or imported service. */
export function serviceLink(dc: string, name: string, peer?: string): string {
  return link(dc, peer ? ["peers", peer, name] : ["services", name]);
}

/** Returns the address under which other services reach the instance. */
export function reach(instance: Instance): string {
  const host = instance.Service.Address || instance.Node.Address;
  const shown = host.includes(":") ? `[${host}]` : host;
  return instance.Service.Port ? `${shown}:${instance.Service.Port}` : shown;
}
