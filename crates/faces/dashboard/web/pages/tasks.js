// Lists of tasks, and one task.
import { useState } from "preact/hooks";
import { mayChange } from "../lib/api.js";
import { byName, bytes, percent } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm, used } from "../lib/swarm.js";
import {
  button,
  copyable,
  failure,
  heading,
  inspection,
  link,
  loading,
  meta,
  nodeLink,
  prose,
  stackLink,
  tabs,
  taskTone,
  tonedBadge,
  toneOfTask,
  trail,
  when,
} from "../parts/basics.js";
import { UsageCharts } from "../parts/charts.js";
import { ask } from "../parts/dialog.js";
import { Logs } from "../parts/logs.js";
import { sizeColumn, table, timeColumn } from "../parts/table.js";
import { Terminal } from "../parts/terminal.js";

/** @type {Column<TaskRow>[]} */
const COLUMNS = [
  [
    "Name",
    (it) => `${it.Name} ${it.Pod ?? ""}`.trim(),
    (it) => [link(url`#/tasks/${it.id}`, it.Name), it.Pod && html`<small>pod ${it.Pod}</small>`],
  ],
  ["Node", (it) => swarm.Nodes.get(it.Node)?.Name ?? "", (it) => nodeLink(it.Node)],
  [
    "State",
    (it) => `${it.State} ${it.Error}`.trim(),
    (it) => [
      tonedBadge(it.Outdated ? `${it.State}, outdated` : it.State, taskTone(it)),
      it.Error && html`<small>${prose(it.Error)}</small>`,
    ],
  ],
  ["Image", (task) => task.Image],
  timeColumn("Since", (task) => task.Since),
];

/** @type {(title: string, ...fields: (keyof Usage)[]) => Column<TaskRow>} */
const pairColumn = (title, a, b) => [
  title,
  (it) => used(a, it) + used(b, it),
  (it) => `${bytes(used(a, it))} / ${bytes(used(b, it))}`,
];

/** @param {TaskRow} task */
const mayEnter = (task) => mayChange(swarm.Services.get(task.Service)?.Stack);

/**
 * @param {Json} task from Docker's API
 * @returns {TaskRow}
 */
function toRow({ ID, ServiceID, NodeID, Slot, Status, Spec }) {
  const Name = `${swarm.Services.get(ServiceID)?.Name ?? ServiceID}.${Slot || swarm.Nodes.get(NodeID)?.Name}`;
  const [Image] = Spec.ContainerSpec.Image.split("@");
  const status = { State: Status.State, Error: Status.Err ?? "", Since: Status.Timestamp, Outdated: false };
  return { id: ID, Name, Pod: swarm.Tasks.get(ID)?.Pod, Image, Service: ServiceID, Node: NodeID, ...status };
}

/** @param {TaskRow[]} rows */
export const taskTable = (rows) =>
  table(
    "tasks",
    { data: rows.sort(byName), tone: taskTone },
    [
      ...COLUMNS,
      ["CPU", (it) => used("Cpu", it), (it) => percent(used("Cpu", it))],
      sizeColumn("Memory", (it) => used("Memory", it)),
      pairColumn("Network in/out, per\u00a0second", "Received", "Sent"),
      pairColumn("Disk read/write, per\u00a0second", "Read", "Written"),
    ],
    (it) =>
      it.State === "running" &&
      mayEnter(it) &&
      html`<a class="button" href=${url`#/tasks/${it.id}/terminal`}>Terminal</a>`,
  );

/** @param {{ service: ServiceRow }} props */
export function TaskHistory({ service }) {
  /** @type {{ data?: Json[], error?: string }} */
  const { data, error } = useGet(url`/tasks?filters=${JSON.stringify({ service: [service.id] })}`, swarm.Index);
  const rows = data
    ?.map((it) => ({ ...it, ...toRow(it) }))
    .sort((a, b) => Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt));
  return table("tasks", { data: rows, error }, COLUMNS);
}

/** @param {PageProps} props */
export function Tasks({ path: [id, view] }) {
  const note = html`<p class="note idle">${swarm.UnlistedTasks} more tasks are listed only on the pages of their services and nodes.</p>`;
  const listed = (swarm.Tasks.size > 0 || swarm.UnlistedTasks === 0) && taskTable([...swarm.Tasks.values()]);
  return id
    ? html`<${Task} key=${id} id=${id} view=${view} />`
    : [heading("Tasks"), swarm.UnlistedTasks > 0 && note, listed];
}

/** @param {string} task */
function showForwarding(task) {
  const text = "A browser cannot listen on a port. This command brings the task's port 80 to localhost:8080:";
  ask({
    title: "Forward a port",
    body: [text, copyable(`skep port-forward -H ssh://${location.hostname} ${task} 8080:80`)],
  });
}

/** @param {{ task: TaskRow, containers: PodContainerRow[] }} props */
function PodContainers({ task, containers }) {
  const [entered, enter] = useState("");
  /** @type {Column<PodContainerRow & { id: string }>[]} */
  const columns = [
    ["Name", (row) => row.Name],
    ["Role", (row) => row.Role],
    [
      "State",
      (row) => row.State,
      (row) => [tonedBadge(row.State, row.Tone), row.Reason && html`<small>${row.Reason}</small>`],
    ],
    ["Restarts", (row) => row.Restarts],
    ["Image", (row) => row.Image],
  ];
  const data = containers.map((row) => ({ ...row, id: row.ID }));
  return [
    table(
      "containers",
      { data, tone: (row) => row.Tone },
      columns,
      (row) => mayEnter(task) && button("Terminal", () => enter(row.ID)),
    ),
    entered && html`<${Terminal} key=${entered} node=${task.Node} container=${entered} />`,
  ];
}

/** @param {{ id: string, view?: string }} props */
function Task({ id, view }) {
  const { data, error } = useGet(url`/tasks/${id}`, swarm.Tasks.get(id)?.State);
  if (!data) return [heading("Task"), loading(error)];
  const [task, container] = [toRow(data), data.Status.ContainerStatus?.ContainerID];
  const containers = swarm.Tasks.get(id)?.Containers;
  const views = {
    Containers: containers && html`<${PodContainers} task=${task} containers=${containers} />`,
    Logs: html`<${Logs} of="task=${task.id}" />`,
    Usage: html`<${UsageCharts} of="task" id=${task.id} subject=${swarm.Services.get(task.Service)?.Name} />`,
    Terminal: container && mayEnter(task) && html`<${Terminal} node=${task.Node} container=${container} />`,
    Inspect: inspection(data),
  };
  const service = swarm.Services.get(task.Service);
  return html`
    ${trail(stackLink(service?.Stack), service && link(url`#/services/${service.id}`, service.Name))}
    ${heading(task.Name, tonedBadge(task.State, toneOfTask(task.State)), mayEnter(task) && button("Forward a port", () => showForwarding(task.id)))}
    ${meta(task.Pod && `pod ${task.Pod}`, nodeLink(task.Node), task.Image, when(task.Since))}
    ${failure(task.Error)} ${tabs(url`#/tasks/${id}`, view, views)}`;
}
