// Writes of single intentions. They change the `service-intentions` entry of the destination with check-and-set, because the
// endpoints for single intentions overwrite without a condition and cannot address a source in a peer.

import { ApiError, latestInPrimary, segment, write } from "./api";
import { changedFields, pick } from "./merge";
import type { IntentionSource, ServiceIntentionsEntry } from "./schema";
import type { Intention } from "./types";

/** Returns a text that is equal for the same source service. Names ignore case. */
export const identity = (source: IntentionSource) => JSON.stringify([source.Name?.toLowerCase(), source.Peer ?? "", source.SamenessGroup ?? ""]);

/** Returns the fields of a source that the form shows. */
function shown({ Name = "", Peer = "", SamenessGroup = "", Action = "", Description = "", Permissions = [] }: IntentionSource) {
  return { Name, Peer, SamenessGroup, Action, Description, Permissions };
}

export type Source = ReturnType<typeof shown>;

export function sourceOf(intention: Intention): Source {
  return shown({ ...intention, Name: intention.SourceName, Peer: intention.SourcePeer ?? "", SamenessGroup: intention.SourceSamenessGroup ?? "" });
}

const pathOf = (destination: string) => `/v1/config/service-intentions/${segment(destination)}`;

/** Returns the current version of a source; `null` if it was deleted. */
export async function readSource(dc: string, destination: string, source: Source): Promise<Source | null> {
  const entry = await latestInPrimary<ServiceIntentionsEntry>(pathOf(destination), dc);
  const found = entry?.Sources?.find((other) => identity(other) === identity(source));
  return found ? shown(found) : null;
}

/** Replaces the source `before` with `after`; `null` creates or deletes. Throws if `before` is outdated or `after` already exists. */
export async function replaceSource(dc: string, destination: string, before: Source | null, after: Source | null): Promise<void> {
  const outdated = new ApiError(409, `The intentions of ${destination} were changed in the meantime. Nothing was written; try again.`);
  const entry = await latestInPrimary<ServiceIntentionsEntry>(pathOf(destination), dc);
  const Sources = [...(entry?.Sources ?? [])];
  const at = before ? Sources.findIndex((other) => identity(other) === identity(before)) : Sources.length;
  const stored = Sources[at] ?? {};
  if (before && changedFields(before, shown(stored)).length > 0) throw outdated;
  if (after && Sources.some((other) => other !== stored && identity(other) === identity(after))) {
    throw new ApiError(409, `The intention ${after.Name} → ${destination} already exists. Open it to edit it.`);
  }
  if (after) Sources[at] = { ...stored, ...pick(after, changedFields(shown(stored), after)) };
  else Sources.splice(at, 1);
  // An entry cannot exist without sources, and its JWT also binds the callers that a wildcard or the default policy allows.
  if (Sources.length === 0 && entry?.JWT) {
    throw new ApiError(409, `Without its last intention, ${destination} would no longer require a JWT. Change the action to Deny, or delete the service-intentions entry under Config.`);
  }
  const params = { dc, cas: entry?.ModifyIndex ?? 0 };
  const body = { Kind: "service-intentions", Name: destination, ...entry, Sources };
  const isWritten = Sources.length > 0 ? await write<boolean>("PUT", "/v1/config", params, body) : await write<boolean>("DELETE", pathOf(destination), params);
  if (!isWritten) throw outdated;
}
