// The picture: every node with its tasks, and what is wrong.
import { useMemo } from "preact/hooks";
import { get } from "../lib/api.js";
import { byName, bytes, count, percent } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { useLoad } from "../lib/load.js";
import { alertTone, cpuShare, nodes, services, stacks, swarm, tasksBy, used } from "../lib/swarm.js";
import { faultsFirst, isFault, worstFirst } from "../lib/tones.js";
import {
  badge,
  commas,
  heading,
  healthBadge,
  link,
  meter,
  nodeLink,
  nodeTone,
  prose,
  taskTone,
  when,
} from "../parts/basics.js";
import { icon } from "../parts/icons.js";
import { newStackLink, noStacks } from "../stacks/new.js";

/** A service can have thousands of tasks that find no node. */
const MAX_TILES = 200;
/** In a larger swarm, tiles have only names. */
const MAX_DETAILED_TASKS = 100;
const MAX_NODES = 256;
const MAX_PROBLEMS = 5;
/** More stacks are shown if more have a fault. */
const USUAL_STACKS = 6;
const MAX_STACKS = 24;

/** @param {PageProps} props */
export function Overview({ path: [marked = ""] }) {
  const tasksOf = tasksBy("Node");
  const shown = faultsFirst(nodes(), nodeTone);
  const cards = firstStacks();
  const otherStacks = swarm.Stacks.size - cards.length;
  const hidden = shown.splice(MAX_NODES).length;
  const highlight = html`
    <select aria-label="Highlight" value=${marked} onChange=${toValue((id) => location.replace(url`#/overview/${id}`))}>
      <option value="">Highlight a service</option>
      ${services().map(({ id, Name }) => html`<option key=${id} value=${id}>${Name}</option>`)}
    </select>`;
  const waiting = html`<section class="card stack"><h3>Without a node</h3>${tiles(tasksOf(""), marked)}</section>`;
  return html`
    ${heading("Overview", swarm.Services.size > 0 && newStackLink())} <${Problems} cards=${cards} />
    ${swarm.Services.size === 0 ? noStacks() : totals()}
    ${swarm.Stacks.size > 0 && html`<h2>Stacks</h2><div class="grid">${cards.map(stackCard)}</div>`}
    ${otherStacks > 0 && html`<p>${link("#/stacks", count(otherStacks, "more stack"))}</p>`}
    <div class="row"><h2>Nodes</h2><span class="end">${swarm.Services.size > 0 && highlight}</span></div>
    <div class="grid">
      ${shown.map((node) => card(node, tasksOf(node.id), marked))}
      ${tasksOf("").length > 0 && waiting}
    </div>
    ${hidden > 0 && link("#/nodes", count(hidden, "more node"))}`;
}

/** @type {(a: { Health: Health }, b: { Health: Health }) => number} */
const byHealth = (a, b) => worstFirst(a.Health.Tone, b.Health.Tone);

/**
 * Counts the objects in each state, the worst first. All work under way is one count, because a job at work has the
 * state "running" as a healthy service has.
 * @param {{ Health: Health }[]} objects
 */
function states(objects) {
  /** @type {Map<string, { tone: Tone, state: string, total: number }>} */
  const groups = new Map();
  for (const { Health } of objects.toSorted(byHealth)) {
    const [tone, state] = [Health.Tone, Health.Tone === "busy" ? "in progress" : Health.State];
    const key = `${tone} ${state}`;
    groups.set(key, { tone, state, total: (groups.get(key)?.total ?? 0) + 1 });
  }
  const counts = [...groups.values()].map(
    ({ tone, state, total }) => html`<small class=${tone}>${total}\u00a0${state}</small>`,
  );
  return html`<small>${commas(counts)}</small>`;
}

function totals() {
  /** @type {(title: string, shape: import("../parts/icons.js").IconName, total: number, detail: Content) => Content} */
  const card = (title, shape, total, detail) => html`
    <a class="card" href="#/${title.toLowerCase()}"><span class="dim">${title}</span>${icon(shape)}<b>${total}</b>${detail}</a>`;
  /** @type {(total: number, well: number, state: string, tone: Tone) => Content} */
  function share(total, well, state, tone) {
    const faulty = well < total && html`<small class=${tone}>${total - well} not ${state}</small>, `;
    return html`<small>${faulty}<small class=${well > 0 && "good"}>${well} ${state}</small></small>`;
  }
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

/** The stacks that get a card, the worst first. */
function firstStacks() {
  const all = stacks().sort(byHealth);
  const faults = all.filter((stack) => isFault(stack.Health.Tone)).length;
  return all.slice(0, Math.min(MAX_STACKS, Math.max(USUAL_STACKS, faults)));
}

/** @param {StackRow} stack */
function stackCard({ Name, Health, Revision, Running, Desired, DeployedAt }) {
  const tasks = Desired > 0 && `${Running} of ${count(Desired, "task")} · `;
  return html`
    <section key=${Name} class="card stack tight stack-card ${Health.Tone}">
      <div class="row"><h3>${link(url`#/stacks/${Name}`, Name)}</h3><span class="end">${healthBadge(Health)}</span></div>
      <small>${tasks}${Revision > 0 && `revision ${Revision} · `}${when(DeployedAt)}</small>
      ${Health.Summary && (isFault(Health.Tone) ? html`<p>${prose(Health.Summary)}</p>` : html`<small>${prose(Health.Summary)}</small>`)}
    </section>`;
}

/**
 * Banners for the problems that no card of a stack explains. Failing services and dead nodes show at once, before they
 * are alerts.
 * @param {{ cards: StackRow[] }} props
 */
function Problems({ cards }) {
  /** @type {AlertRow[] | undefined} */
  const rows = useLoad(
    async () => (swarm.Alerts.size > 0 ? get("/skep/alerts") : []),
    [...swarm.Alerts.keys()].join(),
  ).data;
  /** @type {(tone: Tone, text: string, page?: string) => { tone: Tone, text: Content }} */
  const linked = (tone, text, page = "#/alerts") => ({ tone, text: [prose(text), " ", link(page, "Details")] });
  /** @param {string} service */
  const isOnCard = (service) =>
    cards.some(({ Health }) => isFault(Health.Tone) && Health.Summary.startsWith(`${service}: `));
  const failing = services()
    .filter(({ Failing, Name }) => (Failing || swarm.Alerts.has(`task-failing/${Name}`)) && !isOnCard(Name))
    .map(({ id, Name, Finding, Health }) => ({
      tone: alertTone(`task-failing/${Name}`),
      text: [link(url`#/services/${id}`, Name), prose(`: ${Finding?.Says ?? (Health.Summary || Health.State)}`)],
    }));
  const shown = [...swarm.Alerts].filter(([key]) => !/^(task-failing|node-down)/.test(key));
  const alerts = shown.map(([key, text]) => linked(alertTone(key), text, rows?.find((row) => row.ID === key)?.Page));
  const ofNodes = nodes()
    .filter(({ Problem }) => Problem && !shown.some(([, text]) => text.includes(Problem)))
    .map((node) => linked(nodeTone(node), node.Problem, url`#/nodes/${node.id}`));
  const all = faultsFirst([...ofNodes, ...alerts, ...failing], (problem) => problem.tone);
  const notes = all.map(({ tone, text }) => html`<p class="note ${tone}">${text}</p>`);
  const more = notes.splice(MAX_PROBLEMS);
  return [
    notes,
    more.length > 0 &&
      html`<details><summary>${count(more.length, "more problem")}</summary><div class="stack">${more}</div></details>`,
  ];
}

/** @type {(node: NodeRow, tasks: TaskRow[], marked: string) => Content} */
function card(node, tasks, marked) {
  const shares = {
    CPU: cpuShare(node),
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
      ${node.Problem && html`<p>${prose(node.Problem)}</p>`}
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
  const drawn = faultsFirst(tasks.toSorted(byName), taskTone)
    .slice(0, MAX_TILES)
    .map((task) => {
      const { id, Name, Service, State, Image, Outdated } = task;
      const classes = `tile ${taskTone(task)} ${marked && (Service === marked ? "marked" : "faded")}`;
      return html`
        <a key=${id} href="#/tasks/${id}" class=${classes} title=${Name}>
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
