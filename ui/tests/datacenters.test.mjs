// Tests of two datacenters through an agent of the first one.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

let browser;
let near;
let far;
let view;

before(async () => {
  [browser, near] = await Promise.all([startBrowser(), Agent.start({ performance: { rpc_hold_timeout: "1s" } })]);
  far = await Agent.start({ node_name: "n2", datacenter: "dc2", primary_datacenter: "dc1", retry_join_wan: [near.wan] });
  await far.put("/v1/agent/service/register", { Name: "far-away", Port: 80 });
  view = await openPage(browser, near);
});

after(async () => {
  await browser?.close();
  await Promise.all([near, far].map((agent) => agent?.stop()));
});

it("shows and changes what another datacenter has", async () => {
  const { page, row } = view;
  await view.goto("dc1/services");
  await row("consul").waitFor();
  assert.equal(await row("far-away").count(), 0);
  const choice = page.getByLabel("Datacenter");
  await choice.locator("option", { hasText: "dc2" }).waitFor({ state: "attached" });
  await choice.selectOption("dc2");
  await row("far-away").waitFor();
  await checkPage(view, "datacenters");
  await far.put("/v1/kv/greeting", "hello from dc2");
  await view.goto("dc2/kv?key=greeting");
  await page.getByText("hello from dc2").waitFor();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
  await page.getByText("greeting was deleted.").waitFor();
  assert.equal((await far.request("GET", "/v1/kv/greeting")).status, 404);
});

it("edits a replicated entry, which has another index in the primary datacenter", async () => {
  const { page } = view;
  for (let i = 0; i < 50; i++) await near.put("/v1/kv/counter", String(i));
  await near.put("/v1/config", { Kind: "service-intentions", Name: "db", Sources: [{ Name: "web", Action: "allow" }] });
  await view.goto("dc2/intentions/web/db");
  await page.getByLabel("Action").selectOption("deny");
  await page.getByRole("button", { name: "Save" }).click();
  await view.row("web → db").getByText("deny").waitFor();
  await view.goto("dc2/config/service-intentions/db");
  const editor = page.getByLabel("Entry as JSON");
  await editor.fill((await editor.inputValue()).replace("deny", "allow"));
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("The entry was saved.").waitFor();
});

it("says what to do when the other datacenter is gone", async () => {
  const { page } = view;
  await far.stop();
  await view.goto("dc2/nodes");
  await page.getByText("Choose another datacenter, or check").waitFor();
  await page.getByLabel("Datacenter").selectOption("dc1");
  await view.row("n1").waitFor();
});
