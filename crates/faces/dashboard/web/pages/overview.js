// The picture: every node with its tasks, and what is wrong.
import { useMemo } from "preact/hooks";
import { get } from "../lib/api.js";
import { byName, bytes, colour, count, percent } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { useLoad } from "../lib/load.js";
import { nodes, services, stacks, swarm, tasksBy, used } from "../lib/swarm.js";
import { ago, badge, commas, heading, healthBadge, link, meter, nodeLink, prose } from "../parts/basics.js";
import { icon } from "../parts/icons.js";
import { newStackLink, noStacks } from "../stacks/new.js";

/** A service can have thousands of tasks that find no node. */
const MAX_TILES = 200;
/** In a larger swarm, tiles have only names. */
const MAX_DETAILED_TASKS = 100;
const MAX_NODES = 256;
const MAX_PROBLEMS = 5;
const MAX_STACKS = 6;
/** @type {Tone[]} */
const WORST_FIRST = ["bad", "warning", "busy", "good", "idle"];

/** @param {PageProps} props */
export function Overview({ path: [marked = ""] }) {
  const tasksOf = tasksBy("Node");
  const shown = nodes();
  if (shown.length > MAX_NODES) shown.sort((a, b) => Number(!a.Problem) - Number(!b.Problem));
  const hidden = shown.splice(MAX_NODES).length;
  const highlight = html`
    <select aria-label="Highlight" value=${marked} onChange=${toValue((id) => location.replace(url`#/overview/${id}`))}>
      <option value="">Highlight a service</option>
      ${services().map(({ id, Name }) => html`<option key=${id} value=${id}>${Name}</option>`)}
    </select>`;
  const waiting = html`<section class="card stack"><h3>Without a node</h3>${tiles(tasksOf(""), marked)}</section>`;
  return html`
    ${heading("Overview", swarm.Services.size > 0 && newStackLink())} <${Problems} />
    ${swarm.Services.size === 0 ? noStacks() : totals()}
    ${swarm.Stacks.size > 0 && html`<h2>Stacks</h2><div class="grid">${stackCards()}</div>`}
    <div class="row"><h2>Nodes</h2><span class="end">${swarm.Services.size > 0 && highlight}</span></div>
    <div class="grid">
      ${shown.map((node) => card(node, tasksOf(node.id), marked))}
      ${tasksOf("").length > 0 && waiting}
    </div>
    ${hidden > 0 && link("#/nodes", count(hidden, "more node"))}`;
}

/** @type {(a: { Health: Health }, b: { Health: Health }) => number} */
const worstFirst = (a, b) => WORST_FIRST.indexOf(a.Health.Tone) - WORST_FIRST.indexOf(b.Health.Tone);

/**
 * Counts the objects in each state, the worst first.
 * @param {{ Health: Health }[]} objects
 */
function states(objects) {
  const all = objects.toSorted(worstFirst).map((object) => object.Health);
  const counts = [...new Set(all.map((health) => health.State))].map((state) => {
    const alike = all.filter((health) => health.State === state);
    return html`<small class=${alike[0].Tone}>${alike.length}\u00a0${state}</small>`;
  });
  return html`<small>${commas(counts)}</small>`;
}

function totals() {
  /** @type {(title: string, shape: import("../parts/icons.js").IconName, total: number, detail: Content) => Content} */
  const card = (title, shape, total, detail) => html`
    <a class="card" href="#/${title.toLowerCase()}"><span class="dim">${title}</span>${icon(shape)}<b>${total}</b>${detail}</a>`;
  /** @type {(total: number, well: number, state: string, tone: Tone) => Content} */
  const share = (total, well, state, tone) =>
    html`<small class=${well > 0 && "good"}>${well} ${state}${well < total && html`, <small class=${tone}>${total - well} not</small>`}</small>`;
  const running = [...swarm.Tasks.values()].filter((task) => task.State === "running").length + swarm.UnlistedRunning;
  const tasks = swarm.Tasks.size + swarm.UnlistedTasks;
  const ready = nodes().filter((node) => node.State === "ready").length;
  return html`
    <div class="totals">
      ${card("Stacks", "Layers", swarm.Stacks.size, states(stacks()))}
      ${card("Services", "Boxes", swarm.Services.size, states(services()))}
      ${card("Tasks", "Box", tasks, share(tasks, running, "running", "warning"))}
      ${card("Nodes", "Server", swarm.Nodes.size, share(swarm.Nodes.size, ready, "ready", "bad"))}
    </div>`;
}

function stackCards() {
  /** @param {StackRow} stack */
  const card = ({ Name, Health, Revision, Running, Desired, DeployedAt }) => html`
    <section key=${Name} class="card stack tight">
      <div class="row"><h3>${link(url`#/stacks/${Name}`, Name)}</h3><span class="end">${healthBadge(Health)}</span></div>
      <small>${Running} of ${count(Desired, "task")} · ${Revision > 0 && `revision ${Revision} · `}${ago(DeployedAt)}</small>
      ${Health.Summary && !hasBanner(Name) && html`<small>${prose(Health.Summary)}</small>`}
    </section>`;
  return stacks().sort(worstFirst).slice(0, MAX_STACKS).map(card);
}

/** @param {string} name */
const hasAlert = (name) => [...swarm.Alerts.keys()].some((key) => key.split("/")[1] === name);
/** @param {string} stack */
const hasBanner = (stack) =>
  hasAlert(stack) ||
  [...swarm.Services.values()].some(({ Stack, Name, Failing }) => Stack === stack && (Failing || hasAlert(Name)));

/** Failing services and dead nodes show at once, before they are alerts. */
function Problems() {
  /** @type {AlertRow[] | undefined} */
  const rows = useLoad(
    async () => (swarm.Alerts.size > 0 ? get("/skep/alerts") : []),
    [...swarm.Alerts.keys()].join(),
  ).data;
  /** @type {(text: string, page?: string) => Content} */
  const linked = (text, page = "#/alerts") => [prose(text), " ", link(page, "Details")];
  const failing = services()
    .filter(({ Failing, Name }) => Failing || swarm.Alerts.has(`task-failing/${Name}`))
    .map(({ id, Name, Finding, Health }) => [
      link(url`#/services/${id}`, Name),
      prose(`: ${Finding?.Says ?? (Health.Summary || Health.State)}`),
    ]);
  const alerts = [...swarm.Alerts]
    .filter(([key]) => !/^(task-failing|node-down)/.test(key))
    .map(([key, text]) => linked(text, rows?.find((row) => row.ID === key)?.Page));
  const ofNodes = nodes()
    .filter((node) => node.Problem)
    .map((node) => linked(node.Problem, url`#/nodes/${node.id}`));
  const all = [...ofNodes, ...alerts, ...failing];
  if (all.length > MAX_PROBLEMS) all.splice(MAX_PROBLEMS, Infinity, [link("#/alerts", "There are more problems.")]);
  return all.map((text) => html`<p class="note bad">${text}</p>`);
}

