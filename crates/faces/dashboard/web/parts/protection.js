// All data of the swarm, with what a loss of all hosts would cost now.
import { isAdmin, isOperator, post } from "../lib/api.js";
import { html } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { badge } from "./basics.js";
import { action, field } from "./dialog.js";
import { Consequences } from "./previews.js";
import { dateColumn, table } from "./table.js";

const END_REHEARSAL = "/skep/recovery/end-rehearsal";
/** @type {Record<string, string>} the state whose colour each word has */
const STATES = { unprotected: "failed", failing: "failed", protected: "running" };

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
  const { data, error } = useGet("/skep/backup-status", trigger);
  /** @type {Column<DataRow>[]} */
  const columns = [
    ["Name", (row) => row.Name],
    ["Kind", (row) => row.Kind],
    ["Protection", (row) => row.Protection, (row) => badge(row.Protection, STATES[row.Protection])],
    ["Schedule", (row) => row.Schedule],
    dateColumn("Last backup", (row) => row.LastBackup),
    dateColumn("Test restore", (row) => row.TriedAt),
    ["Would lose", (row) => row.WouldLose],
    ["Note", (row) => row.Note],
  ];
  const preview = html`<${Consequences} dryRun=${() => post(`${END_REHEARSAL}?dryRun=1`)} />`;
  const rows = data?.Data.map((row, id) => ({ ...row, id }));
  return [
    data?.Notes.map((note) => html`<p class="note">${note}</p>`),
    data?.Rehearsal && isAdmin() && action("End the rehearsal", "of this swarm", preview, () => post(END_REHEARSAL)),
    table("data", { data: rows, error }, columns, isOperator() ? policyAction : undefined),
  ];
}
