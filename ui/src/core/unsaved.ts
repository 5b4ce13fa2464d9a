// Unsaved input. It is kept outside of its form, because a form disappears while its object is loading or forbidden.

import { useRef, useState } from "preact/hooks";

/** States of the edited forms of the current page, by name. */
const unsaved = new Map<string, unknown>();

export const hasUnsaved = (): boolean => unsaved.size > 0;

export const discardUnsaved = (): void => unsaved.clear();

/** Asks before unsaved input is lost. Returns false if the user stays. */
export function mayLeave(): boolean {
  if (hasUnsaved() && !confirm("Leave without saving your changes?")) return false;
  discardUnsaved();
  return true;
}

/** Returns the state of a form and a function that changes some of its fields. An edited state lasts until the user leaves the page. */
export function useUnsaved<T extends object>(name: string, initial: T, isEdited: (state: T) => boolean): [T, (change: Partial<T>) => void] {
  const [state, setState] = useState((unsaved.get(name) as T | undefined) ?? initial);
  const newest = useRef(state);
  const update = (change: Partial<T>) => {
    newest.current = { ...newest.current, ...change };
    if (isEdited(newest.current)) unsaved.set(name, newest.current);
    else unsaved.delete(name);
    setState(newest.current);
  };
  return [state, update];
}
