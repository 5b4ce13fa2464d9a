// Actions on many keys. Each reads the keys for its dialog, and writes only against the indexes that it has read.

import { changedMeanwhile, type Plan } from "./action";
import { agentNow, messageOf } from "./api";
import { fromBase64 } from "./bytes";
import { type Entry, type Exported, putIf, scan, ttlUntil } from "./kv";
import { inBatches, isTooLarge, transact } from "./txn";

export const keyCount = (count: number): string => `${count} ${count === 1 ? "key" : "keys"}`;

/** Describes an action that has failed after it changed some keys. */
function interrupted(error: unknown, done: number, total: number, verb: string, next: string | undefined): unknown {
  const cause = messageOf(error).replace(/ Nothing was written.*/, "");
  return new Error(`${done} of ${keyCount(total)} were ${verb}. The rest, starting with ${next}, were not: ${cause}`);
}

export async function planFolderDeletion(dc: string, folder: string): Promise<Plan> {
  const read = () => scan(dc, folder, {}, ({ Key, ModifyIndex, Session }) => ({ Key, Index: ModifyIndex, isLocked: Boolean(Session) }));
  const seen = await read();
  if (seen.length === 0) return { question: `${folder} has no keys that your token can read.` };
  const locks = seen.filter((key) => key.isLocked).length;
  const run = async (progress: (text: string) => void) => {
    const stale = changedMeanwhile(`The folder ${folder}`);
    // A large folder needs several transactions, of which none should start if a later one is bound to fail.
    if (JSON.stringify(await read()) !== JSON.stringify(seen)) throw stale;
    let done = 0;
    const send = async (batch: typeof seen) => {
      await transact(dc, batch.map(({ Key, Index }) => ({ KV: { Verb: "delete-cas", Key, Index } })), stale);
      done += batch.length;
      progress(`${done} of ${seen.length}`);
    };
    await inBatches(seen, ({ Key }) => Key.length, send).catch((error: unknown) => {
      throw done === 0 ? error : interrupted(error, done, seen.length, "deleted", seen[done]?.Key);
    });
    const left = (await read()).length;
    if (left > 0) throw new Error(`${folder} still has ${keyCount(left)}: either created during the deletion, or with a name that is not UTF-8.`);
  };
  const question = `This deletes ${keyCount(seen.length)} in ${folder} and its subfolders${locks > 0 ? `, ${locks} of them locked` : ""}. Export them first if you may need them again.`;
  return { question, names: seen.map(({ Key }) => Key), run, done: `${folder} was deleted.` };
}

/** `names` of the result has the keys that get another value or other flags. */
export async function planImport(dc: string, all: Exported[]): Promise<Plan & { names: string[] }> {
  const unique = [...new Map(all.map((entry) => [entry.key, entry])).values()];
  // The largest values come first, so that a value above the limit stops the import before it changes anything.
  const entries = unique.filter(({ expire_time }) => !expire_time || Date.parse(expire_time) > agentNow()).sort((a, b) => b.value.length - a.value.length);
  const bytesOf = ({ key, value }: Exported) => key.length + value.length;
  const indexes = new Map<string, number>();
  const names: string[] = [];
  await inBatches(entries, bytesOf, async (batch) => {
    const results = await transact<{ KV: Entry }>(dc, batch.map(({ key }) => ({ KV: { Verb: "get-or-empty", Key: key } })));
    const stored = new Map(results.map(({ KV }) => [KV.Key, KV]));
    for (const { key, value, flags } of batch) {
      const old = stored.get(key);
      if (!old?.ModifyIndex) continue;
      indexes.set(key, old.ModifyIndex);
      if ((old.Value ?? "") !== value || String(old.Flags) !== String(flags)) names.push(key);
    }
  });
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
  const run = async (progress: (text: string) => void) => {
    let done = 0;
    const send = async (batch: Exported[]) => {
      await store(batch);
      done += batch.length;
      progress(`${done} of ${entries.length}`);
    };
    await inBatches(entries, bytesOf, send).catch((error: unknown) => {
      throw interrupted(error, done, entries.length, "imported", entries[done]?.key);
    });
  };
  const expired = unique.length - entries.length;
  return {
    question: `This imports ${keyCount(entries.length)}, and overwrites ${keyCount(names.length)} with another value or other flags.`,
    names: names.sort(),
    run,
    done: `${keyCount(entries.length)} ${entries.length === 1 ? "was" : "were"} imported.${expired > 0 ? ` Skipped as expired: ${expired}.` : ""}`,
  };
}
