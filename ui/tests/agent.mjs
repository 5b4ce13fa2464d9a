// Starts real agents and a browser for the tests; both are stopped at the end.
import { spawn } from "node:child_process";
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { chromium } from "playwright-core";

export const program = process.env.CONCORD_BIN ?? "consul";
const browserPath = process.env.CHROMIUM ?? "/usr/bin/chromium-headless-shell";
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const shots = process.env.SCREENSHOTS;
/** If `ACLS` is set, the agents require tokens and the pages use the management token. The same tests must pass. */
export const acls = Boolean(process.env.ACLS);
/** Secret ID of that token. */
export const SECRET = "6b6e5a0f-6f1c-4a5e-9f5c-0c2d5d9d1a11";
export const ACL = { enabled: true, default_policy: "deny", tokens: { initial_management: SECRET, agent: SECRET } };
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 800 };

/** Timeout of a step in milliseconds. Other programs may keep the machine busy. */
const TIMEOUT = Number(process.env.STEP_TIMEOUT ?? 60_000);

/** Returns one of 16 million loopback addresses, so that each agent can use the default ports. */
function loopbackAddress() {
  const byte = () => 1 + Math.floor(Math.random() * 254);
  return `127.${byte()}.${byte()}.${byte()}`;
}

export class Agent {
  /** Starts an agent with additional configuration and waits until it knows a leader. With `isDev`, it is a server in development mode. */
  static async start(more = {}, isDev = true) {
    const host = loopbackAddress();
    const dir = await mkdtemp(join(tmpdir(), "concord-ui-"));
    const config = {
      ports: { grpc: 8502 },
      bind_addr: host,
      client_addr: host,
      node_name: "n1",
      log_level: "info",
      ...(isDev ? {} : { data_dir: join(dir, "data") }),
      ...(acls ? { acl: ACL } : {}),
      ...more,
    };
    // Allows testing a new build of the page without rebuilding the agent.
    if (process.env.UI_DIR && !more.ui_config?.dir) config.ui_config = { ...config.ui_config, dir: process.env.UI_DIR };
    await writeFile(join(dir, "agent.json"), JSON.stringify(config));
    const child = spawn(program, ["agent", ...(isDev ? ["-dev"] : []), `-config-file=${join(dir, "agent.json")}`], { stdio: ["ignore", "pipe", "pipe"] });
    const agent = new Agent(child, dir, `http://${host}:8500`, config.acl?.tokens.initial_management);
    agent.name = config.node_name;
    agent.grpc = `${host}:8502`;
    [agent.lan, agent.wan] = [`${host}:8301`, `${host}:8302`];
    child.stdout.on("data", (data) => (agent.log += data));
    child.stderr.on("data", (data) => (agent.log += data));
    const ended = new Promise((_, fail) => child.on("exit", (code) => fail(new Error(`the agent ended with ${code}:\n${agent.log.slice(-4000)}`))));
    ended.catch(() => {});
    try {
      await Promise.race([ended, agent.#leader()]);
    } catch (error) {
      // The caller does not have the agent yet, so it must be stopped here.
      child.kill("SIGKILL");
      throw error;
    }
    return agent;
  }

  constructor(child, dir, url, token) {
    this.token = token;
    this.child = child;
    this.dir = dir;
    this.url = url;
    this.log = "";
  }

  async #leader() {
    const deadline = Date.now() + TIMEOUT;
    for (;;) {
      try {
        const answer = await fetch(`${this.url}/v1/status/leader`);
        if (answer.ok && (await answer.json()) !== "") {
          // The catalog contains the server once the leader has registered it.
          const nodes = await this.request("GET", "/v1/catalog/nodes?index=1&wait=5s");
          if (nodes.json().length > 0) return;
        }
      } catch {
        // The agent is not listening yet.
      }
      if (Date.now() > deadline) throw new Error(`no leader:\n${this.log.slice(-4000)}`);
      await new Promise((done) => setTimeout(done, 50));
    }
  }

  async request(method, path, body, token = this.token) {
    const headers = token ? { "X-Consul-Token": token } : {};
    const isRaw = body === undefined || typeof body === "string" || body instanceof Uint8Array;
    const text = isRaw ? body : JSON.stringify(body);
    const answer = await fetch(this.url + path, { method, headers, body: text });
    const content = await answer.text();
    if (!answer.ok && answer.status !== 404) throw new Error(`${method} ${path}: ${answer.status} ${content}`);
    return { status: answer.status, content, json: () => JSON.parse(content) };
  }

  put(path, body, token) {
    return this.request("PUT", path, body, token);
  }

  async stop() {
    if (this.child.exitCode !== null || this.child.signalCode !== null) return;
    const gone = new Promise((done) => this.child.on("exit", done));
    this.child.kill("SIGKILL");
    await gone;
    await rm(this.dir, { recursive: true, force: true });
  }
}

export async function startBrowser() {
  return chromium.launch({
    executablePath: browserPath,
    args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
  });
}

/** Describes the query parameters of a request that its route does not have in the OpenAPI description. */
function unknownParameters(paths, request) {
  const { pathname, searchParams } = new URL(request.url());
  const fits = (template) => new RegExp(`^${template.replace(/\{\w+\}/g, ".*")}$`).test(pathname);
  const operations = (pathname in paths ? [pathname] : Object.keys(paths).filter(fits)).flatMap((template) => paths[template][request.method().toLowerCase()] ?? []);
  if (operations.length === 0 || pathname.includes("/metrics-proxy/")) return [];
  const known = operations.flatMap(({ parameters = [] }) => parameters.map(({ name, $ref }) => name ?? $ref.split("/").at(-1)));
  return [...searchParams.keys()].filter((name) => !known.includes(name)).map((name) => `${request.method()} ${pathname} takes no ${name}`);
}

/** Opens a page that fails the test on script errors, refused content, unknown parameters and requests to other hosts (except `allowedHosts`). */
export async function openPage(browser, agent, { base = "/ui/", allowedHosts = [], token = acls ? SECRET : "", ...options } = {}) {
  const context = await browser.newContext({ viewport: DESKTOP, ...options });
  if (token) await context.addInitScript((secret) => localStorage.setItem("concord:token", secret), token);
  const page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT);
  const problems = [];
  const known = [agent.url, "blob:", "data:", ...allowedHosts];
  page.on("pageerror", (error) => problems.push(`script: ${error}`));
  page.on("console", (message) => {
    if (message.type() === "error" && /Content Security Policy|Refused/.test(message.text())) problems.push(message.text());
  });
  const { paths } = (await agent.request("GET", "/v1/openapi.json")).json();
  page.on("request", (request) => {
    problems.push(...unknownParameters(paths, request));
    if (!known.some((start) => request.url().startsWith(start))) problems.push(`request to ${request.url()}`);
  });
  return {
    page,
    problems,
    goto: (path) => page.goto(`${agent.url}${base}${path}`),
    row: (text) => page.locator(".list > li", { hasText: text }),
    close: () => context.close(),
  };
}

