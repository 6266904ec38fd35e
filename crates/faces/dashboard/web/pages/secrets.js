// Secrets and configs, each with its versions under one name.
import { get, isAdmin, mayChange, post, postBytes, remove } from "../lib/api.js";
import { base64, editableText } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { services, swarm } from "../lib/swarm.js";
import { commas, empty, heading, prose, serviceLink, stackLink } from "../parts/basics.js";
import { action, ask, field, reviewButton } from "../parts/dialog.js";
import { table, timeColumn } from "../parts/table.js";
import { showRollout } from "../stacks/rollout.js";

/** @typedef {"secret" | "config"} Kind */

export const Secrets = () => html`<${List} key="secret" kind="secret" />`;
export const Configs = () => html`<${List} key="config" kind="config" />`;

const valueFields = (defaultValue = "") => [
  field("Value", { required: false, rows: 8, spellcheck: false, autocomplete: "off", defaultValue }, "textarea"),
  field("Or a file", { type: "file", required: false }),
];

/** @type {(values: Json) => Blob} */
const contentOf = ({ Value, "Or a file": file }) => (file.name ? file : new Blob([Value]));

/** @type {(kind: Kind, values: Json) => Promise<unknown>} */
const create = async (kind, values) =>
  post(`/${kind}s/create`, { Name: values.Name, Data: base64(new Uint8Array(await contentOf(values).arrayBuffer())) });

/**
 * Returns null if the config is no plain text, or the role may not read it.
 * @param {BlobRow} config
 */
async function configText({ ID }) {
  const { Data } = (await get(url`/configs/${ID}`)).Spec;
  return Data ? editableText(Uint8Array.from(atob(Data), (character) => character.charCodeAt(0))) : null;
}

/** @type {(kind: Kind, blob: BlobRow) => Promise<void>} */
async function askForValue(kind, blob) {
  const { Name, Services } = blob;
  const effect =
    Services.length > 0
      ? `The tasks of ${Services.join(", ")} are replaced, and find the new value at the same path.`
      : "No service uses it.";
  /** @param {Json} values */
  async function run(values) {
    const content = contentOf(values);
    if (content.size === 0) throw new Error("Enter a value, or choose a file that is not empty.");
    const { Changed, Revisions, Warnings } = await postBytes(url`/skep/${kind}s/${Name}/set`, content);
    for (const [stack, revision] of Object.entries(Revisions)) showRollout(stack, revision);
    return [Changed ? `${Name} has a new version.` : `${Name} has this value already.`, ...Warnings].join(" ");
  }
  const present = kind === "config" ? await configText(blob) : null;
  ask({
    title: `New version of ${Name}`,
    verb: "Set",
    body: [valueFields(present ?? ""), html`<p>${effect}</p>`],
    run,
  });
}

/** @param {BlobRow} config */
async function show(config) {
  const text = await configText(config);
  ask({ title: config.Name, body: text ? html`<pre class="card">${text}</pre>` : "It cannot be shown as text." });
}

/** @type {Column<BlobRow>[]} */
const COLUMNS = [
  ["Name", (blob) => blob.Name, (blob) => html`<b>${blob.Name}</b>`],
  ["Version", (blob) => blob.Version],
  ["Stack", (blob) => blob.Stack, (blob) => stackLink(blob.Stack)],
  ["Used by", (blob) => blob.Services.join(", "), (blob) => commas(blob.Services.map(serviceLink))],
  timeColumn("Changed", (blob) => blob.UpdatedAt),
];

/** @param {{ kind: Kind }} props */
function List({ kind }) {
  /** @param {BlobRow} blob */
  const actions = (blob) => [
    kind === "config" && reviewButton("Show", () => show(blob), blob.Name),
    mayChange(blob.Stack) && [
      reviewButton("New version", () => askForValue(kind, blob), `of ${blob.Name}`),
      blob.Services.length === 0 &&
        action("Remove", blob.Name, "All its versions are removed, and their values are lost.", () =>
          remove(url`/${kind}s/${blob.Name}`),
        ),
    ],
  ];
  const creation = action("Create", `a ${kind}`, [field("Name"), valueFields()], (values) => create(kind, values));
  const none = empty(
    kind === "secret" ? "Lock" : "FileCog",
    `There are no ${kind}s.`,
    prose(`A ${kind} is a file that the swarm hands to tasks. A stack declares its own in the \`${kind}s\` section.`),
  );
  return [
    heading(kind === "secret" ? "Secrets" : "Configs", isAdmin() && creation),
    table(`${kind}s`, { ...useGet(`/skep/${kind}s`, swarm.Index), none }, COLUMNS, actions),
    services().some((service) => service.Owner) &&
      html`<p class="dim">Kubernetes' objects are not listed here: see <code>kubectl get secrets,configmaps -A</code>.</p>`,
  ];
}
