// Writes the libraries from node_modules to web/vendor, so that building skep needs no Node.js. --check only compares.
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";

/** Files that their packages publish ready for a browser. */
const COPIES = {
  "preact.js": "preact/dist/preact.mjs",
  "hooks.js": "preact/hooks/dist/hooks.mjs",
  "htm.js": "htm/dist/htm.mjs",
  "uplot.css": "uplot/dist/uPlot.min.css",
  "xterm.js": "@xterm/xterm/lib/xterm.mjs",
  "xterm.css": "@xterm/xterm/css/xterm.css",
  "xterm-fit.js": "@xterm/addon-fit/lib/addon-fit.mjs",
};

/** @param {string} path */
const read = (path) => readFileSync(path, "utf8");

const files = new Map(Object.entries(COPIES).map(([name, source]) => [name, read(`node_modules/${source}`)]));
const sources = Object.values(COPIES).map((source) => `node_modules/${source}`);

// Each file in bundles/ names the exports that the page uses. The rest of the library stays out of the binary.
for (const name of readdirSync("bundles")) {
  const { outputFiles, metafile } = buildSync({
    entryPoints: [`bundles/${name}`],
    bundle: true,
    minify: true,
    format: "esm",
    legalComments: "none",
    metafile: true,
    write: false,
  });
  files.set(name, outputFiles[0].text);
  sources.push(...Object.keys(metafile.inputs));
}

/** @param {string} name of a package */
function licence(name) {
  const { version } = JSON.parse(read(`node_modules/${name}/package.json`));
  return `${name} ${version}\n\n${read(`node_modules/${name}/LICENSE`)}`;
}

const packages = new Set(sources.flatMap((path) => path.match(/^node_modules\/((?:@[^/]+\/)?[^/]+)/)?.[1] ?? []));
files.set("LICENSES.txt", [...packages].sort().map(licence).join("\n\n"));

for (const [name, text] of files) {
  const path = `web/vendor/${name}`;
  if (!process.argv.includes("--check")) writeFileSync(path, text);
  else if (read(path) !== text) throw new Error(`${path} differs from its package: run \`npm run vendor\``);
}
for (const name of readdirSync("web/vendor")) {
  if (!files.has(name)) throw new Error(`web/vendor/${name} comes from no package: remove it`);
}
