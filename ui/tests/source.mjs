// Access to the sources for unit tests.
import { build } from "esbuild";

/** Compiles a source module, so that Node can load it. */
export async function load(name) {
  const built = await build({ entryPoints: [new URL(`../src/core/${name}.ts`, import.meta.url).pathname], bundle: true, write: false, format: "esm" });
  return import(`data:text/javascript;base64,${Buffer.from(built.outputFiles[0].contents).toString("base64")}`);
}
