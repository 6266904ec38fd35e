// The list of stacks, one stack, and the page that creates one.
import { isOperator, mayChange, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { backupTarget, services, stacks, swarm } from "../lib/swarm.js";
import {
  commas,
  empty,
  heading,
  healthBadge,
  healthCell,
  link,
  loading,
  meta,
  missing,
  tabs,
  trail,
  when,
} from "../parts/basics.js";
import { chore, isStopped } from "../parts/chores.js";
import { action, reviewButton } from "../parts/dialog.js";
import { icon } from "../parts/icons.js";
import { Logs } from "../parts/logs.js";
import { pageActions } from "../parts/more.js";
import { useSiteColumn } from "../parts/sites.js";
import { table } from "../parts/table.js";
import { Timeline } from "../parts/timeline.js";
import { routeTraffic, trafficTable } from "../parts/traffic.js";
import { backupCheck } from "../stacks/backup-check.js";
import { OneOffCommand } from "../stacks/command.js";
import { EditFiles, NewFiles } from "../stacks/editor.js";
import { followedBranch, GitForm } from "../stacks/git.js";
import { Revisions } from "../stacks/history.js";
import { NEW, newStackLink, noStacks } from "../stacks/new.js";
import { Picture } from "../stacks/picture.js";
import { reviewComeback, reviewRedeploy } from "../stacks/plan.js";
import { Previews, REMOVES_PREVIEW } from "../stacks/previews.js";
import { Quota } from "../stacks/quota.js";
import { chooseRollback, reviewRollback } from "../stacks/rollback.js";
import { isAwaited, rollout } from "../stacks/rollout.js";
import { describeCommit, isTakenDown } from "../stacks/state.js";
import { Summary } from "../stacks/summary.js";
import { RetryNote, Variables } from "../stacks/variables.js";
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
  [
    "Tasks",
    (stack) => stack.Running,
    ({ Running, Desired }) => (Running + Desired > 0 ? `${Running}/${Desired}` : "–"),
  ],
  ["Revision", (stack) => stack.Revision, ({ Revision, Edited }) => `${Revision || "–"}${Edited ? ", edited" : ""}`],
  [
    "Deployed",
    (stack) => stack.DeployedAt,
    ({ DeployedAt, Author }) => [when(DeployedAt), Author && ` by\u00a0${Author}`],
  ],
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
      { data: stacks(), none: noStacks(), tone: (stack) => stack.Health.Tone },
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

/** @param {StackRow} stack */
function removalText({ PreviewOf, Revision }) {
  if (PreviewOf) return REMOVES_PREVIEW;
  if (!Revision) return "Removes its services, networks, secrets and configs. Volumes stay, with their data.";
  return html`
    <p>Removes its services and branch previews, and stops following its branch. Volumes and stored variables stay.</p>
    <p>
      While it has volumes with data, the stack stays in the list as “taken down”. It keeps its history, secrets and env
      files, with their passwords, and a deploy starts it again. Without such volumes, all these are removed too.
    </p>`;
}

/** @param {StackRow} stack */
const removal = (stack) =>
  action("Remove", stack.Name, removalText(stack), async () => {
    await remove(url`/skep/stacks/${stack.Name}`);
    location.assign("#/stacks");
    return `The removal of ${stack.Name} is requested.`;
  });

/**
 * Stands in place of the picture of a stack that is taken down.
 * @param {StackDetail} detail
 */
const keptVolumes = ({ Volumes }) =>
  empty(
    "Layers",
    "The stack has no services.",
    "Deploy starts it again, with its data and its passwords. It stays listed until the data of its volumes is given up.",
    html`<p>${commas(Volumes.map(({ Name }) => link(url`#/volumes/${Name}`, Name)))}</p>`,
  );

/** The tab that each other name in a URL opens. Links to the tabs of earlier releases have these names. */
const ALIASES = {
  traffic: "services",
  command: "services",
  timeline: "history",
  edit: "deploy",
  git: "deploy",
  previews: "deploy",
};

/**
 * The tab Deploy: the three ways to deploy a stack, each with its own URL.
 * @type {(stack: StackRow, view?: string) => Content}
 */
function deployTab(stack, view) {
  const { Name, PreviewOf } = stack;
  const ways = [
    { path: "edit", title: "Files", content: mayDeploy(Name) && html`<${EditFiles} stack=${stack} />` },
    { path: "git", title: "Git", content: mayDeploy(Name) && !PreviewOf && html`<${GitForm} stack=${stack} />` },
    {
      path: "previews",
      title: "Previews",
      content: !isNamespace(Name) && !PreviewOf && html`<${Previews} stack=${Name} />`,
    },
  ].filter((way) => way.content);
  const current = ways.find((way) => way.path === view) ?? ways[0];
  const links = ways.map(
    ({ path, title }) =>
      html`<a href=${url`#/stacks/${Name}/${path}`} aria-current=${path === current.path && "page"}>${title}</a>`,
  );
  return current && [html`<nav class="row choices" aria-label="Ways to deploy">${links}</nav>`, current.content];
}

/**
 * A stopped stack's main button is Start, and a running stack's is Redeploy. One that is taken down has only Deploy.
 * @type {(stack: StackRow, detail?: StackDetail) => Content}
 */
function actions(stack, detail) {
  const { Name, Revision, PreviewOf } = stack;
  if (isTakenDown(stack)) return pageActions([reviewButton("Deploy", () => reviewComeback(Name), Name)], []);
  const rollbackTo = detail?.RollbackTo;
  const rollBack = () => (rollbackTo ? reviewRollback(Name, rollbackTo) : chooseRollback(Name));
  const start = services().some((service) => service.Stack === Name && isStopped(service)) && chore("Start", Name);
  const buttons = [
    isStopped(stack) && start,
    Revision > 0 && reviewButton("Redeploy", () => reviewRedeploy(Name), Name),
    !isStopped(stack) && chore("Restart", Name),
    detail && (rollbackTo || Revision > 1) && reviewButton("Roll back", rollBack, Name),
    !isStopped(stack) && start,
    !isStopped(stack) && chore("Stop", Name),
    detail && detail.Volumes.length > 0 && backupTarget() && !PreviewOf && backupCheck(Name, detail),
  ];
  return pageActions(buttons, [removal(stack)]);
}

/** @param {{ stack: StackRow, view?: string }} props */
function Stack({ stack, view }) {
  const { Name, Health, Revision, Git, PreviewOf, Commit } = stack;
  /** @type {{ data?: StackDetail, error?: string }} */
  const { data, error } = useGet(url`/skep/stacks/${Name}`, swarm.Index);
  const isOverview = !view || view === "overview";
  const progress = isOverview && !isTakenDown(stack) && rollout(stack);
  const routes = routeTraffic((service) => service.Stack === Name);
  const mayRetry = Boolean(stack.DeployFailure) && !stack.Deploying && !isTakenDown(stack) && mayDeploy(Name);
  const views = {
    Overview: [
      progress,
      mayRetry && html`<${RetryNote} stack=${stack} hasLink />`,
      Git && followedBranch(stack, Git),
      !data && loading(error),
      data && (isTakenDown(stack) ? keptVolumes(data) : html`<${Picture} detail=${data} />`),
    ],
    Services: html`
      <${ServiceTable} rows=${services().filter((service) => service.Stack === Name)} />
      ${routes.length > 0 && [html`<h2>Traffic by route</h2>`, trafficTable(routes)]}
      ${mayDeploy(Name) && data && !isTakenDown(stack) && html`<${OneOffCommand} stack=${Name} detail=${data} hasFocus=${view === "command"} />`}`,
    Logs: html`<${Logs} of=${url`stack=${Name}`} />`,
    History: html`
      ${Revision > 0 && html`<h2>Revisions</h2><${Revisions} stack=${Name} />`}
      <h2>Events</h2><${Timeline} subject=${Name} />`,
    Variables: mayDeploy(Name) && [
      mayRetry && html`<${RetryNote} stack=${stack} />`,
      html`<${Variables} stack=${Name} />`,
    ],
    Deploy: deployTab(stack, view),
  };
  const origin = isNamespace(Name) ? "A Kubernetes namespace: change it with kubectl" : "Made by docker stack deploy";
  const isToldByRollout = Boolean(progress && (stack.Deploying || stack.DeployFailure));
  return html`
    ${trail(link("#/stacks", "Stacks"))}
    ${heading(Name, healthBadge(Health), mayDeploy(Name) && actions(stack, data))}
    ${PreviewOf && meta(["A preview of ", link(url`#/stacks/${PreviewOf}/previews`, PreviewOf)])}
    ${!Revision && meta(origin)}
    ${Commit && meta(`Runs ${describeCommit(Commit)}`, Commit.Subject && `“${Commit.Subject}”`)}
    <${Summary} stack=${stack} detail=${data} hidesReason=${isToldByRollout} isOverview=${isOverview} />
    <${Quota} stack=${Name} />
    ${tabs(url`#/stacks/${Name}`, view, views, ALIASES)}`;
}
