// The pages for logs, events, alerts and the audit log.
import { isAdmin, post, stream } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { reloadAll, useLoad, useNodes } from "../lib/load.js";
import { nodes, swarm } from "../lib/swarm.js";
import { button, heading } from "../parts/basics.js";
import { action } from "../parts/dialog.js";
import { Logs } from "../parts/logs.js";
import { dateColumn, NODE_COLUMN, table } from "../parts/table.js";

export const AllLogs = () => html`${heading("Logs of all services")}<${Logs} of="" hours=${1} />`;

async function loadEvents() {
  const events = [];
  const path = url`/events?since=0&until=0s&filters=${'{"scope":["swarm"]}'}`;
  for await (const batch of stream(path, AbortSignal.timeout(20_000))) events.push(...batch);
  return events.reverse();
}

export const Events = () => [
  heading("Events"),
  table("events", useLoad(loadEvents, swarm.Index), [
    dateColumn("Time", (it) => new Date(it.timeNano / 1e6).toJSON()),
    ["Event", (it) => `${it.Type} ${it.Action}`],
    ["Name", (it) => it.Actor.Attributes.name],
    [
      "Details",
      (it) =>
        Object.entries(it.Actor.Attributes)
          .flatMap(([key, value]) => (key === "name" ? [] : `${key}=${value}`))
          .join(", "),
    ],
  ]),
];

async function testChannels() {
  /** @type {Json[]} */
  const results = await post("/skep/alerts/test");
  const report = results.map((it) => `${it.Channel}: ${it.Error || "sent"}`).join("\n");
  if (results.some((it) => it.Error)) throw new Error(report);
  return report;
}

export const Alerts = () => [
  heading(
    "Alerts",
    isAdmin() && action("Test", "the channels", "Sends an alert on each channel of the settings.", testChannels),
  ),
  table("alerts", { data: [...swarm.Alerts] }, [
    ["Alert", ([key]) => key],
    ["Message", ([, text]) => text],
  ]),
];

/** Each manager logs the requests that it has received. */
export function Audit() {
  const { data, error } = useNodes(
    "/skep/audit",
    undefined,
    nodes().filter((it) => it.Role === "manager"),
  );
  return [
    heading("Audit log", button("Refresh", reloadAll)),
    table("actions", { data: data?.sort((a, b) => Date.parse(b.at) - Date.parse(a.at)), error }, [
      dateColumn("Time", (it) => it.at),
      ["Who", (it) => it.who],
      ["What", (it) => it.what],
      ["Object", (it) => it.name ?? it.id],
      NODE_COLUMN,
    ]),
  ];
}
