// Builds the page into dist/. Builds are reproducible: the output contains no dates or path hashes, and the bundler version is pinned.
import { build } from "esbuild";
import { copyFile, mkdir, readFile, rm } from "node:fs/promises";

// The licenses of the bundled libraries require their notices in each copy.
const { packages } = JSON.parse(await readFile("package-lock.json", "utf8"));
const bundled = Object.keys(packages).filter((path) => path && !packages[path].dev);
const licenses = await Promise.all(bundled.map(async (path) => `/*! ${path.replace("node_modules/", "")}\n${await readFile(`${path}/LICENSE`, "utf8")}*/`));
const out = process.argv[2] ?? "dist";
await rm(out, { recursive: true, force: true });
await mkdir(out, { recursive: true });
await build({
  entryPoints: { app: "src/main.tsx" },
  outdir: out,
  bundle: true,
  minify: true,
  format: "esm",
  target: "es2022",
  charset: "utf8",
  legalComments: "none",
  banner: { js: licenses.join("\n") },
  jsx: "automatic",
  jsxImportSource: "preact",
  logLevel: "warning",
});
await build({ entryPoints: ["src/app.css"], outfile: `${out}/app.css`, minify: true, charset: "utf8" });
await copyFile("src/index.html", `${out}/index.html`);
await copyFile("src/icon.svg", `${out}/icon.svg`);
