// Common components of all pages.

import { type ComponentChildren, createContext } from "preact";
import { useContext, useId, useState } from "preact/hooks";
import { ApiError, messageOf, hasReason } from "../core/api";
import { connection } from "../core/connection";
import type { Live } from "../core/live";
import { Link } from "../core/router";
import { isAnonymous, settings } from "../core/settings";
import { clock } from "../core/time";
import { requestSignIn } from "../core/token";
import { hasUnsaved } from "../core/unsaved";
import { Icon } from "./icons";
import { notify } from "./notifications";

interface PageProps {
  title: ComponentChildren;
  /** Breadcrumbs: names with their URLs. */
  crumbs?: [string, string][];
  /** Badges next to the title. */
  badges?: ComponentChildren;
  actions?: ComponentChildren;
  /** A sentence about the purpose of the page. */
  about?: ComponentChildren;
  children: ComponentChildren;
}

export function Page({ title, crumbs, badges, actions, about, children }: PageProps) {
  return (
    <>
      <div class="head">
        <div>
          {crumbs && (
            <nav class="crumbs" aria-label="Breadcrumbs">
              {crumbs.map(([name, href]) => (
                <span key={href}>
                  <Link href={href}>{name}</Link> <span aria-hidden="true">/</span>
                </span>
              ))}
            </nav>
          )}
          <div class="line">
            <h1 tabIndex={-1}>{title}</h1>
            {badges}
          </div>
          {about && <p class="about">{about}</p>}
        </div>
        {actions && <div class="actions">{actions}</div>}
      </div>
      {children}
    </>
  );
}

export function Card({ title, actions, children }: { title?: ComponentChildren; actions?: ComponentChildren; children: ComponentChildren }) {
  return (
    <section class="card">
      {title && (
        <div class="head">
          <h2>{title}</h2>
          {actions && <div class="actions">{actions}</div>}
        </div>
      )}
      {children}
    </section>
  );
}

/** Message for an empty list, with a suggestion. */
export function Empty({ children }: { children: ComponentChildren }) {
  return <div class="empty">{children}</div>;
}

function SignInPrompt({ subject, children }: { subject: string; children: ComponentChildren }) {
  return (
    <div class="empty prompt">
      <Icon sign="acls" />
      <h2>Sign in to see {subject}</h2>
      <p>{children}</p>
      <button type="button" class="primary" onClick={requestSignIn}>
        Sign in
      </button>
    </div>
  );
}

/** Message for an empty result. The API omits what a token cannot read, so a user without a token is asked to sign in instead. */
export function Absent({ subject, children }: { subject: string; children?: ComponentChildren }) {
  return isAnonymous() ? <SignInPrompt subject={subject}>This cluster uses ACLs, and shows nothing here without a token.</SignInPrompt> : <Empty>{children}</Empty>;
}

/** Returns a suggestion for resolving an API error. */
function advice(error: unknown): string {
  if (!(error instanceof ApiError)) return "";
  if (error.denied) return settings.acls ? "Use a token with the required permission." : "";
  if (error.unsupported) return "A server is older than this agent. Finish the upgrade of the servers.";
  if (hasReason(error, "no-leader")) return "The servers are electing a leader, or too few of them are running. See “Cluster”.";
  if (hasReason(error, "no-path")) return "Choose another datacenter, or check that the servers of this one are running and joined over the WAN.";
  return "";
}

export function Problem({ error }: { error: unknown }) {
  const denied = error instanceof ApiError && error.denied;
  if (denied && isAnonymous()) return <SignInPrompt subject="this page">{error.message}</SignInPrompt>;
  if (hasReason(error, "unknown-token")) return <SignInPrompt subject="this page">The token was not found. It may have expired or been deleted.</SignInPrompt>;
  return (
    <div class="problem" role="alert">
      <strong>{denied ? "Your token does not allow this." : "The data cannot be loaded."}</strong>
      <p>{messageOf(error)}</p>
      <p>{advice(error)}</p>
      {denied && settings.acls && (
        <button type="button" onClick={requestSignIn}>
          Enter a token
        </button>
      )}
    </div>
  );
}

export interface AwaitProps<T> {
  live: Live<T>;
  /** Shown instead of missing data. */
  gone?: ComponentChildren;
  children: (data: T) => ComponentChildren;
}

/** Marks all that follows in the same element as outdated. */
export function Outdated({ since, error, class: name = "" }: { since: number; error: unknown; class?: string }) {
  return (
    <div class={`stale ${name}`} role="status">
      <strong>Not up to date since {clock(since, Date.now())}.</strong> {error === undefined ? "Updating." : `${messageOf(error).replace(/\.?$/, ".")} Retrying.`}
    </div>
  );
}

/** An enclosing `Await` shows data of which ACLs hide a part. */
const IsPartial = createContext(false);

/** Reports whether ACLs may hide a part of the enclosing data, so that an empty list proves nothing. */
export const useMayBeHidden = (): boolean => useContext(IsPartial) || isAnonymous();

/** Shows data in its state: loading, current, outdated with a note, forbidden or failed. */
export function Await<T>({ live, gone = <Empty>This object no longer exists.</Empty>, children }: AwaitProps<T>) {
  const { data, error, outdatedSince, isPartial = false } = live;
  const isNoted = useContext(IsPartial);
  if (data === undefined && error === undefined) return <Waiting />;
  // The page has one note for a lost connection.
  const needsNote = outdatedSince !== undefined && connection.value.lostAt === undefined;
  return (
    <>
      {needsNote && <Outdated since={outdatedSince} error={error} />}
      <IsPartial.Provider value={isNoted || isPartial}>{data === undefined ? <Problem error={error} /> : data === null ? gone : children(data)}</IsPartial.Provider>
      {isPartial && !isNoted && <p class="detail">Objects that your token cannot read are hidden.</p>}
      {!data && hasUnsaved() && <p class="dim">Your unsaved changes are kept until you leave this page.</p>}
    </>
  );
}

