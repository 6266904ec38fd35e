// The volumes of services: their homes, copies, moves, backups and standbys. The daemon makes every check.
import { isAdmin, mayChange, post } from "../lib/api.js";
import { byName, bytes } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { backupTarget, nodes, swarm } from "../lib/swarm.js";
import { backUpAction, backupState, jobBar, lastBackup, Runs, Snapshots } from "../parts/backups.js";
import {
  badge,
  facts,
  failure,
  heading,
  link,
  loading,
  missing,
  nodeLink,
  progressBar,
  prose,
  tonedBadge,
  toneOf,
  trail,
  when,
} from "../parts/basics.js";
import { action } from "../parts/dialog.js";
import { pageActions } from "../parts/more.js";
import { previewedAction } from "../parts/previews.js";
import { policyAction } from "../parts/protection.js";
import { exactTimeColumn, sizeColumn, table, timeColumn } from "../parts/table.js";

/** @param {{ Bytes: number | null }} object */
const size = (object) => object.Bytes ?? Number.NaN;
/** @param {VolumeRow} volume */
const state = ({ State, Failing }) => badge(State, Failing ? "failed" : State);
/** @param {VolumeRow} volume */
const users = ({ Users }) =>
  Users.map(({ Name, ServiceID }, at) => [at > 0 && ", ", link(url`#/services/${ServiceID}`, Name)]);
/** @param {VolumeRow} volume */
const workUnderWay = ({ Moving, Job }) => [
  Moving && progressBar(Moving.DoneBytes, Moving.TotalBytes, `to ${Moving.To}: ${Moving.Progress}`),
  jobBar(Job),
];
/** @param {StandbyRow} standby */
const standbyAge = ({ Node, Moment, State, Failing }) => [
  Moment ? [`${Node}, `, when(Moment), " "] : `${Node} `,
  (Failing || !Moment) && badge(State, Failing ? "failed" : State),
];

/** @param {BlockCopyRow} copy */
const copyProgress = ({ Percent }) => Percent !== null && progressBar(Percent, 100, `${Percent}%`);
/** @param {ReplicationRow} replication */
function replicationState({ State, Failing }) {
  const usual = State === "in-sync" ? "good" : "busy";
  return tonedBadge(State, Failing ? "bad" : usual);
}
/** @param {VolumeRow} volume */
function otherNodes({ Replication, Copies }) {
  const second = Replication?.Copies.filter((copy) => copy.Role === "second") ?? [];
  const others = Copies.filter((copy) => !Replication?.Copies.some((used) => used.NodeID === copy.NodeID));
  const older = others.map((copy) => (Replication || copy.SetAsideAt ? `${copy.Node} (older)` : copy.Node));
  return [...new Set([...second.map((copy) => copy.Node), ...older])].join(", ");
}
/** @param {VolumeRow} volume */
const otherCopies = (volume) => [
  volume.Replication && [replicationState(volume.Replication), " "],
  otherNodes(volume),
  volume.Replication?.Copies.map(copyProgress),
];

/** @type {Column<VolumeRow>[]} */
const COLUMNS = [
  ["Name", (volume) => volume.Name, ({ Name }) => link(url`#/volumes/${Name}`, Name)],
  ["Home", (volume) => volume.Home, (volume) => nodeLink(volume.HomeID) || volume.Home],
  [
    "State",
    (volume) => volume.State,
    (volume) => [state(volume), volume.Failing && html`<small>${prose(volume.Summary)}</small>`, workUnderWay(volume)],
  ],
  sizeColumn("Size", size),
  ["Used by", (volume) => volume.Users.map((user) => user.Name).join(", "), users],
  ["Other copies", otherNodes, otherCopies],
  [
    "Last backup",
    (volume) => volume.Backup?.LastGood?.Moment ?? "",
    ({ Backup }) => (Backup ? lastBackup(Backup) : "never"),
  ],
  ["Standby", (volume) => volume.Standby?.Node ?? "", ({ Standby }) => Standby && standbyAge(Standby)],
];

