// Settings that the agent embeds in the page. They contain no secrets.

import { token } from "./token";

export interface Settings {
  /** Base path of the UI, with a slash at both ends. */
  base: string;
  /** Datacenter of the agent. */
  datacenter: string;
  /** ACLs are enabled. */
  acls: boolean;
  /** URL templates of dashboards by name, with the variables `{{Service.Name}}`, `{{Service.Namespace}}` and `{{Datacenter}}`. */
  dashboards: Record<string, string>;
  /** The agent has a Prometheus server for service metrics. */
  metrics: boolean;
  /** Version of the agent. */
  version: string;
}

function read(): Settings {
  const fallback: Settings = { base: "/ui/", datacenter: "dc1", acls: false, dashboards: {}, metrics: false, version: "" };
  const text = document.querySelector<HTMLMetaElement>('meta[name="concord-settings"]')?.content ?? "";
  try {
    return { ...fallback, ...(JSON.parse(text) as Partial<Settings>) };
  } catch {
    return fallback;
  }
}

export const settings = read();

/** Returns the URL of a service's dashboard. Returns `undefined` if there is no template or it is not an http(s) URL. */
export function dashboardOf(service: string, datacenter: string): string | undefined {
  const template = settings.dashboards["service"];
  if (!template) return undefined;
  const address = template
    .replaceAll("{{Service.Name}}", encodeURIComponent(service))
    .replaceAll("{{Service.Namespace}}", "default")
    .replaceAll("{{Service.Partition}}", "default")
    .replaceAll("{{Datacenter}}", encodeURIComponent(datacenter));
  return /^https?:\/\//i.test(address) ? address : undefined;
}

/** Reports whether ACLs are enabled and the user has entered no token. */
export const isAnonymous = (): boolean => settings.acls && token() === "";
