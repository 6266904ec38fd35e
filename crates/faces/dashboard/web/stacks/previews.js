// A stack's previews, with their settings and the variables that they begin with.
import { isAdmin, mayChange, post, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { commas, empty, healthCell, link, loading, prose } from "../parts/basics.js";
import { action, field } from "../parts/dialog.js";
import { visit } from "../parts/sites.js";
import { table } from "../parts/table.js";
import { Variables } from "./variables.js";

/** @typedef {{ Name: string, Branch: string, URLs: string[], Stack: StackRow }} Preview */

const COPY = "Begin with a copy of the last backup, which every branch can then read";
export const REMOVES_PREVIEW = "Removes the preview with its variables and volumes.";

/** @type {Column<Preview>[]} */
const COLUMNS = [
  ["Name", (row) => row.Name, ({ Name, Stack }) => (Stack.Revision ? link(url`#/stacks/${Stack.Name}`, Name) : Name)],
  ["State", (row) => row.Stack.Health.State, (row) => healthCell(row.Stack.Health)],
  ["Branch", (row) => row.Branch],
  ["URL", (row) => row.URLs.join(" "), (row) => commas(row.URLs.map(visit))],
];

/** @type {(path: string, settings: Json) => Content} */
function settingsForm(path, settings) {
  const form = [
    field("Domain", { defaultValue: settings?.Domain, placeholder: "preview.example.com", spellcheck: false }),
    field("Branches", { defaultValue: settings?.Branches.join(" "), required: false, placeholder: "feature/* fix/*" }),
    field("Limit", { type: "number", min: 1, defaultValue: settings?.Limit, required: false, placeholder: "5" }),
    field("Sleep after", { defaultValue: settings?.SleepAfter, required: false, placeholder: "30m" }),
    field(COPY, { type: "checkbox", defaultChecked: settings?.FromBackup, required: false }),
  ];
  return action(settings ? "Configure" : "Enable", "previews", form, async (values) => {
    await post(path, {
      Domain: values.Domain.trim(),
      Branches: values.Branches.split(/[ ,]+/),
      Limit: Number(values.Limit) || null,
      SleepAfter: values["Sleep after"] || null,
      FromBackup: COPY in values,
    });
  });
}

/** @param {Preview} preview */
const removal = ({ Name, Stack }) =>
  mayChange(Stack.Name) && action("Remove", Name, REMOVES_PREVIEW, () => remove(url`/skep/stacks/${Stack.Name}`));

/** @param {{ stack: string }} props */
export function Previews({ stack }) {
  const path = url`/skep/stacks/${stack}/previews`;
  /** @type {{ data?: { Settings: Json, Previews: Preview[], Notes: string[] }, error?: string }} */
  const { data, error } = useGet(path, swarm.Index);
  if (!data) return loading(error);
  const { Settings, Notes } = data;
  const none = Settings
    ? empty("GitBranch", "There are no previews.", "Push a matching branch, or run skep deploy --preview NAME.")
    : empty("GitBranch", "Previews are off.", "A preview runs a branch with its own domain, variables and data.");
  const disable = action("Disable", "previews", "Removes all previews with their volumes.", () => remove(path));
  const shared = `${stack}--all`;
  return html`
    ${Notes.map((note) => html`<p class="note">${prose(note)}</p>`)}
    ${table("previews", { data: data.Previews, none, tone: (row) => row.Stack.Health.Tone }, COLUMNS, removal)}
    ${isAdmin() && html`<p class="row">${settingsForm(path, Settings)}${Settings && disable}</p>`}
    ${Settings && mayChange(shared) && html`<h2>Variables of new previews</h2><${Variables} stack=${shared} isShared />`}`;
}
