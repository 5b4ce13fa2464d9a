// Nothing old or unknown looks current: after a change of the token, with a hung agent, and without a leader.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { ACL, Agent, checkPage, openPage, SECRET, startBrowser } from "./agent.mjs";

const SERVER = { acl: ACL, autopilot: { server_stabilization_time: "100ms" }, performance: { raft_multiplier: 3 } };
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

signedIn("keeps typing through a token that may not read, and through an error", "acls/policies", async ({ page, row }) => {
  await row("reader").getByRole("link").click();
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
  await bar(/passing .* not recorded for \d\d+ seconds$/);
  await goto("dc1/overview");
  await quorum.waitFor();
  second.child.kill("SIGCONT");
  await page.getByText("dc1 has no leader.").waitFor({ state: "detached" });
  await quorum.waitFor({ state: "detached" });
  await goto("dc1/services/web?tab=timeline");
  await bar(/not recorded for (\d\d seconds|\d+ minutes?), then passing[^,]*$/);
});
