// Measures the page for `cargo xtask bench dashboard`, and prints a name and a number on each line.
import { address, browser, page, sh, signIn } from "./browser.js";

const TASKS = Number(process.argv[2]);
const ROUNDS = 5;
const CHANGES = 40;
/** Longer than the pause between two messages of a watch. */
const PAUSE_MS = 300;

/**
 * Returns the time of the first frame that has so many of these elements.
 * @type {(selector: string, count: number) => Promise<number>}
 */
const drawn = (selector, count) =>
  page.evaluate(
    async ({ selector, count }) => {
      while (document.querySelectorAll(selector).length !== count) await new Promise(requestAnimationFrame);
      await new Promise(requestAnimationFrame);
      return Date.now();
    },
    { selector, count },
  );

/** Scrolls up and down for long enough to include a round of samples. */
const framesPerSecond = () =>
  page.evaluate(async () => {
    let frames = 0;
    for (const end = performance.now() + 6000; performance.now() < end; frames++) {
      scrollBy(0, frames % 200 < 100 ? 30 : -30);
      await new Promise(requestAnimationFrame);
    }
    return frames / 6;
  });

await page.goto(address);
await signIn();
await drawn(".tile", TASKS);
const chromium = await page.context().newCDPSession(page);
for (let round = 1; round <= ROUNDS; round++) {
  await chromium.send("Network.clearBrowserCache");
  const begun = Date.now();
  await page.reload({ waitUntil: "commit" });
  console.log("first_picture_ms", (await drawn(".tile", TASKS)) - begun);
  console.log("picture_frames_per_s", await framesPerSecond());
}
// A change takes two to four frames, so its median needs many samples.
for (let round = 1; round <= CHANGES; round++) {
  await page.waitForTimeout(PAUSE_MS);
  const paused = round % 2;
  const begun = Date.now();
  sh(`docker node update --availability ${paused ? "pause" : "active"} node1`);
  console.log("change_written_ms", Date.now() - begun);
  console.log("change_shown_ms", (await drawn(".node .badge + .badge", paused)) - begun);
}
if (process.env.SKEP_SCREENSHOTS) await page.screenshot({ path: `${process.env.SKEP_SCREENSHOTS}/large.png` });
await page.goto(`${address}/#/tasks`);
await drawn("tbody tr", 100);
console.log("table_frames_per_s", await framesPerSecond());
await browser.close();
