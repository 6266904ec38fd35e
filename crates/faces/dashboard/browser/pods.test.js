import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { page, sh, signIn } from "./browser.js";
import { CREATE, confirm, follow, look, open, press, pressInMenu, sees, soon, test } from "./harness.js";

await signIn();

test("a pod's page says which container is not ready, and why", async () => {
  sh(`${CREATE} --name side --replicas 0 --label skep.probe.readiness=tcp://:81 busybox sleep 1d`);
  sh(`${CREATE} --name pod --label skep.sidecars=side busybox sleep 1d`);
  await soon("docker service ps pod", "Starting");
  await open("Tasks");
  await follow("pod.1");
  await sees("fails its readiness probe", "td small");
  await sees("ready", "td .badge.good");
  await look("pod");
  await open("Services");
  await sees("Its container runs in the tasks of pod.", "td small");
});

sh("skep settings set kubernetes.enabled=true");
const token = sh("skep kubeconfig").match(/token: "?([^"\s]+)/)?.[1];
const WEB = "apis/apps/v1/namespaces/blog/deployments/web";
/** In the order of workloads.yaml. */
const PATHS = [
  "api/v1/namespaces/blog",
  "api/v1/namespaces/blog/services/web",
  WEB,
  "apis/apps/v1/namespaces/blog/statefulsets/db",
  "apis/batch/v1/namespaces/blog/jobs/migrate",
];

/** @type {(path: string, type: string, body: string) => void} */
function patch(path, type, body) {
  writeFileSync("patch", body);
  const headers = `-H 'authorization: Bearer ${token}' -H 'content-type: application/${type}'`;
  sh(`curl -fsSk --noproxy '*' -X PATCH ${headers} --data-binary @patch "https://$NODE1:6443/${path}?fieldManager=a"`);
}

const offered = async () => (await page.locator("main :is(a, button)").allTextContents()).join(" ");

test("a Kubernetes workload shows its owner, ports and pods, and offers only what works", async () => {
  const objects = readFileSync(new URL("workloads.yaml", import.meta.url), "utf8").split("---\n");
  for (const [index, path] of PATHS.entries()) patch(path, "apply-patch+yaml", objects[index]);
  await open("Stacks");
  await follow("blog");
  await sees("A Kubernetes namespace");
  assert.doesNotMatch(await offered(), /Remove|Deploy/);
  await sees("30080");
  await look("namespace");

  await open("Services");
  await follow("blog_migrate_job");
  await sees("kubectl edit jobs/migrate -n blog");
  assert.doesNotMatch(await offered(), /Restart|Update|Roll back|Remove|Edit|Automation/);
  await open("Tasks");
  await sees("pod db-0", "td");

  await open("Services");
  await follow("blog_web");
  await press("Scale blog_web");
  await confirm({ Replicas: "2" });
  await sees("2/2");
  await pressInMenu("Restart blog_web");
  await confirm();
  patch(WEB, "merge-patch+json", '{"spec": {"paused": true}}');
  await sees("paused", ".badge.idle");
  await look("workload");
});
