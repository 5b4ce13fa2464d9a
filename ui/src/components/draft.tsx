// State of a form. Saving applies only the edited fields to the current version of the object, so that fields without an input
// and concurrent changes are kept.

import { useLayoutEffect, useState } from "preact/hooks";
import { ApiError } from "../core/api";
import { stringify } from "../core/json";
import { changedFields, merge, pick } from "../core/merge";
import { guardLeaving } from "../core/router";
import { Conflict } from "./conflict";
import { notify } from "./notifications";

/** Asks for confirmation before unsaved changes are lost, from the first changed letter on. */
export function useGuard(changed: boolean): void {
  // An ordinary effect runs only after the next frame: who leaves before it would lose the changes.
  useLayoutEffect(() => {
    guardLeaving(changed ? () => confirm("Leave without saving your changes?") : undefined);
    const warn = (event: BeforeUnloadEvent) => changed && event.preventDefault();
    addEventListener("beforeunload", warn);
    return () => {
      removeEventListener("beforeunload", warn);
      guardLeaving(undefined);
    };
  }, [changed]);
}

function textOf(fields: object): string {
  return Object.entries(fields).map(([name, value]) => `${name}: ${typeof value === "string" ? value : stringify(value ?? null, 2)}`).join("\n");
}

/** Returns the draft of an object. `read` returns its current version, or `null` if it was deleted; a new object has no `read`. */
export function useDraft<T extends object>(noun: string, initial: T, read: (() => Promise<T | null>) | undefined) {
  const [{ base, value }, setState] = useState({ base: initial, value: initial });
  const [conflicting, setConflicting] = useState<T | undefined>();
  const isEdited = changedFields(base, value).length > 0;
  useGuard(isEdited);
  const current = async () => {
    const found = read ? await read() : base;
    if (found === null) throw new ApiError(404, `The ${noun} was deleted in the meantime. Nothing was written.`);
    return found;
  };
  const dialog = (theirs: T) => {
    const { merged, conflicts } = merge(base, value, theirs);
    const text = (version: T) => textOf(pick(version, conflicts));
    const settle = (chosen: string) => {
      setState({ base: theirs, value: chosen === text(value) ? merged : { ...merged, ...pick(theirs, conflicts) } });
      setConflicting(undefined);
    };
    return <Conflict noun={noun} base={text(base)} mine={text(value)} theirs={text(theirs)} onSettle={settle} onBack={() => setConflicting(undefined)} />;
  };
  return {
    value,
    isEdited,
    /** Dialog for a conflict, which the form must render. */
    conflict: conflicting && dialog(conflicting),
    set: (change: Partial<T>) => setState((state) => ({ ...state, value: { ...state.value, ...change } })),
    /** Writes the merged object with `store`, and returns its result; `undefined` if the user must resolve a conflict first. */
    async save(store: (merged: T, replaced: T) => Promise<T>): Promise<T | undefined> {
      const theirs = await current();
      const { merged, conflicts } = merge(base, value, theirs);
      if (conflicts.length > 0) return void setConflicting(theirs);
      const saved = await store(merged, theirs);
      setState({ base: saved, value: saved });
      guardLeaving(undefined);
      const kept = changedFields(base, theirs);
      notify(`The ${noun} was saved.${kept.length > 0 ? ` A concurrent change of ${kept.join(", ")} was kept.` : ""}`);
      return saved;
    },
    /** Deletes the object with `run`. If it has changed, shows the new version and throws instead. */
    async remove(run: (deleted: T) => Promise<unknown>): Promise<void> {
      const theirs = await current();
      if (changedFields(base, theirs).length > 0) {
        setState({ base: theirs, value: merge(base, value, theirs).merged });
        throw new ApiError(409, `The ${noun} was changed in the meantime. Review it before you delete it.`);
      }
      await run(theirs);
      guardLeaving(undefined);
    },
  };
}
