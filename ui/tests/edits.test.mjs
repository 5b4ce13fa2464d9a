// An edit changes only what the user edited, in the UI and on the command line. Each object has all its fields set and similar
// neighbors; each test changes one object and compares all of them.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, describe, it } from "node:test";
import { promisify } from "node:util";
import { ACL, Agent, checkPage, openPage, program, SECRET, startBrowser } from "./agent.mjs";
import { Provider } from "./provider.mjs";

/** Flags of `consul lock`, which a JavaScript number cannot hold. */
const FLAGS = "3304740253564472344";
const AUTOPILOT = "operator/autopilot/configuration";
/** API paths of all objects, by a short name. */
const paths = { autopilot: AUTOPILOT };
let agent;
let browser;
let provider;
let view;

const put = async (path, body) => (await agent.put(`/v1/${path}`, body)).json();
const id = (name) => paths[name].split("/").at(-1);

async function createAcl(name, kind, body) {
  const made = await put(`acl/${kind}`, { Description: name, ...body });
  paths[name] = `acl/${kind}/${made.AccessorID ?? made.ID ?? made.Name}`;
}

async function createEntry(name, entry) {
  await put("config", JSON.stringify(entry).replace(`"${FLAGS}"`, FLAGS));
  paths[name] = `config/${entry.Kind}/${entry.Name}`;
}

async function fillAcls(suffix) {
  const create = (kind, body) => createAcl(kind + suffix, kind, body);
  const grants = {
    Policies: [{ Name: "policy" }],
    ServiceIdentities: [{ ServiceName: "web", Datacenters: ["dc2", "dc3"] }, { ServiceName: "api" }],
    NodeIdentities: [{ NodeName: "n1", Datacenter: "dc2" }],
    TemplatedPolicies: [{ TemplateName: "builtin/dns" }, { TemplateName: "builtin/service", TemplateVariables: { Name: "db" }, Datacenters: ["dc2"] }],
  };
  await create("policy", { Name: `policy${suffix}`, Rules: 'key "a" { policy = "read" }', Datacenters: ["dc2"] });
  await create("role", { Name: `role${suffix}`, ...grants });
  await create("token", { Name: `token${suffix}`, Roles: [{ Name: "role" }], ExpirationTTL: "1h", ...grants });
  const Config = { OIDCDiscoveryURL: provider.url, ClaimMappings: { sub: "sub" }, BoundAudiences: ["consul"] };
  await create("auth-method", { Name: `method${suffix}`, Type: "jwt", DisplayName: "Method", MaxTokenTTL: "1h", TokenLocality: "global", TokenNameFormat: "login", Config });
  await create("binding-rule", { AuthMethod: "method", Selector: "value.sub == a", BindType: "templated-policy", BindName: "builtin/service", BindVars: { Name: "web" } });
}

async function fillMesh() {
  await createEntry("defaults", { Kind: "proxy-defaults", Name: "global", Config: { protocol: "http", large: FLAGS }, Meta: { team: "old" } });
  await createEntry("issuer", { Kind: "jwt-provider", Name: "issuer", JSONWebKeySet: { Remote: { URI: "https://127.0.0.1/keys" } } });
  const Header = [{ Name: "x-user", Present: true }, { Name: "user-agent", Contains: "bot", Invert: true, IgnoreCase: true }];
  const JWT = { Providers: [{ Name: "issuer", VerifyClaims: [{ Path: ["role"], Value: "admin" }] }] };
  const Permissions = [{ Action: "allow", HTTP: { PathPrefix: "/v1", Methods: ["GET"], Header }, JWT }];
  const Sources = [
    { Name: "web", Peer: "east", Action: "allow", Description: "peer" },
    { Name: "web", Peer: "west", Action: "deny" },
    { Name: "web", Permissions, Description: "local" },
    { Name: "trial", Action: "deny", DryRun: true },
  ];
  await createEntry("vault", { Kind: "service-intentions", Name: "vault", JWT, Sources: [{ Name: "web", Action: "allow" }] });
  for (const Name of ["db", "db2"]) {
    await createEntry(Name, { Kind: "service-intentions", Name, Sources, Meta: { team: "shop" } });
    await agent.request("POST", "/v1/connect/intentions", { SourceName: "old", DestinationName: Name, Action: "allow", Meta: { a: "b" } });
  }
  await agent.request("POST", "/v1/connect/intentions", { SourceName: "remote", SourcePeer: "east", DestinationName: "db2", Action: "deny" });
}

