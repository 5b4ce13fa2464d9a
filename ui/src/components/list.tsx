// A virtual list, which only renders the visible rows.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Link } from "../core/router";
import { Mark, type Status } from "./status";

interface Props<T> {
  label: string;
  items: T[];
  keyOf: (item: T) => string;
  row: (item: T) => ComponentChildren;
  /** Height of each row in pixels. */
  height?: number;
}

const OVERSCAN_ROWS = 8;

/** Moves the focus between rows with the arrow keys, Home and End. */
export function List<T>({ label, items, keyOf, row, height = 64 }: Props<T>) {
  const box = useRef<HTMLUListElement>(null);
  const [view, setView] = useState({ first: 0, count: 40 });
  const wanted = useRef<number | undefined>(undefined);

  useEffect(() => {
    const measure = () => {
      if (!box.current) return;
      const above = -box.current.getBoundingClientRect().top;
      const first = Math.max(0, Math.floor(above / height) - OVERSCAN_ROWS);
      const count = Math.ceil(innerHeight / height) + 2 * OVERSCAN_ROWS;
      setView((old) => (old.first === first && old.count === count ? old : { first, count }));
    };
    measure();
    addEventListener("scroll", measure, { passive: true });
    addEventListener("resize", measure);
    return () => {
      removeEventListener("scroll", measure);
      removeEventListener("resize", measure);
    };
  }, [height]);

  const focus = (at: number) => {
    const link = box.current?.querySelector<HTMLElement>(`[data-at="${at}"] a, [data-at="${at}"] button`);
    link?.focus({ preventScroll: true });
    link?.scrollIntoView({ block: "nearest" });
    return link !== null && link !== undefined;
  };
  useLayoutEffect(() => {
    if (wanted.current !== undefined && focus(wanted.current)) wanted.current = undefined;
  });

  const move = (event: KeyboardEvent) => {
    const current = (event.target as HTMLElement).closest<HTMLElement>("[data-at]")?.dataset["at"];
    if (current === undefined) return;
    const steps: Record<string, number> = { ArrowDown: Number(current) + 1, ArrowUp: Number(current) - 1, Home: 0, End: items.length - 1 };
    const next = steps[event.key];
    if (next === undefined || next < 0 || next >= items.length) return;
    event.preventDefault();
    if (focus(next)) return;
    wanted.current = next;
    const top = (box.current?.getBoundingClientRect().top ?? 0) + scrollY;
    scrollTo(0, top + next * height - innerHeight / 2);
  };

  const first = Math.min(view.first, Math.max(0, items.length - view.count));
  const shown = items.slice(first, first + view.count);
  return (
    <ul class="list" aria-label={label} ref={box} onKeyDown={move} style={{ height: `${items.length * height}px` }}>
      {shown.map((item, i) => (
        <li
          key={keyOf(item)}
          data-at={first + i}
          aria-setsize={items.length}
          aria-posinset={first + i + 1}
          style={{ transform: `translateY(${(first + i) * height}px)`, height: `${height}px` }}
        >
          {row(item)}
        </li>
      ))}
    </ul>
  );
}

interface RowProps {
  /** Link target of the row; without it, the title is plain text. */
  href?: string | undefined;
  title: ComponentChildren;
  mark?: Status | undefined;
  /** Badges next to the title. */
  badges?: ComponentChildren;
  /** Second line. */
  detail?: ComponentChildren;
  /** First line on the right side. */
  end?: ComponentChildren;
  under?: ComponentChildren;
  /** Buttons, which stay clickable above the row's link. */
  actions?: ComponentChildren;
}

export function Row({ href, title, mark, badges, detail, end, under, actions }: RowProps) {
  return (
    <>
      {mark && <Mark status={mark} />}
      <div class="body">
        <div class="line">
          {href === undefined ? <strong class="title">{title}</strong> : <Link class="title" href={href}>{title}</Link>}
          {badges}
        </div>
        {detail && <div class="detail">{detail}</div>}
      </div>
      {(end || under) && (
        <div class="end">
          {end && <div>{end}</div>}
          {under && <div class="detail">{under}</div>}
        </div>
      )}
      {actions && <div class="actions">{actions}</div>}
    </>
  );
}
