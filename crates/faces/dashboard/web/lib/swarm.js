// The swarm as `/skep/watch` reports it. Pages read it directly, and each message redraws them.
import { identify, stream } from "./api.js";
import { byName } from "./format.js";
import { redraw } from "./html.js";

/** The manager sends a message every 10 seconds. */
const SILENCE_MS = 25_000;
const TABLES = /** @type {const} */ ([
  "Nodes",
  "Stacks",
  "Services",
  "Tasks",
  "Usage",
  "Alerts",
  "Volumes",
  "BackupTarget",
]);

export const swarm = {
  /** Zero until the first message. */
  Index: 0,
  connected: false,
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

/** @param {Json} message */
function apply(message) {
  for (const table of TABLES) {
    if (!swarm.connected) swarm[table].clear();
    for (const [id, row] of Object.entries(message[table])) {
      if (row === null) swarm[table].delete(id);
      else swarm[table].set(id, table === "Alerts" ? row : { id, ...row });
    }
  }
  Object.assign(swarm, { Index: message.Index, connected: true });
  redraw();
}

/** @param {AbortSignal} signal */
async function follow(signal) {
  const silence = new AbortController();
  const arm = () => setTimeout(() => silence.abort(), SILENCE_MS);
  let timer = arm();
  for await (const messages of stream("/skep/watch", AbortSignal.any([signal, silence.signal]))) {
    clearTimeout(timer);
    timer = arm();
    messages.forEach(apply);
  }
}

/**
 * Keeps `swarm` current, and connects again after each failure.
 * @param {AbortSignal} signal
 */
export async function watch(signal) {
  while (!signal.aborted) {
    await follow(signal).catch(() => {});
    swarm.connected = false;
    redraw();
    // The stream also ends with the session, and when the role changes.
    identify().catch(() => {});
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}
