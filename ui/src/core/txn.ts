// Transactions, also for more operations than one request can hold.

import { ApiError, write } from "./api";

/** Limits of a request. They are below the defaults of the agent. */
const OPERATIONS_MAX = 1_000;
const BYTES_MAX = 300_000;
/** Size of an operation without its key and value. */
const OPERATION_BYTES = 100;

/** Runs a transaction, and returns its results. If the server refuses one of its conditions, throws `stale`. */
export async function transact<T>(dc: string, operations: object[], stale?: Error): Promise<T[]> {
  try {
    return (await write<{ Results: T[] | null }>("PUT", "/v1/txn", { dc }, operations)).Results ?? [];
  } catch (error) {
    const isStale = error instanceof ApiError && error.status === 409 && /index is stale|failed index check|doesn't exist/.test(error.message);
    throw isStale && stale ? stale : error;
  }
}

export const isTooLarge = (error: unknown): boolean => error instanceof ApiError && error.status === 413;

/** Passes all items to `send`, in order and in batches. A batch that exceeds the limits of the agent is split. */
export async function inBatches<T>(items: T[], bytesOf: (item: T) => number, send: (batch: T[]) => Promise<void>): Promise<void> {
  let countMax = OPERATIONS_MAX;
  for (let from = 0; from < items.length; ) {
    let bytes = 0;
    const batch = items.slice(from, from + countMax).filter((item, at) => {
      bytes += bytesOf(item) + OPERATION_BYTES;
      return at === 0 || bytes < BYTES_MAX;
    });
    try {
      await send(batch);
      from += batch.length;
    } catch (error) {
      if (!isTooLarge(error) || batch.length === 1) throw error;
      countMax = Math.ceil(batch.length / 2);
    }
  }
}
