// Types of service instances in the API.

import type { Check, NodeRow, NodeService } from "../core/types";

export interface Instance {
  Node: NodeRow;
  Service: NodeService;
  Checks: Check[];
}

/** Returns the address under which other services reach the instance. */
export function reach(instance: Instance): string {
  const host = instance.Service.Address || instance.Node.Address;
  const shown = host.includes(":") ? `[${host}]` : host;
  return instance.Service.Port ? `${shown}:${instance.Service.Port}` : shown;
}
