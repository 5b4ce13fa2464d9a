// URLs of Consul's web UI, which bookmarks, alerts and other programs contain.

type Target = [path: string[], query?: Record<string, string>];

const SERVICE_TABS = new Map([["topology", "topology"], ["intentions", "topology"], ["routing", "routing"], ["upstreams", "topology"], ["services", "topology"], ["tags", "tags"]]);
const NODE_TABS = new Map([["service-instances", "services"], ["services", "services"], ["round-trip-time", "rtt"], ["lock-sessions", "sessions"], ["metadata", "meta"], ["meta-data", "meta"]]);
const PEER_TABS = new Map([["imported-services", ""], ["exported-services", "exported"], ["addresses", ""]]);

const withTab = (path: string[], tab: string | undefined): Target => [path, tab ? { tab } : {}];

function kv(segments: string[], isFolder: boolean): Target {
  const folder = (parts: string[]) => parts.map((part) => `${part}/`).join("");
  const [parents, last] = [segments.slice(0, -1), segments.at(-1)];
  if (!isFolder && last === "edit" && parents.length > 0) return [["kv"], { key: parents.join("/") }];
  if (!isFolder && last === "create") return [["kv"], { prefix: folder(parents), new: "" }];
  return [["kv"], { prefix: folder(segments) }];
}

/**
 * Consul names an intention `partition:namespace:source:partition:namespace:destination`; `peer:NAME` can replace the first partition.
 * Older versions omit the partitions, or use the UUID. Returns `undefined` for any other text.
 */
function intention(id: string): Target | undefined {
  if (/^[\da-f-]{36}$/.test(id)) return [["intentions", id]];
  const parts = id.split(":");
  const peer = parts.length === 7 && parts.shift() === "peer" ? parts[0] : undefined;
  if (parts.length !== 4 && parts.length !== 6) return undefined;
  const source = parts[parts.length / 2 - 1];
  const destination = parts.at(-1);
  return source && destination ? [["intentions", source, destination], peer ? { peer } : {}] : undefined;
}

/** Removes the segments that Consul puts before the datacenter: `_default` for the partition, `~default` for the namespace, and `:PEER`. */
export function withoutScope(segments: string[]): string[] {
  const [first = "", ...rest] = segments;
  if (first === "_default" || first === "~default") return withoutScope(rest);
  if (!first.startsWith(":")) return segments;
  const [datacenter, page, name] = withoutScope(rest);
  return datacenter ? [datacenter, "peers", first.slice(1), ...(page === "services" && name ? [name] : [])] : [];
}

/** Translates the segments after the datacenter. Paths of this UI are returned unchanged. */
export function fromConsul(path: string[], endsWithSlash: boolean): Target {
  const [page, name, section, ...rest] = path;
  if (name === undefined) return [path];
  switch (page) {
    case "overview":
      return name === "server-status" ? withTab(["cluster"], "servers") : [[page]];
    case "routing-config":
      return withTab(["services", name], "routing");
    case "peers":
      return PEER_TABS.has(section ?? "") ? withTab([page, name], PEER_TABS.get(section ?? "")) : [path];
    case "kv":
      return kv(path.slice(1), endsWithSlash);
    case "services":
      if (section === "intentions" && rest[0]) return rest[0] === "create" ? [[section, "new"], { to: name }] : (intention(rest[0]) ?? [path]);
      if (section === "instances" && rest.length >= 2) return [[page, name, ...rest.slice(0, 2)]];
      return section !== undefined && rest.length === 0 ? withTab([page, name], SERVICE_TABS.get(section)) : [path];
    case "nodes":
      return withTab([page, name], NODE_TABS.get(section ?? ""));
    case "intentions":
      if (section !== undefined || name === "new") return [path];
      return name === "create" ? [[page, "new"]] : (intention(name) ?? [[page]]);
    case "acls":
      if (name === "auth-methods") return [[page, "methods"]];
      return [section === "create" ? [page, name, "new"] : path];
    default:
      return [path];
  }
}
