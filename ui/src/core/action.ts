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

/** Runs an action at once, or after a confirmation if there is a `question`. */
export async function askFirst(verb: string, question: string | false | undefined, run: () => Promise<unknown>): Promise<void> {
  if (question) pendingAction.set({ verb, plan: { question, run } });
  else await run();
}

/** Failure of an action that only a command can perform. `plan` shows the command. */
export class NeedsCommand extends Error {
  constructor(readonly plan: Plan) {
    super(plan.question);
  }
}

/** Returns a plan that calls `next` after its action has succeeded. */
export function followedBy({ run, ...plan }: Plan, next: () => unknown): Plan {
  return { ...plan, run: run && ((progress) => run(progress).then(next)) };
}

/** Returns the error for an action whose object is no longer what the user saw. */
export function changedMeanwhile(subject: string): ApiError {
  return new ApiError(409, `${subject} was changed in the meantime. Nothing was written; review it and try again.`);
}
