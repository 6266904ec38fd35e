// Hooks that load what the live overview does not have.
import { useEffect, useRef, useState } from "preact/hooks";
import { get, messageOf } from "./api.js";
import { redraw } from "./html.js";
import { nodes } from "./swarm.js";

/** Pause between two loads of the same thing. */
const PAUSE_MS = 250;
let generation = 0;

/** Makes every hook load again, after the user has changed something. */
export function reloadAll() {
  generation++;
  redraw();
}

/**
 * Runs `load` again whenever `trigger` changes, but never twice at once. The last result stays meanwhile.
 * @template T
 * @param {() => Promise<T>} load
 * @param {unknown} [trigger]
 * @returns {{ data?: T, error?: string }}
 */
export function useLoad(load, trigger) {
  const [result, setResult] = useState({});
  const queue = useRef(Promise.resolve());
  useEffect(() => {
    let isWanted = true;
    queue.current = queue.current.then(async () => {
      if (!isWanted) return;
      setResult(
        await load().then(
          (data) => ({ data }),
          (error) => ({ error: messageOf(error) }),
        ),
      );
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    });
    return () => {
      isWanted = false;
    };
  }, [trigger, generation]);
  return result;
}

/** @type {(path: string, trigger?: unknown) => { data?: Json, error?: string }} */
export const useGet = (path, trigger) => useLoad(() => get(path), `${path} ${trigger}`);

/**
 * Returns a trigger that changes at this interval, while the tab is in sight.
 * @param {number} seconds
 */
export function useTick(seconds) {
  const [tick, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || setTick(Date.now()), seconds * 1000);
    return () => clearInterval(timer);
  }, [seconds]);
  return tick;
}

/**
 * Runs `work` for many objects at once. Returns the results, and a line for each failure.
 * @template {{ Name: string }} T
 * @param {T[]} objects
 * @param {(object: T) => Promise<Json>} work
 */
export async function forAll(objects, work) {
  const settled = await Promise.allSettled(objects.map(work));
  const errors = settled.flatMap((it, at) =>
    it.status === "rejected" ? `${objects[at].Name}: ${messageOf(it.reason)}` : [],
  );
  return { data: settled.flatMap((it) => (it.status === "fulfilled" ? it.value : [])), error: errors.join("\n") };
}

/**
 * Joins the lists of many nodes. Each item gets its `node`.
 * @param {string} path
 * @param {(answer: Json) => Json[]} [items]
 * @returns {{ data?: Json[], error?: string }}
 */
export function useNodes(path, items = (answer) => answer, asked = nodes()) {
  /** @param {NodeRow} node */
  async function list(node) {
    if (node.State === "down") throw new Error("The node is down, so it is missing from this list.");
    return items(await get(`/skep/nodes/${node.id}${path}`)).map((item) => ({ ...item, node }));
  }
  return useLoad(() => forAll(asked, list), asked.map((node) => node.State).join()).data ?? {};
}
