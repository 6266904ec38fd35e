// The buttons that stop, start and restart a stack, or one of its services.
import { post } from "../lib/api.js";
import { url } from "../lib/html.js";
import { action } from "./dialog.js";

const EFFECTS = {
  Stop: "The tasks end, and visitors get a maintenance page. Volumes keep their data. Start or a deploy ends the stop.",
  Start: "Stopped services start in the order of their dependencies. No migration runs.",
  Restart: "All tasks are replaced, as in an update. No migration runs.",
};

/**
 * @param {keyof typeof EFFECTS} verb
 * @param {string} stack
 * @param {string} [service]
 */
export const chore = (verb, stack, service) =>
  action(verb, service ?? stack, EFFECTS[verb], async () => {
    const path = url`/skep/stacks/${stack}/${verb.toLowerCase()}`;
    const { Warnings } = await post(service ? path + url`?service=${service}` : path);
    return [`The ${verb.toLowerCase()} of ${service ?? stack} is requested.`, ...Warnings].join(" ");
  });

/** @param {{ Health: Health }} row */
export const isStopped = ({ Health }) => ["stopping", "stopped"].includes(Health.State);

/** @param {ServiceRow} service */
export const stopOrStart = (service) =>
  service.Stack &&
  !service.Mode.endsWith("job") &&
  chore(isStopped(service) ? "Start" : "Stop", service.Stack, service.Name);
