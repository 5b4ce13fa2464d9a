// Nothing old or unknown looks current: after a change of the token, with a hung agent, and without a leader.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { ACL, Agent, checkPage, openPage, SECRET, startBrowser } from "./agent.mjs";

const SERVER = { acl: ACL, encrypt: btoa("k".repeat(32)), autopilot: { server_stabilization_time: "100ms" }, performance: { raft_multiplier: 3 } };
let agent;
let second;
let browser;

before(async () => {
  [agent, browser] = await Promise.all([Agent.start(SERVER), startBrowser()]);
  await agent.put("/v1/kv/app/password", "hunter2");
  await agent.put("/v1/agent/service/register", { Name: "web", Check: { TTL: "1h", Status: "passing" } });
});

after(async () => {
  await browser?.close();
  await Promise.all([agent?.stop(), second?.stop()]);
});

async function tokenWith(Name, Rules) {
  await agent.put("/v1/acl/policy", { Name, Rules });
  return (await agent.put("/v1/acl/token", { Description: Name, Policies: [{ Name }] })).json();
}

async function signIn(page, secret) {
  await page.getByRole("button", { name: /^Token/ }).click();
  await page.getByLabel("Secret ID").fill(secret);
  await page.getByRole("button", { name: "Use this token" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** Declares a test with its own browser profile, in which the user has signed in at `path`. */
function signedIn(name, path, run) {
  it(name, async () => {
    const view = await openPage(browser, agent);
    try {
      await view.goto(`dc1/${path}`);
      await signIn(view.page, SECRET);
      await run(view);
      assert.deepEqual(view.problems, []);
    } finally {
      await view.close();
    }
  });
}

signedIn("removes the secret from another tab at a sign-out", "acls/tokens", async ({ page }) => {
  const { AccessorID } = (await agent.request("GET", "/v1/acl/token/self")).json();
  const other = await page.context().newPage();
  other.setDefaultTimeout(20_000);
  await other.goto(`${agent.url}/ui/dc1/acls/tokens/${AccessorID}`);
  await other.getByRole("button", { name: "Show", exact: true }).click();
  await other.getByText(SECRET).waitFor();
  await page.getByRole("button", { name: /^Token/ }).click();
  await page.getByRole("button", { name: "Sign out" }).click();
  await other.getByText(SECRET).waitFor({ state: "detached" });
  await other.getByText("Sign in to see this page").waitFor();
  assert.equal(await other.getByRole("button", { name: "Use here" }).count(), 0);
});

signedIn("names the token, and hides all values when it is deleted", "kv?key=app/password", async ({ page }) => {
  const { AccessorID, SecretID } = await tokenWith("reader", 'key_prefix "" { policy = "read" }');
  await signIn(page, SecretID);
  await page.getByText("hunter2").waitFor();
  await agent.request("DELETE", `/v1/acl/token/${AccessorID}`);
  await page.getByText("hunter2").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Token: expired or deleted" }).waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /hunter2/);
  await signIn(page, (await tokenWith("successor", "")).SecretID);
  await page.getByRole("button", { name: "Token: successor" }).waitFor();
});

signedIn("hides a value when its policy is edited", "kv?key=app/password", async ({ page }) => {
  const { Policies, SecretID } = await tokenWith("revoked", 'key_prefix "" { policy = "read" }');
  const waiting = page.waitForRequest((request) => /kv\/app\/password.*wait=/.test(request.url()) && request.headers()["x-consul-token"] === SecretID);
  await signIn(page, SecretID);
  await waiting;
  await page.getByText("hunter2").waitFor();
  await agent.put(`/v1/acl/policy/${Policies[0].ID}`, { Name: "revoked", Rules: "" });
  await page.getByText("hunter2").waitFor({ state: "detached" });
});

signedIn("forgets the token before the logout is answered", "kv?key=app/password", async ({ page }) => {
  await page.getByText("hunter2").waitFor();
  await page.route(/acl\/logout/, () => {});
  await page.getByRole("button", { name: /^Token/ }).click();
  const [logout] = await Promise.all([page.waitForRequest(/acl\/logout/), page.getByRole("button", { name: "Sign out" }).click()]);
  assert.equal(await page.evaluate(() => localStorage.getItem("concord:token")), null);
  assert.deepEqual([new URL(logout.url()).search, logout.headers()["x-consul-token"]], ["?dc=dc1", SECRET]);
});

signedIn("clears a typed gossip key and peering token at a sign-out", "cluster?tab=gossip", async ({ page }) => {
  const other = await page.context().newPage();
  await other.goto(`${agent.url}/ui/dc1/peers`);
  await other.getByRole("button", { name: "Establish" }).click();
  await other.getByLabel("Peering token").fill("confidential");
  await page.getByRole("button", { name: "Generate" }).click();
  assert.notEqual(await page.getByLabel("New key").inputValue(), "");
  await page.getByRole("button", { name: /^Token/ }).click();
  await page.getByRole("button", { name: "Sign out" }).click();
  for (const tab of [page, other]) await tab.waitForFunction(() => [...document.querySelectorAll("main input")].every((input) => input.value === ""));
});

signedIn("says that ACLs hide keys from an export and from the deletion of a folder", "kv?prefix=team/", async ({ page, goto }) => {
  for (const key of ["team/open", "team/private/a"]) await agent.put(`/v1/kv/${key}`, "x");
  await signIn(page, (await tokenWith("partial", 'key_prefix "" { policy = "write" } key_prefix "team/private/" { policy = "deny" }')).SecretID);
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Export" }).click();
  await dialog.getByText("team/ has keys that your token cannot read. The export has only the 1 key").waitFor();
  await Promise.all([page.waitForEvent("download"), dialog.getByRole("button", { name: "Export anyway" }).click()]);
  await page.getByRole("button", { name: "Delete folder" }).click();
  await dialog.getByText("Those are not deleted").waitFor();
  await dialog.getByRole("button", { name: "Delete folder" }).click();
  await page.getByText("1 key was deleted. team/ has keys that your token cannot read.").waitFor();
  assert.deepEqual((await agent.request("GET", "/v1/kv/team/?keys")).json(), ["team/private/a"]);
  await goto("dc1/kv?prefix=team/private/");
  await page.getByText("Your token cannot read any entries here").waitFor();
});

signedIn("takes no hidden check or lock for an absent one", "overview", async ({ page, goto }) => {
  await agent.put("/v1/catalog/register", { Node: "db", Address: "10.0.0.5", Service: { Service: "pg" }, Check: { Name: "up", ServiceID: "pg", Status: "critical" } });
  await agent.put(`/v1/kv/hidden?acquire=${(await agent.put("/v1/session/create", { Name: "ephemeral", Behavior: "delete" })).json().ID}`, "x");
  await signIn(page, (await tokenWith("limited", 'node_prefix "" { policy = "read" } session_prefix "" { policy = "write" }')).SecretID);
  await goto("dc1/nodes/db");
  await page.getByText("There are no checks that your token can read").waitFor();
  assert.equal(await page.getByText("Objects that your token cannot read are hidden").count(), 1);
  await goto("dc1/sessions?tab=locks");
  await page.getByRole("button", { name: "Find locks" }).click();
  await page.getByText("Your token cannot read any locks here").waitFor();
  await goto("dc1/sessions?q=ephemeral");
  await page.getByRole("button", { name: "Invalidate" }).click();
  await page.getByRole("dialog").getByText("and an unknown number of others").waitFor();
});

signedIn("keeps a ticked policy in the form after its deletion", "acls/tokens/new", async ({ page }) => {
  const { ID } = (await agent.put("/v1/acl/policy", { Name: "short-lived", Rules: "" })).json();
  await page.getByLabel("short-lived").check();
  await agent.request("DELETE", `/v1/acl/policy/${ID}`);
  await page.getByLabel(/short-lived.*was deleted/).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("The token was saved.").waitFor();
});

signedIn("takes no failed request for an empty answer", "kv", async ({ page, goto }) => {
  await agent.put("/v1/session/create", { Name: "holder", Behavior: "delete" });
  await page.route(/\/v1\/(kv\/app\/\?|health\/connect)/, (route) => route.abort());
  await page.route(/\/v1\/kv\/\?.*locked/, (route) => route.fulfill({ status: 403, body: "Permission denied" }));
  await goto("dc1/kv?key=app/password");
  await page.locator(".tree").getByText("not loaded").waitFor();
  await goto("dc1/services/web/n1/web");
  await page.getByText("Sidecars: unknown").waitFor();
  await goto("dc1/sessions?q=holder");
  await page.getByRole("button", { name: "Invalidate" }).click();
  await page.getByRole("dialog").getByText("an unknown number of keys").waitFor();
});

signedIn("keeps typing when somebody deletes the object", "overview", async ({ page, goto }) => {
  page.on("dialog", (dialog) => dialog.accept());
  const create = async (kind) => (await agent.put(`/v1/acl/${kind}`, kind === "token" ? {} : { Name: "doomed" })).json();
  const [policy, role, token] = [await create("policy"), await create("role"), await create("token")];
  await agent.put("/v1/config", { Kind: "service-defaults", Name: "doomed" });
  await agent.put("/v1/config", { Kind: "service-intentions", Name: "db", Sources: [{ Name: "web", Action: "deny" }] });
  const typed = '{"Kind": "service-defaults", "Name": "doomed", "Protocol": "grpc"}';
  for (const [path, label, object] of [
    [`acls/policies/${policy.ID}`, "Description", `acl/policy/${policy.ID}`],
    [`acls/roles/${role.ID}`, "Description", `acl/role/${role.ID}`],
    [`acls/tokens/${token.AccessorID}`, "Description", `acl/token/${token.AccessorID}`],
    ["intentions/web/db", "Description", "config/service-intentions/db"],
    ["config/service-defaults/doomed", "Entry as JSON", "config/service-defaults/doomed"],
  ]) {
    await goto(`dc1/${path}`);
    await page.getByLabel(label).fill(typed);
    await agent.request("DELETE", `/v1/${object}`);
    await page.getByText("Somebody has deleted this object").waitFor();
    assert.equal(await page.getByLabel(label).inputValue(), typed, path);
  }
  for (const name of ["Save", "Use my version", "Save"]) await page.getByRole("button", { name }).click();
  await page.getByText("The entry was saved.").waitFor();
  assert.equal((await agent.request("GET", "/v1/config/service-defaults/doomed")).json().Protocol, "grpc");
});

signedIn("refuses identities with datacenters that cannot exist", "acls/roles/new", async ({ page, row }) => {
  await page.getByLabel("Name").fill("several");
  for (const [label, wrong, right] of [
    ["Node identities", "n1:dc1,dc2", "n1:dc1 n1:dc2"],
    ["Service identities", "web:dc1:dc2", "web:dc1,dc2"],
    ["Templated policies", "builtin/service:web:dc1:dc2", "builtin/service:web:dc1,dc2 builtin/dns:dc1,dc2"],
  ]) {
    await page.getByLabel(label).fill(wrong);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByRole("alert").getByText(`${label}: Write “${wrong}” as`).waitFor();
    await page.getByLabel(label).fill(right);
  }
  await page.getByRole("button", { name: "Save" }).click();
  await row("node n1:dc2").waitFor();
});

signedIn("keeps typing through a token that may not read, and through an error", "acls/policies", async ({ page, row }) => {
  await agent.put("/v1/acl/policy", { Name: "edited", Rules: "" });
  await row("edited").getByRole("link").click();
  const rules = 'key "a" { policy = "raed" }';
  await page.getByLabel("Rules").fill(rules);
  await signIn(page, (await tokenWith("nobody", "")).SecretID);
  await page.getByText("Your unsaved changes are kept").waitFor();
  assert.equal(await page.getByLabel("Rules").count(), 0);
  await signIn(page, SECRET);
  await page.getByRole("button", { name: "Save" }).click();
  const error = await page.locator(".failed").innerText();
  assert.match(error, /raed/);
  assert.doesNotMatch(error, /acl\.\w+\{/);
  assert.equal(await page.getByLabel("Rules").inputValue(), rules);
});

signedIn("reads identities with a comma between them, and refuses an ambiguous one", "acls/roles/new", async ({ page, row }) => {
  await page.getByLabel("Name").fill("both");
  await page.getByLabel("Service identities").fill("web:dc1, api");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("alert").getByText(/^Service identities: Write/).waitFor();
  await page.getByLabel("Service identities").fill("web:dc1, api:dc1");
  await page.getByRole("button", { name: "Save" }).click();
  await row("service api:dc1, service web:dc1").or(row("service web:dc1, service api:dc1")).waitFor();
});

signedIn("shows no verdict under another question", "acls/explain", async ({ page }) => {
  await page.getByRole("button", { name: "Explain" }).click();
  await page.getByText("Allowed").waitFor();
  await page.getByLabel("Name of the key").fill("other");
  await page.getByText("Allowed").waitFor({ state: "detached" });
});

signedIn("does not guess what the token cannot read", "cluster?tab=certificates", async ({ page, goto }) => {
  await agent.put("/v1/session/create", {});
  await signIn(page, (await tokenWith("no-agent", 'operator = "read"')).SecretID);
  await page.getByText("unknown: your token needs agent:read").waitFor();
  await goto("dc1/sessions");
  await page.getByText("Your token cannot read any sessions").waitFor();
});

signedIn("marks the page while the agent hangs", "services", async (view) => {
  const { page, row } = view;
  const color = () => row("web").locator(".mark").evaluate((mark) => getComputedStyle(mark).color);
  await row("web").getByText("passing").waitFor();
  await page.locator(".stale").waitFor({ state: "detached" });
  const green = await color();
  agent.child.kill("SIGSTOP");
  try {
    await page.getByText(/Not up to date since .*did not respond/).waitFor();
    assert.notEqual(await color(), green);
    await checkPage(view, "outdated", { all: true });
  } finally {
    agent.child.kill("SIGCONT");
  }
  await page.getByText("Not up to date").waitFor({ state: "detached" });
});

signedIn("shows an outage on the overview, the servers and the timeline", "cluster?tab=servers", async ({ page, row, goto }) => {
  second = await Agent.start({ ...SERVER, node_name: "n2", server: true, retry_join: [agent.lan] }, false);
  await row("n2").getByText(/^(leader|voter)$/).first().waitFor();
  const quorum = page.locator(".findings .critical", { hasText: "quorum" }).first();
  const bar = (name) => page.getByRole("img", { name }).waitFor();
  second.child.kill("SIGSTOP");
  await row("n2").getByText("failed").waitFor();
  await row("n1").getByText("unknown without a leader").waitFor();
  await goto("dc1/services/web?tab=timeline");
  await bar(/passing .* not recorded for (\d\d seconds|\d+ minutes?)$/);
  await goto("dc1/overview");
  await quorum.waitFor();
  second.child.kill("SIGCONT");
  await page.getByText("dc1 has no leader.").waitFor({ state: "detached" });
  await quorum.waitFor({ state: "detached" });
  await goto("dc1/services/web?tab=timeline");
  await bar(/not recorded for (\d\d seconds|\d+ minutes?), then passing[^,]*$/);
});
