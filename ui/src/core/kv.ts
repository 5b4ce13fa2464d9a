// KV operations over the HTTP API. Every write checks the index, so that concurrent changes are not overwritten.

import { changedMeanwhile, type Plan } from "./action";
import { agentTime, ApiError, bytes, isFiltered, latest, type Params, write } from "./api";
import { fromBase64 } from "./bytes";
import { countMistake } from "./input";
import { parseExact, requireExact } from "./json";
import { request } from "./live";
import type { KvEntry } from "./schema";
import { isAnonymous } from "./settings";
import { isTooLarge, transact } from "./txn";
import type { Having } from "./types";
import { quoted } from "./words";

type Flags = number | bigint;

export const FLAGS_MAX = 2n ** 64n - 1n;

export type Entry = Having<Omit<KvEntry, "Flags">, "Key" | "LockIndex" | "ModifyIndex"> & { Flags: Flags };

/** Returns the path of a key. Browsers remove segments of one or two dots from URLs, so keys with such segments are not accessible. */
export function kvPath(key: string): string {
  const parts = key.split("/");
  if (parts.some((part) => part === "." || part === "..")) {
    throw new ApiError(0, `Browsers cannot request “${key}”, because they resolve “.” and “..” in URLs. Use: consul kv get -- ${quoted(key)}`);
  }
  return `/v1/kv/${parts.map(encodeURIComponent).join("/")}`;
}

/** Like `kvPath`, but returns the error. */
export function tryKvPath(key: string): { path?: string; error?: unknown } {
  try {
    return { path: kvPath(key) };
  } catch (error) {
    return { error };
  }
}

export async function read(dc: string, key: string): Promise<Entry | undefined> {
  return (await latest<Entry[]>(kvPath(key), dc, { times: true }))?.[0];
}

/** Returns the TTL with which a key that is written at `now`, in milliseconds since 1970, expires at a time. */
export const ttlUntil = (expireTime: string, now: number) => `${Math.max(1, Math.floor((Date.parse(expireTime) - now) / 1000))}s`;

/** Reports whether less than the shortest TTL is left at `now`, so that a written value would vanish at once. */
export const hasExpired = (expireTime: string | undefined, now: number): boolean => Date.parse(expireTime ?? "") - now <= 1000;

/**
 * Writes the key if its index is still `index` (0: if it does not exist) and `expireTime` has not passed. Returns whether it was
 * written. Without `expireTime`, the key becomes permanent.
 */
export async function putIf(dc: string, key: string, value: Uint8Array, flags: Flags, index: number, expireTime?: string): Promise<boolean> {
  requireExact(flags);
  const now = expireTime ? await agentTime() : 0;
  if (hasExpired(expireTime, now)) return false;
  const ttl = expireTime && ttlUntil(expireTime, now);
  const answer = await bytes("PUT", kvPath(key), { dc, cas: index, flags: String(flags), ttl }, new Blob([value as Uint8Array<ArrayBuffer>]));
  return (await answer.text()).trim() === "true";
}

/** Deletes the key if its index is still `index`. */
export async function removeIf(dc: string, key: string, index: number): Promise<boolean> {
  return write<boolean>("DELETE", kvPath(key), { dc, cas: index });
}

/** Plans the release of the lock that `seen` has. The value, the flags and the expiration time stay. */
export function planRelease(dc: string, seen: Entry): Plan {
  const { Key, Session, LockIndex } = seen;
  const run = async () => {
    // A holder can write its key at any time, for example as a heartbeat. The lock is still the same.
    const now = await read(dc, Key);
    const stale = changedMeanwhile(`The lock on ${Key}`);
    if (!now || now.Session !== Session || now.LockIndex !== LockIndex || now.CreateIndex !== seen.CreateIndex) throw stale;
    const content = { Key, Value: now.Value ?? "", Flags: now.Flags };
    // An unlock takes no TTL, so a second write restores it.
    const expiry = now.ExpireTime ? [{ KV: { Verb: "set", ...content, TTL: ttlUntil(now.ExpireTime, await agentTime()) } }] : [];
    const operations = [{ KV: { Verb: "check-index", Key, Index: now.ModifyIndex } }, { KV: { Verb: "unlock", ...content, Session } }, ...expiry];
    await transact(dc, operations, stale).catch((error: unknown) => {
      throw isTooLarge(error) ? new Error(`The value of ${Key} is too large for a transaction. Raise limits.txn_max_req_len, or invalidate the session.`) : error;
    });
  };
  const question = `This releases the lock of session ${Session} on ${Key}, and keeps the value. The holder is not notified and may continue as if it held the lock.`;
  return { question, run, done: "The lock was released." };
}

