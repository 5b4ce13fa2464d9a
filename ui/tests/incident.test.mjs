// Verdicts about 200 services during an incident, with a read-only token, and at the end without a leader.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { ACL, Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

const rule = (Action, PathPrefix) => ({ Action, HTTP: { PathPrefix } });
const JWT = { Providers: [{ Name: "issuer" }] };
/** Upstreams of `web`: the expected verdict, the intention from `web`, and other fields of its entry. */
const UPSTREAMS = {
  "all-paths": ["allowed", { Permissions: [rule("allow", "/")] }],
  "one-path": ["allowed for some requests", { Permissions: [rule("allow", "/v1")] }],
  "no-admin": ["allowed for some requests", { Permissions: [rule("deny", "/admin"), rule("allow", "/")] }],
  "only-denials": ["denied", { Permissions: [rule("deny", "/admin")] }],
  "with-jwt": ["allowed for some requests", { Action: "allow" }, { JWT }],
  "for-a-peer": ["denied by default", { Action: "allow", Peer: "east" }],
  "dry-run": ["denied by default", { Action: "allow", DryRun: true }],
  redirected: ["allowed", { Action: "deny" }],
  payments: ["denied by default"],
};
const SERVER = { acl: ACL, autopilot: { server_stabilization_time: "100ms" }, performance: { raft_multiplier: 3 } };
let agent;
let second;
let browser;
let view;

function register(Node, Service, Status, more = {}, CheckID = Service) {
  const Checks = [{ Name: "alive", Status: "passing" }, { CheckID, Name: "ready", ServiceID: Service, Status }];
  return agent.put("/v1/catalog/register", { Node, Address: "10.0.0.1", Service: { Service, Port: 80, ...more }, Checks });
}

function sidecar(node, name, status, Upstreams = []) {
  return register(node, `${name}-sidecar`, status, { Kind: "connect-proxy", Proxy: { DestinationServiceName: name, DestinationServiceID: name, Upstreams } });
}

const tokenWith = async (Name) => (await agent.put("/v1/acl/token", { Policies: [{ Name }] })).json().SecretID;
const ask = async (path, token) => (await agent.request("GET", `/v1/internal/ui/${path}`, undefined, token)).json();

before(async () => {
  [agent, browser] = await Promise.all([Agent.start(SERVER), startBrowser()]);
  view = await openPage(browser, agent, { token: await tokenWith("builtin/global-read-only") });
  for (let i = 0; i < 190; i++) await register("calm", `service-${i}`, "passing");
  for (const node of ["node-a", "node-b", "node-c"]) {
    const onlyFirst = node === "node-a" ? "critical" : "passing";
    await register(node, "accounts", onlyFirst);
    await register(node, "warehouse", "critical");
    await register(node, "search", "warning");
    await register(node, "reports", "critical", {}, "_service_maintenance:reports");
    await register(node, "payments", "passing");
    await sidecar(node, "payments", "critical");
    await register(node, "web", "passing");
    await sidecar(node, "web", onlyFirst, Object.keys(UPSTREAMS).map((DestinationName, i) => ({ DestinationName, LocalBindPort: 9000 + i })));
  }
  const entry = (Kind, Name, fields) => agent.put("/v1/config", { Kind, Name, ...fields });
  await entry("proxy-defaults", "global", { Config: { protocol: "http" } });
  await entry("jwt-provider", "issuer", { JSONWebKeySet: { Remote: { URI: "https://127.0.0.1/keys" } } });
  await entry("service-resolver", "redirected", { Redirect: { Service: "all-paths" } });
  for (const [name, [, source, more]] of Object.entries(UPSTREAMS)) {
    if (source) await entry("service-intentions", name, { Sources: [{ Name: "web", ...source }], ...more });
  }
});

after(async () => {
  await browser?.close();
  await Promise.all([agent?.stop(), second?.stop()]);
});

it("lists services without a healthy instance first, with their own mark", async () => {
  await view.goto("dc1/services?kind=service");
  await view.row("payments").waitFor();
  const first = async (selector) => (await view.page.locator(`.list ${selector}`).allInnerTexts()).slice(0, 6);
  assert.deepEqual(await first("a.title"), ["payments", "warehouse", "reports", "accounts", "web", "search"]);
  assert.deepEqual(await first(".mark"), ["✕", "✕", "‖", "◐", "◐", "!"]);
  await checkPage(view, "incident", { all: true });
  await view.row("payments").getByRole("link").click();
  await view.row("node-b").getByText("its sidecar is failing").waitFor();
  await view.page.getByText("down: 0 of 3 healthy, 3 with a failing sidecar").waitFor();
  await view.row("node-b").getByRole("link").click();
  await view.page.locator(".head").getByText("its sidecar is failing").waitFor();
  await view.goto("dc1/nodes/node-b/service-instances?filter=payments");
  await view.row("payments").getByText("its sidecar is failing").waitFor();
  assert.equal(await view.row("web").count(), 0);
});

it("names a route that has no healthy target", async () => {
  await view.goto("dc1/services/redirected");
  await view.page.getByText("down: a routing problem").waitFor();
  await view.page.getByText("the calls go to all-paths, which has no healthy instance").waitFor();
});

