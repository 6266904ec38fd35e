// Copies the libraries from node_modules to web/vendor, so that building skep needs no Node.js. --check only compares.
import { readFileSync, writeFileSync } from "node:fs";

const SOURCES = {
  "preact.js": "preact/dist/preact.mjs",
  "hooks.js": "preact/hooks/dist/hooks.mjs",
  "htm.js": "htm/dist/htm.mjs",
  "uplot.js": "uplot/dist/uPlot.esm.js",
  "uplot.css": "uplot/dist/uPlot.min.css",
  "xterm.js": "@xterm/xterm/lib/xterm.mjs",
  "xterm.css": "@xterm/xterm/css/xterm.css",
  "xterm-fit.js": "@xterm/addon-fit/lib/addon-fit.mjs",
  "yaml.js": "js-yaml/dist/browser/js-yaml.esm.min.mjs",
};

/** @param {string} path */
const read = (path) => readFileSync(path, "utf8");
const libraries = Object.entries(JSON.parse(read("package.json")).dependencies);
const licences = libraries.map(([name, version]) => `${name} ${version}\n\n${read(`node_modules/${name}/LICENSE`)}`);
const files = Object.entries(SOURCES).map(([name, source]) => [name, read(`node_modules/${source}`)]);

for (const [name, text] of [...files, ["LICENSES.txt", licences.join("\n\n")]]) {
  const path = `web/vendor/${name}`;
  if (!process.argv.includes("--check")) writeFileSync(path, text);
  else if (read(path) !== text) throw new Error(`${path} differs from its package: run \`npm run vendor\``);
}
