// A list with search, filters, sorting, a count, and a message if it is empty.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Live } from "../core/live";
import { remember } from "../core/router";
import { List } from "./list";
import { Absent, Await, type Choice, Empty, matches, Search, Select } from "./common";

export interface Order<T> {
  name: string;
  text: string;
  by: (a: T, b: T) => number;
}

export interface Filter<T> {
  name: string;
  label: string;
  /** The first choice has an empty value, and matches all items unless `isListed` excludes some. */
  choices: Choice[];
  /** Selects the items that the list contains while nothing is chosen. */
  isListed?: (item: T) => boolean;
  fits: (item: T, value: string) => boolean;
}

interface Props<T> {
  /** Name of the items in the plural, such as “services”. */
  nouns: string;
  live: Live<T[]>;
  keyOf: (item: T) => string;
  row: (item: T) => ComponentChildren;
  /** Returns the searchable texts of an item. */
  texts: (item: T) => (string | undefined)[];
  /** Placeholder of the search field; the default is “Search services”. */
  search?: string;
  /** Sort orders; the first one is the default. */
  orders: Order<T>[];
  filters?: Filter<T>[];
  /** Shown if there are no items. */
  empty: ComponentChildren;
  /** ACLs hide no items of this list, so signing in does not help if it is empty. */
  isUnfiltered?: boolean;
  /** Additional buttons. */
  actions?: ComponentChildren;
  height?: number;
}

/** Compares texts in natural order, with numbers by their value. */
export const { compare } = new Intl.Collator(undefined, { numeric: true });

/** Formats a count: `1 entry`, `2 entries`. */
function amount(count: number, nouns: string): string {
  return `${count} ${count === 1 ? nouns.replace(/ies$/, "y").replace(/s$/, "") : nouns}`;
}

/** Reads the search, order and filters from the URL. Links of Consul's UI call the search `filter`, and can have choices that this UI lacks. */
function choicesInUrl<T>(filters: Filter<T>[]): Record<string, string> {
  const { filter = "", ...chosen } = Object.fromEntries(new URL(location.href).searchParams);
  for (const { name, choices } of filters) if (!choices.some(({ value }) => value === chosen[name])) delete chosen[name];
  return { q: filter, ...chosen };
}

export function Browse<T>({ nouns, live, keyOf, row, texts, search, orders, filters = [], empty, isUnfiltered, actions, height }: Props<T>) {
  const [chosen, setChosen] = useState(() => choicesInUrl(filters));
  const set = (name: string, value: string) => {
    const next = { ...chosen, [name]: value };
    setChosen(next);
    const names = ["q", "filter", "sort", ...filters.map((filter) => filter.name)];
    remember(Object.fromEntries(names.map((key) => [key, next[key] ?? ""])));
  };
  const words = chosen["q"] ?? "";
  const order = orders.find((one) => one.name === chosen["sort"]) ?? orders[0];
  const clear = () => {
    const none = Object.fromEntries(["q", "filter", ...filters.map((filter) => filter.name)].map((name) => [name, ""]));
    setChosen({ ...chosen, ...none });
    remember(none);
  };
  const nothing = isUnfiltered ? <Empty>{empty}</Empty> : <Absent subject={nouns}>{live.isPartial ? <p>Your token cannot read any {nouns} here.</p> : empty}</Absent>;
  return (
    <Await live={live} gone={nothing}>
      {(items) => {
        const all = items.filter((item) => filters.every((filter) => chosen[filter.name] || (filter.isListed?.(item) ?? true)));
        const fits = (item: T) => filters.every((filter) => !chosen[filter.name] || filter.fits(item, chosen[filter.name] ?? ""));
        const shown = all.filter((item) => matches(words, ...texts(item)) && fits(item));
        if (order) shown.sort(order.by);
        return (
          <>
            <div class="tools">
              <Search label={search ?? `Search ${nouns}`} value={words} onInput={(value) => set("q", value)} />
              {filters.map((filter) => (
                <Select key={filter.name} label={filter.label} value={chosen[filter.name] ?? ""} choices={filter.choices} onChange={(value) => set(filter.name, value)} />
              ))}
              {orders.length > 1 && (
                <Select
                  label="Sort by"
                  value={order?.name ?? ""}
                  choices={orders.map(({ name, text }) => ({ value: name, text }))}
                  onChange={(value) => set("sort", value)}
                />
              )}
              {actions}
            </div>
            {all.length > 0 && (
              <p class="count" role="status">
                {shown.length === all.length ? amount(all.length, nouns) : `${shown.length} of ${all.length} ${nouns}`}
              </p>
            )}
            {all.length === 0 && nothing}
            {all.length > 0 && shown.length === 0 && (
              <Empty>
                <p>None of the {all.length} {nouns} fits.</p>
                <button type="button" onClick={clear}>
                  Show all
                </button>
              </Empty>
            )}
            {shown.length > 0 && <List label={nouns} items={shown} keyOf={keyOf} row={row} {...(height ? { height } : {})} />}
          </>
        );
      }}
    </Await>
  );
}
