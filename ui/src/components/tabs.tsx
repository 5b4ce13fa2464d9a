// Tabs of a page. The selected one is part of the URL.

import type { ComponentChildren } from "preact";
import { link, Link, type Route } from "../core/router";

export interface Tab {
  name: string;
  title: string;
  show: () => ComponentChildren;
}

export function Tabs({ route, tabs }: { route: Route; tabs: Tab[] }) {
  const name = route.query.get("tab");
  const current = tabs.find((tab) => tab.name === name) ?? tabs[0];
  return (
    <>
      <nav class="tabs" aria-label="Sections">
        {tabs.map((tab) => (
          <Link key={tab.name} href={link(route.datacenter, route.path, tab === tabs[0] ? {} : { tab: tab.name })} aria-current={tab === current ? "page" : undefined}>
            {tab.title}
          </Link>
        ))}
      </nav>
      {current?.show()}
    </>
  );
}
