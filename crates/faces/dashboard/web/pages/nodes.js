// The list of nodes with their capacity, and one node.
import { useState } from "preact/hooks";
import { get, isAdmin, post, remove } from "../lib/api.js";
import { fitAnswer } from "../lib/fit.js";
import { bytes, count } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { update } from "../lib/specs.js";
import { cpuShare, nodes, swarm, tasksBy, used } from "../lib/swarm.js";
import {
  badge,
  button,
  chips,
  copyable,
  heading,
  inspection,
  link,
  loading,
  meta,
  meter,
  missing,
  nodeLink,
  nodeTone,
  prose,
  tabs,
  trail,
} from "../parts/basics.js";
import { UsageCharts } from "../parts/charts.js";
import { action, ask, field } from "../parts/dialog.js";
import { table } from "../parts/table.js";
import { Timeline } from "../parts/timeline.js";
import { DrainPreview } from "./homes.js";
import { taskTable } from "./tasks.js";

/** @type {(title: string, share: (node: NodeRow) => number, text?: (node: NodeRow) => string) => Column<NodeRow>} */
const meterColumn = (title, share, text) => [title, share, (it) => meter(share(it), text?.(it))];

/** @param {NodeRow} node */
const labelLines = (node) => Object.entries(node.Labels).map(([key, value]) => `${key}=${value}`);
/** @param {NodeRow} node */
const status = ({ State, Availability }) => [badge(State), Availability !== "active" && [" ", badge(Availability)]];

/** @type {Column<NodeRow>[]} */
const COLUMNS = [
  [
    "Hostname",
    (node) => [node.Name, ...labelLines(node)].join(" "),
    (node) => [nodeLink(node.id), chips(labelLines(node))],
  ],
  ["Role", (it) => (it.Leader ? "leader" : it.Role)],
  [
    "Status",
    (it) => `${it.State} ${it.Availability}`,
    (it) => [status(it), it.Problem && html`<small>${prose(it.Problem)}</small>`],
  ],
  meterColumn("CPU", cpuShare),
  meterColumn(
    "Reserved CPUs",
    (it) => it.ReservedCpus / it.Cpus,
    (it) => `${it.ReservedCpus} of ${it.Cpus}`,
  ),
  meterColumn("Memory", (it) => used("Memory", it) / it.Memory),
  meterColumn(
    "Reserved memory",
    (it) => it.ReservedMemory / it.Memory,
    (it) => `${bytes(it.ReservedMemory)} of ${bytes(it.Memory)}`,
  ),
  meterColumn("Disk", (it) => used("Disk", it) / it.Disk),
];

/** @type {Column<PathRow>[]} */
const PATH_COLUMNS = [
  ["To", (path) => path.Peer],
  ["Path", (path) => path.Kind],
  ["Via", (path) => path.Via],
  ["Round trip", (path) => path.RoundTripMs, (path) => (path.Kind === "none" ? "" : `${path.RoundTripMs} ms`)],
];

/**
 * Sends only the user's changes, so a label that somebody else sets meanwhile stays.
 * @param {NodeRow} node
 */
function labelAction(node) {
  const input = { required: false, rows: 6, spellcheck: false, placeholder: "disk=ssd\nzone=a" };
  const form = html`
    ${field("Labels", { ...input, defaultValue: labelLines(node).join("\n") }, "textarea")}
    <p>
      One KEY=VALUE on each line. A service asks for one by the constraint <code>node.labels.KEY == VALUE</code>. Tasks
      whose constraint no longer matches are stopped.
    </p>`;
  /** @param {Json} values */
  function run(values) {
    const lines = String(values.Labels)
      .split("\n")
      .map((line) => line.trim())
      .filter(Boolean);
    const wanted = new Map(lines.map((line) => [line.split("=")[0].trim(), line.replace(/^[^=]*=?/, "").trim()]));
    if (wanted.has("")) throw new Error("Each line needs a key before its =.");
    return update(`/nodes/${node.id}`, (spec) => {
      spec.Labels ??= {};
      for (const key of Object.keys(node.Labels)) if (!wanted.has(key)) delete spec.Labels[key];
      for (const [key, value] of wanted) if (node.Labels[key] !== value) spec.Labels[key] = value;
    });
  }
  return action("Label", node.Name, form, run);
}

