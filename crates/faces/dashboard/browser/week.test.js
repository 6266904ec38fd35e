// The chores of a week with the Django project of crates/dev/e2e/tests/deploy/week.rs, each by a form.
import assert from "node:assert/strict";
import { page, sh, signIn } from "./browser.js";
import { confirm, follow, look, open, press, pressInMenu, sees, soon, test } from "./harness.js";

// Every start of Django takes seconds of processor time.
page.setDefaultTimeout(240_000);
await signIn();
sh("for node in node2 node3; do docker node update --availability pause $node; done");

/** @param {string} text */
const siteSays = (text, host = "club.test") => soon(`curl -sS -m 20 --noproxy '*' -H 'Host: ${host}' $NODE1`, text);

/** @param {string} script changes the project, which is then committed */
const commit = (script) =>
  sh(`cd club; ${script}; git add .; git -c user.name=Test -c user.email=test@example.com commit -qm Change`);

/** @param {string} tab */
async function openClub(tab) {
  await open("Stacks");
  await follow("club");
  await follow(tab);
}

/** @param {number} revision */
const isDeployed = (revision) => sees("deployed", `.rollout h2:has-text("${revision}") + .badge`);

/** @param {string} name */
async function addAdmin(name) {
  await openClub("Services");
  await page.locator("[name=Service]").selectOption("web");
  await page
    .getByLabel("Command")
    .fill(`python3 -m django createsuperuser --noinput --email a@b.test --username ${name}`);
  await press("Run");
  await sees("ended with 0");
}

test("a release from git gets an admin, and the logs have the worker's welcome", async () => {
  commit("chmod +x postgres; git init -qb main");
  await open("Stacks");
  await follow("New stack");
  await follow("Git");
  const values = { Name: "club", Repository: `${process.cwd()}/club`, Branch: "main" };
  for (const [name, value] of Object.entries(values)) await page.locator(`[name=${name}]`).fill(value);
  await press("Review plan");
  await confirm({}, "webhook");
  await press("Close");
  await isDeployed(1);
  await addAdmin("ada");
  await siteSays("first Club [ada]");
  await soon("skep logs -p club worker", "welcomed");
  await open("Logs");
  await page.getByLabel("Search logs").fill("welcomed");
  await sees(/club_worker.*welcomed ada/);
});

test("a variable is changed and rolled back", async () => {
  await openClub("Variables");
  await press("Change TITLE");
  await confirm({ Value: "Guild" }, "environment.TITLE");
  await confirm();
  await isDeployed(2);
  await siteSays("first Guild [ada]");
  await pressInMenu("Roll back club");
  await sees("has changed only TITLE", "dialog");
  await page.getByLabel("Keys and variables that return").fill("TITLE");
  await confirm({}, "These return to their old values: TITLE");
  await confirm();
  await isDeployed(3);
  await siteSays("first Club [ada]");
});

test("the site is stopped and started", async () => {
  await pressInMenu("Stop club");
  await confirm();
  await siteSays("maintenance");
  await press("Start club");
  await confirm();
  await siteSays("[ada]");
});

test("the database is backed up, moved and restored", async () => {
  await open("Backups");
  await press("Set the target");
  await confirm({ URL: `${sh("mkdir target; pwd")}/target`, Schedule: "@yearly" }, "SKEP1-");
  await press("Close");
  await open("Volumes");
  await follow("club_data");
  await press("Back up club_data");
  await confirm();
  const restore = page.getByRole("button", { name: /^Restore club_data from/ }).first();
  await restore.waitFor();
  await addAdmin("mistake");
  sh("docker node update --availability active node2");
  await open("Volumes");
  await press("Move club_data");
  await page.locator("[name=Node]").selectOption({ label: "node2" });
  await confirm();
  await sees("club_datanode2ready", "tr");
  await siteSays("[ada mistake]");
  await follow("club_data");
  await restore.click();
  await confirm({}, "kept for a day");
  await confirm();
  await siteSays("[ada]");
});

test("a branch gets a preview with a copy of the data", async () => {
  sh("docker node update --availability pause node2");
  commit("git switch -qc next; sed -i \"s/'first %s/'second %s/\" app/site_urls.py");
  await openClub("Deploy");
  await follow("Previews");
  await press("Enable previews");
  await page.getByLabel("Begin with a copy").check();
  await confirm({ Domain: "try.test", Branches: "next" });
  for (const [Name, Value] of Object.entries({ TITLE: "Trial", PASSWORD: "own" })) {
    await press("Add a variable");
    await confirm({ Name, Value });
  }
  await sees(/next\s*running/, "tr");
  await siteSays("second Trial [ada]", "next.try.test");
});

test("a push whose build fails shows the build's output", async () => {
  commit(`git switch -q main; sed -i 's/^volumes:/  tool: {build: .}\\n&/' compose.yaml
    docker tag busybox skep.internal/club/base
    printf 'FROM skep.internal/club/base\\nRUN echo $((6 * 7)) errors; exit 1' >Dockerfile`);
  await openClub("Overview");
  await page.getByRole("button", { name: "Look now" }).click();
  await sees("cannot build tool");
  await look("failed-build");
  assert.equal(await page.locator("main").getByText("cannot build tool").count(), 1);
  await follow("Output of its builds");
  await sees("42 errors", "pre");
  await siteSays("first Club [ada]");
});
