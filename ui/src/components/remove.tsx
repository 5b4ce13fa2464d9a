// A button that asks for confirmation before a destructive action.

import { useState } from "preact/hooks";
import { messageOf } from "../core/api";
import { Confirm } from "./dialog";
import { notify } from "./notifications";

interface Props {
  /** Label of the button, also used in the confirmation. */
  verb: string;
  question: string;
  run: () => Promise<unknown>;
  /** Notification after the action; omitted if `run` shows one. */
  done?: string;
  /** The action loses no data, so the button is not highlighted as dangerous. */
  mild?: boolean;
}

export function Remove({ verb, question, run, done, mild = false }: Props) {
  const [asks, setAsks] = useState(false);
  const yes = async () => {
    setAsks(false);
    try {
      await run();
      if (done) notify(done);
    } catch (error) {
      notify(messageOf(error), true);
    }
  };
  return (
    <>
      <button type="button" class={mild ? "" : "danger"} onClick={() => setAsks(true)}>
        {verb}
      </button>
      {asks && <Confirm title={`${verb}?`} text={question} verb={verb} onYes={() => void yes()} onNo={() => setAsks(false)} />}
    </>
  );
}
