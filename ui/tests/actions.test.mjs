// An action applies to what the user saw when its dialog opened, and ordinary jobs can be finished.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

let agent;
let client;
let browser;
let view;

before(async () => {
  [agent, browser] = await Promise.all([Agent.start({ shared_services: { enabled: true } }), startBrowser()]);
  view = await openPage(browser, agent);
  view.page.on("dialog", (dialog) => dialog.accept());
});

after(async () => {
  await browser?.close();
  await Promise.all([agent?.stop(), client?.stop()]);
});

const json = async (path) => (await agent.request("GET", `/v1/${path}`)).json();
const entry = async (key) => {
  const answer = await agent.request("GET", `/v1/kv/${key}?times`);
  return answer.status === 404 ? undefined : answer.json()[0];
};
const stored = async (key) => {
  const found = await entry(key);
  return found && atob(found.Value ?? "");
};
const session = async (more) => (await agent.put("/v1/session/create", { LockDelay: "0s", ...more })).json().ID;
const dialog = () => view.page.getByRole("dialog");
const press = (name) => view.page.locator("main").getByRole("button", { name, exact: true }).click();
const choose = (name) => dialog().getByRole("button", { name, exact: true }).click();
/** Returns the text of the first notification or error. */
const outcome = () => view.page.locator(".note, .failed").first().innerText();

async function open(path, verb) {
  await view.goto(`dc1/${path}`);
  await press(verb);
  await dialog().getByRole("button", { name: verb, exact: true }).waitFor();
}

async function confirm(verb) {
  await choose(verb);
  return outcome();
}

