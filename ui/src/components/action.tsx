// The dialog that confirms an action, and the button that opens it.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Action, NeedsCommand, pendingAction, type Plan } from "../core/action";
import { messageOf } from "../core/api";
import { useStore } from "../core/store";
import { Code } from "./code";
import { Waiting } from "./common";
import { Dialog } from "./dialog";
import { notify } from "./notifications";

/** Maximum number of names in the dialog. */
const NAMES_MAX = 10;

/** `isMild` marks an action that loses no data. */
export function ConfirmButton({ verb, plan, isMild = false }: Action & { isMild?: boolean }): JSX.Element {
  return (
    <button type="button" class={isMild ? "" : "danger"} onClick={() => pendingAction.set({ verb, plan })}>
      {verb}
    </button>
  );
}

/** Runs a plan, and reports its outcome in a notification. */
export async function carryOut({ run, done }: Plan, progress: (text: string) => void): Promise<void> {
  try {
    await run?.(progress);
    if (done) notify(done);
  } catch (error) {
    if (error instanceof NeedsCommand) pendingAction.set({ verb: "Run a command", plan: error.plan });
    else notify(messageOf(error), true);
  }
}

/** Shows the pending action. It belongs to no page, so it stays open when the row with its button disappears. */
export function PendingAction(): JSX.Element | null {
  const action = useStore(pendingAction);
  return action ? <Confirmation key={action} action={action} /> : null;
}

function Confirmation({ action }: { action: Action }): JSX.Element {
  const [plan, setPlan] = useState(typeof action.plan === "function" ? undefined : action.plan);
  const [progress, setProgress] = useState<string>();
  const close = () => pendingAction.value === action && pendingAction.set(undefined);
  useEffect(() => {
    if (typeof action.plan !== "function") return;
    action.plan().then(setPlan, (error: unknown) => {
      close();
      notify(messageOf(error), true);
    });
  }, [action]);
  const confirm = async (confirmed: Plan) => {
    setProgress("");
    await carryOut(confirmed, setProgress);
    close();
  };
  const names = plan?.names ?? [];
  const more = names.length > NAMES_MAX ? [`… and ${names.length - NAMES_MAX} more`] : [];
  const isRunning = progress !== undefined;
  return (
    <Dialog title={`${action.verb}?`} onClose={close}>
      {plan ? <p>{plan.question}</p> : <Waiting />}
      {names.length > 0 && <Code text={[...names.slice(0, NAMES_MAX), ...more].join("\n")} language="text" label="Affected objects" />}
      {plan?.command && <Code text={plan.command} language="text" label="Command" />}
      <div class="actions">
        {progress && <span role="status">{progress}</span>}
        <button type="button" onClick={close}>
          {isRunning || (plan && !plan.run) ? "Close" : "Cancel"}
        </button>
        {plan?.run && (
          <button type="button" class="danger solid" disabled={isRunning} aria-busy={isRunning} onClick={() => confirm(plan)}>
            {action.verb}
          </button>
        )}
      </div>
    </Dialog>
  );
}
