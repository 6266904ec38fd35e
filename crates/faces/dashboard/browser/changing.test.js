import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { page, sh, signIn } from "./browser.js";
import { CREATE, confirm, follow, look, MARKUP, open, press, pressInMenu, sees, soon, test } from "./harness.js";

await signIn();

/** @param {string} service */
const spec = (service) => sh(`docker service inspect -f '{{json .Spec}}' ${service}`);

/** @type {(old: string, next: string) => Promise<void>} */
async function edit(old, next) {
  // The editor draws only the lines in sight, so its text is read from the clipboard.
  await page.getByLabel("Text of spec.json").press("Control+a");
  await page.keyboard.press("Control+c");
  const text = await page.evaluate(() => navigator.clipboard.readText());
  await page.evaluate((edited) => navigator.clipboard.writeText(edited), text.replace(old, next));
  await page.keyboard.press("Control+v");
  await press("Review changes");
}

/** @param {string} service */
async function openEditor(service) {
  await open("Services");
  await follow(service);
  await follow("Edit");
}

test("a service is edited, with the difference shown first, and rolled back", async () => {
  const web = spec("shop_web");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await openEditor("shop_web");
  await edit("COLOUR=red", "COLOUR=blue");
  await sees("COLOUR=red", "del");
  await sees("COLOUR=blue", "ins");
  await look("difference");
  assert.equal(spec("shop_web"), web);
  await confirm();
  assert.equal(spec("shop_web"), web.replace("=red", "=blue"));
  await follow("Tasks");
  await look("service");
  await pressInMenu("Roll back shop_web");
  await sees("COLOUR=red", "ins");
  await confirm();
  assert.equal(spec("shop_web"), web);
  await open("Services");
  await sees(/roll(ing|ed) back/, "tr .badge:not(.good)");
});

test("an edit takes units, names unknown keys, outlives another page, and overwrites nobody's change", async () => {
  await openEditor("shop_db");
  await edit('"512M"', '"1s"');
  await sees("one of the units G, M, K");
  await edit('"MemoryBytes": "1s"', '"MemoryBytes": "0.25G"');
  await confirm();
  assert(spec("shop_db").includes('"MemoryBytes":268435456'));
  await page.reload();
  await edit("{", '{ "Replicaz": 2,');
  await sees("Unknown keys: shop_db.Replicaz");
  sh("docker service update -d --label-add other=1 shop_db");
  await follow("Logs");
  await follow("Edit");
  await edit('"Replicaz": 2', '"RollbackConfig": { "Parallelism": 2 }');
  await confirm({}, "Somebody has changed it meanwhile");
  assert(spec("shop_db").includes('"other":"1"'));
});

