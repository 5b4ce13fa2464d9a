// An incident among 200 services, as someone with a read-only token follows it: overview, timelines, changes, routing and search.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ACL, Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

const TEAMS = ["ads", "billing", "cart", "catalog", "email", "fraud", "identity", "loyalty", "media", "orders", "pricing", "returns", "reviews", "shipping", "stock", "tax"];
const PARTS = ["admin", "api", "cache", "cron", "db", "events", "export", "import", "indexer", "queue", "web", "worker"];
const NODES = ["worker-1", "worker-2", "worker-3"];
const POOL = "HTTP 503: no free connection in the pool (size 2)";
let agent;
let browser;
let view;
let deployer;
let monitor;

const instance = (Node, Service, more) => ({ Service: { Verb: "set", Node, Service: { ID: Service, Service, Port: 8080, ...more } } });
const check = (Node, ServiceID, Status, Output) => ({
  Check: { Verb: "set", Check: { Node, ServiceID, CheckID: ServiceID ? `${ServiceID}:ready` : "ping", Name: ServiceID ? "Readiness" : "Ping", Status, Output } },
});
const healthy = (node, name, more) => [instance(node, name, more), check(node, name, "passing", "HTTP 200")];
const deploy = (path, body) => agent.put(`/v1/${path}`, body, deployer.SecretID);
const item = (list, text, page = view.page) => page.getByRole("list", { name: list }).getByRole("listitem").filter({ hasText: text });
const card = (name, page = view.page) => page.locator(".card", { has: page.getByRole("heading", { name }) });

/** Changes checks. Screenshots need some time between the steps of the incident. */
async function step(...checks) {
  if (process.env.SCREENSHOTS) await sleep(6_000);
  await agent.put("/v1/txn", checks, monitor.SecretID);
}

async function tokenWith(Description, Name, Rules) {
  if (Rules) await agent.put("/v1/acl/policy", { Name, Rules });
  return (await agent.put("/v1/acl/token", { Description, Policies: [{ Name }] })).json();
}

async function fill() {
  for (const [at, Node] of [...NODES, "worker-4"].entries()) await deploy("catalog/register", { Node, Address: `10.0.1.${at + 1}`, Check: { CheckID: "ping", Name: "Ping", Status: "passing" } });
  for (const [at, team] of TEAMS.entries()) await deploy("txn", PARTS.flatMap((part) => healthy(NODES[at % 3], `${team}-${part}`)));
  for (const node of NODES) {
    const Meta = { version: node === "worker-3" ? "2" : "1" };
    const sidecar = (name) => healthy(node, `${name}-sidecar-proxy`, { Kind: "connect-proxy", Port: 21000, Meta, Proxy: { DestinationServiceName: name, DestinationServiceID: name } });
    const services = ["checkout", "checkout-legacy", "payments", "postgres", "refunds", "search", "storefront"].flatMap((name) => healthy(node, name));
    await deploy("txn", [...services, ...["checkout", "checkout-legacy", "refunds"].flatMap(sidecar)]);
  }
  await deploy("txn", ["search", "storefront"].flatMap((name) => healthy("worker-4", name)));
  await deploy("kv/payments/pool-size", "20");
  const entry = (Kind, fields) => deploy("config", { Kind, Name: "checkout", ...fields });
  await entry("proxy-defaults", { Name: "global", Config: { protocol: "http" } });
  await entry("service-resolver", {
    Subsets: { v1: { Filter: "Service.Meta.version == 1" }, v2: { Filter: "Service.Meta.version == 2" } },
    Failover: { v1: { Targets: [{ Service: "checkout-legacy" }, { Datacenter: "dc2" }] } },
  });
  await entry("service-router", {
    Routes: [
      { Match: { HTTP: { PathPrefix: "/refunds", Methods: ["POST"] } }, Destination: { Service: "refunds", NumRetries: 2 } },
      { Match: { HTTP: { Header: [{ Name: "x-canary", Exact: "1" }] } }, Destination: { ServiceSubset: "v2" } },
    ],
  });
  await entry("service-splitter", { Splits: [{ Weight: 90, ServiceSubset: "v1" }, { Weight: 10, ServiceSubset: "v2" }] });
}

