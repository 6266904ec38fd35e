// Starts the Chromium that is on the path, and signs in.
import { execSync } from "node:child_process";
import { chromium } from "playwright-core";

/**
 * Runs a script in which `docker` and `skep` talk to the lab's first host.
 * @param {string} script
 */
export const sh = (script) =>
  execSync(`set -e; skep() { "$SKEP" "$@"; }\n${script}`, { encoding: "utf8", stdio: "pipe" }).trim();

export const address = sh("skep dashboard");
export const browser = await chromium.launch({
  executablePath: sh("command -v chromium"),
  args: ["--disable-gpu", "--disable-quic", "--no-proxy-server", "--ignore-certificate-errors"],
});
export const page = await browser.newPage({ viewport: { width: 1360, height: 850 }, locale: "en-GB" });

export async function signIn(name = "ada", password = "correct-horse") {
  await page.getByLabel("Name", { exact: true }).fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}
