// Notifications at the bottom of the page, which screen readers announce.

import { useEffect, useState } from "preact/hooks";
import { messageOf } from "../core/api";
import { tokenVersion } from "../core/token";

interface Undo {
  text: string;
  run: () => Promise<unknown>;
}

interface Note {
  id: number;
  text: string;
  bad: boolean;
  undo: Undo | undefined;
}

const SHOWN = 6_000;
/** Display time of a notification with an undo button. */
const SHOWN_WITH_UNDO = 20_000;
let notes: Note[] = [];
let count = 0;
let tell: (notes: Note[]) => void = () => {};

function drop(id: number): void {
  notes = notes.filter((note) => note.id !== id);
  tell(notes);
}

// An undo would write a value that another token has read.
tokenVersion.subscribe(() => notes.forEach((note) => note.undo && drop(note.id)));

function add(text: string, bad: boolean, undo?: Undo): void {
  const id = ++count;
  notes = [...notes.slice(-3), { id, text, bad, undo }];
  tell(notes);
  if (!bad) setTimeout(() => drop(id), undo ? SHOWN_WITH_UNDO : SHOWN);
}

export function notify(text: string, bad = false): void {
  add(text, bad);
}

/** Shows a notification with an undo button. */
export function notifyWithUndo(text: string, run: () => Promise<unknown>, done: string): void {
  add(text, false, { text: done, run });
}

/** Container of the notifications. Errors remain until they are closed. */
export function Notes() {
  const [shown, setShown] = useState(notes);
  useEffect(() => {
    tell = setShown;
    return () => {
      tell = () => {};
    };
  }, []);
  const runUndo = async (note: Note, undo: Undo) => {
    drop(note.id);
    try {
      await undo.run();
      notify(undo.text);
    } catch (error) {
      notify(messageOf(error), true);
    }
  };
  return (
    <div class="notes" role="status" aria-live="polite">
      {shown.map((note) => (
        <div key={note.id} class={note.bad ? "note bad" : "note"}>
          <span>{note.text}</span>
          {note.undo && (
            <button type="button" class="undo" onClick={() => note.undo && void runUndo(note, note.undo)}>
              Undo
            </button>
          )}
          <button type="button" class="close" aria-label="Close this notification" onClick={() => drop(note.id)}>
            ×
          </button>
        </div>
      ))}
    </div>
  );
}
