// The button that starts or ends the maintenance of an instance or a node.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { pendingAction } from "../core/action";
import { maintenanceOf, planMaintenance, type Subject } from "../core/owner";
import { ConfirmButton } from "./action";
import { TextField } from "./common";
import { Dialog } from "./dialog";

const START = "Start maintenance";

export function Maintenance({ dc, subject }: { dc: string; subject: Subject }): JSX.Element {
  const [seen, setSeen] = useState<Subject>();
  const [reason, setReason] = useState("");
  const close = () => setSeen(undefined);
  const submit = (event: Event) => {
    event.preventDefault();
    if (seen) pendingAction.set({ verb: START, plan: () => planMaintenance(dc, seen, reason.trim()) });
    close();
  };
  return (
    <>
      {maintenanceOf(subject) ? (
        <ConfirmButton isMild verb="End maintenance" plan={() => planMaintenance(dc, subject, "")} />
      ) : (
        <button type="button" onClick={() => setSeen(subject)}>
          {START}
        </button>
      )}
      {seen && (
        <Dialog title={START} onClose={close}>
          <form onSubmit={submit}>
            <TextField label="Reason" hint="Optional. Everybody who looks at the health sees it." value={reason} onInput={setReason} />
            <div class="actions">
              <button type="button" onClick={close}>
                Cancel
              </button>
              <button type="submit" class="primary">
                Continue
              </button>
            </div>
          </form>
        </Dialog>
      )}
    </>
  );
}