it("does not blame a node for its services", async () => {
  await view.goto("dc1/nodes");
  await view.row("node-b").getByText("2 of 8 services failing").waitFor();
  assert.equal(await view.row("node-b").locator(".mark").innerText(), "✓");
});

it("shows the access to each upstream, and follows changes", async () => {
  const { page } = view;
  await view.goto("dc1/services/web?tab=topology");
  const upstream = (name) => page.locator(".topology li", { has: page.getByRole("link", { name, exact: true }) });
  for (const [name, [verdict]] of Object.entries(UPSTREAMS)) assert.equal(await upstream(name).locator(".detail .chip").innerText(), verdict, name);
  await upstream("payments").getByText("down").waitFor();
  await agent.put("/v1/connect/intentions/exact?source=*&destination=payments", { Action: "allow" });
  await upstream("payments").getByRole("link", { name: "allowed" }).click();
  await page.getByRole("heading", { name: "* → payments" }).waitFor();
  const { Callers } = await ask("topology/for-a-peer");
  assert.deepEqual(Callers.map((one) => [one.Name, one.Peer, one.Verdict.Access]), [["web", "", "denied"], ["web", "east", "allowed"]]);
});

it("reveals nothing about hidden services and nodes", async () => {
  await agent.put("/v1/acl/policy", { Name: "web", Rules: 'service_prefix "web" { policy = "read" }\nnode "node-b" { policy = "read" }' });
  const token = await tokenWith("web");
  assert.deepEqual((await ask("service-health", token)).map((one) => [one.Name, one.Health, one.Instances]), [["web", "passing", 1], ["web-sidecar", "passing", 1]]);
  assert.deepEqual((await ask("node-health", token)).map((one) => [one.Node.Node, one.Instances, one.FailingInstances]), [["node-b", 2, 0]]);
  const { Upstreams } = await ask("topology/web", token);
  assert.deepEqual(Upstreams.map((one) => [one.Health, one.Verdict.Access]), Object.keys(UPSTREAMS).map(() => [null, "unknown"]));
  for (const path of ["topology/payments", "access?source=web&destination=payments"]) await assert.rejects(ask(path, token), /403/);
});

it("does not call a service healthy whose sidecars are hidden", async () => {
  await agent.put("/v1/acl/policy", { Name: "payments", Rules: 'service "payments" { policy = "read" }\nnode_prefix "" { policy = "read" }' });
  const token = await tokenWith("payments");
  const limited = await openPage(browser, agent, { token });
  await limited.goto("dc1/services");
  await limited.row("payments").getByText("unknown: your token cannot read its sidecars").waitFor();
  await limited.close();
  const proxies = await fetch(`${agent.url}/v1/health/connect/payments`, { headers: { "X-Consul-Token": token } });
  assert.deepEqual([await proxies.json(), proxies.headers.get("X-Consul-Results-Filtered-By-ACLs")], [[], "true"]);
});

it("asks a follower if the leader is too old for a request", async () => {
  const toLeader = (url) => url.pathname.endsWith("/service-health") && !url.searchParams.has("stale");
  await view.page.route(toLeader, (route) => route.fulfill({ status: 400, headers: { "X-Concord-Error-Reason": "unsupported" }, body: "unknown variant `ServiceHealth`" }));
  await view.goto("dc1/services");
  await view.row("warehouse").waitFor();
  await view.page.unroute(toLeader);
});

it("counts the callers that do not fit into the graph", async () => {
  const Sources = Array.from({ length: 1005 }, (_, i) => ({ Name: `caller-${i}`, Action: "allow" }));
  await agent.put("/v1/config", { Kind: "service-intentions", Name: "popular", Sources });
  const { Callers, Omitted } = await ask("topology/popular");
  assert.deepEqual([Callers.filter((one) => one.Verdict.Access === "allowed").length, Omitted], [1000, 5]);
});

it("shows stale data with its age while there is no leader", async () => {
  const { page, row } = view;
  await agent.put("/v1/kv/app/mode", "last known value");
  second = await Agent.start({ ...SERVER, node_name: "n2", server: true, retry_join: [agent.lan] }, false);
  await view.goto("dc1/cluster?tab=servers");
  await row("n2").getByText(/^(leader|voter)$/).first().waitFor();
  second.child.kill("SIGSTOP");
  await page.getByText("dc1 has no leader.").waitFor();
  for (const [path, text] of [["kv?key=app/mode", "last known value"], ["nodes", "node-b"], ["acls/policies", "global-management"], ["services/warehouse?tab=timeline", "Health over time"], ["overview", "down: 0 of 3 healthy, 3 with"]]) {
    await view.goto(`dc1/${path}`);
    await page.getByText(text).waitFor();
    await page.getByText(/The data is .* old/).waitFor();
  }
  await page.getByRole("list", { name: "Changes" }).getByText("app/mode").waitFor();
  await page.locator(".findings .critical", { hasText: "quorum" }).first().waitFor();
  await checkPage(view, "no-leader");
  await page.getByLabel("Global search").fill("wareh");
  await page.getByRole("option", { name: "warehouse" }).click();
  second.child.kill("SIGCONT");
  await page.getByText("dc1 has no leader.").waitFor({ state: "detached" });
  await row("node-b").waitFor();
});
