// The backups of a volume or of the swarm's state: their state, their snapshots, and the actions that begin a run.
import { useState } from "preact/hooks";
import { isAdmin, post, withSession } from "../lib/api.js";
import { bytes, date } from "../lib/format.js";
import { html } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { nodes } from "../lib/swarm.js";
import { badge, button, facts, failure, progressBar, prose, when } from "./basics.js";
import { action, ask, field } from "./dialog.js";
import { sentences } from "./previews.js";
import { exactTimeColumn, sizeColumn, table, timeColumn } from "./table.js";

export const RUNS = "/skep/backup-runs";
/** Name of the swarm's state among the volumes of a target. */
export const SWARM_STATE = "_swarm";

/** @param {SnapshotRow} snapshot */
const shortId = (snapshot) => snapshot.ID.slice(0, 8);

/** @param {JobRow | null} job */
export const jobBar = (job) => job && progressBar(job.DoneBytes, job.TotalBytes, `${job.Kind}: ${job.Progress}`);

/** @param {BackupRow} backup */
export const lastBackup = ({ LastGood, Failing, State }) => [
  LastGood ? when(LastGood.Moment) : "never",
  " ",
  Failing && badge(State, "failed"),
];

/** @param {FailedBackup | null} failed */
const describeFailure = (failed) =>
  failed && [
    when(failed.At),
    prose(`, attempt ${failed.Attempts}: ${failed.Reason}`),
    failed.RetryAt && [" (next attempt ", when(failed.RetryAt), ")"],
  ];

