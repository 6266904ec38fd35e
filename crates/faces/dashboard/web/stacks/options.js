// The fields that deploys from files and from git share.
import { isAdmin, ownStacks } from "../lib/api.js";
import { html } from "../lib/html.js";
import { field } from "../parts/dialog.js";
import { words } from "./draft.js";

const TRY = "Try the release on a sealed copy first (--try)";
const PULL = "Look up the newest image of each tag";
const WRITERS = "After a failure, also roll back services that have written to their volumes";
const GIVE_UP = "Volumes, paths and variables to give up (--give-up)";

/**
 * An operator chooses among the stacks of the role.
 * @param {Record<string, unknown>} [attributes]
 */
export const nameField = (attributes) => html`
  ${field("Name", { spellcheck: false, autocomplete: "off", list: "own-stacks", placeholder: isAdmin() ? "shop" : ownStacks().join(" or "), ...attributes })}
  <datalist id="own-stacks">${ownStacks().map((name) => html`<option value=${name} />`)}</datalist>`;

/** @type {(profiles: Record<string, unknown>, more?: Content) => Content} */
export const optionFields = (profiles, more) => html`
  <details>
    <summary>Options</summary>
    <div class="stack">
      <div class="pair">
        ${field("Profiles", { required: false, placeholder: "separated by commas", ...profiles })}
        ${field("Monitor period", { required: false, placeholder: "time that new tasks must last, such as 30s" })}
        ${more}
        ${field(GIVE_UP, { required: false, placeholder: "separated by commas" })}
      </div>
      ${[TRY, PULL, WRITERS].map((label) => field(label, { type: "checkbox", required: false }))}
    </div>
  </details>`;

/** @param {Json} values of the form */
export function optionQuery(values) {
  const query = new URLSearchParams();
  if (values[TRY]) query.set("try", "1");
  if (values[PULL]) query.set("pull", "1");
  if (values[WRITERS]) query.set("rollback-writers", "1");
  if (values["Monitor period"].trim()) query.set("monitor", values["Monitor period"].trim());
  for (const name of words(values[GIVE_UP])) {
    query.append("leave-data", name);
    if (name.startsWith(".")) query.append("replace-files", name);
  }
  return query;
}