const KEYS_AT_ONCE = 500;

export interface Scan<T> {
  rows: T[];
  /** ACLs hide keys, or may do so for a user without a token. */
  isPartial: boolean;
}

/** Returns the sentence for a partial scan of a folder. */
export const hiddenKeysIn = (folder: string): string => `${folder || "The store"} ${isAnonymous() ? "may have keys that need a token" : "has keys that your token cannot read"}.`;

/** Reads the keys below a prefix in one request. */
async function list(dc: string, prefix: string, params: Params, signal = new AbortController().signal): Promise<Scan<Entry>> {
  const answer = await request<Entry[] | null>(kvPath(prefix), { ...params, dc, recurse: true }, signal);
  return { rows: answer.data ?? [], isPartial: isFiltered(answer) || isAnonymous() };
}

/** Returns a part of each key below a prefix. The keys are read in pages to limit memory usage. */
export async function scan<T>(dc: string, prefix: string, params: Params, part: (entry: Entry) => T, signal?: AbortSignal): Promise<Scan<T>> {
  const found: Scan<T> = { rows: [], isPartial: false };
  let after: string | undefined;
  for (;;) {
    const { rows, isPartial } = await list(dc, prefix, { ...params, limit: KEYS_AT_ONCE, after }, signal);
    for (const row of rows) found.rows.push(part(row));
    found.isPartial ||= isPartial;
    // A server without pagination returns all keys at once.
    if (rows.length !== KEYS_AT_ONCE) return found;
    after = rows.at(-1)?.Key;
  }
}

/** Returns the locked keys below a prefix, without their values. */
export async function locked(dc: string, prefix: string, signal?: AbortSignal): Promise<Scan<Entry>> {
  const { rows, isPartial } = await scan(dc, prefix, { locked: true }, ({ Value: _, ...entry }) => entry, signal);
  return { rows: rows.filter((entry) => entry.Session), isPartial };
}

/** A key in the format of `consul kv export`. */
export interface Exported {
  key: string;
  flags: Flags;
  value: string;
  expire_time?: string | undefined;
}

export async function exportTree(dc: string, prefix: string): Promise<Scan<Exported>> {
  // A backup must not come from a server without a leader.
  const { rows, isPartial } = await list(dc, prefix, { times: true, stale: false });
  requireExact(rows);
  return { rows: rows.map((entry) => ({ key: entry.Key, flags: entry.Flags, value: entry.Value ?? "", expire_time: entry.ExpireTime })), isPartial };
}

/** Parses a file from `consul kv export`. Throws an error that describes the problem. */
export function parseExport(text: string): Exported[] {
  let data: unknown;
  try {
    data = parseExact(text);
  } catch {
    throw new Error("This file is not an export of `consul kv export`: it is not valid JSON.");
  }
  if (!Array.isArray(data)) throw new Error("This file is not an export of `consul kv export`: it must contain a list.");
  return data.map((row: unknown, at) => {
    const { key, flags, value, expire_time } = (row ?? {}) as Partial<Exported>;
    if (typeof key !== "string" || key === "") throw new Error(`Entry ${at + 1} has no key.`);
    if (value !== undefined && value !== null && typeof value !== "string") throw new Error(`The value of ${key} is not base64 text.`);
    try {
      fromBase64(value);
    } catch {
      throw new Error(`The value of ${key} is not base64.`);
    }
    if (expire_time && Number.isNaN(Date.parse(expire_time))) throw new Error(`The expiration of ${key} is not a time.`);
    if (typeof flags === "string" || countMistake(String(flags ?? 0), FLAGS_MAX)) throw new Error(`The flags of ${key} are not a whole number from 0 to ${FLAGS_MAX}.`);
    return { key, flags: flags ?? 0, value: value ?? "", expire_time: expire_time || undefined };
  });
}
