import assert from "node:assert/strict";
import { page, sh, signIn } from "./browser.js";
import { CREATE, confirm, follow, look, MARKUP, open, press, sees, soon, test } from "./harness.js";

await signIn();

/** @param {string} name */
const buttons = (name) => page.getByRole("button", { name, exact: true }).count();

test("a scheduled service is run by a button, and its failure shows with the output", async () => {
  await open("Automation");
  await sees("No service has automation.");
  sh(`${CREATE} --name report --label skep.cron=@yearly busybox sh -c 'echo "${MARKUP}"; exit 3'`);
  await press("Run now report");
  await confirm();
  await sees("Run 1 failed", "td");
  await follow("report");
  await sees("Run 1, on request, started.");
  await sees("failed", "td .badge.bad");
  assert.equal((await buttons("Scale report")) + (await buttons("Restart report")), 0);
  await look("runs");
  await press("Output of run 1");
  await sees(MARKUP, "dialog pre");
  await look("output");
});

test("scaling a service with autoscaling changes its bounds", async () => {
  sh(`${CREATE} --name api --label skep.scale=1..4 --label skep.scale.cpu=0.5 busybox sleep 1d`);
  await open("Services");
  await press("Scale api");
  assert.equal(await page.getByLabel("Maximum").inputValue(), "4");
  await confirm({ Minimum: "2" });
  await soon("docker service ls -f name=api", "2/2");
  await open("Automation");
  await sees("2 to 4 tasks");
});

test("a canary is promoted", async () => {
  assert.equal(await buttons("Promote shop_web"), 0);
  sh("docker service update -d --no-resolve-image --label-add skep.canary=10%,1h --env-add COLOUR=blue shop_web");
  await sees("on trial");
  await look("automation");
  await press("Promote shop_web");
  await confirm();
  await sees("the last one passed");
  await open("Timeline");
  await sees("Service shop_web: A user promoted the canary");
});

test("a stack's page has its quota", async () => {
  sh("skep quota set shop --replicas 10 --cpus 2.5");
  await open("Stacks");
  await follow("shop");
  await sees("Quota of replicas: 4 of 10");
  await sees("Quota of CPUs: 2.5, but a service has no limit");
});

test("a run of a command inside a task has the command's name", async () => {
  sh("skep settings set automation.other-tools=true");
  const job = "-l 'ofelia.job-exec.tidy.schedule=@every 2s' -l ofelia.job-exec.tidy.command=true";
  sh(`${CREATE} --name cellar -l ofelia.enabled=true ${job} busybox sleep 1d`);
  await open("Automation");
  await follow("cellar");
  await page.getByRole("cell", { name: "tidy", exact: true }).first().waitFor();
});
