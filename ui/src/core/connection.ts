// Contact with the agent and its leader. A blocking query looks the same whether nothing changes or the agent hangs, so a short
// request at regular intervals vouches for all data on the page.

import { get } from "./api";
import { Store } from "./store";
import { pause, untilVisible } from "./wait";

export interface Connection {
  /** Address of the leader; empty if there is none, and `undefined` before the first response. */
  leader?: string | undefined;
  /** Cause for which the agent or the datacenter does not respond. */
  error?: unknown;
  /** Time of the last response before `error`, in milliseconds since 1970. */
  lostAt?: number | undefined;
  /** Number of recoveries and changes of the leader. All data that was read before one is outdated. */
  epoch: number;
}

export const connection = new Store<Connection>({ epoch: 0 });

/** Times in milliseconds. */
const INTERVAL = 1_500;
const TIMEOUT = 4_000;

/** Keeps `connection` current for a datacenter until `signal` is aborted. */
export async function watchConnection(dc: string, signal: AbortSignal): Promise<void> {
  connection.set({ epoch: connection.value.epoch });
  let answeredAt: number | undefined;
  while (!signal.aborted) {
    await untilVisible(signal);
    const last = connection.value;
    try {
      const { data: leader } = await get<string>("/v1/status/leader", { dc }, { signal, secret: "", timeout: TIMEOUT });
      answeredAt = Date.now();
      const isChanged = leader !== last.leader || last.error !== undefined;
      const isFirst = last.leader === undefined && last.error === undefined;
      if (isChanged && !signal.aborted) connection.set({ leader, epoch: last.epoch + Number(!isFirst) });
    } catch (error) {
      if (!signal.aborted && last.error === undefined) connection.set({ ...last, error, lostAt: answeredAt });
    }
    await pause(INTERVAL, signal);
  }
}
