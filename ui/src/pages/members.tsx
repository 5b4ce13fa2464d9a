// Gossip members: agents of the datacenter (LAN) or servers of all datacenters (WAN).

import { useState } from "preact/hooks";
import { changedMeanwhile } from "../core/action";
import { get, segment, write } from "../core/api";
import { mapped, useLive } from "../core/live";
import type { Route } from "../core/router";
import type { AgentMember } from "../core/schema";
import { settings } from "../core/settings";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { ConfirmButton } from "../components/action";
import { Health, type Status } from "../components/status";

type Member = Required<AgentMember>;

const EVERY = 3_000;
const STATES: [word: string, status: Status][] = [
  ["unknown", "none"],
  ["alive", "passing"],
  ["leaving", "warning"],
  ["left", "none"],
  ["failed", "critical"],
];
const FAILED = 4;

function stateOf(member: Member): [string, Status] {
  return STATES[member.Status] ?? ["unknown", "none"];
}

const byName = (a: Member, b: Member) => compare(a.Name, b.Name);
const isServer = (member: Member) => member.Tags["role"] === "consul";

/** The API takes no condition, so this checks that the member has not returned. */
async function forceLeave({ Name }: Member): Promise<void> {
  const { data } = await get<Member[]>("/v1/agent/members");
  if (data.find((member) => member.Name === Name)?.Status !== FAILED) throw changedMeanwhile(`The state of ${Name}`);
  await write("PUT", `/v1/agent/force-leave/${segment(Name)}`);
}

export function Members({ route }: { route: Route }) {
  const isHere = route.datacenter === settings.datacenter;
  const [wan, setWan] = useState(false);
  const live = useLive<Member[]>("/v1/agent/members", wan || !isHere ? { wan: 1 } : {}, EVERY);
  const members = mapped(live, (all) => (isHere ? all : all.filter((member) => member.Tags["dc"] === route.datacenter)));
  return (
    <Browse
      nouns="members"
      live={members}
      search="Search by name, address or version"
      keyOf={(m) => m.Name}
      texts={(m) => [m.Name, m.Addr, m.Tags["build"], m.Tags["dc"]]}
      orders={[
        { name: "state", text: "Failed first", by: (a, b) => b.Status - a.Status || byName(a, b) },
        { name: "name", text: "Name", by: byName },
        { name: "role", text: "Servers first", by: (a, b) => Number(isServer(b)) - Number(isServer(a)) || byName(a, b) },
      ]}
      filters={[
        {
          name: "role",
          label: "Role",
          choices: [
            { value: "", text: "Any role" },
            { value: "server", text: "Servers" },
            { value: "client", text: "Clients" },
          ],
          fits: (m, value) => isServer(m) === (value === "server"),
        },
      ]}
      actions={
        isHere ? (
          <label class="inline">
            <input type="checkbox" checked={wan} onChange={() => setWan(!wan)} />
            Servers of all datacenters
          </label>
        ) : (
          <span class="dim">For other datacenters, only the servers are known.</span>
        )
      }
      empty={<p>There are no members, or your token cannot read them.</p>}
      row={(m) => {
        const [word, status] = stateOf(m);
        return (
          <Row
            mark={status}
            title={m.Name}
            badges={<span class="tag">{isServer(m) ? "server" : "client"}</span>}
            detail={`${m.Addr}:${m.Port}${m.Tags["dc"] ? ` in ${m.Tags["dc"]}` : ""}`}
            end={<Health status={status} text={word} />}
            under={(m.Tags["build"] ?? "").split(":")[0]}
            actions={
              m.Status === FAILED &&
              !wan &&
              isHere && (
                <ConfirmButton
                  verb="Force leave"
                  plan={{
                    question: `This changes the state of ${m.Name} from failed to left and removes its services from the catalog. If the agent is still running, it will rejoin.`,
                    run: () => forceLeave(m),
                    done: `${m.Name} was forced to leave.`,
                  }}
                />
              )
            }
          />
        );
      }}
    />
  );
}
