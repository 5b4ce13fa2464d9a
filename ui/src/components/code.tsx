// Text viewer and editor with syntax highlighting.

import { highlight, LARGEST, type Language } from "../core/highlight";
import { jsonMistake } from "../core/json";
import { applyEdit, withLf } from "../core/line-ends";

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

/** A transparent text area over the highlighted text. Large values are not highlighted, so that editing remains fast. */
export function Editor({ id, value, onInput, language = "text", rows = 16 }: EditorProps) {
  const isPlain = value.length > LARGEST;
  const wrong = language === "json" && value.trim() !== "" && !isPlain && jsonMistake(value);
  const shown = withLf(value);
  return (
    <>
      <div class={isPlain ? "editor plain" : "editor"} style={{ minHeight: `${rows * 1.5 * 13 + 24}px` }}>
        {!isPlain && (
          <pre aria-hidden="true">
            <Highlighted text={shown} language={language} />
            {"\n"}
          </pre>
        )}
        <textarea id={id} spellcheck={false} autocomplete="off" value={shown} onInput={(event) => onInput(applyEdit(value, event.currentTarget.value))} />
      </div>
      {wrong && <small class="wrong" role="status">{wrong}</small>}
    </>
  );
}
