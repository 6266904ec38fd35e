// The three answers at the top of a stack's page: whether it is up, what changed last, and whether its data is backed up.
import { count } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { backupTarget, swarm } from "../lib/swarm.js";
import { isFault } from "../lib/tones.js";
import { commas, link, prose, when } from "../parts/basics.js";
import { PROTECTIONS } from "../parts/protection.js";

const MAX_NAMES = 3;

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
function Status({ stack: { Health, Services, Running, Desired }, hidesReason }) {
  const answer = Health.Tone === "good" && Running > 0 ? "Up" : capitalised(Health.State);
  const tasks = Desired > 0 ? `, ${Running} of ${count(Desired, "task")} running` : "";
  const reason = Health.Summary && !hidesReason && prose(Health.Summary);
  return card("Status", Health.Tone, answer, count(Services, "service") + tasks, reason);
}

/** @param {{ stack: StackRow }} props */
function LastRevision({ stack: { Name } }) {
  /** @type {{ data?: RevisionRow[], error?: string }} */
  const { data, error } = useGet(url`/skep/stacks/${Name}/history`, swarm.Index);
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
function LastEdit({ stack: { Name, Revision, DeployedAt } }) {
  /** @type {{ data?: TimelineEntry[], error?: string }} */
  const { data, error } = useGet(url`/skep/timeline?subject=${Name}&kind=deploy,service&limit=1`, swarm.Index);
  if (!data) return unknown("Last change", error);
  const [last] = data;
  const time = when(last?.Time ?? DeployedAt) || "Not known";
  const text = last && prose(last.Text);
  if (Revision > 0) return card("Last change", "", `Edited after revision ${Revision}`, last && time, text);
  return card("Last change", "", time, text);
}

/** @param {{ stack: StackRow, detail?: StackDetail }} props */
function Data({ stack, detail }) {
  /** @type {{ data?: BackupStatus, error?: string }} */
  const { data, error } = useGet("/skep/backup-status", swarm.Index);
  if (!data || !detail) return unknown("Data", error);
  const rows = data.Data.filter((row) => row.Stack === stack.Name || detail.Volumes.some((it) => it.Name === row.Name));
  // The manager lists the least protected data first.
  const [worst] = rows;
  if (!worst) return card("Data", "idle", "Nothing to back up", "No volume or folder with data was found.");
  const { tone, answer } = PROTECTIONS[worst.Protection] ?? { tone: "warning", answer: capitalised(worst.Protection) };
  const alike = rows.filter((row) => row.Protection === worst.Protection);
  const names = alike.map(({ Name }) => link(swarm.Volumes.has(Name) ? url`#/volumes/${Name}` : "#/backups", Name));
  const [oldest] = alike.map((row) => row.LastBackup).sort();
  const note = backupTarget() ? worst.Note && prose(worst.Note) : link("#/backups", "The swarm has no backup target.");
  return card("Data", tone, answer, firstNames(names), oldest && ["Last backup ", when(oldest)], note);
}

/** @param {{ stack: StackRow, detail?: StackDetail, hidesReason: boolean, isOverview: boolean }} props */
export const Summary = ({ stack, detail, hidesReason, isOverview }) => html`
  <div class="summary ${isOverview ? "" : "wide-only"}">
    <${Status} stack=${stack} hidesReason=${hidesReason} />
    <${stack.Revision > 0 && !stack.Edited ? LastRevision : LastEdit} stack=${stack} />
    <${Data} stack=${stack} detail=${detail} />
  </div>`;
