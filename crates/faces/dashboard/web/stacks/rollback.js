// Rolls a stack back. Keys and stored variables keep their present values, unless the user names them.
import { get, messageOf, post } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { prose } from "../parts/basics.js";
import { ask, field, reviewButton } from "../parts/dialog.js";
import { words } from "./draft.js";
import { confirmPlan } from "./plan.js";

const GIVE_UP = "Keys and variables that return to their old values (--give-up)";

/** @type {(stack: string, to: number, givenUp?: string[]) => Promise<void>} */
export async function reviewRollback(stack, to, givenUp = []) {
  const path = url`/skep/stacks/${stack}/rollback`;
  const query = `to=${to}${givenUp.map((name) => url`&leave-data=${name}`).join("")}`;
  confirmPlan({
    stack,
    verb: "Roll back",
    title: `Roll back ${stack} to revision ${to}`,
    plan: await post(`${path}/plan?${query}`),
    deploy: (confirmed) => post(`${path}?${query}&${confirmed}`),
    more: html`<p>${reviewButton("Choose old values", () => askWhich(stack, { to, givenUp }), `of ${stack}`)}</p>`,
  });
}

/**
 * For a stack without a default target. The daemon's refusal says why it has none.
 * @param {string} stack
 */
export const chooseRollback = (stack) =>
  post(url`/skep/stacks/${stack}/rollback/plan`).then(
    () => askWhich(stack, {}),
    (error) => askWhich(stack, { refusal: messageOf(error) }),
  );

/** @type {(stack: string, known: { to?: number, givenUp?: string[], refusal?: string }) => Promise<void>} */
async function askWhich(stack, { to, givenUp = [], refusal }) {
  /** @type {RevisionRow[]} */
  const history = await get(url`/skep/stacks/${stack}/history`);
  const targets = history.filter(
    (it) => it.Number === to || (it !== history.at(-1) && ["deployed", "found"].includes(it.Outcome.State)),
  );
  if (targets.length === 0) throw new Error(refusal ?? "The stack has no earlier good revision.");
  const choices = targets
    .toReversed()
    .map(
      (it) => html`<option value=${it.Number} selected=${it.Number === to}>${it.Number}: ${it.Description}</option>`,
    );
  const body = [
    refusal && html`<p class="note idle">${prose(refusal)}</p>`,
    field("Revision", { children: choices }, "select"),
    field(GIVE_UP, {
      required: false,
      spellcheck: false,
      placeholder: "separated by commas",
      defaultValue: givenUp.join(", "),
    }),
    html`<small class="help">All others keep their present values.</small>`,
  ];
  /** @param {Json} values */
  const run = (values) => reviewRollback(stack, Number(values.Revision), words(values[GIVE_UP])).then(() => "");
  ask({ title: `Roll back ${stack}`, verb: "Review plan", body, run });
}
