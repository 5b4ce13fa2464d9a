// Requests to the HTTP API.

import { readable } from "./errors";
import { parseExact, requireExact, stringify } from "./json";
import { span } from "./time";
import { token } from "./token";

/** Values of the header `X-Concord-Error-Reason` on which the UI decides. */
type Reason = "unknown-token" | "unknown-acl-object" | "permission-denied" | "no-leader" | "no-path" | "unsupported" | "gossip-not-encrypted";

/** Returns whether an error is a response with one of these reasons. */
export function hasReason(error: unknown, ...reasons: Reason[]): boolean {
  return error instanceof ApiError && reasons.some((reason) => reason === error.reason);
}

/** An error response. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly headers = new Headers(),
  ) {
    super(message);
  }
  /** Index of the response, if any, so that a blocking query can wait until a missing object exists. */
  get index(): number {
    return indexOf(this.headers);
  }
  get reason(): string | null {
    return this.headers.get("X-Concord-Error-Reason");
  }
  /** The token lacks permissions or is unknown. */
  get denied(): boolean {
    return this.status === 403 || this.status === 401;
  }
  /** The server is older than the agent, and does not know the request. */
  get unsupported(): boolean {
    return hasReason(this, "unsupported");
  }
  get missing(): boolean {
    return this.status === 404;
  }
}

export interface ApiResponse<T> {
  data: T;
  index: number;
  headers?: Headers;
}

/** Reports whether the servers have left out objects that the token cannot read. They do not tell a caller without a token. */
export const isFiltered = ({ headers }: ApiResponse<unknown>): boolean => headers?.get("X-Consul-Results-Filtered-By-ACLs") === "true";

export type Params = Record<string, string | number | boolean | undefined>;

/** Returns the URL of an endpoint with its parameters. `true` adds a parameter without a value; `false` and `undefined` omit it. */
export function address(path: string, params: Params = {}): string {
  const parts: string[] = [];
  for (const [name, value] of Object.entries(params)) {
    if (value === undefined || value === false || value === "") continue;
    parts.push(value === true ? name : `${name}=${encodeURIComponent(value)}`);
  }
  return parts.length ? `${path}?${parts.join("&")}` : path;
}

interface RequestOptions {
  body?: BodyInit | undefined;
  signal?: AbortSignal | undefined;
  /** Sends the request with this token instead of the current one. */
  secret?: string | undefined;
  /** Milliseconds until the response must be complete. */
  timeout?: number | undefined;
}

/** Default timeout in milliseconds. An agent holds a request for 7 seconds while the servers elect a leader. */
export const TIMEOUT = 15_000;

/** Milliseconds by which the clock of the agent is ahead of the browser's clock, according to the last response. */
let clockSkew = 0;
/** Smaller differences come from the precision of the header `Date` and from the delay of the response. */
const SKEW_MIN = 5_000;

/** Returns the time of the agent without a request, accurate to a few seconds. */
export const agentNow = () => Date.now() + clockSkew;

/** Sends a request, and returns the headers with the result of `read`. */
async function send<T>(method: string, url: string, read: (response: Response) => Promise<T>, options: RequestOptions): Promise<[T, Headers]> {
  const { body, signal, secret = token(), timeout = TIMEOUT } = options;
  // Names come from other users. The browser or a proxy would resolve their dots to another endpoint.
  if (/(\/|%2f)\.\.?(\/|%2f|$)/i.test(url.split("?")[0] ?? "")) {
    throw new ApiError(0, "Browsers cannot request a name that contains “.” or “..” between slashes. Use the command line or the HTTP API.");
  }
  const deadline = AbortSignal.timeout(timeout);
  let response: Response;
  let content: T | string;
  try {
    const headers: Record<string, string> = secret ? { "X-Consul-Token": secret } : {};
    // Pages of other origins cannot send this header, so the agent accepts the write behind any reverse proxy.
    if (method !== "GET") headers["X-Requested-With"] = "fetch";
    const init: RequestInit = { method, headers, cache: "no-store", credentials: "same-origin" };
    if (method !== "GET") init.redirect = "error";
    if (body !== undefined) init.body = body;
    init.signal = signal ? AbortSignal.any([signal, deadline]) : deadline;
    response = await fetch(url, init);
    content = await (response.ok ? read(response) : response.text());
  } catch (error) {
    if (signal?.aborted) throw error;
    const cause = deadline.aborted ? `The agent, or a server that it asked, did not respond within ${span(timeout)}.` : "The agent does not respond. Check that it is running and reachable from this computer.";
    const outcome = method === "GET" ? "" : " The change may or may not have been made.";
    throw new ApiError(0, `${cause}${outcome}`);
  }
  // The agent redirects `/v1/kv//a` to `/v1/kv/a`, which is another object.
  if (response.redirected && url.split("?")[0]?.includes("//")) {
    throw new ApiError(0, "A URL cannot address a name that starts with a slash. Use a transaction of the HTTP API.");
  }
  const skew = Date.parse(response.headers.get("Date") ?? "") - Date.now();
  clockSkew = Math.abs(skew) > SKEW_MIN ? skew : 0;
  if (!response.ok) {
    // A proxy in front of the agent reports its errors as a web page.
    const text = response.headers.get("Content-Type")?.includes("html") ? "" : readable(String(content).trim());
    throw new ApiError(response.status, text || `The agent returned status ${response.status}.`, response.headers);
  }
  return [content as T, response.headers];
}

