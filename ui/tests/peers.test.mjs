// Tests of two peered clusters through the agent of the dialing one.
import { after, before, it } from "node:test";
import { Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

let browser;
let east;
let west;
let view;

before(async () => {
  [browser, east, west] = await Promise.all([startBrowser(), Agent.start(), Agent.start()]);
  view = await openPage(browser, west);
});

after(async () => {
  await browser?.close();
  await Promise.all([east, west].map((agent) => agent?.stop()));
});

async function share(agent, name, peer) {
  await agent.put("/v1/agent/service/register", { Name: name, Address: "10.1.0.7", Port: 80, Check: { TTL: "1h", Status: "passing" } });
  await agent.put("/v1/config", { Kind: "exported-services", Name: "default", Services: [{ Name: name, Consumers: [{ Peer: peer }] }] });
}

it("follows a peer and its services", async () => {
  const { page, row } = view;
  await view.goto("dc1/peers");
  await page.getByText("This cluster has no peers.").waitFor();
  await Promise.all([share(east, "web", "west"), share(west, "billing", "east")]);
  // A token needs the root certificate.
  await east.request("GET", "/v1/connect/ca/roots?index=1&wait=60s");
  const other = await openPage(browser, east);
  await other.goto("dc1/peers");
  await other.page.getByRole("button", { name: "Create" }).click();
  await other.page.getByLabel("Name of the peer").fill("west");
  await other.page.getByRole("button", { name: "Generate token" }).click();
  const token = await other.page.getByRole("region", { name: "Peering token" }).innerText();
  await checkPage(other, "peering-token");
  await other.close();
  await page.getByRole("button", { name: "Establish" }).click();
  await page.getByLabel("Name of the peer").fill("east");
  await page.getByLabel("Peering token").fill(token);
  await page.keyboard.press("Enter");
  await page.getByRole("navigation", { name: "Breadcrumbs" }).getByRole("link", { name: "Peers" }).click();
  await row("1 imported, 1 exported").getByText("active").waitFor();
  await checkPage(view, "peers");
  await row("east").getByRole("link").click();
  await page.getByText(/ ago$/).waitFor();
  await page.getByRole("link", { name: "Exported" }).click();
  await row("billing").waitFor();
  await page.getByRole("link", { name: "Imported" }).click();
  await row("web").getByRole("link").click();
  await row("10.1.0.7:80").getByText("passing").waitFor();
  await east.put("/v1/agent/check/fail/service:web");
  await row("10.1.0.7:80").getByText("critical").waitFor();
  await view.goto("dc1/services");
  await row("from peer east").getByText("down: 0 of 1 healthy").waitFor();
  await row("from peer east").getByRole("link").click();
  await row("10.1.0.7:80").waitFor();
});

it("says why a link is down, and that its services may be out of date", async () => {
  const { page, row } = view;
  await east.stop();
  await page.getByText("may be out of date").waitFor();
  await row("10.1.0.7:80").waitFor();
  await checkPage(view, "peer-service");
  await view.goto("dc1/peers/east");
  await page.getByText("cannot connect to the other cluster").waitFor();
  await checkPage(view, "peer");
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
  await page.getByText("This cluster has no peers.").waitFor();
  await view.goto("dc1/peers/north");
  await page.getByText("no peer with this name").waitFor();
});
