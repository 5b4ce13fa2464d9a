// Unit tests of pure functions, without a browser.
import assert from "node:assert/strict";
import { it } from "node:test";
import { load } from "./source.mjs";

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
  const { fromConsul, withoutScope } = await load("consul-links");
  assert.equal(withoutScope("_default/:east/dc1/services/web/instances".split("/")).join("/"), "dc1/peers/east/web");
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
    ["intentions/default:default:web:default:default:db", "intentions/web/db"],
    ["intentions/peer:east:default:web:default:default:db", "intentions/web/db", { peer: "east" }],
    ["intentions/default:web:default:db", "intentions/web/db"],
    ["intentions/25b20429-56b7-44f0-9cca-7a686915f93b"],
    ["services/db/intentions/default:default:*:default:default:db", "intentions/*/db"],
    ["services/db/intentions/create", "intentions/new", { to: "db" }],
    ["services/db/intentions/db-1"],
    ["routing-config/web", "services/web", { tab: "routing" }],
    ["peers/east/exported-services", "peers/east", { tab: "exported" }],
    ["overview/server-status", "cluster", { tab: "servers" }],
    ["overview"],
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

/** Returns a change of a check. `time` is in milliseconds. */
const statusChange = (time, PreviousStatus, Status, more) => ({ ID: `${time}-0`, Time: new Date(time).toISOString(), Kind: "check", Name: "c", Change: "status", PreviousStatus, Status, ...more });

it("claims no health for periods that the history does not cover", async () => {
  const { blindPeriods, combine, segmentsOf } = await load("timeline");
  const bar = (current, ...pages) => {
    const history = combine(pages);
    const track = { current, changes: history.changes.filter((change) => change.Kind === "check") };
    return segmentsOf([track], blindPeriods(history), { from: 0, until: 200 }).map(({ from, state }) => `${from} ${state}`).join(", ");
  };
  const failure = statusChange(20, "passing", "critical");
  const recovery = statusChange(100, "critical", "passing");
  const Gaps = [{ From: new Date(40).toISOString(), Until: new Date(60).toISOString() }];
  assert.equal(bar("warning", {}), "0 warning");
  assert.equal(bar("passing", { Entries: [failure] }, { Entries: [recovery, failure] }), "0 passing, 20 critical, 100 passing");
  assert.equal(bar("passing", { Entries: [failure], Gaps }), "0 passing, 20 critical, 40 unknown, 60 passing");
  assert.equal(bar("passing", { Entries: [{ ...recovery, Kind: "restore" }, failure] }), "0 passing, 20 critical, 100 passing");
  assert.equal(bar("passing", { Entries: [recovery], Next: recovery.ID }, { Entries: [failure] }), "0 unknown, 100 passing");
  assert.equal(bar("passing", { Entries: [{ ...recovery, Omitted: 8 }, failure] }), "0 passing, 20 flapping, 100 passing");
  assert.equal(bar("absent", { Entries: [{ ...recovery, Change: "deleted" }, { ...failure, Change: "created" }] }), "0 absent, 20 critical, 100 absent");
});

it("dates an outage by its last instance, and a degradation by its first", async () => {
  const { failingSince } = await load("timeline");
  const current = [["a", "c", 10], ["b", "c", 20], ["b", "d", 30]].map(([Node, Name, time]) => statusChange(time, "passing", "critical", { Node, Name }));
  const checks = current.map(({ Node, Name }) => ({ Node, CheckID: Name, Instance: "web" }));
  assert.deepEqual([failingSince(checks, current, "all"), failingSince(checks, current, "any"), failingSince(checks, current.slice(1), "any")], [20, 10, undefined]);
});

it("lays routes out in their order, and without overlaps", async () => {
  const { layOut, routingOf } = await load("routing");
  const resolver = (Target, ...Targets) => ({ Resolver: { Target, Failover: { Targets } } });
  const Routes = Array.from({ length: 12 }, (_, at) => ({ NextNode: ["b", "split", "a"][at % 3] }));
  const Splits = ["a", "b", "a"].map((NextNode) => ({ NextNode, Weight: 33 }));
  const { boxes } = layOut(routingOf({ StartNode: "router", Nodes: { router: { Routes }, split: { Splits }, a: resolver("a", "b"), b: resolver("b", "a") } }), (name) => name.length);
  const rows = boxes.filter((box) => box.kind === "route").map((box) => box.y);
  assert.deepEqual(rows, rows.toSorted((a, b) => a - b));
  const overlap = (a, b) => a !== b && 2 * Math.abs(a.x - b.x) < a.width + b.width && 2 * Math.abs(a.y - b.y) < a.height + b.height;
  assert.deepEqual([boxes.length, boxes.filter((a) => boxes.some((b) => overlap(a, b)))], [17, []]);
});

it("polls an endpoint that has an index but does not block", async (t) => {
  const { follow } = await load("live");
  globalThis.document = new EventTarget();
  t.after(() => delete globalThis.document);
  const stop = new AbortController();
  const sent = t.mock.method(globalThis, "fetch", async () => {
    if (sent.mock.callCount() > 5) stop.abort();
    return new Response("{}", { headers: { "X-Consul-Index": "7" } });
  });
  t.mock.method(globalThis, "setTimeout", () => queueMicrotask(() => stop.abort()));
  await follow("/v1/operator/usage", {}, stop.signal, () => {}, 3_000);
  assert.equal(sent.mock.callCount(), 2);
});
