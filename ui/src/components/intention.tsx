// Names, links and badges of intentions, and the server's verdict about a connection.

import { link, Link } from "../core/router";
import type { Access, AccessVerdict } from "../core/schema";
import type { Intention } from "../core/types";
import { plural } from "../core/words";
import { Chip, type Status } from "./status";

export function intentionLink(dc: string, i: Intention): string {
  // `intentions/proxies/ID` is the page of a proxy, unless it has the parameter `peer`.
  const peer = i.SourcePeer || (i.SourceName === "proxies" ? "" : undefined);
  return link(dc, ["intentions", i.SourceName, i.DestinationName], { peer, group: i.SourceSamenessGroup || undefined });
}

export function intentionTitle(i: Intention): string {
  const cluster = i.SourcePeer ? ` (peer ${i.SourcePeer})` : i.SourceSamenessGroup ? ` (group ${i.SourceSamenessGroup})` : "";
  return `${i.SourceName}${cluster} → ${i.DestinationName}`;
}

export function actionOf(i: Intention): string {
  const action = i.Permissions?.length ? plural(i.Permissions.length, "HTTP rule") : i.Action;
  return `${action}${i.JWT ? ", JWT required" : ""}${i.DryRun ? ", dry run" : ""}`;
}

/** The configured action. Only a plain, enforced action has a color. */
export function ActionChip({ intention }: { intention: Intention }) {
  const text = actionOf(intention);
  return <Chip status={text === "allow" ? "passing" : text === "deny" ? "critical" : "none"}>{text}</Chip>;
}

const VERDICTS: Record<Access, [Status, string]> = {
  allowed: ["passing", "allowed"],
  denied: ["critical", "denied"],
  conditional: ["warning", "allowed for some requests"],
  unknown: ["none", "not known to be allowed"],
};

/** A verdict, with a link to the deciding intention. */
export function Verdict({ dc, verdict, prefix = "" }: { dc: string; verdict: AccessVerdict; prefix?: string }) {
  const [status, text] = VERDICTS[verdict.Access];
  const chip = <Chip status={status}>{`${prefix}${text}${verdict.IsDefault ? " by default" : ""}`}</Chip>;
  return verdict.Intention ? <Link href={intentionLink(dc, verdict.Intention)}>{chip}</Link> : chip;
}
