// Tests of a cluster with several agents: leadership, servers and failed members.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

const agents = [];
let browser;
let first;
let view;

async function start(more, isDev) {
  const agent = await Agent.start(more, isDev);
  agents.push(agent);
  return agent;
}

before(async () => {
  const autopilot = { cleanup_dead_servers: false, server_stabilization_time: "100ms" };
  // With the short timeouts of development mode, this server would take leadership back whenever the machine is busy.
  const performance = { raft_multiplier: 5 };
  [browser, first] = await Promise.all([startBrowser(), start({ autopilot, performance })]);
  const here = (node_name, more) => start({ node_name, retry_join: [first.lan], autopilot, ...more }, false);
  await Promise.all([
    here("n2", { server: true }),
    here("n3", { server: true }),
    here("client"),
  ]);
  view = await openPage(browser, first);
});

after(async () => {
  await browser?.close();
  await Promise.all(agents.map((agent) => agent.stop()));
});

const agentOf = (name) => agents.find((agent) => agent.name === name);

async function press(name, verb) {
  await view.row(name).getByRole("button", { name: verb }).click();
  await view.page.getByRole("dialog").getByRole("button", { name: verb }).click();
}

it("hands leadership over", async () => {
  const { row } = view;
  await view.goto("dc1/cluster?tab=servers");
  await row("n2").getByText("voter", { exact: true }).waitFor();
  await row("n3").getByText("voter", { exact: true }).waitFor();
  await checkPage(view, "servers");
  // A transfer is an election, which a busy server can lose. The page reports that, and the user tries again.
  const leads = row("n2").getByText("leader", { exact: true });
  for (let attempt = 1; attempt <= 3; attempt++) {
    const answered = view.page.waitForResponse((answer) => answer.url().includes("/transfer-leader"));
    await press("n2", "Make leader");
    if ((await answered).ok()) break;
    await view.page.reload();
    await row("n2").getByText(/^(leader|voter)$/).first().waitFor();
    if (await leads.isVisible()) break;
  }
  await leads.waitFor();
});

it("removes a server and a member that are gone", async () => {
  const { page, row } = view;
  await Promise.all([agentOf("n3").stop(), agentOf("client").stop()]);
  await press("n3", "Remove");
  await row("n3").waitFor({ state: "detached" });
  await page.getByRole("link", { name: "Members" }).click();
  await row("client").getByText("failed").waitFor();
  await checkPage(view, "cluster");
  await press("client", "Force leave");
  await row("client").getByText("left").waitFor();
});
