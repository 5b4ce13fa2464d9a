// State of a form. Saving applies only the edited fields to the current version of the object, so that fields without an input
// and concurrent changes are kept.

import { useState } from "preact/hooks";
import { ApiError } from "../core/api";
import { stringify } from "../core/json";
import { changedFields, merge, pick } from "../core/merge";
import { discardUnsaved, useUnsaved } from "../core/unsaved";
import { ChangedMeanwhile, Conflict } from "./conflict";
import { notify } from "./notifications";

function textOf(fields: object): string {
  return Object.entries(fields).map(([name, value]) => `${name}: ${typeof value === "string" ? value : stringify(value ?? null, 2)}`).join("\n");
}

/** Returns the draft of an object, of which `initial` is the live version. `read` returns its current version, or `null` if it was deleted; a new object has no `read`. */
export function useDraft<T extends object>(noun: string, initial: T, read: (() => Promise<T | null>) | undefined) {
  // `live` is the live version at the time of `base`. It lags behind a write, so only a later one can be somebody else's change.
  const [{ base, value, live }, update] = useUnsaved(noun, { base: initial, value: initial, live: initial }, (state) => changedFields(state.base, state.value).length > 0);
  const setState = (state: { base: T; value: T }) => update({ ...state, live: initial });
  const [conflicting, setConflicting] = useState<T | undefined>();
  const isEdited = changedFields(base, value).length > 0;
  const isOutdated = [base, live].every((version) => changedFields(version, initial).length > 0);
  const current = async () => {
    const found = read ? await read() : base;
    if (found === null) throw new ApiError(404, `The ${noun} was deleted in the meantime. Nothing was written.`);
    return found;
  };
  const dialog = (theirs: T) => {
    const { merged, conflicts } = merge(base, value, theirs);
    const text = (version: T) => textOf(pick(version, conflicts));
    const settle = (choice: "mine" | "theirs") => {
      setState({ base: theirs, value: choice === "mine" ? merged : { ...merged, ...pick(theirs, conflicts) } });
      setConflicting(undefined);
    };
    return <Conflict noun={noun} base={text(base)} mine={text(value)} theirs={text(theirs)} onSettle={settle} onBack={() => setConflicting(undefined)} />;
  };
  return {
    value,
    isEdited,
    /** Warning about a concurrent change and dialog for a conflict, which the form must render. */
    conflict: (
      <>
        {isOutdated && <ChangedMeanwhile noun={noun} onUpdate={isEdited ? undefined : () => setState({ base: initial, value: initial })} />}
        {conflicting && dialog(conflicting)}
      </>
    ),
    set: (change: Partial<T>) => update({ value: { ...value, ...change } }),
    /** Writes the merged object with `store`, and returns its result; `undefined` if the user must resolve a conflict first. */
    async save(store: (merged: T, replaced: T) => Promise<T>): Promise<T | undefined> {
      const theirs = await current();
      const { merged, conflicts } = merge(base, value, theirs);
      if (conflicts.length > 0) return void setConflicting(theirs);
      const saved = await store(merged, theirs);
      setState({ base: saved, value: saved });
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
      discardUnsaved();
    },
  };
}