/** @param {BackupRow} backup */
export const backupState = ({
  State,
  Failing,
  Summary,
  Schedule,
  NextDue,
  LastGood,
  Failure,
  TriedAt,
  UpkeepFailure,
}) => [
  // The summary of a good backup only repeats its time, which the facts have.
  State !== "ok" && html`<p class=${Failing ? "note bad" : ""}>${prose(Summary)}</p>`,
  facts({
    Schedule: Schedule || "none",
    "Next backup": when(NextDue),
    "Last backup": LastGood && [when(LastGood.Moment), `, snapshot ${shortId(LastGood)} (${bytes(LastGood.Bytes)})`],
    "Failed backup": describeFailure(Failure),
    "Test restore": when(TriedAt),
    "Failed maintenance": describeFailure(UpkeepFailure),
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
 * Shows the daemon's plan, which the confirmed request must still match.
 * @param {string} title
 * @param {Json} request
 */
async function review(title, request) {
  const { Consequences, Plan } = await post(`${RUNS}/restore`, { ...request, DryRun: true });
  const run = () => post(`${RUNS}/restore`, { ...request, Plan }).then(() => "The restore is requested.");
  ask({ title, verb: "Restore", body: sentences(Consequences), run });
  return "";
}

/** @param {{ snapshot: SnapshotRow, second: boolean }} props */
function Files({ snapshot, second }) {
  const [folder, setFolder] = useState("");
  /**
   * @param {string} route
   * @param {string} path
   */
  const url = (route, path) =>
    `/skep/snapshots/${snapshot.Volume}/${route}?${new URLSearchParams({ snapshot: snapshot.ID, path, second: `${second}` })}`;
  /** @type {{ data?: SnapshotFile[], error?: string }} */
  const { data, error } = useGet(url("files", folder), "");
  /** @param {SnapshotFile} file */
  function link({ Kind, Path }) {
    if (Kind === "folder") return button(`${Path}/`, () => setFolder(Path));
    return Kind === "file" ? html`<a href=${withSession(url("file", Path))} download>${Path}</a>` : Path;
  }
  /** @param {SnapshotFile} file */
  function restore({ Path }) {
    const title = `Restore ${Path}`;
    const run = () => review(title, { Volume: snapshot.Volume, Snapshot: snapshot.ID, Path, Second: second });
    return button(
      "Restore",
      () => ask({ title, verb: "Review", body: "The other files stay as they are.", run }),
      Path,
    );
  }
  /** @type {Column<SnapshotFile>[]} */
  const columns = [
    ["Path", (file) => file.Path, link],
    sizeColumn("Size", (file) => file.Bytes),
    timeColumn("Modified", (file) => file.Modified),
  ];
  return [
    folder && button("Up", () => setFolder(folder.split("/").slice(0, -1).join("/"))),
    table(
      "files of the snapshot",
      { data: data?.map((file) => ({ ...file, id: file.Path })), error },
      columns,
      snapshot.Consistency === "hook" ? undefined : restore,
    ),
  ];
}

/**
 * @param {SnapshotRow} snapshot
 * @param {boolean} second
 */
function restoreAction(snapshot, second) {
  const object = `${snapshot.Volume} from ${shortId(snapshot)}`;
  const title = `Restore ${object}`;
  const form = html`
    <p>The snapshot has the data of ${date(snapshot.Moment)}.</p>
    ${field("New name", { required: false, placeholder: "none: replace the volume's data" })}
    <label>Node
      <select name="Node">
        <option value="">chosen by the swarm</option>
        ${nodes().map((node) => html`<option value=${node.id}>${node.Name}</option>`)}
      </select>
    </label>`;
  /** @param {Json} values */
  const run = (values) =>
    review(title, {
      Volume: snapshot.Volume,
      Snapshot: snapshot.ID,
      As: values["New name"],
      Node: values.Node,
      Second: second,
    });
  return button("Restore", () => ask({ title, verb: "Review", body: form, run }), object);
}

/**
 * Reads the snapshots from the target, and again whenever `trigger` changes.
 * @param {{ query: string, trigger: string, second?: boolean }} props
 */
export function Snapshots({ query, trigger, second = false }) {
  const [opened, open] = useState(/** @type {SnapshotRow | null} */ (null));
  /** @type {{ data?: { Snapshots: SnapshotRow[], Problems: string[] }, error?: string }} */
  const { data, error } = useGet(`/skep/snapshots?${query}&second=${second}`, trigger);
  /** @type {Column<SnapshotRow>[]} */
  const columns = [
    ["ID", shortId],
    ["Volume", ({ Volume }) => (Volume === SWARM_STATE ? "the swarm's state" : Volume)],
    exactTimeColumn("Time", (snapshot) => snapshot.Moment),
    ["Consistency", (snapshot) => snapshot.Consistency],
    sizeColumn("Size", (snapshot) => snapshot.Bytes),
    ["Files", (snapshot) => snapshot.Files],
    ["Host", (snapshot) => snapshot.Host],
    ["Revision", (snapshot) => snapshot.Revision || ""],
    ["Remark", (snapshot) => snapshot.Remark],
  ];
  const newestFirst = data?.Snapshots.toSorted((a, b) => Date.parse(b.Moment) - Date.parse(a.Moment));
  /** @param {SnapshotRow} snapshot */
  const actions = (snapshot) =>
    snapshot.Volume !== SWARM_STATE && [
      button("Files", () => open(snapshot), `of ${snapshot.Volume} in ${shortId(snapshot)}`),
      restoreAction(snapshot, second),
    ];
  if (opened) {
    return html`
      <div class="row">
        <h2>${opened.Volume} in ${shortId(opened)}</h2>
        ${button("All snapshots", () => open(null))}
      </div>
      <${Files} snapshot=${opened} second=${second} />`;
  }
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
    timeColumn("Begun", (job) => job.CreatedAt),
    ["Kind", (job) => job.Kind],
    ["Volume", (job) => (job.Volume === SWARM_STATE ? "the swarm's state" : job.Volume)],
    ["State", (job) => job.State, (job) => badge(job.State, job.State === "done" ? "complete" : job.State)],
    ["Progress", (job) => job.Progress, (job) => prose(job.Progress)],
  ]);
}
