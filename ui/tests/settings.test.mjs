// Tests of the UI settings: base path, custom files and metrics; and of an agent with gossip keys and certificates.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createServer } from "node:http";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, it } from "node:test";
import { Agent, checkPage, openPage, program, startBrowser } from "./agent.mjs";

const base = "/console/";
let agent;
let browser;
let dir;
let prometheus;
let view;
const asked = [];

/** Starts a Prometheus server that returns data for every query. */
async function startPrometheus() {
  const server = createServer((request, response) => {
    const url = new URL(request.url, "http://prometheus");
    asked.push({ url, headers: request.headers });
    const query = url.searchParams.get("query") ?? "";
    const middle = [["0.99", 84], ["0.5", 12], ["rq_xx", 0.6], ["cx_total", 21]].find(([part]) => query.includes(part))?.[1] ?? 430;
    const end = Math.floor(Date.now() / 1000);
    const values = Array.from({ length: 60 }, (_, i) => [end - 1800 + i * 30, String(middle * (1 + 0.2 * Math.sin(i / 6) + 0.03 * (i % 5)))]);
    response.writeHead(200, { "Content-Type": "application/json" }).end(JSON.stringify({ status: "success", data: { resultType: "matrix", result: [{ metric: {}, values }] } }));
  });
  await new Promise((done) => server.listen(0, "127.0.0.1", done));
  return server;
}

before(async () => {
  [browser, prometheus, dir] = await Promise.all([startBrowser(), startPrometheus(), mkdtemp(join(tmpdir(), "concord-ui-"))]);
  const make = (...args) => execFileSync(program, ["tls", ...args], { cwd: dir });
  make("ca", "create");
  make("cert", "create", "-server", "-dc=dc1");
  const metrics_proxy = { base_url: `http://127.0.0.1:${prometheus.address().port}/prom`, add_headers: [{ name: "X-Scope", value: "shop" }] };
  agent = await Agent.start({
    encrypt: Buffer.alloc(32, 7).toString("base64"),
    ca_file: join(dir, "consul-agent-ca.pem"),
    cert_file: join(dir, "dc1-server-consul-0.pem"),
    key_file: join(dir, "dc1-server-consul-0-key.pem"),
    ui_config: { enabled: true, content_path: base, metrics_provider: "prometheus", metrics_proxy },
  });
  await agent.put("/v1/agent/service/register", { Name: "web", Port: 80 });
  view = await openPage(browser, agent, { base });
});

after(async () => {
  await browser?.close();
  await agent?.stop();
  prometheus?.close();
  if (dir) await rm(dir, { recursive: true, force: true });
});

it("lives below the path of the configuration, under a strict policy", async () => {
  const { page, row } = view;
  const first = await page.goto(agent.url);
  assert.equal(page.url(), `${agent.url}${base}`);
  const policy = first.headers()["content-security-policy"];
  assert.match(policy, /default-src 'none'; script-src 'self'; style-src 'self';/);
  assert.doesNotMatch(policy, /unsafe/);
  await page.getByRole("link", { name: "All services" }).click();
  await row("web").getByRole("link").click();
  assert.equal(page.url(), `${agent.url}${base}dc1/services/web`);
  await page.reload();
  await row("web").waitFor();
  assert.equal((await agent.request("GET", "/ui/")).status, 404);
});

it("draws charts from Prometheus through the agent", async () => {
  const { page } = view;
  await page.getByRole("link", { name: "Metrics" }).click();
  await page.getByRole("img", { name: /^Requests: / }).waitFor();
  await checkPage(view, "service-metrics");
  const one = asked[0];
  assert.equal(one.url.pathname, "/prom/api/v1/query_range");
  assert.match(one.url.searchParams.get("query"), /local_cluster="web"/);
  assert.equal(one.headers["x-scope"], "shop");
  await assert.rejects(agent.request("GET", "/v1/internal/ui/metrics-proxy/api/v1/admin/tsdb/snapshot"), /403/);
});

it("shows when the certificate of the agent ends", async () => {
  const { page } = view;
  await view.goto("dc1/cluster?tab=certificates");
  await page.getByText(/\d+ days left/).first().waitFor();
  await checkPage(view, "certificates");
});

it("changes the key of gossip", async () => {
  const { page, row } = view;
  await view.goto("dc1/cluster?tab=gossip");
  const old = row("in use").filter({ hasText: "LAN" });
  await old.getByText("1 of 1 agents have this key").waitFor();
  await page.getByRole("button", { name: "Generate" }).click();
  const key = await page.getByLabel("New key").inputValue();
  await page.getByRole("button", { name: "Install" }).click();
  const fresh = row(key.slice(0, 6)).filter({ hasText: "LAN" });
  await fresh.waitFor();
  await checkPage(view, "gossip-keys");
  const press = async (where, verb) => {
    await where.getByRole("button", { name: verb, exact: true }).click();
    await page.getByRole("dialog").getByRole("button", { name: verb }).click();
  };
  await press(fresh, "Use");
  await fresh.getByText("in use").waitFor();
  await press(row("BwcHBw").filter({ hasText: "LAN" }), "Remove");
  await row("BwcHBw").first().waitFor({ state: "detached" });
  const keys = (await agent.request("GET", "/v1/operator/keyring")).json().flatMap((ring) => Object.keys(ring.Keys));
  assert.deepEqual([...new Set(keys)], [key]);
});

it("serves a page of somebody's own", async () => {
  await writeFile(join(dir, "index.html"), "<h1>Own page</h1>");
  const own = await Agent.start({ ui_config: { enabled: false, dir } });
  try {
    const other = await openPage(browser, own);
    await other.goto("anything");
    await other.page.getByRole("heading", { name: "Own page" }).waitFor();
    await other.close();
  } finally {
    await own.stop();
  }
});
