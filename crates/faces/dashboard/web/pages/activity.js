// The pages for logs and the audit log.
import { html } from "../lib/html.js";
import { reloadAll, useNodes } from "../lib/load.js";
import { nodes } from "../lib/swarm.js";
import { button, heading } from "../parts/basics.js";
import { Logs } from "../parts/logs.js";
import { NODE_COLUMN, table, timeColumn } from "../parts/table.js";

export const AllLogs = () => html`${heading("Logs of all services")}<${Logs} of="" range="Last hour" />`;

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
      timeColumn("Time", (line) => line.at),
    ]),
  ];
}
