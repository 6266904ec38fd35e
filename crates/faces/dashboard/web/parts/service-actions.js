// The buttons that change a service.
import { get, remove } from "../lib/api.js";
import { pinned, specText, update } from "../lib/specs.js";
import { action, ask, field, reviewButton } from "./dialog.js";
import { difference } from "./difference.js";

/** @param {ServiceRow} service */
export function scale({ id, Name, Mode, Desired }) {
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
export function restart({ id, Name }) {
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