describe("a dialog", () => {
  it("does not delete a value that was saved after it opened", async () => {
    await agent.put("/v1/kv/doomed", "seen");
    await open("kv?key=doomed", "Delete");
    await agent.put("/v1/kv/doomed", "saved later");
    await view.page.getByText("saved later").waitFor();
    const text = await confirm("Delete");
    assert.equal(await stored("doomed"), "saved later");
    assert.match(text, /changed in the meantime/);
  });

  it("does not release the lock of a new holder", async () => {
    const [first, second] = [await session(), await session()];
    await agent.put(`/v1/kv/leader?acquire=${first}`, "first");
    await open("kv?key=leader", "Release");
    await agent.put("/v1/txn", [{ KV: { Verb: "unlock", Key: "leader", Session: first } }, { KV: { Verb: "lock", Key: "leader", Session: second } }]);
    await view.page.getByRole("link", { name: second }).waitFor();
    const text = await confirm("Release");
    assert.equal((await entry("leader")).Session, second);
    assert.match(text, /changed in the meantime/);
  });

  it("releases the lock of the same holder, and keeps its newest value and its expiration", async () => {
    await agent.put(`/v1/kv/lease?acquire=${await session()}`, "old");
    await open("kv?key=lease", "Release");
    await agent.put("/v1/kv/lease?ttl=1h&flags=7", "heartbeat");
    await view.page.getByText("heartbeat").waitFor();
    assert.match(await confirm("Release"), /was released/);
    const { Session, Value, Flags, ExpireTime } = await entry("lease");
    assert.deepEqual([Session, atob(Value), Flags, Boolean(ExpireTime)], [undefined, "heartbeat", 7, true]);
  });

  it("deletes a folder without its neighbor of a longer name", async () => {
    for (const key of ["old/a", "old/deep/b", "older/a"]) await agent.put(`/v1/kv/${key}`, "x");
    await open("kv?prefix=old", "Delete folder");
    const question = await dialog().innerText();
    await confirm("Delete folder");
    assert.deepEqual(await json("kv/old?keys"), ["older/a"]);
    assert.match(question, /2 keys in old\//);
  });

  it("deletes no key of a folder that has got another one", async () => {
    await agent.put("/v1/kv/growing/a", "x");
    await open("kv?prefix=growing/", "Delete folder");
    await checkPage(view, "delete-folder");
    await agent.put("/v1/kv/growing/b", "x");
    assert.match(await confirm("Delete folder"), /changed in the meantime/);
    assert.deepEqual(await json("kv/growing/?keys"), ["growing/a", "growing/b"]);
  });

  it("names the keys that the end of a session deletes", async () => {
    const id = await session({ Name: "ephemeral", Behavior: "delete" });
    await agent.put(`/v1/kv/members/one?acquire=${id}`, "x");
    await open("sessions?q=ephemeral", "Invalidate");
    assert.match(await dialog().innerText(), /deletes the keys.*members\/one/s);
    await agent.put(`/v1/kv/members/two?acquire=${id}`, "x");
    assert.match(await confirm("Invalidate"), /changed in the meantime/);
    assert.equal(await stored("members/two"), "x");
  });

  it("asks before it replaces the secret of a pending peering", async () => {
    await agent.request("GET", "/v1/connect/ca/roots?index=1&wait=60s");
    await agent.request("POST", "/v1/peering/token", { PeerName: "pending" });
    await view.goto("dc1/peers");
    await press("Create");
    await view.page.getByLabel("Name of the peer").fill("pending");
    await choose("Generate token");
    await dialog().getByText("already exists, and is pending").waitFor();
    const token = view.page.getByRole("region", { name: "Peering token" });
    assert.equal(await token.count(), 0);
    await choose("Replace");
    await token.waitFor();
  });

  it("does not deregister an instance that was registered again", async () => {
    const register = (Port) => agent.put("/v1/catalog/register", { Node: "db", Address: "10.0.0.5", Service: { Service: "pg", Port } });
    await register(1);
    await open("services/pg/db/pg", "Deregister");
    await register(2);
    await view.page.getByText("10.0.0.5:2").waitFor();
    assert.match(await confirm("Deregister"), /changed in the meantime/);
    assert.equal((await json("catalog/service/pg")).length, 1);
  });
});

describe("an import", () => {
  const large = "x".repeat(400_000);
  async function take(values) {
    await view.goto("dc1/kv");
    const file = Object.entries(values).map(([key, value]) => ({ key, flags: 0, value: btoa(value) }));
    await view.page.locator('input[type="file"]').setInputFiles({ name: "keys.json", mimeType: "application/json", buffer: Buffer.from(JSON.stringify(file)) });
  }

  it("asks before it overwrites, and takes a large value", async () => {
    await agent.put("/v1/kv/in/a", "precious");
    await take({ "in/a": "imported", "in/large": large, "in/z": "last" });
    await dialog().getByText("overwrites 1 key").waitFor();
    assert.equal(await stored("in/a"), "precious");
    assert.match(await confirm("Import"), /3 keys were imported/);
    assert.deepEqual([await stored("in/a"), await stored("in/large"), await stored("in/z")], ["imported", large, "last"]);
  });

  it("says how far it got when a key changes after the question", async () => {
    await take({ "in/a": "again", "in/large": `${large}y` });
    await dialog().getByText("overwrites 2 keys").waitFor();
    await agent.put("/v1/kv/in/a", "newer");
    assert.match(await confirm("Import"), /1 of 2 keys were imported.*in\/a/);
    assert.equal(await stored("in/a"), "newer");
  });
});

describe("an import of the same values", () => {
  it("asks only for the keys whose expiration time it changes", async () => {
    for (const key of ["ttl/added", "ttl/never", "ttl/removed?ttl=1h", "ttl/moved?ttl=1h", "ttl/same?ttl=1h"]) await agent.put(`/v1/kv/${key}`, "x");
    const times = { added: "2099-01-01T00:00:00Z", never: undefined, removed: undefined, moved: "2099-01-01T00:00:00Z", same: (await entry("ttl/same")).ExpireTime };
    const file = Object.entries(times).map(([name, expire_time]) => ({ key: `ttl/${name}`, flags: 0, value: btoa("x"), expire_time }));
    await view.goto("dc1/kv");
    await view.page.locator('input[type="file"]').setInputFiles({ name: "keys.json", mimeType: "application/json", buffer: Buffer.from(JSON.stringify(file)) });
    assert.equal(await dialog().getByRole("region", { name: "Affected objects" }).innerText(), "ttl/added\nttl/moved\nttl/removed");
    assert.ok((await entry("ttl/removed")).ExpireTime);
  });
});

describe("the editor of a key", () => {
  async function edit(key, value) {
    await agent.put(`/v1/kv/${key}`, value);
    await view.goto(`dc1/kv?key=${key}`);
    await press("Edit");
    await view.page.getByLabel("Value").press("Control+End");
    await view.page.keyboard.type("!");
  }

  it("keeps mixed line ends", async () => {
    await edit("mixed", "a\r\nb\nc\rd");
    await press("Save");
    await outcome();
    assert.equal(await stored("mixed"), "a\r\nb\nc\rd!");
  });

  it("keeps the typed value of a key that has expired", async () => {
    // A real key with a short TTL could be gone before its editor is open.
    const expiring = [{ Key: "brief", Value: btoa("text"), Flags: 0, LockIndex: 0, CreateIndex: 5, ModifyIndex: 5, ExpireTime: new Date().toISOString() }];
    await view.page.route(/v1\/kv\/brief\?/, (route) => route.fulfill({ json: expiring }));
    await view.goto("dc1/kv?key=brief");
    await press("Edit");
    await view.page.getByLabel("Value").fill("typed");
    await view.page.unrouteAll();
    await view.page.getByText("Somebody has changed this key").waitFor();
    await press("Save");
    await choose("Use my version");
    await view.page.getByText("without an expiration time").waitFor();
    await press("Save");
    await outcome();
    assert.deepEqual([await stored("brief"), (await entry("brief")).ExpireTime], ["typed", undefined]);
  });

  it("recognizes its own write after a lost response", async () => {
    await edit("lost", "text");
    await agent.put("/v1/kv/lost", "text!");
    await press("Save");
    assert.match(await outcome(), /already has this value/);
    await view.page.getByText("There are no past versions").waitFor();
  });

  it("quotes a name in the command for a key that browsers cannot request", async () => {
    await view.goto(`dc1/kv?key=${encodeURIComponent("../a';id")}`);
    await view.page.getByText(`consul kv get -- '../a'\\'';id'`).waitFor();
  });

  it("shows the flags and the bytes of a conflict, and undoes to them", async () => {
    await edit("disputed", "text");
    await agent.put("/v1/kv/disputed?flags=42", new Uint8Array([255, 254]));
    await press("Save");
    assert.match(await dialog().innerText(), /\+ Flags: 42.*ff fe/s);
    await choose("Use my version");
    await press("Save");
    await outcome();
    assert.deepEqual([await stored("disputed"), (await entry("disputed")).Flags], ["text!", 42]);
    await view.page.getByRole("button", { name: "Undo" }).click();
    await view.page.getByText("was restored").waitFor();
    assert.equal(await stored("disputed"), "\xff\xfe");
  });
});

describe("wrong input", () => {
  it("asks before it saves a list as one name, or an unknown protocol", async () => {
    await view.goto("dc1/intentions/new?to=listed");
    await view.page.getByLabel("Source").fill("web, api");
    await press("Save");
    await dialog().getByText("“web, api” is saved as the name of one service").waitFor();
    await view.goto("dc1/config/service-defaults");
    await view.page.getByLabel("Entry as JSON").fill('{"Kind": "service-defaults", "Name": "typo", "Protocol": "htp"}');
    await press("Save");
    await dialog().getByText("The protocol “htp”").waitFor();
    assert.deepEqual([await json("config/service-intentions"), await json("config/service-defaults")], [[], []]);
    assert.match(await confirm("Save anyway"), /was saved/);
  });

  it("names the field and the fix, and saves nothing", async () => {
    const original = await json("operator/autopilot/configuration");
    for (const [path, label, text, expected] of [
      ["cluster?tab=servers", "Last contact threshold", "-5s", /^Last contact threshold: Enter a duration/],
      ["cluster?tab=servers", "Min quorum", "1.5", /^Min quorum: Enter a whole number/],
      ["config/service-defaults", "Entry as JSON", "null", /^Enter the Kind and the Name/],
    ]) {
      await view.goto(`dc1/${path}`);
      await view.page.getByLabel(label).fill(text);
      await press("Save");
      assert.match(await outcome(), expected);
      assert.equal(await view.page.getByLabel(label).inputValue(), text);
    }
    assert.deepEqual(await json("operator/autopilot/configuration"), original);
  });
});

describe("maintenance and deregistration", () => {
  async function startMaintenance(path) {
    await view.goto(`dc1/${path}`);
    await press("Start maintenance");
    await dialog().getByLabel("Reason").fill("it's the kernel");
    await choose("Continue");
  }
  const reasons = async (node) => (await json(`health/node/${node}`)).filter((check) => check.CheckID.includes("_maintenance")).map((check) => check.Notes);

  before(async () => {
    await agent.put("/v1/agent/service/register", { ID: "web-1", Name: "web", Address: "127.0.0.1", Port: 80 });
    await agent.put("/v1/agent/service/register", { ID: "cart", Name: "cart", Address: "10.1.1.1", Port: 80 });
    await agent.put("/v1/catalog/register", { Node: "external", Address: "10.0.0.6", Service: { Service: "mail" } });
  });

  for (const [path, node] of [
    ["services/web/n1/web-1", "n1"],
    ["nodes/n1", "n1"],
    ["services/mail/external/mail", "external"],
    ["nodes/external", "external"],
    ["services/cart/shared-services--10-1-1-1/cart", "shared-services--10-1-1-1"],
  ]) {
    it(`starts and ends the maintenance of ${path}`, async () => {
      await startMaintenance(path);
      assert.match(await confirm("Start maintenance"), /is in maintenance/);
      await view.page.getByRole("button", { name: "End maintenance" }).waitFor();
      assert.deepEqual(await reasons(node), ["it's the kernel"]);
      await press("End maintenance");
      await choose("End maintenance");
      await view.page.getByRole("button", { name: "Start maintenance" }).waitFor();
      assert.deepEqual(await reasons(node), []);
    });
  }

  it("shows the command for an instance of another agent", async () => {
    client = await Agent.start({ node_name: "client", retry_join: [agent.lan] }, false);
    await client.put("/v1/agent/service/register", { ID: "web-1", Name: "web", Port: 80 });
    await startMaintenance("services/web/client/web-1");
    const command = () => dialog().getByRole("region", { name: "Command" }).innerText();
    assert.equal(await command(), `consul maint -enable -service=web-1 -reason='it'\\''s the kernel'`);
    await checkPage(view, "command", { all: true });
    await choose("Close");
    await press("Deregister");
    assert.equal(await command(), "consul services deregister -id=web-1");
    assert.equal(await dialog().getByRole("button", { name: "Deregister" }).count(), 0);
  });

  it("changes nothing on another agent behind the same address", async () => {
    // Like a load balancer, this sends the write to the client, which has an instance with the same ID.
    await view.page.route(/v1\/agent\/(service|maintenance)/, async (route) => {
      const answer = await fetch(route.request().url().replace(agent.url, client.url), { method: "PUT", headers: { "X-Consul-Token": agent.token ?? "" } });
      await route.fulfill({ status: answer.status, body: await answer.text() });
    });
    const command = (text) => dialog().getByRole("region", { name: "Command" }).getByText(text).waitFor();
    for (const path of ["services/web/n1/web-1", "nodes/n1"]) {
      await startMaintenance(path);
      await choose("Start maintenance");
      await command("consul maint -enable");
    }
    await open("services/web/n1/web-1", "Deregister");
    await choose("Deregister");
    await command("consul services deregister -id=web-1");
    await view.page.unrouteAll();
    const state = async (path) => Object.keys((await client.request("GET", `/v1/agent/${path}`)).json());
    assert.deepEqual([await state("services"), await state("checks")], [["web-1"], []]);
  });

  it("removes instances from their owner, so that they do not return", async () => {
    for (const path of ["web/n1/web-1", "cart/shared-services--10-1-1-1/cart"]) {
      await open(`services/${path}`, "Deregister");
      assert.match(await confirm("Deregister"), /was deregistered/);
    }
    assert.deepEqual([await json("agent/services"), await json("catalog/service/cart")], [{}, []]);
  });
});

describe("finding things", () => {
  before(async () => {
    const register = (Node, Service, more) => agent.put("/v1/catalog/register", { Node, Address: "10.7.0.1", Service: { Service: "api", ...Service }, ...more });
    await register("rack", { ID: "api-blue", Tags: ["v1"], Address: "10.7.7.7", Port: 81, Meta: { commit: "f00dcafe" } }, { NodeMeta: { zone: "antarctica" } });
    await register("rack", { ID: "api-green", Tags: ["v10"] }, { NodeMeta: { zone: "antarctica" }, Check: { Name: "ready", ServiceID: "api-green", Status: "critical" } });
    await agent.put("/v1/catalog/register", { Node: "resting", Address: "10.7.0.2", Check: { CheckID: "_node_maintenance", Name: "Maintenance", Status: "critical", Notes: "new disk" } });
  });

  it("searches by ID, tag, address and metadata", async () => {
    await view.goto("");
    for (const [text, name] of [["API-BLUE", /^api-blue instance/], ["v10 rack", /^api-green instance.*v10/], ["10.7.7.7:81", /^api-blue/], ["antarc", /^rack node.*antarctica/], ["f00dcafe", /^api-blue/]]) {
      await view.page.getByLabel("Global search").fill(text);
      await view.page.getByRole("option", { name }).waitFor();
    }
    await view.page.keyboard.press("Enter");
    await view.page.getByRole("heading", { name: "api-blue" }).waitFor();
  });

  it("names the failing instance and the nodes in maintenance on the overview", async () => {
    await view.goto("");
    const failures = view.page.getByRole("list", { name: "Failures" });
    await failures.getByText("api-green on rack").waitFor();
    await failures.getByRole("listitem").filter({ hasText: "resting" }).getByText("new disk").waitFor();
  });

  it("links a tag to exactly its instances", async () => {
    await view.goto("dc1/services/api?tab=tags");
    await view.page.getByRole("link", { name: "v1", exact: true }).click();
    await view.row("api-blue").waitFor();
    assert.equal(await view.row("api-green").count(), 0);
  });

  it("shows that an intention denies the callers of a canary", async () => {
    const config = (Kind, Name, fields) => agent.put("/v1/config", { Kind, Name, ...fields });
    await config("proxy-defaults", "global", { Config: { protocol: "http" } });
    await config("service-splitter", "shop", { Splits: [{ Weight: 90 }, { Weight: 10, Service: "shop-canary" }] });
    await config("service-intentions", "*", { Sources: [{ Name: "*", Action: "deny" }] });
    await config("service-intentions", "shop", { Sources: [{ Name: "front", Action: "allow" }] });
    await view.goto("dc1/services/shop-canary?tab=topology");
    const callers = view.page.getByRole("list", { name: "Services that call shop-canary" });
    await callers.getByRole("listitem").filter({ hasText: "front" }).getByText("through shop denied").waitFor();
  });

  it("returns to the same place in a list", async () => {
    const { page } = view;
    await agent.put("/v1/txn", Array.from({ length: 500 }, (_, at) => ({ KV: { Verb: "set", Key: `long/${at}` } })));
    await view.goto("dc1/kv?prefix=long/");
    await page.getByText("500 entries").waitFor();
    await page.evaluate(() => scrollTo(0, 15_000));
    await page.getByRole("list", { name: "entries" }).getByRole("link", { name: "315", exact: true }).click();
    await page.getByText("The value is empty").waitFor();
    await page.goBack();
    await page.waitForFunction(() => scrollY === 15_000);
  });

  it("keeps the names of nodes and servers on a phone", async () => {
    const phone = await openPage(browser, agent, { viewport: { width: 360, height: 800 } });
    for (const [path, name] of [["nodes", "rack"], ["cluster?tab=servers", "n1"]]) {
      await phone.goto(`dc1/${path}`);
      const isWhole = await phone.row(name).locator(".title").evaluate((title) => title.clientWidth > 0 && title.clientWidth >= title.scrollWidth);
      assert.ok(isWhole, name);
    }
    await phone.close();
    assert.deepEqual([...view.problems, ...phone.problems], []);
  });
});
