// Unit tests of pure functions, without a browser.
import assert from "node:assert/strict";
import { it } from "node:test";
import { build } from "esbuild";

/** Compiles a source module, so that Node can load it. */
async function load(name) {
  const built = await build({ entryPoints: [new URL(`../src/core/${name}.ts`, import.meta.url).pathname], bundle: true, write: false, format: "esm" });
  return import(`data:text/javascript;base64,${Buffer.from(built.outputFiles[0].contents).toString("base64")}`);
}

it("finds the shortest way between two texts, and back to both", async () => {
  const { diff } = await load("diff");
  let seed = 7;
  const random = (below) => (seed = (seed * 1103515245 + 12345) % 2147483648) % below;
  for (let round = 0; round < 300; round++) {
    const text = () => Array.from({ length: random(12) }, () => "abc"[random(3)]).join("\n");
    const [before, after] = [text(), text()];
    const lines = diff(before, after);
    const side = (gone) => lines.filter((line) => line.side !== gone).map((line) => line.text).join("\n");
    assert.equal(side("new"), before);
    assert.equal(side("old"), after);
  }
  assert.deepEqual(diff("a\nb\nc", "a\nx\nc").map((l) => l.side), ["same", "old", "new", "same"]);
});

it("colours without changing a character", async () => {
  const { guess, highlight, LARGEST } = await load("highlight");
  const texts = ['{"a": [1, "x\\"y", null]}', "a: 1 # note\nb:\n  - 'x'", 'service "web" {\n  port = 80 // p\n}', '{"broken', "x".repeat(LARGEST + 1)];
  for (const text of texts) {
    for (const language of ["json", "yaml", "hcl", "text"]) {
      assert.equal(highlight(text, language).map((t) => t.text).join(""), text);
    }
  }
  assert.deepEqual(texts.slice(0, 3).map((text) => guess(text)), ["json", "yaml", "hcl"]);
  assert.equal(guess("plain words"), "text");
  assert.ok(highlight(texts[0], "json").some((t) => t.kind === "key" && t.text === '"a"'));
});

it("keeps bytes as they are", async () => {
  const { asHex, asText, fromBase64, size, toBase64 } = await load("bytes");
  const all = Uint8Array.from({ length: 100_000 }, (_, i) => i % 256);
  assert.deepEqual(fromBase64(toBase64(all)), all);
  assert.equal(asText(all), undefined);
  assert.equal(asText(new TextEncoder().encode("\ufeffgrüß")), "\ufeffgrüß");
  assert.match(asHex(all), /^00000000 {2}00 01/);
  assert.deepEqual([size(0), size(1536), size(50 << 20)], ["0 B", "1.5 KiB", "50 MiB"]);
});

it("estimates round-trip times as consul rtt does", async () => {
  const { distance } = await load("distance");
  const at = (x, height, adjustment = 0) => ({ Vec: [x, 0], Height: height, Adjustment: adjustment, Error: 0 });
  assert.ok(Math.abs(distance(at(0, 0.001), at(0.003, 0.001)) - 5) < 1e-9);
  assert.ok(Math.abs(distance(at(0, 0.001, -1), at(0.003, 0.001)) - 5) < 1e-9);
});

it("lays keys out as a tree", async () => {
  const { above, parent, treeNodes } = await load("tree");
  assert.deepEqual([above("a/b/c"), above("a"), parent("a/b/"), parent("a/"), parent("//x")], [["a/", "a/b/"], [], "a/", "", "//"]);
  const names = new Map([["", ["a", "b/", "c/"]], ["b/", ["b/x", "b/y/"]], ["b/y/", ["b/y/z"]]]);
  const seen = (...open) => treeNodes(names, new Set(open)).map((node) => `${node.level}${node.name}`);
  assert.deepEqual(seen(), ["1b/", "1c/", "1a"]);
  assert.deepEqual(seen("b/", "c/"), ["1b/", "2b/y/", "2b/x", "1c/", "1a"]);
  assert.deepEqual(seen("b/y/"), ["1b/", "1c/", "1a"]);
});

it("merges concurrent changes field by field", async () => {
  const { merge } = await load("merge");
  const base = { mine: 1, theirs: 1, both: 1, same: 1, cleared: [1], ModifyIndex: 1 };
  const mine = { ...base, mine: 2, both: 2, same: 2, cleared: [], untouched: [] };
  const theirs = { ...base, theirs: 3, both: 3, same: 2, untouched: [3], ModifyIndex: 3 };
  const merged = { mine: 2, theirs: 3, both: 2, same: 2, cleared: [], untouched: [3], ModifyIndex: 3 };
  assert.deepEqual(merge(base, mine, theirs), { merged, conflicts: ["both"] });
});

it("translates the paths of Consul's UI, and keeps its own", async () => {
  const { fromConsul } = await load("consul-links");
  for (const [given, path = given, query = {}] of [
    ["kv/a/edit/edit", "kv", { key: "a/edit" }],
    ["kv/a/edit/", "kv", { prefix: "a/edit/" }],
    ["kv/a/create", "kv", { prefix: "a/", new: "" }],
    ["services/web/instances", "services/web"],
    ["services/web/instances/n1/web-1", "services/web/n1/web-1"],
    ["nodes/n1/lock-sessions", "nodes/n1", { tab: "sessions" }],
    ["acls/tokens/create", "acls/tokens/new"],
    ["services/web/instances/web-1"],
    ["intentions/create/db"],
  ]) {
    const [found, implied = {}] = fromConsul(given.split("/").filter(Boolean), given.endsWith("/"));
    assert.deepEqual([found.join("/"), implied], [path, query], given);
  }
});

it("sends no request for a name that leads to another endpoint", async (t) => {
  const { write, segment } = await load("api");
  const sent = t.mock.method(globalThis, "fetch", async () => new Response("true"));
  for (const id of ["../../kv/prod/config", "..", "a/.."]) {
    await assert.rejects(write("PUT", `/v1/session/destroy/${segment(id)}`, { dc: "dc1" }), /Browsers cannot request/);
  }
  await write("PUT", `/v1/session/destroy/${segment("a..b/.c")}`, { dc: "../" });
  assert.deepEqual(sent.mock.calls.map((call) => call.arguments[1].redirect), ["error"]);
});
