// The list of stacks, one stack, and the page that creates one.
import { isOperator, mayChange, remove } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { services, stacks, swarm } from "../lib/swarm.js";
import {
  ago,
  heading,
  healthBadge,
  healthCell,
  link,
  loading,
  meta,
  missing,
  prose,
  tabs,
  trail,
} from "../parts/basics.js";
import { chore, isStopped } from "../parts/chores.js";
import { action, reviewButton } from "../parts/dialog.js";
import { icon } from "../parts/icons.js";
import { Logs } from "../parts/logs.js";
import { useSiteColumn } from "../parts/sites.js";
import { table } from "../parts/table.js";
import { Timeline } from "../parts/timeline.js";
import { routeTraffic, trafficTable } from "../parts/traffic.js";
import { OneOffCommand } from "../stacks/command.js";
import { EditFiles, NewFiles } from "../stacks/editor.js";
import { followedBranch, GitForm } from "../stacks/git.js";
import { History } from "../stacks/history.js";
import { NEW, newStackLink, noStacks } from "../stacks/new.js";
import { Picture } from "../stacks/picture.js";
import { reviewRedeploy, reviewRollback } from "../stacks/plan.js";
import { Previews, REMOVES_PREVIEW } from "../stacks/previews.js";
import { Quota } from "../stacks/quota.js";
import { isAwaited, rollout } from "../stacks/rollout.js";
import { Variables } from "../stacks/variables.js";
import { ServiceTable } from "./services.js";

/** @param {PageProps} props */
export function Stacks({ path: [name, view] }) {
  if (!name) return html`<${List} />`;
  if (name === NEW && isOperator()) return creation(view);
  const stack = swarm.Stacks.get(name);
  if (stack) return html`<${Stack} key=${name} stack=${stack} view=${view} />`;
  // The reply to a first deploy can come before the stack's row.
  return isAwaited(name) ? [heading(name), loading()] : missing("stack");
}

/** @param {string} name */
const isNamespace = (name) => services().some(({ Stack, Owner }) => Stack === name && Owner);
/**
 * A stack with Kubernetes workloads is neither deployed nor removed here.
 * @param {string} name
 */
const mayDeploy = (name) => mayChange(name) && !isNamespace(name);

/** @type {Column<StackRow>[]} */
const COLUMNS = [
  ["Name", (stack) => stack.Name, ({ Name }) => link(url`#/stacks/${Name}`, Name)],
  ["State", (stack) => stack.Health.State, (stack) => healthCell(stack.Health)],
  ["Services", (stack) => stack.Services],
  ["Tasks", (stack) => stack.Running, (stack) => `${stack.Running}/${stack.Desired}`],
  ["Revision", (stack) => stack.Revision, ({ Revision, Edited }) => `${Revision || "–"}${Edited ? ", edited" : ""}`],
  ["Deployed", (stack) => stack.DeployedAt, ({ DeployedAt, Author }) => [ago(DeployedAt), Author && ` by ${Author}`]],
  [
    "Follows",
    (stack) => stack.Git?.URL ?? "",
    ({ Git }) => Git && html`<span class="chip" title=${Git.URL}>${icon("GitBranch")}${Git.Branch || "git"}</span>`,
  ],
];

function List() {
  const members = [...swarm.Services.values()];
  const sites = useSiteColumn(stacks(), ({ Name }) => members.filter((service) => service.Stack === Name));
  return [
    heading("Stacks", swarm.Stacks.size > 0 && newStackLink()),
    table(
      "stacks",
      { data: stacks(), none: noStacks() },
      COLUMNS.toSpliced(2, 0, ...sites),
      ({ Name }) => mayDeploy(Name) && html`<a class="button" href=${url`#/stacks/${Name}/edit`}>Edit</a>`,
    ),
  ];
}

/** @param {string} [view] */
const creation = (view) => [
  trail(link("#/stacks", "Stacks")),
  heading("New stack"),
  tabs(`#/stacks/${NEW}`, view, { Files: html`<${NewFiles} />`, Git: html`<${GitForm} />` }),
];

/** @param {string} name */
function removal(name) {
  const text =
    "Removes its services, networks, secrets, configs, history and branch previews. Volumes stay, with their data.";
  return action("Remove", name, swarm.Stacks.get(name)?.PreviewOf ? REMOVES_PREVIEW : text, async () => {
    await remove(url`/skep/stacks/${name}`);
    location.assign("#/stacks");
    return `${name} is being removed.`;
  });
}

/** @param {{ stack: StackRow, view?: string }} props */
function Stack({ stack, view }) {
  const { Name, Health, Revision, Git, PreviewOf } = stack;
  /** @type {{ data?: StackDetail, error?: string }} */
  const { data, error } = useGet(url`/skep/stacks/${Name}`, swarm.Index);
  const rollBack = data?.RollbackTo
    ? reviewButton("Roll back", () => reviewRollback(Name, data.RollbackTo), Name)
    : null;
  const views = {
    Overview: [Git && followedBranch(stack, Git), data ? html`<${Picture} detail=${data} />` : loading(error)],
    Services: html`<${ServiceTable} rows=${services().filter((service) => service.Stack === Name)} />`,
    Logs: html`<${Logs} of=${url`stack=${Name}`} />`,
    Traffic: trafficTable(routeTraffic((service) => service.Stack === Name)),
    Timeline: html`<${Timeline} subject=${Name} />`,
    History: !isNamespace(Name) && html`<${History} stack=${Name} />`,
    Variables: mayDeploy(Name) && html`<${Variables} stack=${Name} />`,
    Command: mayDeploy(Name) && (data ? html`<${OneOffCommand} stack=${Name} detail=${data} />` : loading(error)),
    Edit: mayDeploy(Name) && html`<${EditFiles} stack=${stack} />`,
    Git: mayDeploy(Name) && !PreviewOf && html`<${GitForm} stack=${stack} />`,
    Previews: !isNamespace(Name) && !PreviewOf && html`<${Previews} stack=${Name} />`,
  };
  const chores = [
    services().some((service) => service.Stack === Name && isStopped(service)) && chore("Start", Name),
    !isStopped(stack) && [chore("Restart", Name), chore("Stop", Name)],
    Revision > 0 && reviewButton("Redeploy", () => reviewRedeploy(Name), Name),
  ];
  const origin = isNamespace(Name) ? "A Kubernetes namespace: change it with kubectl" : "Made by docker stack deploy";
  const progress = (!view || view === "overview") && rollout(stack);
  const isToldByRollout = progress && (stack.Deploying || stack.DeployFailure);
  return html`
    ${trail(link("#/stacks", "Stacks"))}
    ${heading(Name, healthBadge(Health), mayDeploy(Name) && [...chores, rollBack, removal(Name)])}
    ${meta(
      PreviewOf && ["A preview of ", link(url`#/stacks/${PreviewOf}/previews`, PreviewOf)],
      Revision ? `Revision ${Revision}${stack.Edited ? ", edited since" : ""}` : origin,
      stack.DeployedAt && [ago(stack.DeployedAt), stack.Author && ` by ${stack.Author}`],
      count(stack.Services, "service"),
      `${stack.Running} of ${count(stack.Desired, "task")} running`,
    )}
    <${Quota} stack=${Name} />
    ${Health.Summary && !isToldByRollout && html`<p class="note ${Health.Tone}">${prose(Health.Summary)}</p>`}
    ${tabs(url`#/stacks/${Name}`, view, { ...views, Overview: [progress, views.Overview] })}`;
}
