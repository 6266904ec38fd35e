// All data of the swarm, with what a loss of all hosts would cost now.
import { isAdmin, isOperator, post } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet, useTick } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { link, prose, tonedBadge } from "./basics.js";
import { action, field } from "./dialog.js";
import { Consequences } from "./previews.js";
import { table, timeColumn, timeOrNeverColumn } from "./table.js";

const END_REHEARSAL = "/skep/recovery/end-rehearsal";
/** The possible loss grows while the swarm is quiet, so the table is loaded again at this interval. */
const AGE_SECONDS = 15;
/**
 * The colour of each level of protection, and the answer that a stack's page gives for it.
 * @type {Record<string, { tone: Tone, answer: string } | undefined>}
 */
export const PROTECTIONS = {
  unprotected: { tone: "bad", answer: "Not backed up" },
  failing: { tone: "bad", answer: "Backups are failing" },
  pending: { tone: "warning", answer: "Backup pending" },
  off: { tone: "idle", answer: "Backups are switched off" },
  protected: { tone: "good", answer: "Backed up" },
};

/** @param {DataRow} row */
function protection({ Protection: level, Note }) {
  return [tonedBadge(level, PROTECTIONS[level]?.tone ?? "warning"), Note && html`<small>${prose(Note)}</small>`];
}

/**
 * The target keeps the swarm's state and its images under names that begin with an underscore.
 * @param {DataRow} row
 */
function dataName({ Name, Kind }) {
  if (swarm.Volumes.has(Name)) return link(url`#/volumes/${Name}`, Name);
  return html`<b>${Kind === "state" ? "The swarm's state" : Name.replace(/^_images\b/, "Images")}</b>`;
}

/** @param {{ Name: string }} volume */
export function policyAction({ Name }) {
  const form = [
    field("Schedule", { required: false, placeholder: "unchanged; or @daily, off, default" }),
    field("Keep", { required: false, placeholder: "unchanged; or daily=7,weekly=4, default" }),
    field("Standby", { required: false, placeholder: "unchanged; or 1m, off" }),
  ];
  /** @param {Json} values */
  const save = (values) => post(`/skep/volumes/${Name}/policy`, values).then((effect) => effect.Consequences.join(" "));
  return swarm.Volumes.has(Name) && action("Set policy", `of ${Name}`, form, save);
}

/** @param {{ trigger: unknown }} props */
export function Protection({ trigger }) {
  /** @type {{ data?: BackupStatus, error?: string }} */
  const { data, error } = useGet("/skep/backup-status", `${trigger} ${useTick(AGE_SECONDS)}`);
  /** @type {Column<DataRow>[]} */
  const columns = [
    ["Name", (row) => row.Name, dataName],
    ["Kind", (row) => row.Kind],
    ["Protection", (row) => `${row.Protection} ${row.Note}`.trim(), protection],
    ["Schedule", (row) => row.Schedule, (row) => row.Schedule && html`<span class="unbroken">${row.Schedule}</span>`],
    timeOrNeverColumn("Last backup", (row) => row.LastBackup),
    timeColumn("Test restore", (row) => row.TriedAt),
    ["Proved", (row) => row.Proved],
    ["Would lose", (row) => row.WouldLose],
  ];
  const preview = html`<${Consequences} dryRun=${() => post(`${END_REHEARSAL}?dryRun=1`)} />`;
  const rows = data?.Data.map((row, id) => ({ ...row, id }));
  return [
    data?.Notes.map((note) => html`<p class="note">${prose(note)}</p>`),
    data?.Checks?.map(
      ({ Stack, Summary, Failure }) => html`<p class=${Failure ? "note" : "dim"}>Stack ${Stack}: ${prose(Summary)}</p>`,
    ),
    data?.Rehearsal && isAdmin() && action("End the rehearsal", "of this swarm", preview, () => post(END_REHEARSAL)),
    table("data", { data: rows, error }, columns, isOperator() ? policyAction : undefined),
  ];
}