before(async () => {
  [agent, browser] = await Promise.all([Agent.start({ acl: ACL, node_name: "server-1" }), startBrowser()]);
  deployer = await tokenWith("deploy pipeline", "global-management");
  view = await openPage(browser, agent, { token: (await tokenWith("on call", "builtin/global-read-only")).SecretID });
  monitor = await tokenWith("health monitor", "global-management");
  // Watches keep a caller among the busiest for any duration of the test. They end with the agent.
  const { SecretID } = await tokenWith("load balancer", "builtin/global-read-only");
  for (const team of TEAMS) agent.request("GET", `/v1/health/service/${team}-web?index=1000000&wait=10m`, undefined, SecretID).catch(() => {});
  await fill();
});

after(async () => {
  await browser?.close();
  await agent?.stop();
});

it("starts with what fails and since when, the cluster, changes and callers", async () => {
  await view.goto("");
  await item("Failures", "No service or node that your token can read is failing.").waitFor();
  await step(check("worker-4", "", "critical", "no response from 10.0.1.4"));
  await deploy("kv/payments/pool-size", "2");
  await step(check("worker-1", "payments", "critical", POOL), check("worker-2", "payments", "warning", "HTTP 429: 48 requests wait for a connection"));
  await step(check("worker-1", "payments", "passing", "HTTP 200"), check("worker-3", "checkout-sidecar-proxy", "critical", "dial tcp 10.0.1.3:21000: connection refused"));
  await step(check("worker-1", "payments", "critical", POOL), check("worker-2", "payments", "critical", POOL));
  await step(check("worker-3", "payments", "critical", POOL), check("worker-1", "postgres", "warning", "replication lag is 12 s"));
  await step(check("worker-2", "billing-worker", "critical", "payments does not respond"));
  await item("Failures", "billing-worker").locator("time").waitFor();
  assert.deepEqual(await item("Failures", "").getByRole("link").allInnerTexts(), ["billing-worker", "payments", "checkout", "search", "storefront", "worker-4"]);
  await view.page.getByRole("link", { name: "Down 2 of 200 services" }).waitFor();
  for (const [text, query] of [[POOL, "service=payments"], ["connection refused", "service=checkout-sidecar-proxy"], ["failed node", "node=worker-4"]]) {
    const [last] = (await agent.request("GET", `/v1/history?limit=1&${query}`)).json().Entries;
    assert.equal(await item("Failures", text).locator("time").getAttribute("datetime"), new Date(last.Time).toISOString(), text);
  }
  await item("Changes", "payments/pool-size").getByRole("link", { name: "deploy pipeline" }).waitFor();
  await card("Cluster").getByText(/checks? passed/).waitFor();
  await card("Busiest callers").getByRole("link", { name: "load balancer" }).waitFor();
  await checkPage(view, "overview", { all: true });
});

it("shows the health of services, instances and nodes over time", async () => {
  const bar = (name) => view.page.getByRole("img", { name }).waitFor();
  await item("Failures", POOL).getByRole("link").click();
  await bar(/^payments, worker-2: .*passing .* warning .* critical [^,]*$/);
  await item("Changes", "48 requests wait for a connection").getByText("was passing").waitFor();
  await checkPage(view, "timeline", { all: true });
  await view.goto("dc1/services/checkout?tab=timeline");
  await bar(/^checkout, worker-3: .*passing .* critical [^,]*$/);
  await view.goto("dc1/services/search/worker-4/search?tab=timeline");
  await item("Changes", "no response from 10.0.1.4").waitFor();
  await deploy("catalog/deregister", { Node: "worker-4", ServiceID: "search" });
  await item("Changes", /deregistered.*instance search/).getByText("deploy pipeline").waitFor();
  await view.goto("dc1/nodes/worker-4?tab=timeline");
  await bar(/^Ping, node: passing .* critical [^,]*$/);
  await bar(/^search:ready, search: .*passing .* not registered [^,]*$/);
});

it("shows who changed keys, tokens and config entries, also after their deletion", async () => {
  const { AccessorID } = (await deploy("acl/token", {})).json();
  await deploy("kv/old/key", "x");
  for (const path of [`acl/token/${AccessorID}`, "kv/old/?recurse"]) await agent.request("DELETE", `/v1/${path}`, undefined, deployer.SecretID);
  for (const [path, text] of [["kv?key=old/key", "all keys under"], [`acls/tokens/${AccessorID}`, "deleted"], ["config/service-splitter/checkout", "created"], ["changes", "all keys under"]]) {
    await view.goto(`dc1/${path}`);
    await item("Changes", text).getByText("deploy pipeline").waitFor();
  }
  await checkPage(view, "changes");
  await view.page.getByRole("button", { name: "Show older changes" }).click();
  await item("Changes", "all keys under").waitFor({ state: "detached" });
  await item("Changes", "registered").first().waitFor();
});

