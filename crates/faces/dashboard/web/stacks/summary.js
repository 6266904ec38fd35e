// The three answers at the top of a stack's page: whether it is up, what changed last, and whether its data is backed up.
import { count } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet, useTick } from "../lib/load.js";
import { backupTarget, services, swarm } from "../lib/swarm.js";
import { isFault } from "../lib/tones.js";
import { commas, link, prose, when } from "../parts/basics.js";
import { PROTECTIONS } from "../parts/protection.js";
import { dataName, dataOfStack, haltedServices } from "./answers.js";

const MAX_NAMES = 3;
const RELOAD_SECONDS = 30;

/**
 * Returns a trigger that changes with the stack's revision and state, and at a slow interval for all other changes.
 * @param {StackRow} stack
 */
function useStackTrigger({ Revision, Deploying, DeployedAt, Health, Running, Desired }) {
  return [Revision, Deploying, DeployedAt, Health.State, Running, Desired, useTick(RELOAD_SECONDS)].join();
}

/**
 * Returns a trigger that changes with the backup target, and with the homes and backups of the stack's volumes.
 * @param {StackDetail} [detail]
 */
function backupTrigger(detail) {
  const volumes = (detail?.Volumes ?? []).map(({ Name }) => swarm.Volumes.get(Name));
  const states = volumes.map((volume) => [volume?.HomeID, volume?.Backup?.State, volume?.Backup?.LastGood?.ID]);
  return [backupTarget()?.URL, states].join();
}

/**
 * Returns a trigger that changes when a backup check begins or ends, because its sealed copy comes or goes then.
 * @param {StackRow} stack
 */
const checkTrigger = (stack) => [...swarm.Stacks.values()].filter((other) => other.PreviewOf === stack.Name).length;

/** @param {string} text */
const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {Content[]} names */
const firstNames = (names) => [
  commas(names.slice(0, MAX_NAMES)),
  names.length > MAX_NAMES && ` and ${names.length - MAX_NAMES} more`,
];

/** @type {(title: string, tone: Tone | "", answer: Content, ...details: Content[]) => Content} */
const card = (title, tone, answer, ...details) => html`
  <section class="card stack tight ${tone}" aria-label=${title}>
    <small>${title}</small>
    <p class="answer">${tone && html`<span class="dot" />`}<b>${answer}</b></p>
    ${details.filter(Boolean).map((detail) => html`<p class="dim">${detail}</p>`)}
  </section>`;

/** @type {(title: string, error?: string) => Content} */
const unknown = (title, error) =>
  card(title, "", error ? "Not known" : html`<span class="dim" aria-busy="true">Loading…</span>`, error);

/** @param {{ stack: StackRow, hidesReason: boolean }} props */
function Status({ stack: { Name, Health, Services, Running, Desired }, hidesReason }) {
  // The manager calls a stack good even if some of its services have exited or are scaled to 0.
  const halted = Health.Tone === "good" ? haltedServices(services().filter((service) => service.Stack === Name)) : [];
  const isPartial = halted.length > 0;
  const up = isPartial ? "Partly up" : "Up";
  const answer = Health.Tone === "good" && Running > 0 ? up : capitalised(Health.State);
  const names = halted.map((service) => link(url`#/services/${service.id}`, service.Name.replace(`${Name}_`, "")));
  const tasks = Desired > 0 ? `, ${Running} of ${count(Desired, "task")} running` : "";
  const reason = Health.Summary && !hidesReason && prose(Health.Summary);
  const notRunning = isPartial && ["Not running: ", firstNames(names)];
  return card(
    "Status",
    isPartial ? "idle" : Health.Tone,
    answer,
    count(Services, "service") + tasks,
    notRunning,
    reason,
  );
}

