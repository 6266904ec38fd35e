// The pages for logs, events, alerts and the audit log.
import { isAdmin, post, stream } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { reloadAll, useGet, useLoad, useNodes } from "../lib/load.js";
import { nodes, swarm } from "../lib/swarm.js";
import { button, empty, heading, link } from "../parts/basics.js";
import { action } from "../parts/dialog.js";
import { Logs } from "../parts/logs.js";
import { ageColumn, NODE_COLUMN, table } from "../parts/table.js";

export const AllLogs = () => html`${heading("Logs of all services")}<${Logs} of="" hours=${1} />`;

async function loadEvents() {
  const events = [];
  const path = url`/events?sentences=1&since=0&until=0s&filters=${'{"scope":["swarm"]}'}`;
  for await (const batch of stream(path, AbortSignal.timeout(20_000))) events.push(...batch);
  return events.filter((event) => event.sentence).reverse();
}

/** @type {(text: string, tone?: Tone) => Content} */
const sentence = (text, tone = "idle") => html`<p class="sentence"><span class="dot ${tone}" />${text}</p>`;

/**
 * Links to the event's object while it exists.
 * @param {Json} event
 */
function subject({ Type, Actor: { ID, Attributes } }) {
  if (Type === "automation" && swarm.Services.has(ID)) return link(url`#/services/${ID}/automation`, Attributes.name);
  const key = Type === "stack" ? Attributes.name : ID;
  const rows = { stack: swarm.Stacks, service: swarm.Services, node: swarm.Nodes }[/** @type {string} */ (Type)];
  return rows?.has(key) ? link(url`#/${Type}s/${key}`, Attributes.name) : Attributes.name;
}

export const Events = () => [
  heading("Events"),
  table("events", useLoad(loadEvents, swarm.Index), [
    ["Event", (event) => event.sentence, (event) => sentence(event.sentence, event.tone)],
    ["Object", (event) => event.Actor.Attributes.name, subject],
    ageColumn("Time", (event) => new Date(event.timeNano / 1e6).toJSON()),
  ]),
];

async function testChannels() {
  /** @type {Json[]} */
  const results = await post("/skep/alerts/test");
  const report = results.map((it) => `${it.Channel}: ${it.Error || "sent"}`).join("\n");
  if (results.some((it) => it.Error)) throw new Error(report);
  return report;
}

/** Only an admin may read the settings. */
function Channels() {
  /** @type {Json[] | undefined} */
  const settings = useGet("/skep/settings", swarm.Index).data;
  const isUnset = settings?.every(({ Key, Value }) => !(/^alerts\.(webhook|ntfy|smtp)$/.test(Key) && Value));
  return (
    isUnset &&
    html`<p class="note">Alerts reach nobody, because no channel is set. ${link("#/settings", "Set one")}.</p>`
  );
}

export function Alerts() {
  const none = empty(
    "Bell",
    "There are no alerts.",
    "Failing services, dead nodes and full disks would be listed here.",
  );
  const test = action("Test", "the channels", "Sends an alert on each channel of the settings.", testChannels);
  return [
    heading("Alerts", isAdmin() && test),
    isAdmin() && html`<${Channels} />`,
    table("alerts", { data: [...swarm.Alerts], none }, [
      ["Message", ([, text]) => text, ([, text]) => sentence(text, "bad")],
      ["Alert", ([key]) => key],
    ]),
  ];
}

/** Each manager logs the requests that it has received. */
export function Audit() {
  const managers = nodes().filter((node) => node.Role === "manager");
  const { data, error } = useNodes("/skep/audit", undefined, managers);
  const lines = data?.filter((line) => !line.repeats).sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
  // A manager of an older release sends no sentences.
  /** @param {Json} line */
  const text = (line) => line.sentence || `${line.who}: ${line.what} ${line.name ?? line.id ?? ""}`;
  return [
    heading("Audit log", button("Refresh", reloadAll)),
    table("actions", { data: lines, error }, [
      ["Action", text, (line) => html`<p class="sentence" title="${line.who}: ${line.what}">${text(line)}</p>`],
      NODE_COLUMN,
      ageColumn("Time", (line) => line.at),
    ]),
  ];
}
