// Actions that need a confirmation. An action is fixed when its dialog opens: it keeps the objects that the user saw, whatever
// the page shows later, and sends their indexes as its condition.

import { ApiError } from "./api";
import { Store } from "./store";
import { tokenVersion } from "./token";

export interface Plan {
  /** Description of the effect. */
  question: string;
  /** Names of the affected objects. */
  names?: string[];
  /** Performs the action. Without it, the dialog only explains why the page cannot. */
  run?: ((progress: (text: string) => void) => Promise<unknown>) | undefined;
  /** Command that the user can run instead. */
  command?: string | undefined;
  /** Notification after the action; omitted if `run` shows one. */
  done?: string | undefined;
}

export interface Action {
  /** Label of the confirming button. */
  verb: string;
  /** The plan, or a function that first reads the affected objects. */
  plan: Plan | (() => Promise<Plan>);
}

/** Action whose dialog is open. */
export const pendingAction = new Store<Action | undefined>(undefined);

// Another token may not read what the dialog shows.
tokenVersion.subscribe(() => pendingAction.set(undefined));

/** Returns a plan that calls `next` after its action has succeeded. */
export function followedBy({ run, ...plan }: Plan, next: () => unknown): Plan {
  return { ...plan, run: run && ((progress) => run(progress).then(next)) };
}

/** Returns the error for an action whose object is no longer what the user saw. */
export function changedMeanwhile(subject: string): ApiError {
  return new ApiError(409, `${subject} was changed in the meantime. Nothing was written; review it and try again.`);
}
