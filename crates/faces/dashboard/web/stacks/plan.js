// The daemon's plan of a deploy, and the dialog in which the user confirms it.

import { get, post } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { copyable, prose, tonedBadge } from "../parts/basics.js";
import { ask, field } from "../parts/dialog.js";
import { showRollout } from "./rollout.js";

const CONFIRMED = "I have read the warnings above, and want this (--yes)";

/** @type {Record<ServicePlan["Action"], Tone>} */
const TONES = { keep: "idle", create: "busy", update: "busy", run: "busy", replace: "warning", remove: "bad" };

/** @param {string[]} names */
function tally(names) {
  const times = (/** @type {string} */ name) => names.filter((other) => other === name).length;
  return [...new Set(names)].map((name) => (times(name) > 1 ? `${name} (${times(name)})` : name)).join(", ");
}

/** @param {ServicePlan} service */
function servicePlan({ Name, Action, Changes, Overwritten, After, Starts, Stops, HasDowntime, Problems }) {
  const changes = Changes.map(
    ({ Field, Old, New }) => html`
      <dt>${Field}</dt>
      ${
        Old === New
          ? html`<dd>changed</dd>`
          : html`<dd>${Old && html`<del>${Old}</del>`}${Old && New && " → "}${New && html`<ins>${New}</ins>`}</dd>`
      }`,
  );
  const effects = [
    After.length > 0 && `Waits for ${After.join(", ")}.`,
    Starts.length > 0 && `Starts ${count(Starts.length, "task")} on ${tally(Starts)}.`,
    Stops.length > 0 && `Stops ${Stops.join(", ")}.`,
  ].filter(Boolean);
  return html`
    <li class="stack tight">
      <div class="row">
        <b>${Name}</b>${tonedBadge(Action, TONES[Action])}${HasDowntime && tonedBadge("downtime", "warning")}
      </div>
      ${changes.length > 0 && html`<dl class="facts changes">${changes}</dl>`}
      ${effects.length > 0 && html`<small>${effects.join(" ")}</small>`}
      ${Overwritten.length > 0 && html`<p class="note">Overwrites edits of ${Overwritten.join(", ")}.</p>`}
      ${Problems.map((problem) => html`<p class="note bad">${prose(problem)}</p>`)}
    </li>`;
}

/** @param {ServicePlan[]} services */
export function servicePlans(services) {
  const changed = services.filter((service) => service.Action !== "keep");
  const kept = services.filter((service) => service.Action === "keep").map((service) => service.Name);
  return html`
    <ul class="card list plan">
      ${changed.map(servicePlan)}
      ${kept.length > 0 && html`<li class="dim">Unchanged: ${kept.join(", ")}</li>`}
      ${services.length === 0 && html`<li class="dim">No service differs.</li>`}
    </ul>`;
}

/** @param {NonNullable<DeployReply["Webhook"]>} webhook */
const showWebhook = ({ Path, Secret }) =>
  ask({
    title: "Webhook",
    body: [
      html`<p>A webhook makes the swarm look at the branch right after a push. Its URL:</p>`,
      copyable(`${location.origin}${Path}`),
      html`<p>Its secret, which is shown only now:</p>`,
      copyable(Secret),
    ],
  });

/**
 * Shows a plan. `deploy` gets a query with the plan's basis, so the daemon refuses it if the stack has changed meanwhile.
 * @param {object} request
 * @param {string} request.stack
 * @param {string} request.verb
 * @param {StackPlan} request.plan
 * @param {(query: string) => Promise<DeployReply>} request.deploy
 * @param {string} [request.title]
 * @param {Content} [request.more] stands below the plan
 * @param {boolean} [request.hasOtherEffect] the request is worth sending even if no service changes
 */
export function confirmPlan({ stack, verb, plan, deploy, title = `${verb} ${stack}`, more, hasOtherEffect }) {
  async function run() {
    const query = url`basis=${plan.Basis}` + (plan.Data.NeedsConfirmation ? "&yes=1" : "");
    const { Revision, Changed, End, Warnings, Webhook } = await deploy(query);
    showRollout(stack, Revision);
    location.assign(url`#/stacks/${stack}`);
    if (Webhook) showWebhook(Webhook);
    const news = Warnings.filter((warning) => !plan.Warnings.includes(warning));
    return [...(Changed ? [] : [End?.Outcome.Summary ?? "Nothing has changed."]), ...news].join(" ");
  }
  const body = html`
    <p class="dim">${plan.Revision ? `This makes revision ${plan.Revision}.` : "Nothing would change."}</p>
    ${plan.Data.Remarks?.map((remark) => html`<p>${prose(remark)}</p>`)}
    ${plan.Data.Changes.map((change) => html`<p class="note">${prose(change)}</p>`)}
    ${plan.Data.Notes.map((note) => html`<p class="dim">${prose(note)}</p>`)}
    ${plan.Data.IsTried && html`<p class="dim">The release is first tried on a sealed copy of the stack.</p>`}
    ${plan.Warnings.map((warning) => html`<p class="note">${prose(warning)}</p>`)}
    ${servicePlans(plan.Services)}
    ${plan.Others.length > 0 && html`<div class="stack tight">${plan.Others.map((text) => html`<p>${text}</p>`)}</div>`}
    ${more}
    ${plan.Data.NeedsConfirmation && field(CONFIRMED, { type: "checkbox" })}`;
  ask(plan.Revision || hasOtherEffect ? { title, body, verb, run } : { title, body });
}

/**
 * Deploys the stack's present files.
 * @type {(stack: string, words: { verb: string, title?: string }, pull: 0 | 1) => Promise<void>}
 */
async function reviewPresentFiles(stack, words, pull) {
  const path = url`/skep/stacks/${stack}`;
  const base = (await get(`${path}/variables`)).Revision || (await get(`${path}/files`)).Revision;
  const query = `base=${base}&pull=${pull}`;
  confirmPlan({
    stack,
    ...words,
    plan: await post(`${path}/plan?${query}`, {}),
    deploy: (confirmed) => post(`${path}/deploy?${query}&${confirmed}`, {}),
  });
}

/** @param {string} stack */
export const reviewRedeploy = (stack) =>
  reviewPresentFiles(stack, { verb: "Redeploy", title: `Redeploy ${stack} with the newest images` }, 1);

/** @param {string} stack is taken down */
export const reviewComeback = (stack) => reviewPresentFiles(stack, { verb: "Deploy" }, 0);
