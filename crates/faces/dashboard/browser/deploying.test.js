import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { address, page, sh, signIn } from "./browser.js";
import { confirm, follow, look, MARKUP, open, press, pressInMenu, sees, soon, test } from "./harness.js";

await signIn();

const QUICK = `x-quick: &quick
  image: busybox
  stop_signal: SIGKILL
  deploy: { update_config: { monitor: 1ms } }
`;
const BLOG = `${QUICK}services:
  db:
    <<: *quick
    command: sleep 1d
    volumes: [posts:/data]
    secrets: [key]
  migrate:
    <<: *quick
    command: sh -c "echo 'step 1 ${MARKUP}'; exit 0"
    depends_on: [db]
  web:
    <<: *quick
    command: httpd -f
    environment: { TITLE: "\${TITLE:?}" }
    volumes: [./bin:/app:ro]
    labels: { colour: red }
    deploy: { labels: { skep.http: blog.test }, update_config: { monitor: 1ms } }
    depends_on:
      migrate: { condition: service_completed_successfully }
volumes: { posts: {} }
secrets: { key: { file: key.bin } }
`;

/** @param {string} text */
const write = (text) => page.getByLabel("Text of compose.yaml").fill(text);

/** @param {string} outcome */
async function deploy(outcome) {
  await confirm();
  await sees(outcome, ".rollout h2 + .badge");
}

test("a pasted file shows the loader's error at its line, and deploys nothing", async () => {
  await open("Stacks");
  await follow("New stack");
  await look("new-stack");
  await write("services:\n  web:\n    image: busybox\n    imagee: busybox\n");
  await sees("imagee", ".cm-line:nth-child(4) + .remark.bad");
  await sees("compose.yaml:4", ".verdict");
  await look("editor-error");
  await write("services:\n  web:\n    image: busybox\n");
  await sees("The files are valid: 1 service");
  assert.equal(await page.locator(".remark").count(), 0);
  await press("Discard");
});

test("a dropped folder becomes the draft, with its subfolders and without .git", async () => {
  for (const folder of ["settings", ".git"]) {
    mkdirSync(`notes/${folder}`, { recursive: true });
    writeFileSync(`notes/${folder}/app.env`, "A=1");
  }
  writeFileSync("notes/compose.yaml", "services: { app: { image: busybox, env_file: settings/app.env } }");
  const box = await page.locator(".workbench").boundingBox();
  assert(box);
  const data = { items: [], files: [`${process.cwd()}/notes`], dragOperationsMask: 1 };
  const session = await page.context().newCDPSession(page);
  for (const type of /** @type {const} */ (["dragEnter", "dragOver", "drop"])) {
    await session.send("Input.dispatchDragEvent", { type, x: box.x + box.width / 2, y: box.y + 50, data });
  }
  await sees("settings/app.env", ".files");
  await sees("The files are valid: 1 service");
  assert.doesNotMatch(await page.locator(".files").innerText(), /\.git/);
  await press("Discard");
});

test("an uploaded folder is planned, rolled out, and drawn", async () => {
  mkdirSync("blog/bin", { recursive: true });
  const files = {
    "compose.yaml": BLOG,
    ".env": "TITLE=private\n",
    "key.bin": "\0\x01",
    "bin/run": "#!/bin/sh\necho ran",
  };
  for (const [path, content] of Object.entries(files)) writeFileSync(`blog/${path}`, content);
  await page.getByLabel("Upload a folder").setInputFiles("blog");
  await sees("The files are valid: 3 services");
  await look("editor");
  await press("Review plan");
  await sees(/blog_webcreate.*Waits for blog_migrate/, "dialog li");
  await look("plan");
  assert.equal(sh("docker service ls -q -f name=blog"), "");
  await deploy("deployed");
  await sees(/web.*running.*blog\.test.*after migrate has completed/, ".member");
  await sees(/db.*blog_posts.*on node\d/, ".member");
  await sees("Up", "[aria-label=Status].good");
  await sees(/Revision 1\d+ \w+ ago by ada.*db, migrate, web/, '[aria-label="Last change"]');
  await sees(/Not backed upblog_posts.*no backup target/, "[aria-label=Data].bad");
  await look("stack");
  assert.equal(sh("docker exec blog_web.1 sh -c '/app/run; echo $TITLE'"), "ran\nprivate");
  assert.equal(sh("docker exec blog_db.1 od -An -tx1 /run/secrets/key"), "00 01");
});

test("a rollout is followed live, its failure shows the output, and no list shows the stack as well", async () => {
  await follow("Deploy");
  await sees(".env", ".files");
  // The constraint holds the rollout until the test has seen it.
  await write(BLOG.replace('exit 0"', 'exit 7"\n    deploy: { placement: { constraints: [node.labels.go == 1] } }'));
  await press("Review plan");
  await deploy("deploying");
  await sees(/blog_migrate.*0 of 1/, ".steps li");
  await look("rollout");
  sh("docker node update --label-add go=1 node1");
  await sees("rolled back", ".rollout h2 + .badge");
  await sees(`step 1 ${MARKUP}`, ".output");
  await sees("Revision 2, rolled back", '[aria-label="Last change"]');
  await look("rolled-back");
  for (const [title, row] of Object.entries({ Stacks: "tr", Overview: "section" })) {
    await open(title);
    await sees("blog", `${row}:has(a:text-is("blog")):has(.badge:is(.warning, .bad))`);
    await sees("blog_migrate");
  }
});

