// Edits of a text in a text area, which reports all line ends as LF.

export const withLf = (text: string): string => text.replace(/\r\n?/g, "\n");

/** Returns the lengths of the common start and of the common end of two texts. They do not overlap. */
export function commonEnds(a: string, b: string): [head: number, tail: number] {
  const shorter = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shorter && a[head] === b[head]) head++;
  while (head + tail < shorter && a[a.length - 1 - tail] === b[b.length - 1 - tail]) tail++;
  return [head, tail];
}

/** Joins texts. A CR at the end of one and an LF at the start of the next stay two line ends. */
const join = (a: string, b: string): string => (a.endsWith("\r") && b.startsWith("\n") ? `${a}\n${b}` : a + b);

/** Applies an edit to the original text. Line ends outside of the edit stay, and new ones follow the edited line. */
export function applyEdit(original: string, edited: string): string {
  if (!original.includes("\r")) return edited;
  const shown = withLf(original);
  const [head, tail] = commonEnds(shown, edited);
  const offsetOf = (position: number) => {
    let offset = 0;
    for (let at = 0; at < position; at++) offset += original.startsWith("\r\n", offset) ? 2 : 1;
    return offset;
  };
  const [from, until] = [offsetOf(head), offsetOf(shown.length - tail)];
  const lineEnd = (/\r\n?|\n/.exec(original.slice(from)) ?? /\r\n?|\n/.exec(original))?.[0] ?? "\n";
  const typed = edited.slice(head, edited.length - tail).replaceAll("\n", lineEnd);
  return [original.slice(0, from), typed, original.slice(until)].reduce(join);
}