before(async () => {
  [agent, browser, provider] = await Promise.all([Agent.start({ acl: ACL }), startBrowser(), Provider.start()]);
  view = await openPage(browser, agent, { token: SECRET });
  view.page.on("dialog", (dialog) => dialog.accept());
  for (const suffix of ["", "2"]) await fillAcls(suffix);
  await createAcl("local", "token", { Local: true, Policies: [{ Name: "policy" }] });
  for (const Name of ["legacy", "legacy2"]) {
    const { ID } = await put("acl/create", { Name, Type: "client", Rules: 'key "a" { policy = "read" }' });
    paths[Name] = `acl/token/${(await agent.request("GET", "/v1/acl/token/self", undefined, ID)).json().AccessorID}`;
  }
  await fillMesh();
  const session = await put("session/create", {});
  for (const [key, query] of [["lock", `acquire=${session.ID}`], ["lock/child", ""], ["expiring", "ttl=1h"], ["soon/gone", "ttl=1h"]]) {
    await put(`kv/${key}?flags=${FLAGS}&${query}`, "a\r\nb");
    paths[key] = `kv/${key}`;
  }
  await put(AUTOPILOT, { ...(await read(AUTOPILOT)), RedundancyZoneTag: "zone", UpgradeVersionTag: "build", DisableUpgradeMigration: true, MinQuorum: 3 });
});

after(async () => {
  await browser?.close();
  await agent?.stop();
  await provider?.stop();
});

