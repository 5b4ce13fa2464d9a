// Tests of keys, values, sessions and locks, with all their writes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { Agent, checkPage, openPage, startBrowser } from "./agent.mjs";

const JSON_TEXT = '{\n  "title": "Shop",\n  "workers": 8,\n  "features": { "search": true, "beta": null }\n}';
const YAML_TEXT = "# requests a second\nfree: 10\nhosts:\n  - 'api.example'\n";
const HCL_TEXT = 'service "web" {\n  port = 80 # public\n}\n';

let agent;
let browser;
let view;

before(async () => {
  [agent, browser] = await Promise.all([Agent.start({ limits: { kv_history_versions: 5 } }), startBrowser()]);
  view = await openPage(browser, agent);
  const keys = { "app/config.json": JSON_TEXT, "app/limits.yaml": YAML_TEXT, "app/web.hcl": HCL_TEXT, "app/deep/er/key": "x", plain: "one\ntwo\nthree" };
  for (const [key, value] of Object.entries(keys)) await agent.put(`/v1/kv/${key}`, value);
});

after(async () => {
  await browser?.close();
  await agent?.stop();
});

const stored = async (key) => (await agent.request("GET", `/v1/kv/${key}?raw`)).content;
const shown = (text) => view.page.getByRole("region", { name: "Value", exact: true }).getByText(text);

