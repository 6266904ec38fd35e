// The list of services, and one service.
import { useState } from "preact/hooks";
import { get, mayChange, messageOf } from "../lib/api.js";
import { count, percent } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { forAll, useGet } from "../lib/load.js";
import { services, swarm, tasksBy, used } from "../lib/swarm.js";
import {
  badge,
  button,
  empty,
  heading,
  healthBadge,
  healthCell,
  inspection,
  link,
  loading,
  meta,
  missing,
  prose,
  stackLink,
  tabs,
  trail,
} from "../parts/basics.js";
import { UsageCharts } from "../parts/charts.js";
import { isStopped, stopOrStart } from "../parts/chores.js";
import { tell } from "../parts/dialog.js";
import { Logs } from "../parts/logs.js";
import { pageActions } from "../parts/more.js";
import { changeImage, promote, removal, restart, rollBack, runNow, scale, setImage } from "../parts/service-actions.js";
import { useSiteColumn } from "../parts/sites.js";
import { SpecEditor } from "../parts/spec-editor.js";
import { sizeColumn, table } from "../parts/table.js";
import { Timeline } from "../parts/timeline.js";
import { ServiceTraffic, TRAFFIC_COLUMN, trafficLine } from "../parts/traffic.js";
import { ServiceAutomation } from "./automation.js";
import { TaskHistory, taskTable } from "./tasks.js";

/**
 * The main button is the first of these that the service has.
 * @param {ServiceRow} service
 */
function actions(service) {
  if (service.Owner) return pageActions([runNow(service), scale(service), restart(service)], []);
  const usual = [runNow, promote, restart, scale, changeImage, rollBack];
  const ordered = isStopped(service) ? [stopOrStart, ...usual] : [...usual, stopOrStart];
  return pageActions(
    ordered.map((draw) => draw(service)),
    [removal(service)],
  );
}

/** @param {PageProps} props */
export function Services({ path: [id, view] }) {
  if (!id) return html`${heading("Services")}<${ServiceTable} rows=${services()} />`;
  const service = swarm.Services.get(id) ?? services().find((it) => it.Name === id);
  return service ? html`<${Service} key=${service.id} service=${service} view=${view} />` : missing("service");
}

/** @param {ServiceRow} service */
const replicas = ({ Mode, Running, Desired }) =>
  /job|scheduled/.test(Mode) ? "job" : `${Running}/${Desired}${Mode === "global" ? " global" : ""}`;

/** @param {ServiceRow} service */
const nameCell = ({ id, Name, Image }) => [
  link(url`#/services/${id}`, Name),
  html`<small class="image">${Image}</small>`,
];

/** @param {{ rows: ServiceRow[] }} props */
export function ServiceTable({ rows }) {
  // Registries limit requests, so they are asked only on demand.
  const [newest, setNewest] = useState(/** @type {{ data: Json[], error?: string }} */ ({ data: [] }));
  async function check() {
    tell("Asking the registries…");
    const found = await forAll(rows, async ({ id }) => ({ id, ...(await get(`/skep/services/${id}/image`)) }));
    setNewest(found);
    tell(`Found ${count(found.data.filter((it) => it.Newer).length, "newer image")}.`);
  }
  /** @param {ServiceRow} service */
  function offer({ id, Name, Stack, Image, Owner }) {
    const found = newest.data.find(
      (it) => it.id === id && it.Image.split("@")[0].replace(/:latest$/, "") === Image.replace(/:latest$/, ""),
    );
    if (!found?.Newer) return found && (found.Newer === null ? badge("not pinned") : badge("newest", "ready"));
    const take = async () => {
      await setImage(id, found.Image);
      found.Newer = false;
      return `${Name} is being updated.`;
    };
    return mayChange(Stack) && !Owner
      ? button("Take newer image", () => take().catch(messageOf).then(tell), Name)
      : badge("newer image");
  }
  const tasksOf = tasksBy("Service");
  /** @type {Column<ServiceRow>[]} */
  const columns = [
    ["Name", (service) => service.Name, nameCell],
    ["State", (service) => service.Health.State, (service) => healthCell(service.Health)],
    ["Tasks", (it) => it.Running, replicas],
    ...useSiteColumn(rows, (service) => [service]),
    TRAFFIC_COLUMN,
    ["CPU", (it) => used("Cpu", ...tasksOf(it.id)), (it) => percent(used("Cpu", ...tasksOf(it.id)))],
    sizeColumn("Memory", (it) => used("Memory", ...tasksOf(it.id))),
    // The image stands below the name. This column appears only with the result of a check for newer images.
    ["Image", (it) => it.Image, (it) => offer(it) ?? ""],
    ["Ports", (it) => it.Ports],
  ];
  const none = empty(
    "Boxes",
    "There are no services.",
    prose("Services come from a stack, or from `docker service create`."),
  );
  return html`
    ${table("services", { ...newest, data: rows, none, tone: (it) => it.Health.Tone }, columns, (it) => mayChange(it.Stack) && [runNow(it), scale(it), restart(it)])}
    <p>${rows.length > 0 && button("Check for newer images", check)}</p>`;
}

