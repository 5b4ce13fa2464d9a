// The frame of a form, which outlasts the deletion of its object.

import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import type { Live } from "../core/live";
import { isAnonymous } from "../core/settings";
import { tokenVersion } from "../core/token";
import { hasUnsaved } from "../core/unsaved";
import { Await, type AwaitProps } from "./common";

/** Returns the last version of a deleted object instead of `null` while the page has unsaved input. */
export function useWhileEdited<T>(live: Live<T>): Live<T> {
  const last = useRef<{ data: T; version: number }>(undefined);
  if (live.data) last.current = { data: live.data, version: tokenVersion.value };
  if (live.data !== null || !last.current || !hasUnsaved()) return live;
  // An object that ACLs hide from another token looks deleted too.
  const mayBeHidden = last.current.version !== tokenVersion.value && (live.isPartial || isAnonymous());
  return mayBeHidden ? live : { ...live, data: last.current.data };
}

/** Like `Await`, for a form. */
export function AwaitForm<T>({ live, ...props }: AwaitProps<T>): JSX.Element {
  const shown = useWhileEdited(live);
  return (
    <>
      {shown !== live && (
        <div class="banner" role="status">
          Somebody has deleted this object{live.isPartial && ", or your token can no longer read it"}. Your input stays here until you leave the page.
        </div>
      )}
      <Await live={shown} {...props} />
    </>
  );
}
