// Test with ten thousand services: virtual list, search, sorting and updates. It also measures the page.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { Agent, openPage, startBrowser } from "./agent.mjs";

const COUNT = Number(process.env.SERVICES ?? 10_000);
const KEYS = 20_000;
const LAST = `service-${String(COUNT - 1).padStart(5, "0")}`;
/** Maximum transfer size of the page in bytes. */
const SIZE_MAX = 300_000;
let agent;
let browser;

before(async () => {
  [agent, browser] = await Promise.all([Agent.start(), startBrowser()]);
  for (let from = 0; from < COUNT; from += 500) {
    const Node = `node-${String(from / 500).padStart(2, "0")}`;
    await agent.put("/v1/catalog/register", { Node, Address: "10.0.0.1" });
    const operations = Array.from({ length: 500 }, (_, i) => {
      const name = `service-${String(from + i).padStart(5, "0")}`;
      return { Service: { Verb: "set", Node, Service: { ID: name, Service: name, Port: 80, Tags: ["t"] } } };
    });
    await agent.put("/v1/txn", operations);
  }
});

after(async () => {
  await browser?.close();
  await agent?.stop();
});

it("loads the overview without the list of services", async () => {
  const view = await openPage(browser, agent);
  const requests = [];
  view.page.on("request", (request) => requests.push(new URL(request.url()).pathname));
  const started = Date.now();
  await view.goto("");
  await view.page.getByRole("link", { name: `Down 0 of ${COUNT + 1} services` }).waitFor();
  console.log(`measured: overview after ${Date.now() - started} ms and ${requests.length} requests`);
  assert.deepEqual(requests.filter((path) => path.includes("service")), []);
  assert.ok((await agent.request("GET", "/v1/internal/ui/overview")).content.length < 1000);
  await view.close();
});

it("keeps ten thousand services in hand", async () => {
  const view = await openPage(browser, agent);
  const { page } = view;
  const files = [];
  page.on("response", (response) => response.url().startsWith(`${agent.url}/ui/`) && files.push(response));
  const started = Date.now();
  await view.goto("dc1/services");
  await page.getByText(`${COUNT + 1} services`).waitFor();
  console.log(`measured: first list of ${COUNT} services after ${Date.now() - started} ms`);
  const heap = (await (await page.context().newCDPSession(page)).send("Runtime.getHeapUsage")).usedSize;
  console.log(`measured: the page uses ${(heap / 2 ** 20).toFixed(1)} MiB for them`);
  const sizes = await Promise.all(files.map(async (file) => (await file.request().sizes()).responseBodySize));
  const size = sizes.reduce((sum, one) => sum + one, 0);
  console.log(`measured: the page itself takes ${size} bytes on the wire`);
  assert.ok(files.length >= 3 && size < SIZE_MAX, `${files.length} files, ${size} bytes`);
  assert.ok((await page.locator(".list > li").count()) < 60);
  const search = page.getByLabel("Search by name or tag");
  const typed = Date.now();
  await search.fill(LAST);
  await page.getByText(`1 of ${COUNT + 1} services`).waitFor();
  console.log(`measured: one found among them after ${Date.now() - typed} ms`);
  await page.getByRole("link", { name: LAST }).waitFor();
  await search.fill("");
  await page.getByLabel("Sort by").selectOption("name");
  await page.getByRole("link", { name: "service-00000" }).focus();
  await page.keyboard.press("End");
  await page.waitForFunction((name) => document.activeElement.textContent === name, LAST);
  await agent.put("/v1/agent/service/register", { Name: "zz-last", Port: 1 });
  await page.getByText(`${COUNT + 2} services`).waitFor();
  assert.deepEqual(view.problems, []);
  await view.close();
});

it("opens a large folder, edits a large value in it, and deletes it", async () => {
  for (let from = 0; from < KEYS; from += 4_000) {
    await agent.put("/v1/txn", Array.from({ length: 4_000 }, (_, i) => ({ KV: { Verb: "set", Key: `many/key-${from + i}`, Value: "eA==" } })));
  }
  await agent.put("/v1/kv/many/key-0", "a line of the value\n".repeat(20_000));
  const view = await openPage(browser, agent);
  const { page } = view;
  const measure = async (what, run) => {
    const started = Date.now();
    await run();
    console.log(`measured: ${what} after ${Date.now() - started} ms`);
  };
  await measure(`folder of ${KEYS} keys`, () => view.goto("dc1/kv?prefix=many/").then(() => page.getByText(`${KEYS} entries`).waitFor()));
  await measure("value of 400 kB shown", () => page.locator(".list a").first().click().then(() => page.getByText("Show all").waitFor()));
  await measure("its editor open", () => page.locator("main .head button.primary").click().then(() => page.locator("textarea").focus()));
  await measure("a letter typed", () => page.keyboard.type("!"));
  await measure("saved", () => page.locator("form button.primary").click().then(() => page.locator(".note").waitFor()));
  assert.equal((await agent.request("GET", "/v1/kv/many/key-0?raw")).content.length, 400_001);
  await view.goto("dc1/kv?prefix=many/");
  await page.getByRole("button", { name: "Delete folder" }).click();
  await page.getByText(`This deletes ${KEYS} keys`).waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Delete folder" }).click();
  await page.getByText("many/ was deleted.").waitFor();
  assert.equal((await agent.request("GET", "/v1/kv/many/?keys")).status, 404);
  await view.close();
});
