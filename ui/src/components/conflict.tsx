// Dialog for concurrent changes: shows the original text, the other change and the user's change.

import { excerpt } from "../core/diff";
import { Dialog } from "./dialog";

interface Props {
  /** Type of the edited object, such as “key”. */
  noun: string;
  base: string;
  mine: string;
  /** `null` if the object was deleted. */
  theirs: string | null;
  /** Called with the version that the user continues with. */
  onSettle: (choice: "mine" | "theirs") => void;
  onBack: () => void;
}

export function Conflict({ noun, base, mine, theirs, onSettle, onBack }: Props) {
  return (
    <Dialog title={`This ${noun} was changed in the meantime`} onClose={onBack} wide>
      <p>{theirs === null ? "It was deleted after you opened it. Nothing was written." : "Nothing was written. Compare the two changes:"}</p>
      <div class="sides">
        <section>
          <h3>Other change</h3>
          <Changes before={base} after={theirs ?? ""} />
        </section>
        <section>
          <h3>Your change</h3>
          <Changes before={base} after={mine} />
        </section>
      </div>
      <p class="dim">Both options return to the editor. Nothing is written until you save.</p>
      <div class="actions">
        <button type="button" onClick={onBack}>
          Back
        </button>
        <button type="button" disabled={theirs === null} onClick={() => onSettle("theirs")}>
          Use the other version
        </button>
        <button type="button" class="primary" onClick={() => onSettle("mine")}>
          Use my version
        </button>
      </div>
    </Dialog>
  );
}

/** Warns that a form shows an older version than the stored one. */
export function ChangedMeanwhile({ noun, onUpdate }: { noun: string; onUpdate?: (() => void) | undefined }) {
  return (
    <div class="banner" role="status">
      Somebody has changed this {noun} since you opened it.
      {onUpdate && (
        <button type="button" onClick={onUpdate}>
          Load the current version
        </button>
      )}
    </div>
  );
}

export function Changes({ before, after }: { before: string; after: string }) {
  const signs = { same: " ", old: "-", new: "+" };
  return (
    <pre class="code diff" tabIndex={0} role="region" aria-label="Changed lines">
      {excerpt(before, after).map((line, i) => (
        <span key={i} class={line.side}>{`${signs[line.side]} ${line.text}`}</span>
      ))}
    </pre>
  );
}