describe("keys", () => {
  it("walks folders and the tree, and shows values before they are edited", async () => {
    const { page, row } = view;
    await view.goto("dc1/kv");
    await row("app/").getByRole("link").click();
    await row("config.json").waitFor();
    await checkPage(view, "keys");
    await row("config.json").getByRole("link").click();
    await page.locator(".t-key", { hasText: '"title"' }).waitFor();
    assert.equal(await page.locator("textarea").count(), 0);
    await checkPage(view, "key", { all: true });
    const tree = page.getByRole("navigation", { name: "Folders and keys" });
    await tree.getByRole("link", { name: "limits.yaml" }).click();
    await page.locator(".t-comment", { hasText: "requests a second" }).waitFor();
    await tree.getByRole("link", { name: "web.hcl" }).click();
    await page.locator(".t-number", { hasText: "80" }).waitFor();
    await tree.getByRole("link", { name: "web.hcl" }).focus();
    await page.keyboard.press("Home");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("ArrowRight");
    await tree.getByRole("link", { name: "er" }).waitFor();
    await agent.put("/v1/kv/new-at-the-top", "x");
    await tree.getByRole("link", { name: "new-at-the-top" }).waitFor();
  });

  it("finds keys in all folders below", async () => {
    const { page, row } = view;
    await view.goto("dc1/kv?prefix=app%2F");
    await page.getByLabel("Include subfolders").check();
    await page.getByLabel("Search all subfolders").fill("er/k");
    await row("deep/er/key").waitFor();
  });

  it("creates, edits, takes back, brings back and deletes a key", async () => {
    const { page } = view;
    await view.goto("dc1/kv?prefix=made%2F&new=");
    await page.getByLabel("Key", { exact: true }).fill("made/by/hand");
    await page.getByLabel("Value").fill("first");
    await page.getByRole("button", { name: "Create" }).click();
    await shown("first").waitFor();
    await page.getByRole("button", { name: "Edit" }).click();
    await page.getByLabel("Value").fill("second");
    await checkPage(view, "edit");
    await page.getByRole("button", { name: "Save" }).click();
    await shown("second").waitFor();
    assert.equal(await stored("made/by/hand"), "second");
    await page.getByRole("button", { name: "Undo" }).click();
    await shown("first").waitFor();
    await page.getByRole("button", { name: "Compare with current" }).first().click();
    await page.locator(".diff .old", { hasText: "second" }).waitFor();
    await checkPage(view, "history");
    await page.getByRole("button", { name: "Restore" }).first().click();
    await shown("second").waitFor();
    const remove = async () => {
      await page.getByRole("button", { name: "Delete", exact: true }).click();
      await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
      await page.getByText("made/by/hand was deleted.").waitFor();
    };
    await remove();
    assert.equal((await agent.request("GET", "/v1/kv/made/by/hand")).status, 404);
    await page.getByRole("button", { name: "Undo" }).click();
    await page.getByText("made/by/hand was restored.").waitFor();
    assert.equal(await stored("made/by/hand"), "second");
    await agent.request("DELETE", "/v1/kv/made/by/hand");
    await view.goto("dc1/kv?key=made%2Fby%2Fhand");
    await page.getByText("The key made/by/hand does not exist").waitFor();
    await page.getByRole("button", { name: "Restore" }).first().click();
    await shown("second").waitFor();
  });

  it("asks before unsaved text is lost, on the way back too", async () => {
    const { page } = view;
    await view.goto("dc1/kv");
    await view.row("plain").getByRole("link").click();
    await page.getByRole("button", { name: "Edit" }).click();
    await page.getByLabel("Value").fill("half written");
    const stay = async (leave) => {
      const [dialog] = await Promise.all([page.waitForEvent("dialog").then(async (one) => (await one.dismiss(), one)), leave()]);
      assert.match(dialog.message(), /without saving/);
      assert.equal(await page.getByLabel("Value").inputValue(), "half written");
      assert.match(page.url(), /key=plain/);
    };
    await stay(() => page.evaluate(() => history.back()));
    await stay(() => page.getByRole("link", { name: "Nodes" }).click());
    await page.getByRole("button", { name: "Cancel" }).click();
  });

  it("loses nobody's change: shows both, writes only against what was seen", async () => {
    const { page } = view;
    await view.goto("dc1/kv?key=plain");
    await page.getByRole("button", { name: "Edit" }).click();
    await agent.put("/v1/kv/plain", "one\nTWO\nthree");
    await page.getByLabel("Value").fill("one\ntwo\nTHREE");
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("This key was changed in the meantime").waitFor();
    await page.locator("dialog .diff .new", { hasText: "TWO" }).waitFor();
    await page.locator("dialog .diff .new", { hasText: "THREE" }).waitFor();
    assert.equal(await stored("plain"), "one\nTWO\nthree");
    await checkPage(view, "conflict");
    await page.getByRole("button", { name: "Use my version" }).click();
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("Saved.").waitFor();
    assert.equal(await stored("plain"), "one\ntwo\nTHREE");
  });

  it("shows big values and bytes that are no text without freezing", async () => {
    const { page } = view;
    await agent.put("/v1/kv/big", "line of a big value\n".repeat(25_000));
    await view.goto("dc1/kv?key=big");
    await page.getByRole("button", { name: /Show all/ }).waitFor();
    await page.getByRole("button", { name: "Edit" }).click();
    await page.getByLabel("Value").press("Control+End");
    const before = Date.now();
    await page.keyboard.type("typed");
    console.log(`measured: five letters typed into a value of 500 kB in ${Date.now() - before} ms`);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText("Saved.").waitFor();
    assert.ok((await stored("big")).endsWith("value\ntyped"));
    await agent.put("/v1/kv/binary", new Uint8Array([0, 255, 1, 2]));
    await view.goto("dc1/kv?key=binary");
    await page.getByText("00 ff 01 02").waitFor();
    assert.equal(await page.getByRole("button", { name: "Edit" }).isDisabled(), true);
  });

  it("exports and imports as the command line does", async () => {
    const { page } = view;
    await view.goto("dc1/kv?prefix=app%2F");
    const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Export" }).click()]);
    const exported = JSON.parse(readFileSync(await download.path(), "utf8"));
    assert.deepEqual(exported.map((e) => e.key), ["app/config.json", "app/deep/er/key", "app/limits.yaml", "app/web.hcl"]);
    const entries = Array.from({ length: 150 }, (_, i) => ({ key: `in/${String(i).padStart(3, "0")}`, flags: i, value: btoa(`v${i}`) }));
    const take = (name, text) => page.locator('input[type="file"]').setInputFiles({ name, mimeType: "application/json", buffer: Buffer.from(text) });
    await take("in.json", JSON.stringify(entries));
    await page.getByRole("dialog").getByText("150 of them are outside of app/").waitFor();
    await page.getByRole("dialog").getByRole("button", { name: "Import" }).click();
    await page.getByText("150 keys were imported.").waitFor();
    assert.equal((await agent.request("GET", "/v1/kv/in/?keys")).json().length, 150);
    await take("bad.json", '{"no":1}');
    await page.getByText("This file is not an export").waitFor();
    await view.goto("dc1/kv?prefix=in%2F");
    await page.getByRole("button", { name: "Delete folder" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Delete folder" }).click();
    await page.getByText("in/ was deleted.").waitFor();
    assert.equal((await agent.request("GET", "/v1/kv/in/?keys")).status, 404);
  });
});

describe("sessions and locks", () => {
  it("finds and releases locks, and invalidates sessions", async () => {
    const { page, row } = view;
    const { ID } = (await agent.put("/v1/session/create", { Name: "holder", LockDelay: "0s" })).json();
    const lock = (key) => agent.put(`/v1/kv/${key}?acquire=${ID}`, "mine");
    const holder = async (key) => (await agent.request("GET", `/v1/kv/${key}`)).json()[0].Session;
    await lock("locks/a");
    await lock("locks/b");
    await view.goto("dc1/kv?key=locks%2Fa");
    await page.getByText("Locked by session").waitFor();
    await checkPage(view, "lock");
    const release = async (button) => {
      await button.click();
      await page.getByRole("dialog").getByRole("button", { name: "Release" }).click();
    };
    await release(page.getByRole("button", { name: "Release" }));
    await page.getByText("Locked by session").waitFor({ state: "detached" });
    assert.equal(await holder("locks/a"), undefined);
    assert.equal(await stored("locks/a"), "mine");
    await view.goto("dc1/sessions?tab=locks");
    await page.getByRole("button", { name: "Find locks" }).click();
    await row("locks/b").getByText("held by holder on n1").waitFor();
    await checkPage(view, "locks");
    await release(row("locks/b").getByRole("button", { name: "Release" }));
    await page.getByText("There are no locks").waitFor();
    assert.equal(await holder("locks/b"), undefined);
    await page.getByRole("link", { name: "Sessions", exact: true }).last().click();
    await row("holder").waitFor();
    await checkPage(view, "sessions");
    await row("holder").getByRole("button", { name: "Invalidate" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Invalidate" }).click();
    await page.getByText("There are no sessions.").waitFor();
  });
});