/** Returns an object without the fields that each write changes, and with large integers as text; `null` if it does not exist. */
async function read(path) {
  const response = await fetch(`${agent.url}/v1/${path}`, { headers: { "X-Consul-Token": SECRET } });
  const text = (await response.text()).replace(/(": ?)(\d{16,})/g, '$1"$2"');
  return response.ok ? [JSON.parse(text, (name, value) => (["Hash", "ModifyIndex"].includes(name) ? undefined : value))].flat()[0] : null;
}

const everything = async () => Object.fromEntries(await Promise.all(Object.entries(paths).map(async ([name, path]) => [name, await read(path)])));

/** Declares a test in which `act` must change the objects in the same way as `expect` changes a copy of them. */
function changes(name, expect, act) {
  it(name, async () => {
    const wanted = await everything();
    expect(wanted);
    await act(view.page);
    assert.deepEqual(await everything(), wanted);
  });
}

const nothing = () => {};
const press = (name) => view.page.getByRole("button", { name, exact: true }).click();
const field = (label) => view.page.getByLabel(label, { exact: true });
const pageOf = (name) => `dc1/${paths[name].replace(/^acl\/(\w+)/, (_, kind) => `acls/${kind.replace(/y$/, "ie")}s`)}`;
const concurrently = async (name, change) => put(paths[name], { ...(await read(paths[name])), ...change });

async function type(path, label, text) {
  await view.goto(path);
  await field(label).fill(text);
}

/** Waits for the first notification or error, and compares it. */
async function outcome(pattern) {
  assert.match(await view.page.locator(".note, .failed").first().innerText(), pattern);
}

async function save(pattern = /saved/i) {
  await press("Save");
  await outcome(pattern);
}

async function confirm(verb, pattern) {
  await press(verb);
  await view.page.getByRole("dialog").getByRole("button", { name: verb }).click();
  await outcome(pattern);
}

it("sets every field that the API describes", async () => {
  const [{ components }, all] = [await read("openapi.json"), await everything()];
  const examples = {
    AclToken: [all.token, all.local, all.legacy],
    AclRole: [all.role],
    AclPolicy: [all.policy],
    AclAuthMethod: [all["auth-method"]],
    AclBindingRule: [all["binding-rule"]],
    IntentionSource: all.db.Sources,
    AutopilotConfig: [all.autopilot],
  };
  const unset = ([kind, objects]) => Object.keys(components.schemas[kind].properties).filter((name) => !/Index$/.test(name) && !objects.some((one) => one[name]));
  // Only a login sets the first, and only data from Consul has the second.
  assert.deepEqual(Object.entries(examples).flatMap(unset), ["AuthMethod", "SamenessGroup"]);
});

describe("the command line", () => {
  const consul = (line) => promisify(execFile)(program, line.split(" "), { env: { ...process.env, CONSUL_HTTP_ADDR: agent.url, CONSUL_HTTP_TOKEN: SECRET } });
  const update = (name, flags) => () => consul(`acl ${paths[name].split("/")[1]} update -${name === "auth-method" ? "name" : "id"}=${id(name)} ${flags}`);

  for (const name of ["token", "local", "legacy2", "role", "policy", "auth-method", "binding-rule"]) {
    changes(`describes ${name}`, (all) => (all[name].Description = "cli"), update(name, "-description=cli"));
  }
  for (const [name, flag] of [["token2", "-append-service-identity"], ["role2", "-service-identity"]]) {
    changes(`restricts an identity of ${name}`, (all) => (all[name].ServiceIdentities[1].Datacenters = ["dc2"]), update(name, `${flag}=api:dc2`));
  }
  changes("replaces one list", (all) => (all.token2.ServiceIdentities = [{ ServiceName: "db" }]), update("token2", "-service-identity=db"));
  changes("replaces all with -no-merge", (all) => (all.role2 = { ID: id("role2"), Name: "bare", Description: "", CreateIndex: all.role2.CreateIndex }), update("role2", "-no-merge -name=bare"));
  changes("upgrades a legacy token", (all) => delete all.legacy2.Rules, update("legacy2", "-upgrade-legacy"));
  changes("configures autopilot", (all) => (all.autopilot.MinQuorum = 4), () => consul("operator autopilot set-config -min-quorum=4"));
  changes("deletes the local intention", (all) => all.db2.Sources.splice(2, 1), () => consul("intention delete web db2"));
  it("does not replace the intention of a peer with a local one", async () => {
    const { Sources } = await read(paths.db2);
    await consul("intention create -replace -allow remote db2");
    assert.deepEqual((await read(paths.db2)).Sources.slice(0, -1), Sources);
  });
});

describe("ACL forms", () => {
  it("lists all kinds of permissions", async () => {
    await view.goto("dc1/acls/tokens");
    await view.row("service web:dc2,dc3, service api, node n1:dc2, builtin/dns, builtin/service:db:dc2").waitFor();
  });

  for (const name of ["token", "local", "legacy", "role", "policy"]) {
    changes(`describes ${name}`, (all) => (all[name].Description = "ui"), async () => {
      await type(pageOf(name), "Description", "ui");
      await save();
    });
  }

  const added = { TemplateName: "builtin/node", TemplateVariables: { name: "n2" }, Datacenters: ["dc1", "dc2"] };
  changes("adds a templated policy", (all) => all.token.TemplatedPolicies.splice(1, 0, added), async () => {
    await view.goto(pageOf("token"));
    await field("Templated policies").press("End");
    await field("Templated policies").pressSequentially(" builtin/node:n2:dc1,dc2");
    await save();
  });

  const restrict = ({ role }) => {
    role.ServiceIdentities = [{ ServiceName: "web", Datacenters: ["dc2"] }];
    role.TemplatedPolicies = [{ TemplateName: "builtin/dns", Datacenters: ["dc2"] }];
  };
  changes("drops no datacenter that the user has typed", restrict, async () => {
    await type(pageOf("role"), "Service identities", "web: dc2");
    await field("Templated policies").fill("builtin/dns:dc2");
    await save();
  });

  it("does not offer a hidden secret for use", async () => {
    const { SecretID } = await put("acl/token", { Policies: [{ Name: "builtin/global-read-only" }] });
    const reader = await openPage(browser, agent, { token: SecretID });
    await reader.goto(pageOf("token"));
    await reader.page.getByText("Accessor ID").waitFor();
    assert.equal(await reader.page.getByRole("button", { name: "Use here" }).count(), 0);
    await reader.close();
  });

  changes("keeps a concurrent revocation", (all) => delete Object.assign(all.token, { Description: "mine" }).Policies, async () => {
    await type(pageOf("token"), "Description", "mine");
    await concurrently("token", { Policies: [] });
    await save(/concurrent change of Policies was kept/);
  });

  for (const [choice, winner] of [["Use my version", "mine"], ["Use the other version", "theirs"]]) {
    changes(`resolves a conflict: ${choice}`, (all) => Object.assign(all.role2, { Name: winner, Description: `${winner} ${choice}` }), async () => {
      await type(pageOf("role2"), "Description", `mine ${choice}`);
      await field("Name").fill(winner);
      await concurrently("role2", { Description: `theirs ${choice}` });
      await press("Save");
      await press(choice);
      await save();
    });
  }

  changes("does not delete what has changed", (all) => (all.policy2.Description = "needed"), async () => {
    await view.goto(pageOf("policy2"));
    await field("Name").waitFor();
    await concurrently("policy2", { Description: "needed" });
    await confirm("Delete", /changed in the meantime/);
  });

  for (const name of ["token2", "role2", "policy2"]) {
    changes(`deletes ${name}`, (all) => (all[name] = null), async () => {
      await view.goto(pageOf(name));
      await confirm("Delete", /was deleted/);
    });
  }
});

describe("mesh forms", () => {
  for (const [at, path] of ["web/db?peer=east", "web/db?peer=west", "web/db", "trial/db", "old/db"].entries()) {
    changes(`describes the intention ${path}`, (all) => (all.db.Sources[at].Description = path), async () => {
      await type(`dc1/intentions/${path}`, "Description", path);
      await save();
    });
  }

  const rule = (number) => view.page.getByRole("group", { name: `Rule ${number}` });
  const editRules = ({ db }) => {
    const { Permissions } = db.Sources[2];
    Permissions[0].HTTP.Methods.push("POST");
    Permissions.unshift({ Action: "deny", HTTP: { PathExact: "/v1/admin", Header: [{ Name: "host", Suffix: ".com" }] } });
  };
  changes("edits, adds and reorders HTTP rules", editRules, async () => {
    await view.goto("dc1/intentions/web/db");
    await rule(1).getByLabel("POST").check();
    for (const action of ["deny", ""]) await view.page.getByLabel("Action").selectOption(action);
    await press("Add rule");
    await rule(2).getByLabel("Rule 2").selectOption("deny");
    await rule(2).getByRole("textbox", { name: "Path" }).fill("/v1/admin");
    await rule(2).getByRole("combobox", { name: "Path" }).selectOption("is");
    await rule(2).getByRole("button", { name: "Add header" }).click();
    await rule(2).getByLabel("Name").fill("host");
    await rule(2).getByLabel("Value").fill(".com");
    await rule(2).getByLabel("Comparison").selectOption("ends with");
    await rule(2).getByLabel("Move up").click();
    await checkPage(view, "http-rules");
    await save();
  });

  changes("does not save an empty path, which would match all requests", nothing, async () => {
    await view.goto("dc1/intentions/web/db");
    await rule(2).getByRole("textbox", { name: "Path" }).fill("");
    await save(/Enter the path of rule 2/);
  });

  changes("does not allow all methods when the last one is cleared", nothing, async () => {
    await view.goto("dc1/intentions/web/db");
    for (const method of ["GET", "POST"]) await view.page.getByLabel(method, { exact: true }).last().uncheck();
    await save(/Choose the methods/);
  });

  changes("does not save a name with a pasted space", nothing, async () => {
    await type("dc1/intentions/new?to=db", "Source", "shop ");
    await save(/Remove the spaces/);
  });

  changes("does not end the requirement of a JWT with the last intention", nothing, async () => {
    await view.goto("dc1/intentions/web/vault");
    await confirm("Delete", /no longer require a JWT/);
  });

  changes("does not create an intention over another", nothing, async () => {
    await type("dc1/intentions/new?to=db", "Source", "WEB");
    await save(/already exists/);
  });

  changes("does not rename an intention to another", nothing, async () => {
    await type("dc1/intentions/old/db", "Source", "web");
    await save(/already exists/);
  });

  changes("loses no change that comes just before its write", (all) => (all.db.Meta.team = "late"), async (page) => {
    await type("dc1/intentions/web/db", "Description", "too late");
    const overtake = async (route) => {
      await put("config", { ...(await read(paths.db)), Meta: { team: "late" } });
      await route.continue();
    };
    await page.route((url) => url.pathname === "/v1/config", overtake, { times: 1 });
    await save(/changed in the meantime/);
  });

  changes("deletes the intention of a peer", (all) => all.db.Sources.shift(), async () => {
    await view.goto("dc1/intentions");
    await view.page.getByRole("link", { name: "web (peer east) → db", exact: true }).click();
    await confirm("Delete", /was deleted/);
  });

  changes("edits a config entry", (all) => (all.defaults.Meta.team = "new"), async () => {
    await view.goto(pageOf("defaults"));
    await field("Entry as JSON").fill((await field("Entry as JSON").inputValue()).replace('"old"', '"new"'));
    await save();
  });
});

describe("other forms", () => {
  for (const key of ["lock", "expiring"]) {
    changes(`edits the key ${key}`, (all) => (all[key].Value = btoa("a\r\nc")), async () => {
      const expiry = async () => Date.parse((await read(`kv/${key}?times`)).ExpireTime) || 0;
      const expires = await expiry();
      await view.goto(`dc1/kv?key=${key}`);
      await press("Edit");
      await field("Value").fill("a\nc");
      await save();
      assert.ok(Math.abs((await expiry()) - expires) < 60_000, "the expiration time stays");
    });
  }

  changes("keeps the expiration through an export and an import", nothing, async (page) => {
    await view.goto("dc1/kv?prefix=soon/");
    const [download] = await Promise.all([page.waitForEvent("download"), press("Export")]);
    await page.locator('input[type="file"]').setInputFiles(await download.path());
    await outcome(/imported/);
    assert.ok((await read("kv/soon/gone?times")).ExpireTime);
  });

  it("does not open the neighbor of a key with a leading slash", async () => {
    await view.goto("dc1/kv?key=/lock");
    assert.match(await view.page.locator(".pane").locator(".problem, .empty, pre").first().innerText(), /cannot address/);
  });

  changes("releases a lock", (all) => delete all.lock.Session, async () => {
    await view.goto("dc1/kv?key=lock");
    await confirm("Release", /was released/);
  });

  changes("configures autopilot", (all) => (all.autopilot.MinQuorum = 5), async () => {
    await type("dc1/cluster?tab=servers", "Min quorum", "5");
    await save();
    assert.deepEqual(view.problems, []);
  });
});
