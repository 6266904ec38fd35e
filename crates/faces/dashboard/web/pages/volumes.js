// The volumes of all nodes, and the files of one.
import { isAdmin, ownStacks, STACK_LABEL, send, withSession } from "../lib/api.js";
import { byName } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { reloadAll, useGet, useNodes } from "../lib/load.js";
import { button, heading, link, nodeLink } from "../parts/basics.js";
import { action, field } from "../parts/dialog.js";
import { NODE_COLUMN, sizeColumn, table, timeColumn } from "../parts/table.js";
import { Home, homeTable } from "./homes.js";

/** @param {string[]} path */
const href = (...path) => `#/volumes/${path.map(encodeURIComponent).join("/")}`;
/** @param {string} name */
const mayBrowse = (name) => isAdmin() || ownStacks().some((stack) => name.startsWith(`${stack}_`));

/** @param {PageProps} props */
export function Volumes({ path }) {
  if (path[1]) return html`<${Files} key=${href(...path)} path=${path} />`;
  return path[0] ? html`<${Home} name=${path[0]} />` : html`<${List} />`;
}

const List = () => [
  heading("Volumes", button("Refresh", reloadAll)),
  html`<h2>Used by services</h2>`,
  homeTable(),
  html`<h2>On each node</h2>`,
  table(
    "volumes",
    useNodes("/volumes", (it) => it.Volumes ?? []),
    [
      ["Name", (it) => it.Name, (it) => (mayBrowse(it.Name) ? link(href(it.node.id, it.Name), it.Name) : it.Name)],
      NODE_COLUMN,
      ["Driver", (it) => it.Driver],
      ["Stack", (it) => it.Labels?.[STACK_LABEL]],
      timeColumn("Created", (it) => it.CreatedAt),
    ],
  ),
];

/** @param {PageProps} props */
function Files({ path }) {
  const [node, volume, ...folders] = path;
  /** @type {(route: string, name?: string) => string} */
  const api = (route, name = "") =>
    url`/skep/nodes/${node}/skep/volumes/${volume}/${route}?path=${[...folders, name].join("/")}`;
  const { data, error } = useGet(api("files"));
  const upload = action(
    "Upload",
    "a file",
    [field("File", { type: "file" }), "It replaces a file of the same name."],
    ({ File }) => send(api("file", File.name), { method: "PUT", body: File }),
  );
  /** @param {Json} entry */
  function name({ Name, Type }) {
    if (Type === "directory") return link(href(...path, Name), `${Name}/`);
    return Type === "file" ? html`<a href=${withSession(api("file", Name))} download=${Name}>${Name}</a>` : Name;
  }
  const trail = path.slice(1).map((part, at) => [" / ", link(href(...path.slice(0, at + 2)), part)]);
  return [
    heading(volume, upload),
    html`<p>${nodeLink(node)}${trail}</p>`,
    data?.length === 10_000 && html`<p class="note">Only 10,000 entries are listed.</p>`,
    table("files", { data: data?.sort(byName), error }, [
      ["Name", (it) => it.Name, name],
      ["Type", (it) => it.Type],
      sizeColumn("Size", (it) => (it.Type === "file" ? it.Size : Number.NaN)),
      timeColumn("Modified", (it) => it.ModifiedAt),
    ]),
  ];
}