/**
 * @typedef {{ Findings: Finding[], Risks?: Finding[], Warnings?: string[], Volumes?: string[], Past?: string[],
 *   PrivatePorts?: string[], Automation?: string[], Logged?: string[], Checked?: string[],
 *   NotChecked?: string[] }} Explanation
 */

/** @type {(title: string, items?: string[]) => unknown} */
const checks = (title, items) => items && html`<p class="dim">${title}: ${items.join("; ")}.</p>`;

/** @param {Explanation} explanation */
const allChecks = ({ Checked, NotChecked }) => html`
  <details><summary class="dim">What was checked</summary>
    ${checks("Checked", Checked)} ${checks("Not checked", NotChecked)}
  </details>`;

/** @param {{ service: ServiceRow, view?: string }} props */
function Service({ service, view }) {
  const { id, Name, Stack, Owner } = service;
  /** @type {Explanation | undefined} */
  const explanation = useGet(`/skep/services/${id}/explain`, swarm.Index).data;
  const explained = explanation?.Findings ?? [];
  const risks = (explanation?.Risks ?? []).map((risk) => `Risk to its data: ${risk.Says} ${risk.Advice ?? ""}`);
  const findings = explained.length === 0 && service.Finding ? [service.Finding] : explained;
  const { data, error } = useGet(`/services/${id}`, swarm.Index);
  const sentences = findings.map((it) => `${it.Says} ${it.Advice ?? ""}`);
  const { Summary, Tone } = service.Health;
  // The explanation can have findings on a service that is well, such as a newer image.
  const tone = Tone === "good" && findings.length > 0 ? "warning" : Tone;
  const isRepeated = findings.some(({ Says }) => Summary.includes(Says) || Says.startsWith(Summary.replace(/\.$/, "")));
  if (Summary && !isRepeated) sentences.unshift(Summary);
  // A service without such labels has decisions, too, if its tasks were evicted. An owner has one line there.
  const hasAutomation = service.Automation.length > 0 || (explanation?.Automation?.length ?? 0) > (Owner ? 1 : 0);
  const views = {
    Tasks: taskTable(tasksBy("Service")(id)),
    Automation: hasAutomation && html`<${ServiceAutomation} service=${service} />`,
    Logs: html`<${Logs} of="service=${id}" />`,
    Traffic: swarm.Traffic.has(id) && html`<${ServiceTraffic} service=${service} />`,
    Usage: html`<${UsageCharts} of="service" id=${id} subject=${Name} />`,
    History: html`
      <h2>Present and earlier tasks</h2><${TaskHistory} service=${service} />
      <h2>Events</h2><${Timeline} subject=${Name} />`,
    Edit: mayChange(Stack) && !Owner && html`<${SpecEditor} service=${service} />`,
    Inspect: data ? inspection(data) : loading(error),
  };
  return html`
    ${trail(Stack ? [link("#/stacks", "Stacks"), " / ", stackLink(Stack)] : link("#/services", "Services"))}
    ${heading(Name, healthBadge(service.Health), mayChange(Stack) && actions(service))}
    ${meta(replicas(service), service.Image, service.Ports, trafficLine(id), link(url`#/overview/${id}`, "Show on the nodes"))}
    ${Owner && html`<p class="dim">A Kubernetes object owns it: <code>kubectl edit ${Owner} -n ${Stack}</code></p>`}
    ${sentences.length > 0 && html`<div class="note ${tone}">${sentences.map((text) => html`<p>${prose(text)}</p>`)}</div>`}
    ${explanation?.Logged && html`<p class="dim">Last errors in the logs:</p><pre>${explanation.Logged.join("\n")}</pre>`}
    ${explanation?.Volumes && html`<p class="dim">${prose(explanation.Volumes.join(" "))}</p>`}
    ${explanation?.PrivatePorts && html`<p class="dim">${prose(explanation.PrivatePorts.join(" "))}</p>`}
    ${risks.map((risk) => html`<p class="note">${prose(risk)}</p>`)}
    ${explanation?.Warnings?.map((warning) => html`<p class="note">Warning: ${prose(warning)}.</p>`)}
    ${explanation?.Past && html`<div class="dim">${explanation.Past.map((event) => html`<p>${prose(event)}</p>`)}</div>`}
    ${explanation && allChecks(explanation)}
    ${tabs(url`#/services/${id}`, view ?? (service.Mode === "scheduled" ? "automation" : "tasks"), views, { timeline: "history" })}`;
}
