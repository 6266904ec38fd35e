// Measures the page for `cargo xtask bench scale`, and prints a name and a number on each line.
import { address, browser, page, sh, signIn } from "./browser.js";

const NODES = process.argv[2];

/**
 * Waits for the first frame in which such an element has the text.
 * @type {(selector: string, text: string) => Promise<unknown>}
 */
const shown = (selector, text) =>
  page.waitForFunction(
    ({ selector, text }) => [...document.querySelectorAll(selector)].some((it) => it.textContent?.includes(text)),
    { selector, text },
  );

/** @type {(name: string, act: () => unknown, selector: string, text: string) => Promise<void>} */
async function time(name, act, selector, text) {
  const begun = Date.now();
  await act();
  await shown(selector, text);
  await page.evaluate(() => new Promise(requestAnimationFrame));
  console.log(`dashboard_${name}_s`, (Date.now() - begun) / 1000);
  if (process.env.SKEP_SCREENSHOTS) await page.screenshot({ path: `${process.env.SKEP_SCREENSHOTS}/${name}.png` });
}

const service = sh("docker service inspect --format '{{.ID}}' base1");
await page.goto(address);
await signIn();
await shown(".totals", `${NODES} ready`);
await time("first_picture", () => page.reload({ waitUntil: "commit" }), ".totals", `${NODES} ready`);
await time("nodes", () => page.goto(`${address}/#/nodes`), "tbody tr", "worker-");
await time("change_shown", () => sh("docker node update --label-add rack=north node1"), "tbody tr", "north");
await time("services", () => page.goto(`${address}/#/services`), "tbody tr", "base1");
await time("tasks_of_a_service", () => page.goto(`${address}/#/services/${service}/tasks`), "tbody tr", "base1.1");
await browser.close();