/** @param {VolumeRow} volume */
function actions({ Name, Stack, HomeID, Moving, Job }) {
  const others = nodes().filter((node) => node.id !== HomeID);
  const form = html`
    <label>New home
      <select name="Node" required>${others.map((node) => html`<option value=${node.id}>${node.Name}</option>`)}</select>
    </label>
    <p>Its tasks run while it is copied, and pause for the final copy.</p>`;
  /** @param {Json} body */
  const move = (body) => post(url`/skep/volumes/${Name}/move`, body).then(() => `The move of ${Name} is requested.`);
  const work = Job?.Kind ?? "move";
  const mayStop = work === "restore" ? isAdmin() : mayChange(Stack);
  const stop = () => post(url`/skep/volumes/${Name}/cancel`).then(({ Consequences }) => Consequences.join(" "));
  return [
    mayChange(Stack) && backupTarget() && backUpAction(Name, { Volumes: [Name] }),
    mayChange(Stack) && action("Move", Name, form, move),
    mayStop && (Moving || Job) && action(`Stop ${work}`, `of ${Name}`, "The present data stays in use.", stop),
  ];
}

/**
 * Only a volume's own page has the actions that replace or delete its data.
 * @param {VolumeRow} volume
 */
function allActions(volume) {
  const { Name, Copies } = volume;
  const mayUndo = isAdmin() && Copies.some((copy) => copy.Key);
  const undo = mayUndo && previewedAction("Undo", `the last change of ${Name}`, url`/skep/volumes/${Name}/undo`, {});
  return pageActions(
    [...actions(volume), undo],
    [
      mayUndo && previewedAction("Purge", `the copies of ${Name}`, url`/skep/volumes/${Name}/purge`, {}),
      isAdmin() && previewedAction("Forget", Name, url`/skep/volumes/${Name}/forget`, {}),
    ],
  );
}

/** @type {(volume: VolumeRow) => Tone} */
const tone = (volume) =>
  [volume, volume.Backup, volume.Standby, volume.Replication].some((part) => part?.Failing)
    ? "bad"
    : toneOf(volume.State);

export const homeTable = () =>
  table("volumes of services", { data: [...swarm.Volumes.values()].sort(byName), tone }, COLUMNS, actions);

/** @param {string} name */
const promoteStandby = (name) =>
  previewedAction("Promote", `the standby of ${name}`, url`/skep/volumes/${name}/promote`, {});

/** @type {(name: string, standby: StandbyRow) => Content} */
const standbySection = (name, standby) => html`
  <div class="row"><h2>Standby</h2>${isAdmin() && standby.Usable && promoteStandby(name)}</div>
  <p class=${standby.Failing ? "note bad" : ""}>${prose(standby.Summary)}</p>
  ${
    standby.NodeID &&
    facts({
      Node: nodeLink(standby.NodeID),
      "Data of": when(standby.Moment),
      Size: standby.Bytes !== null && bytes(standby.Bytes),
      "Between rounds": `${standby.EverySeconds} s`,
      "Last pause": standby.PauseSeconds !== null && `${standby.PauseSeconds.toFixed(2)} s`,
      Group: standby.Group.length > 1 && standby.Group.join(", "),
    })
  }`;

/** @type {(name: string, replication: ReplicationRow) => Content} */
const replicationSection = (name, replication) => {
  const { State, Summary, Failing, Filling, Takeover, Bytes, UsedBytes, Copies } = replication;
  /** @type {Column<BlockCopyRow>[]} */
  const columns = [
    ["Node", (copy) => copy.Node, (copy) => nodeLink(copy.NodeID) || copy.Node],
    ["Role", (copy) => copy.Role],
    ["State", (copy) => copy.State, (copy) => [copy.State, copyProgress(copy)]],
  ];
  /** @param {BlockCopyRow} copy */
  const promote = ({ Node, NodeID }) => [
    previewedAction("Promote", `the copy on ${Node}`, url`/skep/volumes/${name}/promote`, { Node: NodeID }),
  ];
  const mayPromote = isAdmin() && State === "waiting";
  return html`
    <div class="row"><h2>Replication</h2>${replicationState(replication)}</div>
    <p class=${Failing ? "note bad" : ""}>${prose(Summary)}</p>
    ${failure(Filling)}
    ${Takeover && html`<p class="note">${prose(Takeover.Summary)}</p>`}
    ${Bytes !== null && facts({ Size: bytes(Bytes), Used: UsedBytes !== null && bytes(UsedBytes) })}
    ${Copies.length > 0 && table("copies", { data: Copies }, columns, mayPromote ? promote : undefined)}`;
};

/** @param {VolumeRow} volume */
function backupSection({ Name, Stack, Backup }) {
  const hint = backupTarget()
    ? "It has no backup and no schedule."
    : link("#/backups", "The swarm has no backup target.");
  const snapshots = html`<${Snapshots} key=${Name} query=${url`volume=${Name}`} trigger=${Backup?.LastGood?.ID} />`;
  const runs = html`<h2>Recent runs</h2><${Runs} volume=${Name} trigger=${swarm.Index} />`;
  return html`
    <div class="row"><h2>Backups</h2><span class="end">${mayChange(Stack) && policyAction({ Name })}</span></div>
    ${Backup ? backupState(Backup) : html`<p class="card dim">${hint}</p>`}
    ${backupTarget() && [mayChange(Stack) && snapshots, runs]}`;
}

