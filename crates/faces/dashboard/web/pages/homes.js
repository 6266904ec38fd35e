// The volumes of services: their homes, copies and moves. The daemon writes every sentence and makes every check.
import { isAdmin, mayChange, post } from "../lib/api.js";
import { byName, bytes, date } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet, useLoad } from "../lib/load.js";
import { nodes, swarm } from "../lib/swarm.js";
import { badge, failure, heading, link, loading, meter, missing, nodeLink } from "../parts/basics.js";
import { action } from "../parts/dialog.js";
import { dateColumn, sizeColumn, table } from "../parts/table.js";

/** @param {{ Bytes: number | null }} object */
const size = (object) => object.Bytes ?? Number.NaN;
/** @param {VolumeRow} volume */
const state = ({ State, Failing }) => badge(State, Failing ? "failed" : State);
/** @param {VolumeRow} volume */
const users = ({ Users }) =>
  Users.map(({ Name, ServiceID }, at) => [at > 0 && ", ", link(url`#/services/${ServiceID}`, Name)]);
/** @param {VolumeRow} volume */
const progress = ({ Moving }) => (Moving ? `to ${Moving.To}: ${Moving.Progress}` : "");
/** @param {VolumeRow} volume */
const progressBar = (volume) =>
  volume.Moving &&
  html`<div class="progress">${meter(volume.Moving.DoneBytes / volume.Moving.TotalBytes, progress(volume))}</div>`;

/** @type {Column<VolumeRow>[]} */
const COLUMNS = [
  ["Name", (volume) => volume.Name, ({ Name }) => link(url`#/volumes/${Name}`, Name)],
  ["Home", (volume) => volume.Home, (volume) => nodeLink(volume.HomeID) || volume.Home],
  ["State", (volume) => volume.State, (volume) => [state(volume), progressBar(volume)]],
  sizeColumn("Size", size),
  ["Used by", (volume) => volume.Users.map((user) => user.Name).join(", "), users],
  ["Other copies", (volume) => [...new Set(volume.Copies.map((copy) => copy.Node))].join(", ")],
];

/**
 * Shows the daemon's account of a request before the user confirms it.
 * @param {{ path: string, body: Json }} props
 */
function Consequences({ path, body }) {
  const { data, error } = useLoad(() => post(path, { ...body, DryRun: true }));
  return data ? data.Consequences.map((/** @type {string} */ sentence) => html`<p>${sentence}</p>`) : loading(error);
}

/** @type {(verb: string, object: string, path: string, body: Json) => Content} */
const previewedAction = (verb, object, path, body) =>
  action(verb, object, html`<${Consequences} path=${path} body=${body} />`, () => post(path, body));

/** @param {VolumeRow} volume */
function actions({ Name, Stack, HomeID }) {
  const others = nodes().filter((node) => node.id !== HomeID);
  const form = html`
    <label>New home
      <select name="Node" required>${others.map((node) => html`<option value=${node.id}>${node.Name}</option>`)}</select>
    </label>
    <p>Its tasks run while it is copied, and pause for the last round.</p>`;
  /** @param {Json} body */
  const move = (body) => post(url`/skep/volumes/${Name}/move`, body).then(() => `The move of ${Name} is requested.`);
  return [
    mayChange(Stack) && action("Move", Name, form, move),
    isAdmin() && previewedAction("Forget", Name, url`/skep/volumes/${Name}/forget`, {}),
  ];
}

export const homeTable = () =>
  table("volumes of services", { data: [...swarm.Volumes.values()].sort(byName) }, COLUMNS, actions);

/** @param {{ name: string }} props */
export function Home({ name }) {
  const volume = swarm.Volumes.get(name);
  if (!volume) return missing("volume");
  const { Failure, Waiting, HomeID } = volume;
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
    dateColumn("Set aside", (copy) => copy.SetAsideAt),
    dateColumn("To be removed", (copy) => copy.RemoveAt),
    ["Key", (copy) => copy.Key],
  ];
  const retry = Failure?.RetryAt ? ` The next attempt is at ${date(Failure.RetryAt)}.` : "";
  return html`
    ${heading(name, actions(volume))}
    <p class="row">
      ${state(volume)} ${nodeLink(HomeID)} <span>${bytes(size(volume))}</span>
      ${volume.Users.length > 0 && html`<span>Used by ${users(volume)}</span>`}
      ${HomeID && mayChange(volume.Stack) && link(url`#/volumes/${HomeID}/${name}`, "Files")}
    </p>
    <p class=${volume.Failing ? "note bad" : ""}>${volume.Summary}</p>
    ${progressBar(volume)}
    ${Waiting.length > 0 && html`<p class="note">Waiting: ${Waiting.join(", ")}: ${volume.Obstacle}</p>`}
    ${failure(Failure ? `A move failed at ${date(Failure.At)}: ${Failure.Reason}.${retry}` : "")}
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