/** @param {NodeRow} node */
function actions(node) {
  const { id, Name, Role, Availability, State } = node;
  /** @type {(verb: string, text: Content, change: Json) => Content} */
  const set = (verb, text, change) =>
    action(verb, Name, text, () => update(`/nodes/${id}`, (spec) => Object.assign(spec, change)));
  return (
    isAdmin() && [
      labelAction(node),
      Availability === "active"
        ? set("Drain", html`<${DrainPreview} id=${id} />`, { Availability: "drain" })
        : set("Activate", "It takes new tasks again.", { Availability: "active" }),
      Role === "worker"
        ? set("Promote", "It becomes a manager, and gets all secrets of the swarm.", { Role: "manager" })
        : set("Demote", "It becomes a worker, and no longer serves the dashboard.", { Role: "worker" }),
      State === "down" && action("Remove", Name, "To come back, it must join again.", () => remove(`/nodes/${id}`)),
    ]
  );
}

/** @param {PageProps} props */
export function Nodes({ path: [id, view] }) {
  const node = swarm.Nodes.get(id);
  if (id) return node ? html`<${Node} key=${id} node=${node} view=${view} />` : missing("node");
  const join = button("Add a node", () => ask({ title: "Add a node", body: html`<${Join} />` }));
  return [
    heading("Nodes", isAdmin() && join),
    table("nodes", { data: nodes(), tone: nodeTone }, COLUMNS, actions),
    html`<${Fit} />`,
  ];
}

function Join() {
  const [{ data, error }, info] = [useGet("/swarm"), useGet("/nodes/self")];
  if (!data || !info.data) return loading(error ?? info.error);
  const commands = ["Worker", "Manager"].map((role) => [
    `${role}:`,
    copyable(`docker swarm join --token ${data.JoinTokens[role]} ${info.data.ManagerStatus.Addr}`),
  ]);
  const rotate = async () => {
    const { Version, Spec } = await get("/swarm");
    await post(`/swarm/update?version=${Version.Index}&rotateWorkerToken=1&rotateManagerToken=1`, Spec);
  };
  const text = "Both commands stop working. Nodes that have joined stay.";
  return html`${commands}<p>If a token has leaked: ${action("Rotate", "the join tokens", text, rotate)}</p>`;
}

function Fit() {
  const [[cpus, setCpus], [memory, setMemory]] = [useState("1"), useState("1024")];
  const open = nodes()
    .filter((node) => node.State === "ready" && node.Availability === "active")
    .map((node) => ({ ...node, UsedMemory: used("Memory", node) }));
  const number = { type: "number", min: 0, step: "any" };
  return html`
    <section class="card stack">
      <h2>Will it fit?</h2>
      <div class="row">
        ${field("CPUs per task", { ...number, defaultValue: 1, onInput: toValue(setCpus) })}
        ${field("Memory per task, in MiB", { ...number, defaultValue: 1024, onInput: toValue(setMemory) })}
      </div>
      <p aria-live="polite">${fitAnswer(open, Number(cpus), Number(memory) * 2 ** 20)}</p>
    </section>`;
}

/** @param {{ node: NodeRow, view?: string }} props */
function Node({ node, view }) {
  const { data, error } = useGet(`/nodes/${node.id}`, swarm.Index);
  const views = {
    Usage: html`<${UsageCharts} of="node" id=${node.id} />`,
    Tasks: taskTable(tasksBy("Node")(node.id)),
    History: html`<${Timeline} subject=${node.Name} />`,
    Paths: node.Paths.length > 0 && table("paths", { data: node.Paths }, PATH_COLUMNS),
    Inspect: data ? inspection(data) : loading(error),
  };
  return html`
    ${trail(link("#/nodes", "Nodes"))} ${heading(node.Name, status(node), html`<div class="row end">${actions(node)}</div>`)}
    ${meta(node.Leader ? "leader" : node.Role, node.Address, count(node.Cpus, "CPU"), bytes(node.Memory))}
    ${chips(labelLines(node))}
    ${node.Problem && html`<p class="note ${nodeTone(node)}" role="alert">${prose(node.Problem)}</p>`}
    ${tabs(url`#/nodes/${node.id}`, view, views, { timeline: "history" })}`;
}