test("a service is scaled by keyboard alone, and restarted from the list", async () => {
  await open("Services");
  await sees("Check for newer images");
  await page.keyboard.type("/web");
  await sees("1 of 2");
  for (let stops = 0; !(await page.locator("button:focus", { hasText: "Scale" }).count()); stops++) {
    assert(stops < 20);
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Enter");
  await sees("Replicas", "dialog");
  for (const key of ["ArrowUp", "Enter"]) await page.keyboard.press(key);
  await sees("4/4");
  await sees("Scale", "button:focus");
  await press("Restart shop_web");
  await confirm();
  assert(spec("shop_web").includes('"ForceUpdate":1'));
});

test("a newer image is found and taken", async () => {
  /** @param {number} version */
  const build = (version) => sh(`printf 'FROM busybox\\nENV V=${version}' | docker build -q -t app -`);
  build(1);
  sh("docker service create -d --name app --init app sleep 1d");
  const newer = build(2);
  await page.getByLabel("Filter services").fill("");
  await sees("app:latest");
  await press("Check for newer images");
  await sees("Found 1 newer image");
  await look("newer-image");
  await press("Take newer image app");
  await soon("docker service inspect app", `app:latest@${newer}`);
});

test("the files of a worker's volume are listed, uploaded and downloaded", async () => {
  const file = { name: "ü &#%.html", mimeType: "text/html", buffer: Buffer.alloc(3e6, "<p>\xff", "latin1") };
  sh("docker exec shop_db.1 mkdir '/data/a ?b'");
  await open("Volumes");
  await sees(/shop_datanode2ready.*shop_db/, "tr");
  await follow("shop_data");
  await pressInMenu("Forget shop_data");
  await sees("the task shop_db.1 uses it", "dialog");
  await look("volume");
  await press("Cancel");
  await follow("Files");
  await follow("a ?b/");
  await sees("There are no files");
  await press("Upload a file");
  await page.locator("[type=file]").setInputFiles(file);
  await confirm();
  assert.equal(sh(`docker exec shop_db.1 stat -c %s '/data/a ?b/${file.name}'`), "3000000");
  const [download] = await Promise.all([page.waitForEvent("download"), follow(file.name)]);
  assert(readFileSync(await download.path()).equals(file.buffer));
  await look("files");
});

test("a prune reaches all nodes, and takes named volumes only when asked", async () => {
  sh("docker -H $HOST3 run --rm -v unused:/a busybox dd if=/dev/zero of=/a/b bs=1M count=50");
  await open("Disks");
  await sees(/node3.*50.MiB/, "tr");
  for (const withVolumes of [false, true]) {
    await press("Prune all nodes");
    await page.getByLabel("Named volumes").setChecked(withVolumes);
    await look("prune");
    await confirm();
    assert.equal(sh("docker -H $HOST3 volume ls -q"), withVolumes ? "" : "unused");
  }
  await sees(/Reclaimed 50.MiB/);
});

test("nodes are labelled, drained and promoted, and the audit log says by whom", async () => {
  await open("Nodes");
  await press("Add a node");
  await sees(sh("docker swarm join-token worker | grep SWMTKN"), "pre");
  await look("join");
  await press("Close");
  sh("docker node update --label-add old=1 node3");
  await sees("old=1", ".chip");
  await press("Label node3");
  sh("docker node update --label-add meanwhile=1 node3");
  await confirm({ Labels: "disk = ssd\nrule=a=b" });
  assert.equal(sh("docker node inspect -f '{{.Spec.Labels}}' node3"), "map[disk:ssd meanwhile:1 rule:a=b]");
  await press("Drain node2");
  await sees(/shop_data.* stays: /, "dialog");
  await look("drain");
  await press("Cancel");
  for (const action of ["Drain node3", "Promote node3"]) await press(action).then(() => confirm());
  await soon("docker node ls --format '{{.Availability}} {{.ManagerStatus}}'", "Drain Reachable");
  await soon("skep -H $HOST3 token create there", "skep_there");
  await open("Audit");
  for (const row of ["ada updated the node node3.", /ada .*%\.html.*shop_data/, /created the token there.*node3/])
    await sees(row, "tr");
  await look("audit");
});

test("a target is set, and a volume is backed up to it and restored", async () => {
  const folder = `${sh("ln -s $OTHER_DISK target; pwd")}/target`;
  sh(`${CREATE} --name notes --label skep.volume.standby=1s --mount src=notes,dst=/data --init busybox sleep 1d`);
  await open("Backups");
  await press("Set the target");
  await confirm({ URL: `${folder}/${MARKUP}` }, MARKUP);
  await look("target");
  await confirm({ URL: folder, Schedule: "@yearly" }, "SKEP1-");
  await look("recovery-key");
  await press("Close");
  await soon("docker exec notes.1 sh -c 'echo saved >/data/note' && echo written", "written");
  await open("Volumes");
  await sees(/notes.*never.*node\d, .* ago/, "tr");
  await follow("notes");
  await press("Back up notes");
  await confirm();
  await sees(/notes.*paused/, "tr");
  await look("backed-up");
  await soon("docker exec notes.1 rm -f /data/note && echo deleted", "deleted");
  await page.getByRole("button", { name: /^Restore notes from/ }).click();
  await confirm({}, "kept for a day");
  await look("restore");
  await confirm();
  await soon("docker exec notes.1 cat /data/note", "saved");
  sh("docker exec notes.1 rm /data/note");
  await press(`Files of notes in ${sh("skep backup ls -q notes | head -1")}`);
  await look("snapshot-files");
  await press("Restore note");
  await confirm({}, "returns to snapshot");
  await confirm();
  await soon("docker exec notes.1 cat /data/note", "saved");
  await open("Backups");
  await sees(/notesvolumeprotected@yearly/, "tr");
  await sees(/restorenotesdone/, "tr");
  await sees(/notes.*@yearly\d+ \w+ ago/, "tr");
  await look("backups");
  await open("Stacks");
  await follow("shop");
  await sees("shop_data", "[aria-label=Data]");
  sh("skep backup now shop_data");
  await sees(/Backed upshop_dataLast backup \d+ \w+ ago/, "[aria-label=Data].good");
  await pressInMenu("Check the backup of shop");
  await look("backup-check");
  await confirm({ Command: "exit 7" });
  await sees(/Backup check failed.*exit code 7/, "[aria-label=Data].bad");
  await look("failed-backup-check");
  await pressInMenu("Check the backup of shop");
  await confirm();
  await sees(/Started from its backup \d+ \w+ ago/, "[aria-label=Data].good");
  await soon("skep stack ls | grep -c -e --try- | sed s/^/count=/", "count=0");
});

test("the key is replaced only once it is saved, also if the answer is lost, and the target is removed", async () => {
  await open("Backups");
  // The target is in use until the test restore of the swarm's state has ended.
  await soon("skep backup target inspect --format '{{if .SwarmState.TriedAt}}{{json .Job}}{{end}}'", "null");
  const fingerprint = () => sh("skep backup target inspect --format '{{.KeyFingerprint}}'");
  const before = fingerprint();
  await press("Replace key of the backups");
  await sees("uploads all its data again", "dialog");
  const key = await page.locator("dialog pre").innerText();
  await look("new-recovery-key");
  await page.locator("dialog [type=submit]").click();
  await page.locator("dialog input:invalid:focus").waitFor();
  assert.equal(fingerprint(), before);

  await page.evaluate(() => {
    const { fetch } = window;
    window.fetch = async (path, options) => {
      const answer = await fetch(path, options);
      if (!String(path).endsWith("/key")) return answer;
      window.fetch = fetch;
      throw new Error("The answer is lost.");
    };
  });
  await page.getByLabel("I have saved the new key").check();
  await confirm({}, "The manager does not answer.");
  await sees(key, "dialog");
  sh(`echo ${key} >key; skep backup recover $PWD/target --recovery-key-file key --dry-run`);
  await confirm();
  await sees("All backups have the new recovery key", ".toast");
  assert.notEqual(fingerprint(), before);

  await press("Remove the target");
  await confirm();
  await sees("Nothing is backed up");
});

test("a stack is stopped and started", async () => {
  await open("Stacks");
  await follow("shop");
  await pressInMenu("Stop shop");
  await confirm();
  await soon("skep stack ls --format '{{.State}}.'", "stopped.");
  await sees("Stopped", "[aria-label=Status]");
  await sees("Start", ".main-action");
  await look("stopped-stack");
  await press("Start shop");
  await confirm();
  await soon("skep -p shop ps --services", "db");
});
