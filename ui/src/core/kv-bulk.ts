// Actions on many keys. Each reads the keys for its dialog, and writes only against the indexes that it has read.

import { changedMeanwhile, type Plan } from "./action";
import { agentNow, ApiError, messageOf } from "./api";
import { fromBase64 } from "./bytes";
import { type Entry, type Exported, hasExpired, hiddenKeysIn, putIf, scan, ttlUntil } from "./kv";
import { inBatches, isTooLarge, transact } from "./txn";
import { plural } from "./words";

/** Milliseconds by which an import can shift an expiration time, because it sends a TTL. */
const EXPIRY_PRECISION = 10_000;

const wereDone = (count: number, verb: string): string => `${plural(count, "key")} ${count === 1 ? "was" : "were"} ${verb}.`;

/** Passes the keys to `send` in batches. If one fails, the error says how far the action got. */
async function changeAll<T extends { key: string }>(items: T[], bytesOf: (item: T) => number, verb: string, progress: (text: string) => void, send: (batch: T[]) => Promise<unknown>): Promise<void> {
  let done = 0;
  try {
    await inBatches(items, bytesOf, async (batch) => {
      await send(batch);
      done += batch.length;
      progress(`${done} of ${items.length}`);
    });
  } catch (error) {
    const cause = messageOf(error).replace(/ Nothing was written.*/, "");
    throw new Error(`${done} of ${plural(items.length, "key")} were ${verb}. The rest, starting with ${items[done]?.key}, were not: ${cause}`);
  }
}

export async function planFolderDeletion(dc: string, folder: string): Promise<Plan> {
  const read = () => scan(dc, folder, {}, ({ Key, ModifyIndex, Session }) => ({ key: Key, Index: ModifyIndex, isLocked: Boolean(Session) }));
  const { rows: seen, isPartial } = await read();
  if (seen.length === 0) return { question: `${folder} has no keys that your token can read.` };
  const locks = seen.filter((key) => key.isLocked).length;
  const run = async (progress: (text: string) => void) => {
    const stale = changedMeanwhile(`The folder ${folder}`);
    // A large folder needs several transactions, of which none should start if a later one is bound to fail.
    if (JSON.stringify((await read()).rows) !== JSON.stringify(seen)) throw stale;
    const send = (batch: typeof seen) => transact(dc, batch.map(({ key, Index }) => ({ KV: { Verb: "delete-cas", Key: key, Index } })), stale);
    await changeAll(seen, ({ key }) => key.length, "deleted", progress, send);
    const left = await read();
    if (left.rows.length > 0) throw new Error(`${folder} still has ${plural(left.rows.length, "key")}: either created during the deletion, or with a name that is not UTF-8.`);
    if (left.isPartial && !isPartial) throw new Error(`${wereDone(seen.length, "deleted")} ${hiddenKeysIn(folder)}`);
  };
  const hidden = isPartial ? ` ${hiddenKeysIn(folder)} Those are not deleted.` : "";
  const question = `This deletes ${plural(seen.length, "key")} in ${folder} and its subfolders${locks > 0 ? `, ${locks} of them locked` : ""}. Export them first if you may need them again.${hidden}`;
  return { question, names: seen.map(({ key }) => key), run, done: isPartial ? `${wereDone(seen.length, "deleted")} ${hiddenKeysIn(folder)}` : `${folder} was deleted.` };
}

function commonPrefix(a: string, b: string): string {
  const [left, right] = [[...a], [...b]];
  const end = left.findIndex((character, at) => character !== right[at]);
  return end < 0 ? a : left.slice(0, end).join("");
}

/** Returns the keys whose stored expiration time differs from that in the file, or cannot be read. A transaction does not return it. */
async function withOtherExpiry(dc: string, entries: Exported[]): Promise<string[]> {
  const same = new Set<string>();
  // The groups keep the requests few, and spare a scan of the whole store for keys without a common prefix.
  for (const group of Map.groupBy(entries, ({ key }) => key.codePointAt(0)).values()) {
    const prefix = group.map(({ key }) => key).reduce(commonPrefix);
    // A token can write keys without the permission to list them.
    const found = await scan(dc, prefix, { times: true }, ({ Key, ExpireTime }) => [Key, ExpireTime] as const).catch((error: unknown) => (error instanceof ApiError ? undefined : Promise.reject(error)));
    const stored = new Map(found?.rows);
    for (const { key, expire_time } of group) {
      const time = stored.get(key);
      if (time && expire_time ? Math.abs(Date.parse(time) - Date.parse(expire_time)) <= EXPIRY_PRECISION : stored.has(key) && time === expire_time) same.add(key);
    }
  }
  return entries.map(({ key }) => key).filter((key) => !same.has(key));
}

/** `names` of the result has the keys that get another value, other flags or another expiration time. */
export async function planImport(dc: string, all: Exported[]): Promise<Plan & { names: string[] }> {
  const unique = [...new Map(all.map((entry) => [entry.key, entry])).values()];
  // The largest values come first, so that a value above the limit stops the import before it changes anything.
  const entries = unique.filter(({ expire_time }) => !hasExpired(expire_time, agentNow())).sort((a, b) => b.value.length - a.value.length);
  const bytesOf = ({ key, value }: Exported) => key.length + value.length;
  const indexes = new Map<string, number>();
  const overwritten: string[] = [];
  await inBatches(entries, bytesOf, async (batch) => {
    const results = await transact<{ KV: Entry }>(dc, batch.map(({ key }) => ({ KV: { Verb: "get-or-empty", Key: key } })));
    const stored = new Map(results.map(({ KV }) => [KV.Key, KV]));
    for (const { key, value, flags } of batch) {
      const old = stored.get(key);
      if (!old?.ModifyIndex) continue;
      indexes.set(key, old.ModifyIndex);
      if ((old.Value ?? "") !== value || String(old.Flags) !== String(flags)) overwritten.push(key);
    }
  });
  const retimed = await withOtherExpiry(dc, entries.filter(({ key }) => indexes.has(key)));
  const names = [...new Set([...overwritten, ...retimed])];
  const store = async (batch: Exported[]) => {
    const stale = changedMeanwhile("One of the keys");
    const operation = ({ key, value, flags, expire_time }: Exported) => ({
      KV: { Verb: "cas", Key: key, Index: indexes.get(key) ?? 0, Value: value, Flags: flags, TTL: expire_time ? ttlUntil(expire_time, agentNow()) : undefined },
    });
    await transact(dc, batch.map(operation), stale).catch(async (error: unknown) => {
      // In base64, a value can be too large for a transaction although the store accepts it.
      const [only, second] = batch;
      if (!isTooLarge(error) || !only || second) throw error;
      if (!(await putIf(dc, only.key, fromBase64(only.value), only.flags, indexes.get(only.key) ?? 0, only.expire_time))) throw stale;
    });
  };
  const expiry = retimed.length > 0 ? ` It can add, move or remove the expiration time of ${plural(retimed.length, "key")}.` : "";
  const expired = unique.length - entries.length;
  return {
    question: `This imports ${plural(entries.length, "key")}, and overwrites ${plural(overwritten.length, "key")} with another value or other flags.${expiry}`,
    names: names.sort(),
    run: (progress) => changeAll(entries, bytesOf, "imported", progress, store),
    done: `${wereDone(entries.length, "imported")}${expired > 0 ? ` Skipped as expired: ${expired}.` : ""}`,
  };
}
