// Answers "Will it fit?": how many more tasks of one size the nodes have room for.
import { bytes, count } from "./format.js";

/** A node that uses this share of its memory has no room, whatever its tasks have reserved. */
const FULL_MEMORY = 0.95;
const MAX_NAMED_NODES = 3;
const LIST = new Intl.ListFormat("en-GB");

/** @typedef {Pick<NodeRow, "Name" | "Cpus" | "Memory" | "ReservedCpus" | "ReservedMemory"> & { UsedMemory: number }} Host */

/** @type {(free: number, each: number) => number} */
const times = (free, each) => (each > 0 ? Math.max(0, Math.floor(free / each + 1e-9)) : Infinity);

/** @param {Host} node */
const isFull = (node) => node.UsedMemory >= FULL_MEMORY * node.Memory;

/**
 * Tasks without a reservation use memory, too. So the memory that is taken is the reserved or the used, whichever is more.
 * @type {(node: Host, cpus: number, memory: number) => number}
 */
function room(node, cpus, memory) {
  const freeMemory = node.Memory - Math.max(node.ReservedMemory, node.UsedMemory || 0);
  return isFull(node) ? 0 : Math.min(times(node.Cpus - node.ReservedCpus, cpus), times(freeMemory, memory));
}

/** @param {Host[]} nodes */
const named = (nodes) =>
  nodes.length > MAX_NAMED_NODES ? count(nodes.length, "node") : LIST.format(nodes.map((node) => node.Name));

/** @param {Host[]} nodes whose memory use is not known */
const unmeasured = (nodes) =>
  nodes.length > 0 ? ` The memory use of ${named(nodes)} is not known, so only reservations are counted there.` : "";

/** @param {Host[]} full */
function leftOut(full) {
  if (full.length === 0) return "";
  if (full.length === 1) return ` ${full[0].Name} has no room, because its memory is used up.`;
  return ` ${named(full)} have no room, because their memory is used up.`;
}

/**
 * @param {Host[]} nodes the nodes that take new tasks; `UsedMemory` is NaN if a node has no sample
 * @param {number} cpus of one task
 * @param {number} memory of one task, in bytes
 */
export function fitAnswer(nodes, cpus, memory) {
  const needs = [...(cpus > 0 ? [count(cpus, "CPU")] : []), ...(memory > 0 ? [`${bytes(memory)} of memory`] : [])];
  if (needs.length === 0) return "Enter the CPUs or the memory that one task needs.";
  const places = nodes
    .map((node) => ({ name: node.Name, tasks: room(node, cpus, memory) }))
    .filter(({ tasks }) => tasks > 0)
    .sort((a, b) => b.tasks - a.tasks);
  const note = leftOut(nodes.filter(isFull)) + unmeasured(nodes.filter((node) => Number.isNaN(node.UsedMemory)));
  if (places.length === 0) return `No. No node has ${LIST.format(needs)} free.${note}`;
  /** @param {typeof places} some */
  const sum = (some) => some.reduce((total, { tasks }) => total + tasks, 0);
  const shares = places.slice(0, MAX_NAMED_NODES).map(({ name, tasks }) => `${tasks} on ${name}`);
  const others = places.slice(MAX_NAMED_NODES);
  if (others.length > 0) shares.push(`${sum(others)} on ${count(others.length, "other node")}`);
  const where = places.length === 1 ? ` on ${places[0].name}` : `: ${LIST.format(shares)}`;
  return `Yes. There is room for ${count(sum(places), "such task")}${where}.${note}`;
}
