// The buttons that change a service. That of a Kubernetes object can only be scaled and restarted.
import { get, post, remove } from "../lib/api.js";
import { html } from "../lib/html.js";
import { pinned, specText, update } from "../lib/specs.js";
import { action, ask, field, reviewButton } from "./dialog.js";
import { difference } from "./difference.js";

const SCALE_LABEL = "skep.scale";

/**
 * Autoscaling ignores the replicas of the spec, so the dialog has its bounds instead.
 * @type {(id: string, name: string) => Promise<void>}
 */
async function askForBounds(id, name) {
  const { Spec } = await get(`/services/${id}`);
  const [min, max] = Spec.Labels?.[SCALE_LABEL]?.split("..").map(Number) ?? [];
  const body = html`
    <p>Its number of tasks follows the load, between the bounds in its label <code>${SCALE_LABEL}</code>.</p>
    ${field("Minimum", { type: "number", min: 0, defaultValue: min })}
    ${field("Maximum", { type: "number", min: 1, defaultValue: max })}`;
  /** @param {Record<string, string>} bounds */
  const run = ({ Minimum, Maximum }) =>
    update(`/services/${id}`, (spec) => {
      spec.Labels = { ...spec.Labels, [SCALE_LABEL]: `${Minimum}..${Maximum}` };
    });
  ask({ title: `Scale ${name}`, verb: "Scale", body, run });
}

/** @param {ServiceRow} service */
export const runNow = ({ id, Name, Mode }) =>
  Mode === "scheduled" &&
  action("Run now", Name, "The run starts when no other is under way.", async () => {
    await post(`/skep/services/${id}/run`);
    return `A run of ${Name} is requested.`;
  });

/** @param {ServiceRow} service */
export const promote = ({ id, Name, Health }) =>
  Health.State === "canary" &&
  action("Promote", Name, `${Health.Summary} Promoting ends the trial, and updates all tasks.`, async () => {
    await post(`/skep/services/${id}/promote`);
    return `${Name} is being updated.`;
  });

/** @param {ServiceRow} service */
export function scale({ id, Name, Mode, Desired, Automation, Owner }) {
  if (Owner.startsWith("pods/")) return null;
  if (Automation.some((row) => row.Feature === "scale"))
    return !Owner && reviewButton("Scale", () => askForBounds(id, Name), Name);
  const input = field("Replicas", { type: "number", min: 0, defaultValue: Desired });
  return (
    Mode === "replicated" &&
    action("Scale", Name, input, ({ Replicas }) =>
      update(`/services/${id}`, (spec) => {
        spec.Mode.Replicated.Replicas = Number(Replicas);
      }),
    )
  );
}

/** @param {ServiceRow} service */
export function restart({ id, Name, Mode, Owner }) {
  if (Mode === "scheduled" || /^(jobs|pods)\//.test(Owner)) return null;
  const text = "Replaces all tasks by the service's update policy. This also rebalances them over the nodes.";
  return action("Restart", Name, text, () =>
    update(`/services/${id}`, ({ TaskTemplate }) => {
      TaskTemplate.ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1;
    }),
  );
}

/** @type {(id: string, Image: string) => Promise<unknown>} */
export const setImage = (id, Image) =>
  update(`/services/${id}`, (spec) => Object.assign(spec.TaskTemplate.ContainerSpec, { Image }));

/** @param {ServiceRow} service */
export const changeImage = ({ id, Name, Image }) =>
  action("Update", Name, field("Image", { defaultValue: Image }), async (it) =>
    setImage(id, await pinned(it.Image.trim())),
  );

/** @param {ServiceRow} service */
export function rollBack({ id, Name }) {
  const [title, path] = [`Roll back ${Name}`, `/services/${id}`];
  async function review() {
    const { Spec, PreviousSpec } = await get(path);
    if (!PreviousSpec) throw new Error("The service has no previous spec.");
    /** @param {Json} present */
    const check = (present) => {
      if (JSON.stringify(present) !== JSON.stringify(Spec)) throw new Error("The service has changed meanwhile.");
    };
    const body = difference(specText(Spec), specText(PreviousSpec));
    if (!body) throw new Error("The previous spec is the same as the present one.");
    ask({ title, verb: "Roll back", body, run: () => update(path, check, "&rollback=previous") });
  }
  return reviewButton("Roll back", review, Name);
}

/** @param {ServiceRow} service */
export const removal = ({ id, Name }) =>
  action("Remove", Name, "Stops all tasks. Volumes stay.", () =>
    remove(`/services/${id}`).then(() => location.assign("#/services")),
  );
