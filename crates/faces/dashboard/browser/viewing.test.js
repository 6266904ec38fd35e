import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import "./wording.js";
import { page, sh, signIn } from "./browser.js";
import { CREATE, confirm, follow, look, MARKUP, open, press, rowNames, sees, soon, test } from "./harness.js";

await signIn();

test("the picture has every node and task, follows changes, and highlights a service", async () => {
  await sees(/node2.*shop_db\.1/, ".node");
  sh(`${CREATE} --name agent --mode global skep/whoami`);
  await sees("Tasks77 running", ".totals a");
  await sees(/node3.*CPU [\d.]+%.*agent\.node3/, ".node");
  await look("overview");
  await page.getByLabel("Highlight").selectOption("shop_db");
  await sees("shop_db.1", ".marked");
  assert.equal(await page.locator(".faded").count(), 6);
  await look("highlight");
});

test("a service that cannot run is explained, and becomes an alert", async () => {
  sh(`skep settings set alerts.delay=1s; ${CREATE} --name large --reserve-memory 1T busybox`);
  await sees(/large: .*insufficient resources/, ".note");
  await follow("large");
  await sees("Each task reserves 1024 GiB", ".note");
  await look("explain");
  await open("Services");
  await sees("4 of 4");
  assert.deepEqual(await rowNames("services"), ["large", "agent", "shop_db", "shop_web"]);
  await open("Alerts");
  await sees("task-failing/large");
  await look("alerts");
});

test("a task that keeps crashing is explained also while it runs", async () => {
  const flags = "--name flaky --restart-delay 1ms --constraint node.hostname==node1 --mount src=flaky,dst=/a";
  sh(`${CREATE} ${flags} busybox sh -c 'echo >>/a/runs; [ $(wc -l </a/runs) = 3 ] && exec sleep 1d; exit 7'`);
  await sees("flaky.1 failed recently: task: non-zero exit (7)");
  sh("docker service rm flaky");
});

test("logs are merged over nodes, live, searchable also in ended tasks, and stay text", async () => {
  await open("Services");
  await follow("shop_web");
  await follow("Logs");
  for (const node of ["node1", "node2", "node3"]) await sees(`@${node} up on ${node}`);
  sh(`docker exec shop_web.2 sh -c 'printf "\\033[31mNeedle\\033[0m ${MARKUP}\\n" >/proc/1/fd/1'`);
  await sees(`Needle ${MARKUP}`);
  await look("logs");
  sh("docker kill shop_web.2");
  await follow("History");
  await sees("137", "td");
  await open("Logs");
  await page.getByLabel("Search logs").fill("needle");
  await sees(/1 line\..*shop_web\.2@node. Needle/);
  await look("all-logs");
});

test("a terminal opens in a task on a worker, and its shell ends with it", async () => {
  await open("Overview");
  await page.locator(".tile", { hasText: "shop_db.1" }).click();
  await follow("Terminal");
  await sees("/ #", ".xterm-rows");
  await page.keyboard.type("ls /run/secrets; stty size\n");
  await sees(/key\s*\d\d 1\d\d/, ".xterm-rows");
  await look("terminal");
  await page.keyboard.press("Shift+Tab");
  await sees("Inspect", ":focus");
  await page.keyboard.press("Enter");
  await soon("docker exec shop_db.1 ps | grep -c ' sh$'", "0");
  await press("Forward a port");
  await sees("skep port-forward", "dialog");
});

test("usage is drawn for an hour and a day, and reservations are set against capacity", async () => {
  await open("Nodes");
  await sees(/node2.*512.MiB of/, "tr");
  await page.getByLabel("CPUs per task").fill(sh("docker info -f {{.NCPU}}"));
  await page.getByLabel("Memory per task").fill("1");
  await sees("Yes. There is room for 3 such tasks: 1 on node1, 1 on node2 and 1 on node3.");
  await follow("node2");
  await sees(/Memory last [\d.]+.[MG]iB/);
  await look("usage");
  await press("24 hours");
  await follow("Tasks");
  await follow("shop_db.1");
  await follow("Usage");
  await sees(/Memory last [\d.]+.[KM]iB/);
});

test("every page has its objects from all nodes", async () => {
  sh(`docker -H $HOST3 create --name lone busybox; docker -H $HOST3 tag busybox rare
    docker volume create --label 'com.docker.stack.namespace==1+1,"${MARKUP}' odd; echo 1 | docker config create site -`);
  for (const [title, row] of Object.entries({
    Stacks: /shop.*2/,
    Services: /agentskep.whoami.*running3.3 global/,
    Tasks: "shop_db.1node2running",
    Nodes: "node1leader",
    Timeline: "Service large was created.",
    Domains: /shop.test ↗localin \d+ days/,
    Networks: /shop_default.*shop_db/,
    Secrets: "shop_key1shopshop_db",
    Configs: "site",
    Containers: "lonenode3",
    Images: /rare.*node3/,
    Disks: /node3.*MiB/,
    Settings: /alerts.delay.*1s/,
    Accounts: "ada",
    Volumes: MARKUP,
  })) {
    await open(title);
    await sees(row, "main :is(tr, li)");
    await look(title.toLowerCase());
  }
  const [download] = await Promise.all([page.waitForEvent("download"), press("CSV of volumes")]);
  assert(readFileSync(await download.path(), "utf8").includes(`"odd","node1","local","'=1+1,""${MARKUP}"`));
});

test("every setting has a plain name, alerts come first, and only a changed setting can be reset", async () => {
  await open("Settings");
  await sees(/Delay before an alert.*1s/, "li");
  const groups = await page.locator("main h2").allInnerTexts();
  assert.equal(groups[0], "Where alerts go");
  assert(!groups.includes("Other"), "a setting has no name in pages/settings.js");
  const resets = page.locator("li", { has: page.getByRole("button", { name: /^Reset/ }) }).locator("code");
  // A new swarm sets its encryption itself, and a reset would switch it off.
  assert.deepEqual(await resets.allInnerTexts(), ["alerts.delay"]);
  await press("Change “Report successful deploys”");
  await page.getByRole("dialog").getByRole("combobox").selectOption("on");
  await confirm();
  await soon("skep settings ls | grep alerts.deploys", "true");
  await press("Reset “Report successful deploys”");
  await confirm();
  await soon("skep settings ls | grep alerts.deploys", "false");
});

test("it works on a phone in the dark, and says when a node or the manager is gone", async () => {
  await page.setViewportSize({ width: 375, height: 760 });
  await page.emulateMedia({ colorScheme: "dark" });
  for (const title of ["Services", "Logs", "Overview"]) {
    await press("Menu");
    await open(title);
    await look(`phone-${title.toLowerCase()}`);
  }
  await page.setViewportSize({ width: 1360, height: 850 });
  sh("skep lab pause --name $LAB node3");
  await sees("Node node3 is down");
  await look("dark");
  sh("skep lab exec --name $LAB node1 -- pkill -9 -f '^[^ ]+ daemon --'");
  await sees("The manager does not answer");
  await soon("docker service rm large && echo removed", "removed");
  await sees("Services3", ".totals a");
});
