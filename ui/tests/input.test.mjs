// Unit tests of the functions that handle typed text, differences and errors, without a browser.
import assert from "node:assert/strict";
import { it } from "node:test";
import { load } from "./source.mjs";

it("applies any edit to a text with mixed line ends", async () => {
  const { applyEdit, withLf } = await load("line-ends");
  const original = "a\r\nb\rc\n\r\nd\r";
  const shown = withLf(original);
  for (let from = 0; from <= shown.length; from++) {
    assert.equal(applyEdit(original, `${shown.slice(0, from)}x${shown.slice(from)}`).replace("x", ""), original);
    for (let until = from; until <= shown.length; until++) {
      for (const typed of ["", "\n", "x\ny"]) {
        const edited = shown.slice(0, from) + typed + shown.slice(until);
        assert.equal(withLf(applyEdit(original, edited)), edited);
      }
    }
  }
});

it("keeps the changes of a long value in view", async () => {
  const { excerpt } = await load("diff");
  const lines = Array.from({ length: 20_000 }, (_, at) => `line ${at}`);
  const shown = excerpt(lines.join("\n"), lines.with(100, "first").with(19_000, "second").join("\n"));
  assert.deepEqual(shown.filter(({ side }) => side === "new").map(({ text }) => text), ["first", "second"]);
  assert.ok(shown.length < 30);
  const padding = "x".repeat(200_000);
  const [removed, added] = excerpt(`${padding}old${padding}`, `${padding}new${padding}`);
  assert.match(`${removed.text} ${added.text}`, /^…x{60}oldx{60}… …x{60}newx{60}…$/);
});

it("splits lists of identities, and refuses ambiguous ones", async () => {
  const { wordsMistake, wordsOf } = await load("input");
  for (const [text, words] of [["web:dc1, api:dc1", ["web:dc1", "api:dc1"]], ["web, api,", ["web", "api"]], ["web: dc1,dc2 api", ["web:dc1,dc2", "api"]], ["web:dc1, api : dc2", ["web:dc1", "api:dc2"]]]) {
    assert.deepEqual([wordsOf(text), wordsMistake(text)], [words, undefined]);
  }
  for (const text of ["web:dc1, dc2", "web:dc1, dc2, dc3", "web:dc1, dc2 api", "web:dc1,api:dc1", "web,api"]) assert.ok(wordsMistake(text), text);
});

it("rewrites the errors of the API", async () => {
  const { readable } = await load("errors");
  for (const [body, text] of [
    ['Invalid service policy: &acl.ServiceRule{Name:"a", Policy:"rea", Intentions:"", EnterpriseRule:acl.EnterpriseRule{}}', 'Rules: in service "a", policy cannot be "rea". Use read, write or deny.'],
    ['{"Results":null,"Errors":[{"OpIndex":0,"What":"Permission denied"}]}', "Permission denied"],
    ['Bad request: Request decoding failed: ConnectTimeout: time: missing unit in duration "5"', 'ConnectTimeout: "5" is not a duration. Use a number with a unit, such as 30s or 8h'],
    ["ACL not found", "ACL not found"],
  ]) {
    assert.equal(readable(body), text);
  }
});
