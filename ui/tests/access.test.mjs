// Tests of the ACL pages, and of the other pages with tokens of different permissions.
import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { ACL, Agent, checkPage, openPage, SECRET, startBrowser } from "./agent.mjs";
import { Provider } from "./provider.mjs";

let agent;
let browser;
let provider;
let view;

before(async () => {
  [agent, browser, provider] = await Promise.all([Agent.start({ acl: ACL }), startBrowser(), Provider.start()]);
  view = await openPage(browser, agent, { allowedHosts: [provider.url] });
});

after(async () => {
  await browser?.close();
  await agent?.stop();
  await provider?.stop();
});

async function enter(secret) {
  await view.page.getByRole("button", { name: /^Token/ }).click();
  await view.page.getByLabel("Secret ID").fill(secret);
  await view.page.getByRole("button", { name: "Use this token" }).click();
  // The dialog closes when the token is checked and stored. Leaving the page earlier loses it.
  await view.page.getByRole("dialog").waitFor({ state: "detached" });
}

const section = (name) => view.page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name }).click();

it("shows nothing without a token, says what to do, and refuses one that nobody has", async () => {
  const { page } = view;
  await agent.put("/v1/kv/hidden", "x");
  await view.goto("dc1/kv?key=hidden");
  await page.getByText("Sign in to see this page").waitFor();
  await checkPage(view, "denied");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByLabel("Secret ID").fill("11111111-2222-3333-4444-555555555555");
  await page.getByRole("button", { name: "Use this token" }).click();
  await page.getByRole("alert").getByText(/ACL not found/).waitFor();
  await checkPage(view, "token-dialog");
  await page.getByRole("button", { name: "Close", exact: true }).click();
});

it("takes a token, keeps it out of addresses, and shows what it may see", async () => {
  const { page, row } = view;
  const urls = [];
  page.on("request", (request) => urls.push(request.url()));
  await view.goto("dc1/acls/tokens");
  await enter(SECRET);
  await row("global-management").first().waitFor();
  assert.ok(!urls.some((url) => url.includes(SECRET)));
  await checkPage(view, "tokens");
});

it("creates a policy, a role and a token", async () => {
  const { page, row } = view;
  await section("Policies");
  await page.getByRole("link", { name: "Create" }).click();
  await page.getByLabel("Name").fill("app-read");
  await page.getByLabel("Rules").fill('key_prefix "app/" { policy = "read" }');
  await checkPage(view, "policy");
  await page.getByRole("button", { name: "Save" }).click();
  await row("app-read").waitFor();
  await checkPage(view, "policies");
  await page.getByRole("link", { name: "Create" }).click();
  await page.getByLabel("Name").fill("bad");
  await page.getByLabel("Rules").fill("nonsense {");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("alert").getByText(/\w/).waitFor();
  await view.goto("dc1/acls/roles/new");
  await page.getByLabel("Name").fill("app");
  await page.getByLabel("app-read").check();
  await checkPage(view, "role");
  await page.getByRole("button", { name: "Save" }).click();
  await row("app").waitFor();
  await checkPage(view, "roles");
  await view.goto("dc1/acls/tokens/new");
  await page.getByLabel("Description").fill("for the app");
  await page.getByRole("group", { name: "Roles" }).getByLabel("app").check();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("button", { name: "Show" }).click();
  assert.match(await page.locator("code").first().innerText(), /^[0-9a-f-]{36}$/);
  await page.getByRole("button", { name: "Hide" }).click();
  await checkPage(view, "token");
});

it("explains what a token may, and why", async () => {
  const { page } = view;
  const request = async (access, name) => {
    await page.getByRole("combobox", { name: "Access" }).selectOption(access);
    await page.getByLabel("Name of the key").fill(name);
    await page.getByRole("button", { name: "Explain" }).click();
  };
  const answer = page.getByRole("region", { name: "Explanation" });
  await request("read", "app/x");
  await answer.getByText("Allowed").waitFor();
  await answer.getByText("app-read").waitFor();
  await request("write", "app/x");
  await answer.getByText("Denied").waitFor();
  await answer.getByRole("region", { name: "Minimal rule" }).getByText('policy = "write"').waitFor();
});

it("uses a token of fewer rights, which sees less", async () => {
  const { page } = view;
  await agent.put("/v1/kv/app/x", "seen");
  await page.getByRole("button", { name: "Use here" }).click();
  await view.goto("dc1/kv?key=app%2Fx");
  await page.getByRole("region", { name: "Value", exact: true }).getByText("seen").waitFor();
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByLabel("Value").fill("not allowed");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("alert").getByText("Permission denied").waitFor();
  assert.equal(await page.getByLabel("Value").inputValue(), "not allowed");
  await page.getByRole("button", { name: "Cancel" }).click();
  await view.goto("dc1/kv?key=hidden");
  await page.getByText("Your token does not allow this.").waitFor();
  await view.goto("dc1/acls/explain");
  await page.getByLabel("Name of the key").fill("app/x");
  await page.getByRole("button", { name: "Explain" }).click();
  await page.getByRole("region", { name: "Explanation" }).getByText("app-read").waitFor();
  await checkPage(view, "explain");
  await enter(SECRET);
});

it("signs in through an OIDC provider, and out again", async () => {
  const { page, row } = view;
  const Config = {
    OIDCDiscoveryURL: provider.url,
    OIDCClientID: "concord",
    OIDCClientSecret: "secret",
    AllowedRedirectURIs: [`${agent.url}/ui/oidc/callback`],
    ListClaimMappings: { groups: "groups" },
  };
  await agent.put("/v1/acl/auth-method", { Name: "company", Type: "oidc", Description: "Everybody who works here", MaxTokenTTL: "1h", Config });
  await agent.put("/v1/acl/binding-rule", { AuthMethod: "company", BindType: "role", BindName: "app", Selector: '"shop" in list.groups' });
  await view.goto("dc1/acls/methods");
  await row("company").getByText("oidc").waitFor();
  await checkPage(view, "auth-methods");
  await page.getByRole("button", { name: /^Token/ }).click();
  await page.getByLabel("Or sign in with an OIDC auth method").fill("company");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByText("You are signed in.").waitFor();
  assert.ok(!/code|state/.test(page.url()), page.url());
  await view.goto("dc1/kv?key=app%2Fx");
  await page.getByRole("region", { name: "Value", exact: true }).getByText("seen").waitFor();
  const made = async () => (await agent.request("GET", "/v1/acl/tokens?authmethod=company")).json().length;
  assert.equal(await made(), 1);
  await page.getByRole("button", { name: /^Token/ }).click();
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByText("Sign in to see this page").waitFor();
  await page.getByText("You signed out.").waitFor();
  assert.equal(await made(), 0);
  assert.equal(await page.evaluate(() => localStorage.getItem("concord:token")), null);
});

it("deletes tokens, roles and policies", async () => {
  const { page, row } = view;
  await enter(SECRET);
  for (const [noun, name] of [["tokens", "for the app"], ["roles", "app"], ["policies", "app-read"]]) {
    await view.goto(`dc1/acls/${noun}`);
    await row(name).getByRole("link").click();
    await page.getByRole("button", { name: "Delete" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
    await page.getByText("was deleted.").first().waitFor();
    await row(name).waitFor({ state: "detached" });
  }
});
