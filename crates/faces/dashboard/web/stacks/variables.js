// A stack's variables, and the forms that change one of them.
import { post } from "../lib/api.js";
import { html, redraw, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { button, link, tonedBadge } from "../parts/basics.js";
import { ask, field, reviewButton, tell } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { confirmPlan } from "./plan.js";

const SECRET = "Secret: show it to nobody but the tasks";
const LATER = "Only keep it for the next deploy (--no-deploy)";

/** @type {Column<VariableRow>[]} */
const COLUMNS = [
  [
    "Name",
    (row) => row.Name,
    ({ Name, Waiting }) => [Name, Waiting && [" ", tonedBadge("waits for a deploy", "warning")]],
  ],
  [
    "Value",
    (row) => row.Value ?? "",
    ({ Value, Secret }) => Value ?? html`<i class="dim">${Secret ? "secret" : "hidden"}</i>`,
  ],
  ["From", (row) => row.Origin || "the stack"],
];

/**
 * Says that a variable mends a first deploy that has failed.
 * @param {{ stack: StackRow, hasLink?: boolean }} props
 */
export function RetryNote({ stack: { Name, Revision }, hasLink }) {
  /** @type {RevisionRow[] | undefined} */
  const history = useGet(url`/skep/stacks/${Name}/history`, Revision).data;
  if (!history?.at(-1)?.HasFiles || history.some((revision) => revision.Current)) return null;
  const setIt = hasLink ? link(url`#/stacks/${Name}/variables`, "set it") : "set it";
  return html`<p class="note idle">No deploy has succeeded yet. If a variable is missing, ${setIt}: that tries the deploy again.</p>`;
}

/** @param {{ stack: string, isShared?: boolean }} props */
export function Variables({ stack, isShared }) {
  const path = url`/skep/stacks/${stack}/variables`;
  /** @type {{ data?: VariableList, error?: string }} */
  const { data, error } = useGet(path, swarm.Index);
  const canDeploy = Boolean(data?.Revision) && !data?.TakenDown;

  /** @param {Json} change */
  async function store(change) {
    const { Warnings } = await post(path, change);
    return [
      "The change is stored.",
      ...(isShared ? [] : ["The services get it with the next deploy."]),
      ...Warnings,
    ].join(" ");
  }
  /**
   * Returns the message of a change that is only stored.
   * @param {Json} change
   */
  async function review(change) {
    if (!canDeploy || change.NoDeploy) return store(change);
    const plan = await post(`${path}/plan`, change);
    confirmPlan({ stack, verb: "Deploy", plan, deploy: (confirmed) => post(`${path}?${confirmed}`, change) });
    return "";
  }
  /** @param {VariableRow} [row] */
  function edit(row) {
    /** @param {{ currentTarget: HTMLInputElement }} event */
    function nameButton({ currentTarget }) {
      question.verb = currentTarget.checked ? "Store" : "Review plan";
      redraw();
    }
    const body = [
      field("Name", { defaultValue: row?.Name, readOnly: Boolean(row), spellcheck: false }),
      field(
        "Value",
        {
          defaultValue: row?.Value ?? "",
          required: row?.Value === null,
          rows: 2,
          autofocus: Boolean(row),
          spellcheck: false,
        },
        "textarea",
      ),
      !row?.Secret && field(SECRET, { type: "checkbox", required: false }),
      canDeploy && field(LATER, { type: "checkbox", required: false, onChange: nameButton }),
    ];
    /** @param {Json} values */
    const run = (values) =>
      review({ Set: { [values.Name.trim()]: values.Value }, Secret: SECRET in values, NoDeploy: LATER in values });
    const title = row ? `Change ${row.Name}` : "Add a variable";
    const question = { title, verb: canDeploy ? "Review plan" : "Store", body, run };
    ask(question);
  }
  /** @param {VariableRow} row */
  const actions = (row) => [
    button("Change", () => edit(row), row.Name),
    !row.Origin && reviewButton("Unset", () => review({ Unset: [row.Name] }).then(tell), row.Name),
  ];
  return html`
    ${data?.Revision === 0 && !isShared && html`<p class="note">The swarm does not have this stack's files, so variables wait for its next deploy.</p>`}
    ${data?.TakenDown && html`<p class="note idle">The stack is taken down, so variables wait for its next deploy.</p>`}
    ${canDeploy && data?.Variables.some((row) => row.Waiting) && html`<p class="note">The services have other values of the marked variables until the next deploy. Redeploy applies them.</p>`}
    ${table("variables", { data: data?.Variables, error }, COLUMNS, actions)}
    <p class="row">
      ${data && button("Add a variable", () => edit())}
      <span class="dim">${isShared ? "Previews read no env files." : "The stack's own variables win over the files of every later deploy."}</span>
    </p>`;
}
