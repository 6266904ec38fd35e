// The backups of a volume or of the swarm's state: their state, their snapshots, and the actions that begin a run.
import { isAdmin, post } from "../lib/api.js";
import { age, bytes, date } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { nodes } from "../lib/swarm.js";
import { badge, button, facts, failure, progressBar } from "./basics.js";
import { action, ask, field } from "./dialog.js";
import { sentences } from "./previews.js";
import { dateColumn, sizeColumn, table } from "./table.js";

export const RUNS = "/skep/backup-runs";
/** Name of the swarm's state among the volumes of a target. */
export const SWARM_STATE = "_swarm";

/** @param {SnapshotRow} snapshot */
const shortId = (snapshot) => snapshot.ID.slice(0, 8);

/** @param {JobRow | null} job */
export const jobBar = (job) => job && progressBar(job.DoneBytes, job.TotalBytes, `${job.Kind}: ${job.Progress}`);

/** @param {BackupRow} backup */
export const lastBackup = ({ LastGood, Failing, State }) => [
  LastGood ? `${age(LastGood.Moment)} ago ` : "never ",
  Failing && badge(State, "failed"),
];

/** @param {FailedBackup | null} failed */
const describeFailure = (failed) =>
  failed &&
  `${date(failed.At)}, attempt ${failed.Attempts}: ${failed.Reason}` +
    (failed.RetryAt && ` (next attempt: ${date(failed.RetryAt)})`);

/** @param {BackupRow} backup */
export const backupState = ({ Failing, Summary, Schedule, NextDue, LastGood, Failure, TriedAt, UpkeepFailure }) => [
  html`<p class=${Failing ? "note bad" : ""}>${Summary}</p>`,
  facts({
    Schedule: Schedule || "none",
    "Next backup": date(NextDue),
    "Last backup":
      LastGood &&
      `${date(LastGood.Moment)}, snapshot ${shortId(LastGood)} (${LastGood.Consistency}, ${bytes(LastGood.Bytes)})`,
    "Failed backup": describeFailure(Failure),
    "Test restore": date(TriedAt),
    "Failed upkeep": describeFailure(UpkeepFailure),
  }),
];

/**
 * @param {string} object
 * @param {{ Volumes?: string[], All?: boolean }} choice
 */
export const backUpAction = (object, choice) =>
  action(
    choice.All ? "Back up all" : "Back up",
    object,
    "Tasks run during the upload. They may be frozen briefly for the last changes.",
    () => post(RUNS, choice).then(({ Consequences }) => ["The backup is requested.", ...Consequences].join(" ")),
  );

/**
 * Asks for the options, and then shows the daemon's plan, which the confirmed request must still match.
 * @param {SnapshotRow} snapshot
 */
function restoreAction(snapshot) {
  const object = `${snapshot.Volume} from ${shortId(snapshot)}`;
  const title = `Restore ${object}`;
  const form = html`
    ${field("New name", { required: false, placeholder: "none: replace the volume's data" })}
    <label>Node
      <select name="Node">
        <option value="">chosen by the swarm</option>
        ${nodes().map((node) => html`<option value=${node.id}>${node.Name}</option>`)}
      </select>
    </label>`;
  /** @param {Json} values */
  async function review(values) {
    const request = { Volume: snapshot.Volume, Snapshot: snapshot.ID, As: values["New name"], Node: values.Node };
    const { Consequences, Plan } = await post(`${RUNS}/restore`, { ...request, DryRun: true });
    const run = () => post(`${RUNS}/restore`, { ...request, Plan }).then(() => "The restore is requested.");
    ask({ title, verb: "Restore", body: sentences(Consequences), run });
    return "";
  }
  return button("Restore", () => ask({ title, verb: "Review", body: form, run: review }), object);
}

/**
 * Reads the snapshots from the target, and again whenever `trigger` changes.
 * @param {{ query: string, trigger: string }} props
 */
export function Snapshots({ query, trigger }) {
  /** @type {{ data?: { Snapshots: SnapshotRow[], Problems: string[] }, error?: string }} */
  const { data, error } = useGet(`/skep/snapshots?${query}`, trigger);
  /** @type {Column<SnapshotRow>[]} */
  const columns = [
    ["ID", shortId],
    ["Volume", (snapshot) => snapshot.Volume],
    dateColumn("Time", (snapshot) => snapshot.Moment),
    ["Consistency", (snapshot) => snapshot.Consistency],
    sizeColumn("Size", (snapshot) => snapshot.Bytes),
    ["Files", (snapshot) => snapshot.Files],
    ["Host", (snapshot) => snapshot.Host],
    ["Revision", (snapshot) => snapshot.Revision || ""],
  ];
  const newestFirst = data?.Snapshots.toSorted((a, b) => Date.parse(b.Moment) - Date.parse(a.Moment));
  /** @param {SnapshotRow} snapshot */
  const actions = (snapshot) => snapshot.Volume !== SWARM_STATE && restoreAction(snapshot);
  return [
    failure(data?.Problems.join("\n")),
    table("snapshots", { data: newestFirst, error }, columns, isAdmin() ? actions : undefined),
  ];
}

/**
 * The parts of the runs that are under way or have ended lately, of one volume or of all.
 * @param {{ volume?: string, trigger: unknown }} props
 */
export function Runs({ volume, trigger }) {
  /** @type {{ data?: RunRow[], error?: string }} */
  const { data, error } = useGet(RUNS, trigger);
  const jobs = data
    ?.toSorted((a, b) => Date.parse(b.CreatedAt) - Date.parse(a.CreatedAt))
    .flatMap((run) => run.Jobs.map((job) => ({ ...job, id: `${run.ID} ${job.Volume}`, CreatedAt: run.CreatedAt })))
    .filter((job) => !volume || job.Volume === volume);
  return table("recent runs", { data: jobs, error }, [
    dateColumn("Begun", (job) => job.CreatedAt),
    ["Kind", (job) => job.Kind],
    ["Volume", (job) => (job.Volume === SWARM_STATE ? "the swarm's state" : job.Volume)],
    ["State", (job) => job.State, (job) => badge(job.State, job.State === "done" ? "complete" : job.State)],
    ["Progress", (job) => job.Progress],
  ]);
}
