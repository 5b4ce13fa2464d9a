// Cluster pages: members, servers, gossip keys, certificates and snapshots.

import type { Route } from "../core/router";
import { Tabs } from "../components/tabs";
import { Page } from "../components/common";
import { Certificates } from "./certificates";
import { Keyring } from "./keyring";
import { Members } from "./members";
import { Servers } from "./servers";
import { Snapshots } from "./snapshots";

export function Cluster({ route }: { route: Route }) {
  return (
    <Page title="Cluster">
      <Tabs
        route={route}
        tabs={[
          { name: "members", title: "Members", show: () => <Members route={route} /> },
          { name: "servers", title: "Servers", show: () => <Servers route={route} /> },
          { name: "gossip", title: "Gossip keys", show: () => <Keyring /> },
          { name: "certificates", title: "Certificates", show: () => <Certificates route={route} /> },
          { name: "snapshots", title: "Snapshots", show: () => <Snapshots route={route} /> },
        ]}
      />
    </Page>
  );
}
