// The history of the datacenter, in pages. The servers search and fold it.

import { useEffect, useState } from "preact/hooks";
import { useHistory } from "../core/history";
import { go, link, Link, type Route } from "../core/router";
import { isAnonymous } from "../core/settings";
import { AwaitHistory, ChangeList } from "../components/changes";
import { Absent, Card, Checkbox, Page, Search, Select } from "../components/common";

const PAGE_SIZE = 50;
/** Milliseconds without typing after which a search starts. */
const SEARCH_DELAY = 300;
const KINDS = [
  { value: "", text: "Everything" },
  { value: "check", text: "Health" },
  { value: "instance,node", text: "Instances and nodes" },
  { value: "key,lock", text: "Keys and locks" },
  { value: "config", text: "Config entries and intentions" },
  { value: "acl", text: "ACLs" },
  { value: "leader,restore", text: "Leaders and restores" },
];
const AGES = [
  { value: "", text: "Any time" },
  { value: "15m", text: "Last 15 minutes" },
  { value: "1h", text: "Last hour" },
  { value: "6h", text: "Last 6 hours" },
  { value: "24h", text: "Last 24 hours" },
];
const CUSTOM = { value: "custom", text: "From … to …" };
const MINUTE = 60_000;

/** Parameters of the page. The URL has times in UTC, so that a link means the same in each time zone. */
type Selection = Partial<Record<"q" | "kind" | "since" | "until" | "each" | "before", string | undefined>>;

export function ChangesPage({ route }: { route: Route }) {
  const dc = route.datacenter;
  const selection: Selection = Object.fromEntries(route.query);
  const { q, kind, since, until, each, before } = selection;
  const hrefWith = (changes: Selection) => link(dc, ["changes"], { ...selection, before: undefined, ...changes });
  const live = useHistory(dc, [{ search: q, kind, since, until, before, fold: !each }], PAGE_SIZE);
  const isFiltered = Boolean(q || since || until);
  const actions = before && (
    <Link class="button" href={hrefWith({})}>
      Show newest changes
    </Link>
  );
  return (
    <Page title="Changes" about="What changed in this datacenter, when, and by whom." actions={actions}>
      <Filters selection={selection} onChange={(changes) => go(hrefWith(changes), true)} />
      <AwaitHistory live={live}>
        {(history) =>
          isAnonymous() && !isFiltered && history.changes.length === 0 ? (
            <Absent subject="changes" />
          ) : (
            <Card>
              <ChangeList dc={dc} history={history} isFiltered={isFiltered} onOlder={() => go(hrefWith({ before: history.next }))} />
            </Card>
          )
        }
      </AwaitHistory>
    </Page>
  );
}

function Filters({ selection, onChange }: { selection: Selection; onChange: (changes: Selection) => void }) {
  const { q = "", kind = "", since = "", until, each } = selection;
  const [text, setText] = useState(q);
  useEffect(() => setText(q), [q]);
  useEffect(() => {
    const timer = setTimeout(() => text !== q && onChange({ q: text || undefined }), SEARCH_DELAY);
    return () => clearTimeout(timer);
  }, [text, JSON.stringify(selection)]);
  const isCustom = until !== undefined || !AGES.some((age) => age.value === since);
  const setPeriod = (age: string) =>
    onChange(age === CUSTOM.value ? { since: new Date(Date.now() - 60 * MINUTE).toISOString(), until: "" } : { since: age || undefined, until: undefined });
  return (
    <div class="tools">
      <Search label="Search changes" value={text} onInput={setText} />
      <Select label="Kind" value={kind} choices={KINDS} onChange={(next) => onChange({ kind: next || undefined })} />
      <Select label="Period" value={isCustom ? CUSTOM.value : since} choices={[...AGES, CUSTOM]} onChange={setPeriod} />
      {isCustom && <TimeField label="From" time={since} onChange={(time) => onChange({ since: time })} />}
      {isCustom && <TimeField label="To" time={until ?? ""} onChange={(time) => onChange({ until: time })} />}
      <Checkbox label="Fold repeated changes" value={!each} onChange={(folds) => onChange({ each: folds ? undefined : "1" })} />
    </div>
  );
}

/** Edits an RFC 3339 time in the time zone of the browser. An empty time is no limit. */
function TimeField({ label, time, onChange }: { label: string; time: string; onChange: (time: string) => void }) {
  const date = new Date(time);
  const local = Number.isNaN(date.getTime()) ? "" : new Date(date.getTime() - date.getTimezoneOffset() * MINUTE).toISOString().slice(0, 16);
  // A year is invalid until its last digit is typed.
  const submit = ({ value, validity }: HTMLInputElement) => validity.valid && onChange(value && new Date(value).toISOString());
  return (
    <label class="select">
      <span>{label}</span>
      <input type="datetime-local" min="2000-01-01T00:00" max="2999-01-01T00:00" defaultValue={local} onChange={(event) => submit(event.currentTarget)} />
    </label>
  );
}
