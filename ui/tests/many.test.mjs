// Test with ten thousand services: virtual list, search, sorting and updates. It also measures the page.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { Agent, openPage, startBrowser } from "./agent.mjs";

const COUNT = 10_000;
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
  await search.fill("service-09999");
  await page.getByText(`1 of ${COUNT + 1} services`).waitFor();
  console.log(`measured: one found among them after ${Date.now() - typed} ms`);
  await page.getByRole("link", { name: "service-09999" }).waitFor();
  await search.fill("");
  await page.getByLabel("Sort by").selectOption("name");
  await page.getByRole("link", { name: "service-00000" }).focus();
  await page.keyboard.press("End");
  await page.waitForFunction(() => document.activeElement.textContent === "service-09999");
  await agent.put("/v1/agent/service/register", { Name: "zz-last", Port: 1 });
  await page.getByText(`${COUNT + 2} services`).waitFor();
  assert.deepEqual(view.problems, []);
  await view.close();
});