/** Like `Await`, for a single value in a line. `permission` names what a token needs to read it. */
export function Known<T>({ live, permission, children }: { live: Live<T>; permission: string; children: (data: T) => ComponentChildren }) {
  const { data, error } = live;
  if (data !== undefined && data !== null && live.outdatedSince === undefined) return <>{children(data)}</>;
  if (error === undefined) return <span class="dim">{data === null ? "unknown" : "…"}</span>;
  return <span class="dim">unknown: {error instanceof ApiError && error.denied ? `your token needs ${permission}` : messageOf(error)}</span>;
}

/** Names a part of the page whose data cannot be read, where its absence would look like an answer. */
export function Unknown({ subject, live, permission }: { subject: string; live: Live<unknown>; permission: string }) {
  if (live.error === undefined || connection.value.lostAt !== undefined) return null;
  return (
    <p role="status">
      {subject}: <Known live={live} permission={permission}>{() => null}</Known>
    </p>
  );
}

export function Waiting() {
  return (
    <div class="waiting" role="status">
      <span class="spinner" aria-hidden="true" /> Loading…
    </div>
  );
}

export function Search({ value, onInput, label }: { value: string; onInput: (text: string) => void; label: string }) {
  return (
    <input
      class="search"
      type="search"
      placeholder={label}
      aria-label={label}
      aria-keyshortcuts="/"
      value={value}
      onInput={(event) => onInput(event.currentTarget.value)}
    />
  );
}

export interface Choice {
  value: string;
  text: string;
}

interface SelectProps {
  label: string;
  /** Only screen readers announce the label. */
  hidesLabel?: boolean;
  value: string;
  choices: Choice[];
  onChange: (value: string) => void;
}

export function Select({ label, hidesLabel, value, choices, onChange }: SelectProps) {
  return (
    <label class="select">
      <span class={hidesLabel ? "spoken" : ""}>{label}</span>
      <select value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        {choices.map((choice) => (
          <option key={choice.value} value={choice.value}>
            {choice.text}
          </option>
        ))}
      </select>
    </label>
  );
}

export function Checkbox({ label, value, onChange }: { label: string; value: boolean; onChange: (value: boolean) => void }) {
  return (
    <label class="inline">
      <input type="checkbox" checked={value} onChange={() => onChange(!value)} />
      {label}
    </label>
  );
}

export function Field({ label, hint, children }: { label: string; hint?: ComponentChildren; children: (id: string) => ComponentChildren }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children(id)}
      {hint && <small>{hint}</small>}
    </div>
  );
}

interface TextProps {
  label: string;
  value: string;
  hint?: ComponentChildren;
  placeholder?: string;
  /** Fix for an invalid value. A button that `validates` refuses to run while it is set. */
  mistake?: string | undefined;
  onInput: (value: string) => void;
}

/** A single-line input field. */
export function TextField({ label, value, hint, placeholder, mistake, onInput }: TextProps) {
  return (
    <Field label={label} hint={hint}>
      {(id) => (
        <input id={id} value={value} data-mistake={mistake && `${label}: ${mistake}`} placeholder={placeholder} autocomplete="off" spellcheck={false} onInput={(event) => onInput(event.currentTarget.value)} />
      )}
    </Field>
  );
}

interface ActionButtonProps {
  run: () => Promise<unknown>;
  done?: string;
  children: ComponentChildren;
  kind?: "" | "primary" | "danger";
  disabled?: boolean;
  /** Enter in an input of the form presses this button. */
  submits?: boolean;
  /** The button reports the first input of its form that has a `mistake`, instead of running. */
  validates?: boolean;
}

/** A button for a write. It is disabled while the request runs and shows errors next to it. */
export function ActionButton({ run, done, children, kind = "", disabled = false, submits = false, validates = false }: ActionButtonProps) {
  const [busy, setBusy] = useState(false);
  const [wrong, setWrong] = useState("");
  const press = async ({ form }: HTMLButtonElement) => {
    const invalid = validates && form?.querySelector<HTMLElement>("[data-mistake]");
    if (invalid) {
      invalid.focus();
      setWrong(invalid.dataset["mistake"] ?? "");
      return;
    }
    setBusy(true);
    setWrong("");
    try {
      await run();
      if (done) notify(done);
    } catch (error) {
      setWrong(messageOf(error));
    } finally {
      setBusy(false);
    }
  };
  return (
    <>
      <button type={submits ? "submit" : "button"} class={kind} disabled={busy || disabled} aria-busy={busy} onClick={(event) => void press(event.currentTarget)}>
        {children}
      </button>
      {wrong && (
        <p class="failed" role="alert">
          {wrong}
        </p>
      )}
    </>
  );
}

export function Tags({ tags }: { tags: string[] | null | undefined }) {
  if (!tags?.length) return null;
  return (
    <span class="tags">
      {tags.map((tag) => (
        <span class="tag" key={tag}>
          {tag}
        </span>
      ))}
    </span>
  );
}

/** A list of names and values. */
export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value === "" || value === undefined ? "—" : value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Meta({ meta, title }: { meta: Record<string, string> | null | undefined; title: string }) {
  const rows = Object.entries(meta ?? {});
  if (!rows.length) return null;
  return (
    <Card title={title}>
      <Facts facts={rows} />
    </Card>
  );
}

/** Reports whether a text contains every word of a search. */
export function matches(search: string, ...texts: (string | undefined)[]): boolean {
  if (search === "") return true;
  const all = texts.join(" ").toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => all.includes(word));
}
