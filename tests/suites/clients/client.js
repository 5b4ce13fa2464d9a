// Tests the npm package `consul`: services, health watches, keys, locks and transactions.
// Arguments: the host; for HTTPS also the port, a token, and the files with the CA certificate, a certificate and its key.

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const Consul = require("consul");

const [host, port, token, ca, cert, key] = process.argv.slice(2);
const secured = port && {
  port,
  secure: true,
  defaults: { token },
  ca: readFileSync(ca),
  cert: readFileSync(cert),
  key: readFileSync(key),
};
const consul = new Consul({ host, ...secured });

async function services() {
  const watch = consul.watch({ method: consul.health.service, options: { service: "web", passing: true } });
  const changes = [];
  let wake = () => {};
  const fail = [];
  watch.on("change", (rows) => { changes.push(rows); wake(); });
  watch.on("error", (error) => { fail.push(error); wake(); });
  const sees = async (count) => {
    while (changes.at(-1)?.length !== count) {
      if (fail.length) throw fail[0];
      await new Promise((resolve) => { wake = resolve; });
    }
  };
  await sees(0);
  await consul.agent.service.register({ name: "web", id: "web1", port: 80, tags: ["v1"], check: { ttl: "1h" } });
  await consul.agent.check.pass("service:web1");
  await sees(1);
  assert.deepEqual([changes.at(-1)[0].Service.Port, changes.at(-1)[0].Service.Tags], [80, ["v1"]]);
  await consul.agent.check.fail("service:web1");
  await sees(0);
  assert.equal((await consul.health.service("web")).length, 1);
  watch.end();
  await consul.agent.service.deregister("web1");
  assert.deepEqual(Object.keys(await consul.agent.service.list()), []);
}

async function keys() {
  assert.equal(await consul.kv.set("a/b", "1"), true);
  const { Value, ModifyIndex } = await consul.kv.get("a/b");
  assert.equal(Value, "1");
  assert.ok(!(await consul.kv.set({ key: "a/b", value: "2", cas: "1" })));
  assert.equal(await consul.kv.set({ key: "a/b", value: "2", cas: String(ModifyIndex) }), true);
  const set = { KV: { Verb: "set", Key: "a/c", Value: Buffer.from("3").toString("base64") } };
  assert.equal((await consul.transaction.create([set])).Errors, null);
  assert.deepEqual(await consul.kv.keys("a/"), ["a/b", "a/c"]);
  const { ID: session } = await consul.session.create({ name: "holder", ttl: "60s" });
  assert.equal(await consul.kv.set({ key: "lock", value: "mine", acquire: session }), true);
  assert.equal((await consul.kv.get("lock")).Session, session);
  await consul.session.destroy(session);
  assert.equal((await consul.kv.get("lock")).Session, undefined);
  await consul.kv.del({ key: "a/", recurse: true });
  assert.equal(await consul.kv.get("a/b"), undefined);
}

async function main() {
  assert.ok(await consul.status.leader());
  await services();
  await keys();
  console.log("all done");
  // Connections stay open for further requests.
  process.exit(0);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