/** @param {VolumeRow} volume */
function statesSection({ Name, EarlierStates }) {
  /** @param {StateRow} earlier */
  const undo = (earlier) => `skep volume undo ${Name} ${earlier.ID}`;
  /** @type {Column<StateRow>[]} */
  const columns = [
    ["Kind", (earlier) => earlier.Kind],
    exactTimeColumn("Time", (earlier) => earlier.Moment),
    ["Place", (earlier) => earlier.Place],
    ["Command to go back", undo, (earlier) => html`<code>${undo(earlier)}</code>`],
  ];
  return html`
    <h2>Earlier states</h2>
    <p class="dim">The newest state comes first. Only the last snapshot of each backup target is listed here.</p>
    ${table("earlier states", { data: EarlierStates }, columns)}`;
}

/** @param {{ name: string }} props */
export function Home({ name }) {
  const volume = swarm.Volumes.get(name);
  if (!volume) return missing("volume");
  const { Failure, Failover, Standby, Waiting, HomeID } = volume;
  /** @param {CopyRow} copy */
  const copyActions = ({ Node, NodeID, Key }) => {
    const object = `the copy ${Key ? `${Key} ` : ""}on ${Node}`;
    const body = { Node: NodeID, Copy: Key };
    return [
      previewedAction("Promote", object, url`/skep/volumes/${name}/promote`, body),
      Key && previewedAction("Delete", object, url`/skep/volumes/${name}/discard`, body),
    ];
  };
  /** @type {Column<CopyRow>[]} */
  const columns = [
    ["Node", (copy) => copy.Node, (copy) => nodeLink(copy.NodeID)],
    ["State", (copy) => copy.State],
    sizeColumn("Size", size),
    timeColumn("Set aside", (copy) => copy.SetAsideAt),
    timeColumn("To be removed", (copy) => copy.RemoveAt),
    ["Key", (copy) => copy.Key],
  ];
  const retry = Failure?.RetryAt ? ` The next attempt is at ${Failure.RetryAt}.` : "";
  return html`
    ${trail(link("#/volumes", "Volumes"))} ${heading(name, state(volume), allActions(volume))}
    <p class="row meta">
      ${nodeLink(HomeID)} <span>${bytes(size(volume))}</span>
      ${volume.Users.length > 0 && html`<span>Used by ${users(volume)}</span>`}
      ${HomeID && mayChange(volume.Stack) && link(url`#/volumes/${HomeID}/${name}`, "Files")}
    </p>
    <p class=${volume.Failing ? "note bad" : ""}>${prose(volume.Summary)}</p>
    ${workUnderWay(volume)}
    ${Waiting.length > 0 && html`<p class="note">Waiting: ${Waiting.join(", ")}: ${prose(volume.Obstacle)}</p>`}
    ${failure(Failure ? `A move failed at ${Failure.At}: ${Failure.Reason}.${retry}` : "")}
    ${Failover && html`<p class="note">${prose(Failover.Summary)}</p>`}
    ${volume.Replication && replicationSection(name, volume.Replication)}
    ${Standby && standbySection(name, Standby)}
    ${backupSection(volume)}
    ${volume.EarlierStates?.length ? statesSection(volume) : null}
    <h2>Other copies</h2>
    ${table("other copies", { data: volume.Copies }, columns, isAdmin() ? copyActions : undefined)}`;
}

/**
 * Lists the data that a drain of the node would move.
 * @param {{ id: string }} props
 */
export function DrainPreview({ id }) {
  /** @type {{ data?: { Volumes: DrainedVolume[], Notes: string[] }, error?: string }} */
  const { data, error } = useGet(url`/skep/drain-preview/${id}`);
  if (!data) return loading(error);
  const items = data.Volumes.map(
    (volume) =>
      html`<li><b>${volume.Name}</b>${volume.Bytes !== null && ` (${bytes(volume.Bytes)})`} ${volume.Outcome}</li>`,
  );
  return html`
    <p>Its tasks move to other nodes.</p>
    ${items.length > 0 && html`<ul>${items}</ul>`}
    ${data.Notes.map((note) => html`<p>${note}</p>`)}`;
}
