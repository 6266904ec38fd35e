// Deploying from a git repository, and the branch that a stack follows.
import { mayChange, post, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { button, failure, link } from "../parts/basics.js";
import { action, attempt, Form, field } from "../parts/dialog.js";
import { icon } from "../parts/icons.js";
import { words } from "./draft.js";
import { nameField, optionFields, optionQuery } from "./options.js";
import { confirmPlan } from "./plan.js";
import { shortHash } from "./state.js";

const OPTIONAL = { required: false, spellcheck: false, autocomplete: "off" };
const FOLLOW = "Deploy each new commit";
const WAIT_FOR_CI = "Only after its CI has passed";

/** @param {Json} values */
async function review(values) {
  const stack = values.Name.trim();
  const place = [values.Branch.trim(), values.Path.trim()].join(":").replace(/:$/, "");
  const request = {
    URL: values.Repository.trim() + (place && `#${place}`),
    Watch: Boolean(values[FOLLOW]),
    IntervalSeconds: Number(values["Seconds between looks"]),
    WaitForCI: Boolean(values[WAIT_FOR_CI]),
    Credentials: values.Credentials,
    EnvFile: values.Variables,
    Profiles: words(values.Profiles),
  };
  const [path, query] = [url`/skep/stacks/${stack}/git`, optionQuery(values)];
  confirmPlan({
    stack,
    verb: "Deploy",
    plan: await post(`${path}/plan?${query}`, request),
    deploy: (confirmed) => post(`${path}?${query}&${confirmed}`, request),
    hasOtherEffect: request.Watch,
  });
}

/** @param {{ stack?: StackRow }} props */
export function GitForm({ stack }) {
  const git = stack?.Git;
  const interval = { ...OPTIONAL, type: "number", min: 1, placeholder: 60, defaultValue: git?.IntervalSeconds };
  return html`
    <div class="card git-form">
      <${Form} verb="Review plan" run=${review}>
        ${stack ? html`<input type="hidden" name="Name" value=${stack.Name} />` : nameField()}
        ${field("Repository", { spellcheck: false, placeholder: "https://example.com/team/shop.git", defaultValue: git?.URL })}
        <div class="pair">
          ${field("Branch", { ...OPTIONAL, placeholder: "the default branch", defaultValue: git?.Branch })}
          ${field("Path", { ...OPTIONAL, placeholder: "a Compose file or its folder", defaultValue: git?.Path })}
        </div>
        ${field("Credentials", { ...OPTIONAL, rows: 2, placeholder: "only for a private repository" }, "textarea")}
        <small class="help">A token, USER:PASSWORD, or a private SSH key followed by the host's lines of known_hosts.</small>
        ${field("Variables", { ...OPTIONAL, rows: 3, placeholder: "NAME=value, as in .env; they win over the repository's" }, "textarea")}
        ${git && html`<small>Credentials and variables are never shown. Enter them again.</small>`}
        ${field(FOLLOW, { type: "checkbox", required: false, defaultChecked: true })}
        ${field(WAIT_FOR_CI, { type: "checkbox", required: false, defaultChecked: git?.WaitsForCI })}
        ${optionFields({}, field("Seconds between looks", interval))}
      <//>
    </div>`;
}

/** @type {(stack: StackRow, git: GitRow) => Content} */
export function followedBranch(
  { Name: stack, Health, Commit: running },
  { URL, Branch, Path, IntervalSeconds, Author, Commit, Error: problem, WaitsForCI, Waiting, StatusError },
) {
  const path = url`/skep/stacks/${stack}/git`;
  const look = () => attempt(() => post(`${path}/check`).then(() => "The swarm looks at the branch now."));
  const actions = mayChange(stack) && [
    button("Look now", look),
    action("Stop following", URL, "The services stay as they are. The webhook stops working.", () => remove(path)),
  ];
  const rules = [`every ${IntervalSeconds} s`, WaitsForCI && "after CI", `as ${Author}`];
  const tried = Commit && Commit !== running?.Hash && `last tried commit ${shortHash(Commit)}`;
  const details = [Branch || "default branch", Path, tried, ...rules];
  return html`
    <div class="card row">
      ${icon("GitBranch")}<p>Follows <b>${URL}</b></p><small>${details.filter(Boolean).join(" · ")}</small>
      <span class="row end">${actions}</span>
    </div>
    ${!Health.Summary.includes(problem) && failure(problem)}
    ${!Health.Summary.includes(Waiting) && html`<p>${Waiting}</p>`}
    ${StatusError && html`<p><small>The forge got no commit status: ${StatusError}.</small></p>`}
    ${problem && html`<p>${link(url`#/stacks/${stack}/history?kind=build`, "Output of its builds")}</p>`}`;
}
