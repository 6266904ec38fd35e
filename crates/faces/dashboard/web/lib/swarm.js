// The swarm as `/skep/watch` reports it. Pages read it directly, and each message redraws them.
import { identify, stream } from "./api.js";
import { byName } from "./format.js";
import { redraw, url } from "./html.js";
import { hashPath } from "./place.js";

/** The manager sends a message every 10 seconds. */
const SILENCE_MS = 25_000;
const TABLES = /** @type {const} */ ([
  "Nodes",
  "Stacks",
  "Services",
  "Tasks",
  "Usage",
  "Traffic",
  "RequestsLastHour",
  "Alerts",
  "Volumes",
  "BackupTarget",
]);

export const swarm = {
  /** Zero until the first message. */
  Index: 0,
  connected: false,
  /** Tasks that the manager leaves out because there are too many, and those of them that run. */
  UnlistedTasks: 0,
  UnlistedRunning: 0,
  /** @type {Map<string, NodeRow>} */
  Nodes: new Map(),
  /** @type {Map<string, StackRow>} */
  Stacks: new Map(),
  /** @type {Map<string, ServiceRow>} */
  Services: new Map(),
  /** @type {Map<string, TaskRow>} */
  Tasks: new Map(),
  /** @type {Map<string, Usage>} */
  Usage: new Map(),
  /** @type {Map<string, TrafficRow>} */
  Traffic: new Map(),
  /** @type {Map<string, RequestCounts>} */
  RequestsLastHour: new Map(),
  /** @type {Map<string, string>} */
  Alerts: new Map(),
  /** @type {Map<string, VolumeRow>} */
  Volumes: new Map(),
  /** @type {Map<string, TargetRow>} */
  BackupTarget: new Map(),
};

export const nodes = () => [...swarm.Nodes.values()].sort(byName);
export const backupTarget = () => swarm.BackupTarget.get("target");
export const stacks = () => [...swarm.Stacks.values()].sort(byName);
export const services = () => [...swarm.Services.values()].sort(byName);

/** The kinds of alert after which everything still runs: a missing certificate, and the forecasts. */
const WARNING_KINDS = ["certificate-missing", "certificate-ending", "disk-filling", "token-ending", "volume-filling"];

/**
 * An alert is red, unless it is only a warning, or its service is only degraded.
 * @param {string} id such as `task-failing/shop_web`
 * @returns {Tone}
 */
export function alertTone(id) {
  const [kind, name] = id.split("/");
  const service = kind === "task-failing" ? [...swarm.Services.values()].find((it) => it.Name === name) : undefined;
  return WARNING_KINDS.includes(kind) || service?.Health.Tone === "warning" ? "warning" : "bad";
}

/**
 * The tasks of each node or service.
 * @param {"Node" | "Service"} owner
 */
export function tasksBy(owner) {
  /** @type {Map<string, TaskRow[]>} */
  const groups = new Map();
  for (const task of swarm.Tasks.values()) groups.get(task[owner])?.push(task) ?? groups.set(task[owner], [task]);
  return (/** @type {string} */ id) => groups.get(id) ?? [];
}

/**
 * The sum over nodes or tasks; NaN if none has a sample.
 * @param {keyof Usage} field
 * @param {{ id: string }[]} objects
 */
export function used(field, ...objects) {
  const values = objects.flatMap(({ id }) => swarm.Usage.get(id)?.[field] ?? []);
  return values.length ? values.reduce((a, b) => a + b) : Number.NaN;
}

/**
 * A sample can be slightly above 100%, because its interval is not exact.
 * @param {NodeRow} node
 */
export const cpuShare = (node) => Math.min(1, used("Cpu", node) / node.Cpus);

/** @type {(message: Json, isWhole: boolean) => void} */
function apply(message, isWhole) {
  for (const table of TABLES) {
    if (isWhole) swarm[table].clear();
    for (const [id, row] of Object.entries(message[table])) {
      if (row === null) swarm[table].delete(id);
      else swarm[table].set(id, table === "Alerts" ? row : { id, ...row });
    }
  }
  const { Index, UnlistedTasks, UnlistedRunning } = message;
  Object.assign(swarm, { Index, UnlistedTasks, UnlistedRunning, connected: true });
  redraw();
}

/** The object of the present page. Its tasks are listed however many the swarm has. */
const focus = () => hashPath().split("/")[2] ?? "";

/**
 * Follows one connection. Returns true if it was closed because the page needs other tasks.
 * @param {AbortSignal} signal
 */
async function follow(signal) {
  const end = new AbortController();
  const asked = focus();
  const isOutdated = () => swarm.UnlistedTasks > 0 && focus() !== asked;
  const checkFocus = () => isOutdated() && end.abort();
  addEventListener("hashchange", checkFocus, { signal: end.signal });
  const arm = () => setTimeout(() => end.abort(), SILENCE_MS);
  let timer = arm();
  let count = 0;
  try {
    for await (const messages of stream(url`/skep/watch?focus=${asked}`, AbortSignal.any([signal, end.signal]))) {
      clearTimeout(timer);
      timer = arm();
      for (const message of messages) apply(message, count++ === 0);
      checkFocus();
    }
  } catch {
    // The caller connects again.
  }
  end.abort();
  return isOutdated();
}

/**
 * Keeps `swarm` current, and connects again after each failure.
 * @param {AbortSignal} signal
 */
export async function watch(signal) {
  while (!signal.aborted) {
    if ((await follow(signal)) && !signal.aborted) continue;
    swarm.connected = false;
    redraw();
    // The stream also ends with the session, and when the role changes.
    identify().catch(() => {});
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}
