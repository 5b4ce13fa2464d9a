// The history of the datacenter, in pages.

import { useHistory } from "../core/history";
import { go, link, Link, type Route } from "../core/router";
import { AwaitHistory, ChangeList } from "../components/changes";
import { Absent, Card, isAnonymous, Page, Select } from "../components/common";

const PAGE_SIZE = 50;
const KINDS = [
  { value: "", text: "Everything" },
  { value: "check", text: "Health" },
  { value: "instance,node", text: "Instances and nodes" },
  { value: "key,lock", text: "Keys and locks" },
  { value: "config", text: "Config entries and intentions" },
  { value: "acl", text: "ACLs" },
  { value: "leader,restore", text: "Leaders and restores" },
];

export function ChangesPage({ route }: { route: Route }) {
  const dc = route.datacenter;
  const kind = route.query.get("kind") ?? undefined;
  const before = route.query.get("before") ?? undefined;
  const live = useHistory(dc, [{ kind, before }], PAGE_SIZE);
  const actions = (
    <>
      {before && (
        <Link class="button" href={link(dc, ["changes"], { kind })}>
          Show newest changes
        </Link>
      )}
      <Select label="Kind" value={kind ?? ""} choices={KINDS} onChange={(next) => go(link(dc, ["changes"], { kind: next || undefined }))} />
    </>
  );
  return (
    <Page title="Changes" about="What changed in this datacenter, when, and by whom." actions={actions}>
      <AwaitHistory live={live}>
        {(history) =>
          isAnonymous() && history.changes.length === 0 ? (
            <Absent subject="changes" />
          ) : (
            <Card>
              <ChangeList dc={dc} history={history} onOlder={() => go(link(dc, ["changes"], { kind, before: history.next }))} />
            </Card>
          )
        }
      </AwaitHistory>
    </Page>
  );
}
