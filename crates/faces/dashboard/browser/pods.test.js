import { sh, signIn } from "./browser.js";
import { CREATE, follow, look, open, sees, soon, test } from "./harness.js";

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
});
