// The picture: every node with its tasks, and what is wrong.
import { useMemo } from "preact/hooks";
import { byName, bytes, colour, count, percent } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { nodes, services, swarm, tasksBy, used } from "../lib/swarm.js";
import { badge, heading, link, meter, nodeLink } from "../parts/basics.js";

/** A service can have thousands of tasks that find no node. */
const MAX_TILES = 200;
/** In a larger swarm, tiles have only names. */
const MAX_DETAILED_TASKS = 100;
const MAX_PROBLEMS = 5;

/** @param {PageProps} props */
export function Overview({ path: [marked = ""] }) {
  const tasksOf = tasksBy("Node");
  const running = [...swarm.Tasks.values()].filter((task) => task.State === "running").length;
  const totals = [
    count(swarm.Nodes.size, "node"),
    count(swarm.Services.size, "service"),
    count(running, "running task"),
  ];
  const highlight = html`
    <select aria-label="Highlight" value=${marked} onChange=${toValue((id) => location.replace(url`#/overview/${id}`))}>
      <option value="">Highlight a service</option>
      ${services().map(({ id, Name }) => html`<option key=${id} value=${id}>${Name}</option>`)}
    </select>`;
  const waiting = html`<section class="card stack"><h2>Without a node</h2>${tiles(tasksOf(""), marked)}</section>`;
  const example = "docker service create --name web --replicas 3 skep/whoami";
  return html`
    ${heading("Overview", html`<span class="dim">${totals.join(" · ")}</span>`, highlight)}
    ${problems()}
    ${swarm.Services.size === 0 && html`<p class="note">Nothing runs yet. Try <code>${example}</code></p>`}
    <div class="grid">
      ${nodes().map((node) => card(node, tasksOf(node.id), marked))}
      ${tasksOf("").length > 0 && waiting}
    </div>`;
}

/** Failing services and dead nodes show at once, before they are alerts. */
function problems() {
  const failing = services()
    .filter((it) => it.Failing)
    .map(({ id, Name, Finding }) => [
      link(url`#/services/${id}`, Name),
      `: ${Finding?.Says ?? "Tasks have failed repeatedly."}`,
    ]);
  const alerts = [...swarm.Alerts].filter(([key]) => !/^(task-failing|node-down)/.test(key)).map(([, text]) => text);
  const all = [...nodes().flatMap((node) => node.Problem || []), ...alerts, ...failing];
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
        <h2>${nodeLink(node.id)}</h2>
        <small>${node.Leader ? "leader" : node.Role}</small>
        ${badge(node.State)}${node.Availability !== "active" && badge(node.Availability)}
      </div>
      <div class="row">${Object.entries(shares).map(([name, share]) => meter(share, `${name} ${percent(share)}`))}</div>
      ${tiles(tasks, marked)}
    </section>`;
}

/** @type {(tasks: TaskRow[], marked: string) => Content} */
const tiles = (tasks, marked) => html`<${Tiles} tasks=${tasks} marked=${marked} />`;

/**
 * Tiles without usage are not drawn again for each round of samples, which would make scrolling stutter.
 * @param {{ tasks: TaskRow[], marked: string }} props
 */
function Tiles({ tasks, marked }) {
  const isDetailed = swarm.Tasks.size <= MAX_DETAILED_TASKS;
  return useMemo(() => drawTiles(tasks, marked, isDetailed), [isDetailed ? tasks : swarm.Index, marked]);
}

/** @type {(tasks: TaskRow[], marked: string, isDetailed: boolean) => Content} */
function drawTiles(tasks, marked, isDetailed) {
  const drawn = tasks
    .sort(byName)
    .slice(0, MAX_TILES)
    .map(({ id, Name, Service, State, Image }) => {
      const classes = `tile ${State === "running" ? "" : "waiting"} ${marked && (Service === marked ? "marked" : "faded")}`;
      return html`
        <a key=${id} href="#/tasks/${id}" class=${classes} style=${colour(Name.split(".")[0])}>
          ${State === "running" ? Name : `${Name} ${State}`}
          ${isDetailed && details(id, Image)}
        </a>`;
    });
  return html`<div class="tiles">${drawn}${tasks.length > MAX_TILES && `and ${tasks.length - MAX_TILES} more`}</div>`;
}

/** @type {(id: string, image: string) => Content} */
const details = (id, Image) => html`
  <small>${Image.split("/").pop()}</small>
  <small>${swarm.Usage.has(id) ? `${percent(used("Cpu", { id }))} · ${bytes(used("Memory", { id }))}` : "\u00a0"}</small>`;