/** @param {{ stack: StackRow }} props */
function LastRevision({ stack }) {
  const { Name } = stack;
  /** @type {{ data?: RevisionRow[], error?: string }} */
  const { data, error } = useGet(url`/skep/stacks/${Name}/history`, useStackTrigger(stack));
  const last = data?.at(-1);
  if (!last) return unknown("Last change", error);
  const { Number: number, CreatedAt, Author, Description, Changed, Outcome } = last;
  const changed = Changed.map((service) => service.replace(`${Name}_`, ""));
  return card(
    "Last change",
    isFault(Outcome.Tone) ? Outcome.Tone : "",
    [`Revision ${number}`, Outcome.Tone !== "good" && `, ${Outcome.State}`],
    [when(CreatedAt), Author && ` by ${Author}`],
    [capitalised(Description), changed.length > 0 && [": ", firstNames(changed)]],
  );
}

/**
 * A change that was no deploy, such as `docker service update`, has no revision. Only the timeline has it.
 * @param {{ stack: StackRow }} props
 */
function LastEdit({ stack }) {
  const { Name, Revision, DeployedAt } = stack;
  const trigger = useStackTrigger(stack);
  /** @type {{ data?: TimelineEntry[], error?: string }} */
  const { data, error } = useGet(url`/skep/timeline?subject=${Name}&kind=deploy,service&limit=1`, trigger);
  if (!data) return unknown("Last change", error);
  const [last] = data;
  const time = when(last?.Time ?? DeployedAt) || "Not known";
  const text = last && prose(last.Text);
  if (Revision > 0) return card("Last change", "", `Edited after revision ${Revision}`, last && time, text);
  return card("Last change", "", time, text);
}

/** @param {{ stack: StackRow, detail?: StackDetail }} props */
function Data({ stack, detail }) {
  const trigger = [useStackTrigger(stack), backupTrigger(detail), checkTrigger(stack)].join();
  /** @type {{ data?: BackupStatus, error?: string }} */
  const { data, error } = useGet("/skep/backup-status", trigger);
  if (!data || !detail) return unknown("Data", error);
  const { rows, unchecked } = dataOfStack(stack.Name, detail, data.Data);
  const noTarget = !backupTarget() && link("#/backups", "The swarm has no backup target.");
  const unlisted = unchecked.length > 0 && firstNames(unchecked);
  // The manager lists the least protected data first.
  const [worst] = rows;
  // A known fault matters more than a mount that was not checked.
  if (unlisted && !["bad", "warning"].includes(PROTECTIONS[worst?.Protection]?.tone ?? "")) {
    return card("Data", "", "Not checked", ["The backup status does not list ", unlisted, "."], noTarget);
  }
  if (!worst)
    return card("Data", "idle", "Nothing to back up", "No service writes to a named volume or a data folder.");
  const { tone, answer } = PROTECTIONS[worst.Protection] ?? { tone: "warning", answer: capitalised(worst.Protection) };
  const alike = rows.filter((row) => row.Protection === worst.Protection);
  const names = alike.map((row) =>
    link(swarm.Volumes.has(row.Name) ? url`#/volumes/${row.Name}` : "#/backups", dataName(row, detail)),
  );
  const [oldest] = alike.map((row) => row.LastBackup).sort();
  const note = noTarget || (worst.Note && prose(worst.Note));
  const lastBackup = oldest && ["Last backup ", when(oldest)];
  const check = data.Checks?.find((row) => row.Stack === stack.Name);
  if (check?.Failure) return card("Data", "bad", "Backup check failed", prose(check.Summary), lastBackup);
  const started = check?.Progress || (check?.PassedAt && ["Started from its backup ", when(check.PassedAt)]);
  const notChecked = unlisted && ["Not checked: ", unlisted];
  return card("Data", tone, answer, firstNames(names), lastBackup, started, note, notChecked);
}

/** @param {{ stack: StackRow, detail?: StackDetail, hidesReason: boolean, isOverview: boolean }} props */
export const Summary = ({ stack, detail, hidesReason, isOverview }) => html`
  <div class="summary ${isOverview ? "" : "wide-only"}">
    <${Status} stack=${stack} hidesReason=${hidesReason} />
    <${stack.Revision > 0 && !stack.Edited ? LastRevision : LastEdit} stack=${stack} />
    <${Data} stack=${stack} detail=${detail} />
  </div>`;