function indexOf(headers: Headers): number {
  return Number(headers.get("X-Consul-Index") ?? 0);
}

async function json<T>(method: string, path: string, params: Params | undefined, options: RequestOptions): Promise<ApiResponse<T>> {
  const [text, headers] = await send(method, address(path, params), (response) => response.text(), options);
  // Keys and config entries can contain any 64-bit integer, and are written back.
  const parse = /^\/v1\/(kv\/|config\/|txn)/.test(path) ? parseExact : JSON.parse;
  try {
    return { data: (text ? parse(text) : null) as T, index: indexOf(headers), headers };
  } catch {
    throw new ApiError(0, "The response is not from the API. Check that a reverse proxy forwards /v1/ to the agent.");
  }
}

/** Sends a GET request. Returns the data and its index for a blocking query. */
export function get<T>(path: string, params?: Params, options: RequestOptions = {}): Promise<ApiResponse<T>> {
  return json("GET", path, params, options);
}

/** Returns the current version of an object with a consistent read; `null` if it does not exist. */
export async function latest<T>(path: string, dc: string, params?: Params): Promise<T | null> {
  try {
    return (await get<T>(path, { ...params, dc, consistent: true })).data;
  } catch (error) {
    if (error instanceof ApiError && error.missing) return null;
    throw error;
  }
}

/** Like `latest`, for objects that `dc` replicates from its primary datacenter. A replica can lag, and has other indexes. */
export async function latestInPrimary<T>(path: string, dc: string): Promise<T | null> {
  return latest<T>(path, (await get<string>("/v1/internal/ui/primary-datacenter", { dc })).data);
}

/** Returns the time of the agent in milliseconds, accurate to a second. The clock of the browser may be wrong. */
export async function agentTime(): Promise<number> {
  const { headers } = await get("/v1/status/leader");
  return Date.parse(headers?.get("Date") ?? "") || Date.now();
}

/** Sends a write with a JSON body. Returns the JSON response, or `null` if it is empty. */
export async function write<T>(method: "PUT" | "POST" | "DELETE", path: string, params?: Params, body?: unknown, secret?: string): Promise<T> {
  requireExact(body);
  return (await json<T>(method, path, params, { body: body === undefined ? undefined : stringify(body), secret, timeout: 2 * TIMEOUT })).data;
}

/** Sends and receives binary data: values and snapshots. */
export async function bytes(method: "GET" | "PUT", path: string, params?: Params, body?: Blob, timeout = 2 * TIMEOUT): Promise<Blob> {
  return (await send(method, address(path, params), (response) => response.blob(), { body, timeout }))[0];
}

/** Encodes a name as a path segment. */
export function segment(name: string): string {
  return encodeURIComponent(name);
}

/** Returns the text of an error. An exception of the browser means nothing to the user, so it goes to the console. */
export function messageOf(error: unknown): string {
  if (error instanceof ApiError || (error instanceof Error && error.name === "Error")) return error.message;
  console.error(error);
  return "The web UI has a bug. Reload the page, and report the error in the browser's console if it occurs again.";
}
