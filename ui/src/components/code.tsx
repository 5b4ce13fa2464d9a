// Text viewer and editor with syntax highlighting.

import { highlight, LARGEST, type Language } from "../core/highlight";

function Highlighted({ text, language }: { text: string; language: Language }) {
  return <>{highlight(text, language).map((token, i) => (token.kind === "plain" ? token.text : <span key={i} class={`t-${token.kind}`}>{token.text}</span>))}</>;
}

export function Code({ text, language, label }: { text: string; language: Language; label: string }) {
  return (
    <pre class="code" tabIndex={0} role="region" aria-label={label}>
      <Highlighted text={text} language={language} />
    </pre>
  );
}

interface EditorProps {
  id: string;
  value: string;
  onInput: (text: string) => void;
  language?: Language;
  rows?: number;
}

/** Returns the syntax error of a text; `undefined` if it is valid or cannot be checked. */
function mistake(text: string, language: Language): string | undefined {
  if (language !== "json" || text.trim() === "" || text.length > LARGEST) return undefined;
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return (error as Error).message;
  }
}

/** A transparent text area over the highlighted text. Large values are not highlighted, so that editing remains fast. */
export function Editor({ id, value, onInput, language = "text", rows = 16 }: EditorProps) {
  const wrong = mistake(value, language);
  const isPlain = value.length > LARGEST;
  // A text area reports all line breaks as LF.
  const lineBreak = /\r?\n/.exec(value)?.[0] ?? "\n";
  return (
    <>
      <div class={isPlain ? "editor plain" : "editor"} style={{ minHeight: `${rows * 1.5 * 13 + 24}px` }}>
        {!isPlain && (
          <pre aria-hidden="true">
            <Highlighted text={value} language={language} />
            {"\n"}
          </pre>
        )}
        <textarea id={id} spellcheck={false} autocomplete="off" value={value.replaceAll("\r\n", "\n")} onInput={(event) => onInput(event.currentTarget.value.replaceAll("\n", lineBreak))} />
      </div>
      {wrong && <small class="wrong" role="status">{`Not valid JSON: ${wrong}`}</small>}
    </>
  );
}