it("keeps a single change visible among heartbeats, and finds it by words and time", async () => {
  const { page } = view;
  for (let beat = 0; beat < 15; beat++) {
    await deploy("txn", PARTS.map((part) => ({ KV: { Verb: "set", Key: `heartbeat/${part}`, Value: btoa(beat) } })));
    if (beat === 0) await deploy("kv/feature/guilty", "on");
  }
  await view.goto("dc1/changes");
  await item("Changes", /heartbeat\/db.*14 times since/).waitFor();
  await page.getByLabel("Search changes").fill("GUILTY pipeline");
  await item("Changes", "heartbeat").first().waitFor({ state: "detached" });
  await page.getByLabel("Period").selectOption("custom");
  await item("Changes", "feature/guilty").waitFor();
  await page.getByLabel("From", { exact: true }).fill("2001-01-01T00:00");
  await page.getByLabel("To", { exact: true }).fill("2001-01-02T00:00");
  await item("Changes", "no matching changes").waitFor();
  await view.goto("");
  await item("Changes", "feature/guilty").waitFor();
});

it("shows sidecars under their service", async () => {
  const { page, row } = view;
  await view.goto("dc1/services?q=refunds");
  await page.getByText("1 of 200 services").waitFor();
  await row("with sidecar").getByRole("link").click();
  await page.getByRole("link", { name: "Sidecars" }).click();
  await row("worker-2, for refunds").waitFor();
  await view.goto("dc1/services/checkout/worker-3/checkout");
  await page.locator("section", { hasText: "Sidecar checkout-sidecar-proxy" }).getByText("connection refused").waitFor();
});

it("draws routes, splits and failover with the health of each target", async () => {
  await view.goto("dc1/services/checkout/routing");
  for (const [kind, text] of [
    ["route", /path starts with \/refunds.*POST.*leads to refunds/],
    ["split", /10% to checkout, subset v2.*90% to checkout, subset v1/],
    ["target", /subset v2.*0 of 1 healthy/],
    ["target", /subset v1.*2 of 2 healthy.*failover 1 to checkout-legacy.*failover 2 to .*dc2/],
    ["failover", /dc2.*health is unknown/],
  ]) {
    await view.page.locator(`.graph li.${kind}`, { hasText: text }).waitFor();
  }
  await checkPage(view, "routing");
});

it("finds services, nodes and keys with one search box", async () => {
  const { page } = view;
  await page.keyboard.press("Control+k");
  await page.keyboard.type("WORKER");
  for (const name of ["Show all 16 services", "worker-4 node critical"]) await page.getByRole("option", { name }).waitFor();
  await checkPage(view, "search");
  await page.getByLabel("Global search").fill("size pay");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "pool-size" }).waitFor();
});

it("asks for a token, and then shows only what that token may read", async () => {
  const { AccessorID, SecretID } = await tokenWith("team", "team", 'service "payments" { policy = "read" }\nservice "checkout" { policy = "read" }\nnode "worker-3" { policy = "read" }');
  const limited = await openPage(browser, agent);
  const { page } = limited;
  for (const [path, subject] of [["dc1/services", "services"], ["dc1/kv", "entries"], ["dc1/nodes/worker-1", "this node"], ["", "this datacenter"]]) {
    await limited.goto(path);
    await page.getByRole("heading", { name: `Sign in to see ${subject}` }).waitFor();
  }
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByLabel("Secret ID").fill(SecretID);
  await page.keyboard.press("Enter");
  await item("Failures", "down: 0 of 1 healthy", page).locator("time").waitFor();
  for (const name of ["Cluster", "Busiest callers", "Recent changes"]) await card(name, page).getByText("operator:read").waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /worker-[124]|billing|pool-size|deploy|refused/);
  const found = (await agent.request("GET", "/v1/internal/ui/search?text=e", undefined, SecretID)).json();
  assert.deepEqual([found.Services.Total, found.Nodes.Total, found.Keys.Total], [2, 1, 0]);
  await agent.request("DELETE", `/v1/acl/token/${AccessorID}`);
  await page.reload();
  await page.getByText("It may have expired or been deleted.").waitFor();
  assert.deepEqual([...view.problems, ...limited.problems], []);
  await limited.close();
});