/** Selects a theme in the page's menu. */
async function theme(page, value) {
  await page.evaluate((chosen) => {
    const select = [...document.querySelectorAll(".frame select")].at(-1);
    select.value = chosen;
    select.dispatchEvent(new Event("change", { bubbles: true }));
  }, value);
}

async function scan(page, where) {
  const found = await page.evaluate(() => window.axe.run({ runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"] }));
  const problems = found.violations.map((v) => `${v.id}: ${v.nodes.map((n) => `${n.target} ${n.failureSummary}`).join("; ")}`);
  assert.deepEqual(problems, [], where);
}

/**
 * Checks the accessibility of the current page in the light and dark theme and on a phone, where nothing may be cut off.
 * Takes a screenshot for the documentation if requested; with `all`, also in the dark theme and on a phone.
 */
export async function checkPage(view, name, { all = false } = {}) {
  const { page } = view;
  assert.deepEqual(view.problems, [], name);
  if (acls) return;
  await page.evaluate(axe);
  const picture = async (file) => shots && (await page.screenshot({ path: `${shots}/${file}.png` }));
  for (const one of ["dark", "light"]) {
    await theme(page, one);
    await scan(page, `${name}, ${one}`);
    if (one === "light" || all) await picture(one === "light" ? name : `${name}-dark`);
  }
  await page.setViewportSize(PHONE);
  const [wide, room] = await page.evaluate(() => [document.documentElement.scrollWidth, innerWidth]);
  assert.ok(wide <= room, `${name} is ${wide} wide on a phone of ${room}`);
  await scan(page, `${name}, on a phone`);
  if (all) await picture(`${name}-phone`);
  await page.setViewportSize(DESKTOP);
}
