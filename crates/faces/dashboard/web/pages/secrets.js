// Secrets and configs, and their rotation.
import { get, isAdmin, mayChange, post, remove, STACK_LABEL } from "../lib/api.js";
import { byName, count } from "../lib/format.js";
import { html } from "../lib/html.js";
import { forAll, useLoad } from "../lib/load.js";
import { update } from "../lib/specs.js";
import { swarm } from "../lib/swarm.js";
import { button, heading } from "../parts/basics.js";
import { action, ask, field } from "../parts/dialog.js";
import { dateColumn, table } from "../parts/table.js";

/** @typedef {"Secret" | "Config"} Kind */

export const Secrets = () => html`<${List} kind="Secret" />`;
export const Configs = () => html`<${List} kind="Config" />`;

/** @param {Kind} kind */
const plural = (kind) => `${kind.toLowerCase()}s`;

/**
 * A service's references to one secret or config.
 * @type {(spec: Json, kind: Kind, id: string) => Json[]}
 */
const references = (spec, kind, id) =>
  (spec.TaskTemplate.ContainerSpec[`${kind}s`] ?? []).filter((/** @type {Json} */ it) => it[`${kind}ID`] === id);

/** @param {Kind} kind */
async function load(kind) {
  /** @type {Json[][]} */
  const [objects, services] = await Promise.all([get(`/${plural(kind)}`), get("/services")]);
  const specs = services.map((it) => it.Spec);
  return objects
    .map((it) => ({ ...it, ...it.Spec, users: specs.filter((spec) => references(spec, kind, it.ID).length) }))
    .sort(byName);
}

/** @param {string} name */
const fields = (name, value = "") => [
  field("Name", { defaultValue: name }),
  field("Value", { required: false, rows: 6, spellcheck: false, autocomplete: "off", defaultValue: value }, "textarea"),
  field("Or a file", { type: "file", required: false }),
];

/** @type {(kind: Kind, values: Json, like?: Json) => Promise<{ ID: string }>} */
async function create(kind, { Name, Value, "Or a file": file }, like) {
  const data = new Uint8Array(await (file.name ? file : new Blob([Value])).arrayBuffer());
  return post(`/${plural(kind)}/create`, {
    ...like,
    Name,
    Data: btoa(Array.from(data, (it) => String.fromCharCode(it)).join("")),
  });
}

const decode = (data = "") =>
  new TextDecoder("utf-8", { ignoreBOM: true }).decode(Uint8Array.from(atob(data), (it) => it.charCodeAt(0)));
/** A text field would change binary data and Windows' line ends. */
const editable = (text = "") => (/[\r\ufffd]/.test(text) ? "" : text);

/**
 * Secrets cannot change, so this makes a new one and moves the services to it. The old one stays for a rollback.
 * @type {(kind: Kind, old: Json) => void}
 */
function rotate(kind, old) {
  const [, stem, version = 1] = old.Name.match(/^(.*?)(?:\.v(\d+))?$/);
  const text = `Restarts ${count(old.users.length, "service")} with the new value at the same path. Put the new name in the stack file.`;
  // After a failure, the same values go on with the same new object.
  const created = new Map();
  /** @param {Json} values */
  async function run(values) {
    const key = [values.Name, values.Value, values["Or a file"].name].join();
    if (!created.has(key)) created.set(key, (await create(kind, values, old.Spec)).ID);
    const next = { [`${kind}ID`]: created.get(key), [`${kind}Name`]: values.Name };
    const { error } = await forAll(old.users, ({ Name }) =>
      update(`/services/${Name}`, (spec) => references(spec, kind, old.ID).map((it) => Object.assign(it, next))),
    );
    if (error) throw new Error(`${values.Name} was created, but these services keep ${old.Name}:\n${error}`);
  }
  ask({
    title: `Rotate ${old.Name}`,
    verb: "Rotate",
    body: [fields(`${stem}.v${Number(version) + 1}`, editable(decode(old.Data))), text],
    run,
  });
}

/** @param {{ kind: Kind }} props */
function List({ kind }) {
  /** @param {Json} it */
  const actions = (it) => [
    it.Data && button("Show", () => ask({ title: it.Name, body: html`<pre>${decode(it.Data)}</pre>` }), it.Name),
    mayChange(it.Labels?.[STACK_LABEL]) && [
      button("Rotate", () => rotate(kind, it), it.Name),
      action("Remove", it.Name, "Its value is lost.", () => remove(`/${plural(kind)}/${it.ID}`)),
    ],
  ];
  const creation = action("Create", `a ${kind.toLowerCase()}`, fields(""), (values) => create(kind, values));
  return [
    heading(`${kind}s`, isAdmin() && creation),
    table(
      plural(kind),
      useLoad(() => load(kind), swarm.Index),
      [
        ["Name", (it) => it.Name],
        ["Used by", (it) => it.users.map((/** @type {Json} */ spec) => spec.Name).join(", ")],
        dateColumn("Created", (it) => it.CreatedAt),
      ],
      actions,
    ),
  ];
}
