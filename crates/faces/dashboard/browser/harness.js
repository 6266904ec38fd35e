// Helpers of the browser tests. crates/dev/e2e/tests/operations/browser.rs starts their swarm.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, test as nodeTest } from "node:test";
import { setTimeout } from "node:timers/promises";
import axe from "axe-core";
import { address, browser, page, sh } from "./browser.js";

export const MARKUP = "<img src=x onerror=alert(1)>";
export const CREATE = "docker service create -d --no-resolve-image --stop-grace-period 1s";

/** A wait ends with its condition, so a long limit costs only a failing test time. */
const PATIENCE_MS = 75_000;
page.setDefaultTimeout(PATIENCE_MS);

const service = { image: "busybox", stop_grace_period: "1s", command: ["sh", "-c", "echo up on $$NODE; httpd -f"] };
const STACK = {
  version: "3.8",
  services: {
    web: {
      ...service,
      environment: { NODE: "{{.Node.Hostname}}", NOTE: MARKUP, COLOUR: "red" },
      deploy: { replicas: 3, labels: { "skep.http": "shop.test" }, update_config: { parallelism: 0 } },
    },
    db: {
      ...service,
      secrets: ["key"],
      volumes: ["data:/data"],
      deploy: {
        placement: { constraints: ["node.hostname == node2"] },
        resources: { reservations: { memory: "512M" } },
      },
    },
  },
  secrets: { key: { file: "stack.json" } },
  volumes: { data: {} },
};

/** @type {string[]} */
const errors = [];
page.on("pageerror", (error) => errors.push(String(error.stack)));
page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && errors.push(message.text()));
after(() => browser.close());

/**
 * A test also fails on an exception in the page, and on a breach of its content policy.
 * @type {(name: string, body: () => Promise<void>) => void}
 */
export const test = (name, body) =>
  nodeTest(name, async () => {
    await page.keyboard.press("Escape");
    await body().catch(async (error) => {
      throw new Error(`${error.message}\n${errors}\nThe page shows: ${await page.locator("main").innerText()}`);
    });
    assert.deepEqual(errors.splice(0), []);
  });

/** @type {(script: string, text: string) => Promise<void>} */
export async function soon(script, text) {
  for (const end = Date.now() + PATIENCE_MS; !sh(`(${script}) 2>&1 || :`).includes(text); await setTimeout(200)) {
    assert(Date.now() < end, `\`${script}\` did not say ${text}`);
  }
}

/** The pages that are tabs of an entry of the menu. */
const GROUPS = {
  Services: ["Tasks", "Automation"],
  Secrets: ["Configs", "Registries"],
  Alerts: ["Timeline", "Audit"],
  Nodes: ["Networks", "Containers", "Images", "Disks"],
  Settings: ["Accounts", "Tokens", "Exposure"],
};

/** @param {string} title */
export async function open(title) {
  /** @type {(list: string, name: string) => Promise<void>} */
  const click = (list, name) => page.getByRole("navigation", { name: list }).getByRole("link", { name }).click();
  const [entry] = Object.entries(GROUPS).find(([, titles]) => titles.includes(title)) ?? [title];
  await click("Pages", entry);
  if (entry !== title) await click("Group", title);
}
/** @param {string} name */
export const follow = (name) =>
  page
    .locator("main")
    .getByRole("link", { name, exact: true })
    .and(page.locator(':not([aria-label="Group"] *)'))
    .first()
    .click();
/** @param {string} name */
export const press = (name) => page.getByRole("button", { name, exact: true }).click();
/** @param {string} name of a button in the heading's menu */
export async function pressInMenu(name) {
  await page.locator(".more > summary").click();
  await press(name);
}
/**
 * Returns the name in each row.
 * @param {string} name of the table
 */
export const rowNames = (name) =>
  page.getByRole("table", { name, exact: true }).locator("td:first-child > a").allInnerTexts();
/** @param {string | RegExp} text */
export const sees = (text, selector = "main") => page.locator(selector, { hasText: text }).first().waitFor();

/**
 * Fills in the dialog, and waits until its action has succeeded or shows `outcome`.
 * @param {Record<string, string>} values
 */
export async function confirm(values = {}, outcome = "") {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(values)) await dialog.locator(`[name="${label}"]`).fill(value);
  await dialog.locator("[type=submit]").click();
  await (outcome ? sees(outcome, "dialog") : dialog.waitFor({ state: "detached" }));
}

const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 800 };

/**
 * Saves the page in light, in dark and on a phone, and leaves it as it was.
 * @param {string} path without an ending
 */
async function savePictures(path) {
  const size = page.viewportSize() ?? DESKTOP;
  const wasDark = await page.evaluate(() => matchMedia("(prefers-color-scheme: dark)").matches);
  for (const kind of ["light", "dark", "narrow"]) {
    await page.emulateMedia({ colorScheme: kind === "dark" ? "dark" : "light" });
    await page.setViewportSize(kind === "narrow" ? PHONE : DESKTOP);
    await page.screenshot({ path: `${path}.${kind}.png`, animations: "disabled" });
  }
  await page.emulateMedia({ colorScheme: wasDark ? "dark" : "light" });
  await page.setViewportSize(size);
}

/** Runs in the page. Returns the visible elements that are amber without being a warning. */
function amberWithoutWarning() {
  /** @param {string} colour */
  function isAmber(colour) {
    const [red, green, blue, alpha = 1] = colour.match(/[\d.]+/g)?.map(Number) ?? [];
    return colour.startsWith("rgb") && alpha > 0.5 && red > green && green - blue > 20;
  }
  const elements = [...document.querySelectorAll("body *")].filter((element) => {
    const { color, backgroundColor } = getComputedStyle(element);
    return [color, backgroundColor].some(isAmber) && !element.closest(".warning, .note, .meter.full, .xterm");
  });
  return elements.map((element) => element.outerHTML.slice(0, 100));
}

/** Runs in the page. Returns the text outside logs, files and commands. */
function proseOfPage() {
  const copy = /** @type {HTMLElement} */ (document.body.cloneNode(true));
  for (const verbatim of copy.querySelectorAll("pre, code, .log, .cm-editor, .xterm")) verbatim.remove();
  return copy.textContent ?? "";
}

/**
 * Checks the page for accessibility, width, the meaning of amber, and raw times and codes.
 * SKEP_SCREENSHOTS names a folder for its pictures.
 * @param {string} name
 */
export async function look(name) {
  await page.waitForFunction(() => !document.querySelector("[aria-busy]"));
  if (process.env.SKEP_SCREENSHOTS) await savePictures(`${process.env.SKEP_SCREENSHOTS}/${name}`);
  if (await page.evaluate("!window.axe")) await page.evaluate(axe.source);
  /** @type {axe.Result[]} */
  const violations = await page.evaluate("axe.run({ resultTypes: ['violations'] }).then((it) => it.violations)");
  errors.push(...violations.map((it) => `${name}: ${it.id}: ${it.nodes[0].html}`));
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
  assert.deepEqual(await page.evaluate(amberWithoutWarning), [], `${name} has amber that is no warning`);
  assert.doesNotMatch(await page.evaluate(proseOfPage), /\d{4}-\d\d-\d\dT\d\d:|urn:ietf/);
  assert.equal(await page.locator("img[src=x]").count(), 0);
}

writeFileSync("stack.json", JSON.stringify(STACK));
sh("docker stack deploy --resolve-image never -c stack.json shop");
await soon("docker stack ps shop | grep -c 'Running *Running'", "4");
await page.goto(address);
