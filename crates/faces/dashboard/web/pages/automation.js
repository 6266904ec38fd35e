// The automation of all services, and the tab of one service with its runs and decisions.
import { mayChange } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { services, swarm } from "../lib/swarm.js";
import { button, empty, facts, heading, link, loading, prose, tonedBadge } from "../parts/basics.js";
import { ask } from "../parts/dialog.js";
import { promote, runNow } from "../parts/service-actions.js";
import { table, timeColumn } from "../parts/table.js";

/** @param {AutomationRow} row */
const state = ({ State, Problem }) => [prose(State), Problem && html`<p class="note warning">${prose(Problem)}</p>`];

/** @type {Column<AutomationRow>[]} */
const FEATURE_COLUMNS = [
  ["Service", (row) => row.Service, ({ Service }) => link(url`#/services/${Service}/automation`, Service)],
  ["Feature", (row) => row.Feature],
  ["Rule", (row) => row.Rule],
  ["State", (row) => `${row.State} ${row.Problem}`.trim(), state],
];

/** @type {Record<string, (service: ServiceRow) => Content>} */
const ACTIONS = { schedule: runNow, canary: promote };

export function Automation() {
  const data = services().flatMap((service) =>
    service.Automation.map((row) => ({ ...row, service, id: `${service.id}/${row.Feature}` })),
  );
  const advice =
    "Labels switch it on: `skep.cron`, `skep.scale`, `skep.rebalance`, `skep.image.update`, `skep.canary`.";
  const none = empty("CalendarClock", "No service has automation.", prose(advice));
  /** @param {(typeof data)[number]} row */
  const actions = ({ service, Feature }) => mayChange(service.Stack) && ACTIONS[Feature]?.(service);
  return [
    heading("Automation"),
    table("features", { data, none, tone: (row) => (row.Problem ? "warning" : "good") }, FEATURE_COLUMNS, actions),
  ];
}

/** @type {Record<string, Tone>} */
const RUN_TONES = { running: "busy", succeeded: "good", failed: "bad", missed: "bad", replaced: "warning" };

/** @param {ScheduledRunRow} run */
const result = ({ State, Reason }) => [
  tonedBadge(State, RUN_TONES[State] ?? "idle"),
  Reason && html`<small>${Reason}</small>`,
];

/** @type {Column<ScheduledRunRow>[]} */
const RUN_COLUMNS = [
  ["Run", (run) => run.Run, (run) => html`<b>Run ${run.Run}</b>`],
  ["State", (run) => run.State, result],
  timeColumn("When", (run) => run.Started || run.Due),
  ["Trigger", (run) => run.Command || (run.Due ? "schedule" : "request")],
  ["Duration", (run) => run.Duration],
  ["Exit code", (run) => String(run.ExitCode ?? "")],
  ["Node", (run) => run.Node],
];

/** @type {Column<DecisionRow>[]} */
const DECISION_COLUMNS = [
  ["Decision", (row) => row.Decision, (row) => html`<p class="sentence"><span>${prose(row.Decision)}</span></p>`],
  ["Feature", (row) => row.Feature],
  timeColumn("Time", (row) => row.Time),
];

/** @param {ScheduledRunRow} run */
function output({ Run, Command, Output }) {
  const rest = Command ? "" : "The tab Logs has all of it for the last runs.";
  const body = html`
    <pre class="card">${Output || "It printed nothing."}</pre>
    <p class="dim">The history keeps the end of the output. ${rest}</p>`;
  return Output !== null && button("Output", () => ask({ title: `Output of run ${Run}`, body }), `of run ${Run}`);
}

/** @param {{ service: ServiceRow }} props */
export function ServiceAutomation({ service }) {
  /** @type {{ data?: AutomationDetail, error?: string }} */
  const { data, error } = useGet(url`/skep/services/${service.id}/automation`, swarm.Index);
  if (!data) return loading(error);
  const features = Object.fromEntries(data.Features.map((row) => [row.Feature, [`${row.Rule}: `, prose(row.State)]]));
  // These times are in the schedule's own zone, and name it.
  const upcoming = data.Upcoming.length > 0 && data.Upcoming.map((time) => html`<div>${time}</div>`);
  return [
    data.Features.length > 0 && facts({ ...features, "next runs": upcoming }),
    data.IsScheduled && [html`<h2>Runs</h2>`, table("runs", { data: data.Runs }, RUN_COLUMNS, output)],
    html`<h2>Decisions</h2>`,
    table("decisions", { data: data.Decisions }, DECISION_COLUMNS),
  ];
}
