// Each node's containers and images, and the disk space that they take.
import { isAdmin, post } from "../lib/api.js";
import { byName, bytes } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { forAll, reloadAll, useGet, useNodes } from "../lib/load.js";
import { nodes, used } from "../lib/swarm.js";
import {
  badge,
  button,
  commas,
  heading,
  inspection,
  link,
  loading,
  meter,
  NEARLY_FULL,
  nodeLink,
  tabs,
  toneOf,
  trail,
} from "../parts/basics.js";
import { action, field } from "../parts/dialog.js";
import { NODE_COLUMN, sizeColumn, table, timeColumn } from "../parts/table.js";
import { Terminal } from "../parts/terminal.js";

/**
 * Shortens the ids in the name of a task's container.
 * @param {Json} container
 */
const shortName = (container) => container.Names[0].slice(1).replace(/(\.[a-z0-9]{6})[a-z0-9]{19}\b/g, "$1");

/** @param {PageProps} props */
export const Containers = ({ path }) =>
  path[1] ? html`<${Container} key=${path[1]} path=${path} />` : html`<${ContainerList} />`;

/**
 * Docker reports the result of a health check only in the status text.
 * @param {Json} container
 */
function stateOf({ State, Status }) {
  if (Status.includes("(unhealthy)")) return "failed";
  return Status.includes("(health: starting)") ? "starting" : State;
}

function ContainerList() {
  /** @param {Json} it */
  const href = (it) => url`#/containers/${it.node.id}/${it.Id}`;
  return [
    heading("Containers", button("Refresh", reloadAll)),
    table(
      "containers",
      { ...useNodes("/containers/json?all=1"), tone: (it) => toneOf(stateOf(it)) },
      [
        ["Name", (it) => it.Names[0].slice(1), (it) => link(href(it), shortName(it))],
        NODE_COLUMN,
        ["Status", (it) => it.Status, (it) => badge(it.Status, stateOf(it))],
        ["Image", (it) => it.Image.split("@")[0]],
      ],
      (it) => isAdmin() && it.State === "running" && html`<a class="button" href="${href(it)}/terminal">Terminal</a>`,
    ),
  ];
}

/** @param {PageProps} props */
function Container({ path: [node, id, view] }) {
  const { data, error } = useGet(url`/skep/nodes/${node}/containers/${id}/json`);
  if (!data) return [heading("Container"), loading(error)];
  const task = data.Config.Labels?.["com.docker.swarm.task.id"];
  return [
    trail(link("#/containers", "Containers")),
    heading(data.Name.slice(1), task && link(url`#/tasks/${task}`, "Task and logs")),
    tabs(url`#/containers/${node}/${id}`, view, {
      Inspect: inspection(data),
      Terminal: isAdmin() && html`<${Terminal} node=${node} container=${id} />`,
    }),
  ];
}

/**
 * Joins the copies of each image. A node that has fetched an image from another node does not have its tag.
 * @param {Json[]} copies
 */
function joinCopies(copies) {
  const images = new Map(copies.map((copy) => [copy.Id, { ...copy, id: copy.Id, names: new Set(), holders: [] }]));
  for (const { Id, RepoTags, node } of copies) {
    images.get(Id).holders.push(node);
    for (const tag of RepoTags ?? []) images.get(Id).names.add(tag);
  }
  const named = [...images.values()].map((image) => ({
    ...image,
    Name: [...image.names].join(", ") || image.RepoDigests?.[0]?.split("@")[0] || "<none>",
  }));
  return named.sort(byName);
}

export function Images() {
  const { data, error } = useNodes("/images/json");
  /** @type {(image: Json) => NodeRow[]} */
  const holders = (image) => image.holders;
  return [
    heading("Images", button("Refresh", reloadAll)),
    table("images", { data: data && joinCopies(data), error }, [
      ["Image", (image) => image.Name, (image) => html`<b>${image.Name}</b>`],
      [
        "Nodes",
        (image) =>
          holders(image)
            .map((node) => node.Name)
            .join(", "),
        (image) => commas(holders(image).map((node) => nodeLink(node.id))),
      ],
      ["ID", (image) => image.Id.slice(7, 19), (image) => html`<code>${image.Id.slice(7, 19)}</code>`],
      timeColumn("Created", (image) => (image.Created > 0 ? new Date(image.Created * 1000).toJSON() : "")),
      sizeColumn("Size", (image) => image.Size),
    ]),
  ];
}

/** The first two are chosen at the start. */
const PRUNES = {
  "Images without a name": "/images/prune",
  "Build cache": "/build/prune",
  "All images that no container uses": url`/images/prune?filters=${'{"dangling":["false"]}'}`,
  "Anonymous volumes that no container uses": "/volumes/prune",
  "Named volumes that no container uses, with their data": url`/volumes/prune?filters=${'{"all":["true"]}'}`,
};

/** @type {(name: string, chosen: NodeRow[]) => Content} */
function prune(name, chosen) {
  const boxes = Object.keys(PRUNES).map((label, at) =>
    field(label, { type: "checkbox", required: false, defaultChecked: at < 2 }),
  );
  return (
    isAdmin() &&
    action("Prune", name, boxes, async (values) => {
      let reclaimed = 0;
      const { error } = await forAll(chosen, async ({ id }) => {
        for (const [, path] of Object.entries(PRUNES).filter(([label]) => values[label])) {
          const { SpaceReclaimed } = await post(`/skep/nodes/${id}${path}`);
          reclaimed += SpaceReclaimed;
        }
      });
      if (error) throw new Error(`${error}\nReclaimed ${bytes(reclaimed)} elsewhere.`);
      return `Reclaimed ${bytes(reclaimed)}.`;
    })
  );
}

/** @type {(items: Json[] | null, size: (item: Json) => number) => number} */
const sum = (items, size) => (items ?? []).reduce((total, item) => total + Math.max(0, size(item) || 0), 0);

export function Disks() {
  /** @param {Json} row */
  const space = ({ node: { id } }) => {
    const [taken, size] = [used("Disk", { id }), nodes().find((it) => it.id === id)?.Disk || Number.NaN];
    return meter(taken / size, `${bytes(taken)} of ${bytes(size)}`);
  };
  return [
    heading("Disks", button("Refresh", reloadAll), prune("all nodes", nodes())),
    table(
      "disks",
      {
        ...useNodes("/system/df", (it) => [it]),
        tone: ({ node }) => (used("Disk", node) / node.Disk >= NEARLY_FULL ? "warning" : "good"),
      },
      [
        NODE_COLUMN,
        ["In use", (it) => used("Disk", it.node), space],
        sizeColumn("Images", (it) => it.LayersSize),
        sizeColumn("Containers", (it) => sum(it.Containers, (own) => own.SizeRw)),
        sizeColumn("Volumes", (it) => sum(it.Volumes, (own) => own.UsageData.Size)),
        sizeColumn("Build cache", (it) => sum(it.BuildCache, (own) => own.Size)),
      ],
      ({ node }) => prune(node.Name, [node]),
    ),
  ];
}