/** @type {(node: NodeRow, tasks: TaskRow[], marked: string) => Content} */
function card(node, tasks, marked) {
  const shares = {
    CPU: used("Cpu", node) / node.Cpus,
    Memory: used("Memory", node) / node.Memory,
    Disk: used("Disk", node) / node.Disk,
  };
  return html`
    <section key=${node.id} class="card stack node">
      <div class="row">
        <h3>${nodeLink(node.id)}</h3>
        <small>${node.Leader ? "leader" : node.Role}</small>
        ${badge(node.State)}${node.Availability !== "active" && badge(node.Availability)}
      </div>
      <div class="row">${Object.entries(shares).map(([name, share]) => meter(share, `${name} ${percent(share)}`))}</div>
      ${tiles(tasks, marked)}
      ${node.UnlistedTasks > 0 && link(url`#/nodes/${node.id}/tasks`, count(node.UnlistedTasks + tasks.length, "task"))}
    </section>`;
}

/** @type {(tasks: TaskRow[], marked: string) => Content} */
const tiles = (tasks, marked) => html`<${Tiles} tasks=${tasks} marked=${marked} />`;

/**
 * Tiles without usage are drawn again only if one of their tasks has changed. Otherwise scrolling would stutter.
 * @param {{ tasks: TaskRow[], marked: string }} props
 */
function Tiles({ tasks, marked }) {
  const isDetailed = swarm.Tasks.size <= MAX_DETAILED_TASKS;
  return useMemo(() => drawTiles(tasks, marked, isDetailed), [marked, isDetailed && tasks, ...tasks]);
}

/** @type {(tasks: TaskRow[], marked: string, isDetailed: boolean) => Content} */
function drawTiles(tasks, marked, isDetailed) {
  const drawn = tasks
    .toSorted(byName)
    .slice(0, MAX_TILES)
    .map(({ id, Name, Service, State, Image, Outdated }) => {
      const classes = `tile ${State === "running" && !Outdated ? "" : "waiting"} ${marked && (Service === marked ? "marked" : "faded")}`;
      return html`
        <a key=${id} href="#/tasks/${id}" class=${classes} title=${Name} style=${colour(Name.split(".")[0])}>
          ${Name}${State === "running" ? Outdated && html`<small>outdated</small>` : html`<small>${State}</small>`}
          ${isDetailed && details(id, Image)}
        </a>`;
    });
  return html`<div class="tiles">${drawn}${tasks.length > MAX_TILES && `and ${tasks.length - MAX_TILES} more`}</div>`;
}

/** @type {(id: string, image: string) => Content} */
const details = (id, Image) => html`
  <small>${Image.split("/").pop()}</small>
  <small>${swarm.Usage.has(id) ? `${percent(used("Cpu", { id }))} · ${bytes(used("Memory", { id }))}` : "\u00a0"}</small>`;