test("an edit keeps the hidden .env, and the history shows its changes and rolls it back", async () => {
  const colour = "docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Labels.colour}}' blog_web";
  await follow("blog");
  await follow("Deploy");
  await write(BLOG.replace("colour: red", "colour: blue"));
  await press("Review plan");
  await deploy("deployed");
  assert.equal(sh(`${colour}; docker exec blog_web.1 sh -c 'echo $TITLE'`), "blue\nprivate");
  await follow("History");
  await press("Changes of revision 3");
  await page.getByLabel("Compared with").selectOption("1");
  await sees("colour: blue", "pre ins");
  await look("changes");
  await press("Close");
  await sees("runs revision 3", ".timeline");
  await look("history");
  await press("Roll back to revision 1");
  await deploy("deployed");
  assert.equal(sh(colour), "red");
});

test("a stack has one main button and six tabs, and the URLs of its earlier tabs go on working", async () => {
  assert.deepEqual(await page.locator(".heading button:visible").allInnerTexts(), ["Redeploy"]);
  await page.locator(".more > summary").click();
  await sees("Roll back", ".more");
  assert.deepEqual(await page.locator(".more button").allInnerTexts(), ["Restart", "Roll back", "Stop", "Remove"]);
  await sees("Remove", ".destructive");
  await look("stack-menu");
  await page.keyboard.press("Escape");
  assert.equal(await page.locator(".more[open]").count(), 0);
  const tabs = await page.getByRole("navigation", { name: "Views" }).getByRole("link").allInnerTexts();
  assert.deepEqual(tabs, ["Overview", "Services", "Logs", "History", "Variables", "Deploy"]);
  for (const [path, tab, text] of [
    ["traffic", "Services", "Traffic by route"],
    ["timeline?kind=deploy", "History", "runs revision 1"],
    ["command", "Services", "Run a command"],
    ["edit", "Deploy", "compose.yaml"],
    ["git", "Deploy", "Repository"],
    ["previews", "Deploy", "Previews are off"],
  ]) {
    await page.goto(`${address}/#/stacks/blog/${path}`);
    await sees(text);
    await sees(tab, "[aria-label=Views] [aria-current=page]");
  }
  await follow("Overview");
});

test("an edit that leaves data behind is refused until an option names the volume", async () => {
  await soon("docker exec blog_db.1 touch /data/post && echo written", "written");
  await follow("Deploy");
  await write(BLOG.replaceAll("posts", "drafts"));
  await press("Review plan");
  await sees("--give-up blog_posts");
  await page.getByText("Options", { exact: true }).click();
  await page.getByLabel("Volumes, paths and variables to give up").fill("blog_posts");
  await press("Review plan");
  await sees("Its data stays in the volume blog_posts", "dialog");
  await page.keyboard.press("Escape");
  await press("Discard");
});

test("a new version of a secret reaches its service at the same path", async () => {
  await open("Secrets");
  await press("New version of blog_key");
  await look("new-version");
  await confirm({ Value: "nëw" });
  await sees("blog_key2blogblog_db", "tr");
  await soon("docker exec blog_db.1 cat /run/secrets/key", "nëw");
});

test("the search finds a stack by keyboard alone, and the stack is removed", async () => {
  await page.keyboard.press("Control+k");
  await page.keyboard.type("blog");
  await sees("blog.test", "[role=option]");
  await look("search");
  await page.keyboard.press("Enter");
  await pressInMenu("Remove blog");
  await confirm();
  await soon("echo left: $(docker service ls -q -f name=blog | wc -l)", "left: 0");
});

test("a removed stack with data is taken down, and new files must not replace its passwords unasked", async () => {
  await sees(/blog.*taken down/, "tr");
  await follow("blog");
  await sees("blog_posts", ".empty");
  assert.deepEqual(await page.locator(".heading button").allInnerTexts(), ["Deploy"]);
  await look("taken-down");
  await open("Stacks");
  await follow("New stack");
  await page.locator("[name=Name]").fill("blog");
  await sees("Replace the files and passwords of blog", "label:has(:required)");
  await press("Discard");
});

test("a stack is deployed from git, and follows its branch until it is told not to", async () => {
  mkdirSync("repository/deploy", { recursive: true });
  writeFileSync(
    "repository/deploy/compose.yaml",
    `${QUICK}services: { app: { <<: *quick, command: "sleep \${TIME:?}" } }`,
  );
  const folder = sh(`cd repository; git init -q -b live; git add .
    git -c user.name=Test -c user.email=test@example.com commit -qm 'Add the app'; pwd`);
  await open("Stacks");
  await follow("New stack");
  await follow("Git");
  const values = { Name: "wiki", Repository: folder, Branch: "live", Path: "deploy", Variables: "TIME=1d" };
  for (const [name, value] of Object.entries(values)) await page.locator(`[name=${name}]`).fill(value);
  await look("git");
  await press("Review plan");
  await confirm({}, "/skep/stacks/wiki/webhook");
  await press("Close");
  await sees("deployed", ".rollout h2 + .badge");
  await sees(`Runs commit ${sh("git -C repository rev-parse HEAD").slice(0, 7)} on live`, ".meta");
  await look("following");
  await press(`Stop following ${folder}`);
  await confirm();
  await page.getByRole("button", { name: "Look now" }).waitFor({ state: "detached" });
  await follow("History");
  await sees("Add the app");
});
