import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { after } from "node:test";
import { address, page, sh, signIn } from "./browser.js";
import { CREATE, confirm, follow, look, MARKUP, open, press, rowNames, sees, test } from "./harness.js";

/** A site that logs its requests, and whose script answers with the status that is in a file. */
const SITE = `mkdir -p /cgi-bin; echo 200 >/status
  printf '#!/bin/sh\\necho "HTTP/1.0 $$(cat /status) Done"; echo' >/cgi-bin/page; chmod +x /cgi-bin/page
  echo hello >/index.html; exec httpd -f -vv -h /`;
const web = {
  image: "busybox",
  command: ["sh", "-c", SITE],
  stop_grace_period: "1s",
  deploy: { labels: { "skep.http": "blog.test" } },
};
writeFileSync("compose.yaml", JSON.stringify({ name: "blog", services: { web } }));
sh("docker stack rm shop; skep settings set alerts.delay=1s; skep deploy");

const visits = `-sk --noproxy * --rate 5/s --connect-to ::${process.env.NODE1}: https://blog.test/cgi-bin/page?[1-3000]`;
const visitor = spawn("curl", visits.split(" "), { stdio: "ignore" });
after(() => visitor.kill());
await signIn();

test("traffic is shown for each service and route, with deploys on the charts", async () => {
  await open("Services");
  await sees(/blog_web.*[1-9]\d*0.failed · [\d.]+.m?s/, "tr");
  await sees(/Requests, last.hour/, "th");
  assert.equal(await page.locator("th", { hasText: "Ports" }).count(), 0);
  await look("traffic-services");
  await open("Stacks");
  await follow("blog");
  await sees(/\d requests in the last.hour, 0.failed/, ".member");
  await follow("Services");
  await sees(/blog\.test.*blog_web[1-9]\d*0/, "tr");
  await open("Domains");
  await look("traffic-domains");
  await follow("blog.test");
  await sees(/Requests last [\d.]+\/min/);
  await page.locator(".deploy-mark.good").first().waitFor();
  await Promise.all([page.waitForResponse(/skep\/traffic.*route=blog.test&month=1/), press("30 days")]);
  await look("traffic-month");
  await press("1 hour");
});

test("a site that answers errors is not green, and its spike leads to the lines of that minute", async () => {
  sh("docker exec blog_web.1 sh -c 'echo 500 >/status'");
  await page.locator(".heading .badge.bad").waitFor();
  await sees(/Errors last .*peak [\d.]*[1-9]/, "figcaption");
  await sees(/[1-9]\d*.failed.\([\d.]+%\)/, ".meta .toned.bad");
  await look("traffic");
  const errors = page.getByRole("slider", { name: "Errors" });
  await errors.press("Enter");
  await sees("Logs of blog_web in this time");
  await sees("url:/cgi-bin/page", ".log");
  await look("minute");
  await page.goBack();
  await errors.locator(".u-over").click();
  await sees(/No entry matches.*0 lines/);
});

test("a red card gives its reason and comes first, and the overview counts the stacks that it leaves out", async () => {
  writeFileSync("idle.yaml", "services: { web: { image: busybox, deploy: { replicas: 0 } } }");
  sh("for name in a b c d e f g; do docker stack deploy --resolve-image never -c idle.yaml $name; done");
  await open("Overview");
  await sees("2 more stacks");
  await sees(/blog.*blog_web: .*(500|errors)/, ".stack-card.bad:first-child");
  assert.doesNotMatch(await page.locator("main").innerText(), /0 of 0 tasks/);
  await look("red-card");
  for (const [title, first] of Object.entries({ Stacks: "blog", Services: "blog_web" })) {
    await open(title);
    await sees("8 of 8");
    assert.equal((await rowNames(title.toLowerCase()))[0], first);
  }
  sh("docker stack rm a b c d e f g");
});

test("an alert leads to its cause, and an admin silences it", async () => {
  await open("Alerts");
  await press("Silence task-failing/blog_web");
  await confirm();
  await sees("The silence ends in", "td");
  await look("silences");
  await press("End the silence of task-failing/blog_web");
  await confirm();
  await sees("There are no silences.");
  await follow("task-failing/blog_web");
  await sees("blog_web", "h1");
});

test("the timeline has a crash's last lines as text, and keeps its filters in the URL", async () => {
  sh(`${CREATE} --name leak --restart-condition none busybox sh -c 'echo "last words ${MARKUP}"; exit 7'`);
  await open("Timeline");
  await sees(`last words ${MARKUP}`, "details[open]");
  await look("timeline");
  await page.getByLabel("Kind").selectOption("crash");
  await page.getByLabel("Text").fill("LAST WORDS");
  await press("Show");
  await page.reload();
  await sees("leak", ".timeline li:only-child");
  assert.equal(await page.getByLabel("Kind").inputValue(), "crash");
  await page.getByLabel("To", { exact: true }).fill("2020-01-01T00:00");
  await press("Show");
  await sees("No entry matches.");
  await follow("Clear");
  await follow("blog");
  await follow("History");
  await sees("deploy", ".timeline .badge.good");
  assert.equal(await page.getByText("last words").count(), 0);
});

test("older entries are loaded on demand", async () => {
  sh("for number in $(seq 100); do echo 1 | docker config create filler$number -; done");
  await open("Timeline");
  await sees("filler100", ".timeline");
  await press("Load older");
  await sees("deploy", ".timeline .badge.good");
});

test("logs are searched between two times, also of a removed service, and old lines have their date", async () => {
  sh("docker service rm leak");
  await page.clock.setSystemTime("2100-01-01");
  await open("Logs");
  await page.getByLabel("Time range").selectOption("Between two times");
  await page.getByLabel("Search logs").fill("last words");
  await page.getByLabel("From").fill("2020-01-01T00:00");
  await sees(/\d{4}-\d\d-\d\d [\d:]+ leak\.1@node. last words/, ".log");
  await look("logs-between");
  await page.getByLabel("To", { exact: true }).fill("2019-01-01T00:00");
  await sees("is after until");
});

test("a link from a message opens its page after signing in, and a reader cannot silence", async () => {
  sh("echo correct-horse | skep account create bob --role read-only --password-stdin; skep alert silence all");
  await open("Profile");
  await press("Sign out");
  await sees("Sign in to skep");
  await page.goto(`${address}/#/stacks/blog`);
  await signIn("bob");
  await sees("blog", "h1");
  await open("Alerts");
  await sees("The silence ends", "td");
  assert.equal(await page.getByRole("button", { name: /^(Silence|End) / }).count(), 0);
});
