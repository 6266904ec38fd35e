// Changes the specs of services and nodes, and converts them to the form in which people edit them.
import { get, post } from "./api.js";
import { url } from "./html.js";
import { addUnits, removeUnits } from "./units.js";

const IMAGE_LABEL = "com.docker.stack.image";

/**
 * Applies `change` to the present spec.
 * @param {string} path of a service or node
 * @param {(spec: Json) => unknown} change
 */
export async function update(path, change, query = "") {
  for (let attempt = 1; ; attempt++) {
    const { Spec, Version } = await get(path);
    const image = () => unpinned(Spec.TaskTemplate?.ContainerSpec.Image ?? "");
    const before = image();
    await change(Spec);
    // By this label, `docker stack deploy` decides whether the image differs from its file's.
    if (image() !== before && Spec.Labels?.[IMAGE_LABEL]) Spec.Labels[IMAGE_LABEL] = image();
    try {
      return await post(`${path}/update?version=${Version.Index}${query}`, Spec);
    } catch (error) {
      // The progress of a running update changes the version, too.
      if (attempt === 3 || !String(error).includes("out of sequence")) throw error;
    }
  }
}

/**
 * Pins an image to its digest if the registry tells it, as the docker CLI does.
 * @param {string} image
 * @returns {Promise<string>}
 */
export async function pinned(image) {
  const found = image.includes("@") ? null : await get(url`/distribution/${image}/json`).catch(() => null);
  return found?.Descriptor?.digest ? `${image}@${found.Descriptor.digest}` : image;
}

/**
 * A digest behind a tag would win over an edit of the tag.
 * @param {string} image
 */
const unpinned = (image) => image.replace(/(:[^/@]+)@.*/, "$1");

/** @param {Json} spec */
export const specText = (spec) => `${JSON.stringify(spec, null, 2)}\n`;

/**
 * A spec without its own name and its nulls, with units, and with names in place of ids.
 * @param {Json} stored
 * @param {Json[]} networks
 */
export function toEditable(stored, networks) {
  const { Name: _, ...spec } = JSON.parse(JSON.stringify(stored), (_key, value) => value ?? undefined);
  addUnits(spec);
  const container = spec.TaskTemplate.ContainerSpec;
  container.Image = unpinned(container.Image);
  for (const it of spec.TaskTemplate.Networks ?? [])
    it.Target = networks.find(({ Id }) => Id === it.Target)?.Name ?? it.Target;
  for (const it of container.Secrets ?? []) delete it.SecretID;
  for (const it of container.Configs ?? []) delete it.ConfigID;
  return spec;
}

/**
 * The reverse of `toEditable`. An unchanged image keeps its digest.
 * @param {string} Name
 * @param {Json} edited
 * @param {Json} [stored]
 */
export async function fromEditable(Name, edited, stored) {
  const spec = { ...structuredClone(edited), Name };
  const container = spec.TaskTemplate?.ContainerSpec;
  if (typeof container?.Image !== "string") throw new Error(`${Name} needs TaskTemplate.ContainerSpec.Image.`);
  removeUnits(spec);
  const old = stored?.TaskTemplate.ContainerSpec.Image ?? "";
  container.Image = container.Image === unpinned(old) ? old : await pinned(container.Image);
  for (const it of container.Secrets ?? []) it.SecretID = (await get(url`/secrets/${it.SecretName}`)).ID;
  for (const it of container.Configs ?? []) it.ConfigID = (await get(url`/configs/${it.ConfigName}`)).ID;
  const dropped = droppedKeys(spec, await post("/skep/services/check", spec), Name);
  if (dropped.length) throw new Error(`Unknown keys: ${dropped.join(", ")}`);
  return spec;
}

/**
 * The API drops keys that it does not know. Returns their paths.
 * @param {Json} sent
 * @param {Json} stored
 * @param {string} path
 * @returns {string[]}
 */
function droppedKeys(sent, stored, path) {
  if (!sent || typeof sent !== "object") return sent && stored === undefined ? [path] : [];
  return Object.entries(sent).flatMap(([key, value]) => droppedKeys(value, stored?.[key], `${path}.${key}`));
}
