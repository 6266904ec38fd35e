// Finds the facts for a stack's summary: the services that do not run, and the backup status of the stack's data.

/** The name of a folder's marker volume has at most this many characters of the folder's path. */
const MARKER_CHARACTERS = 100;

/**
 * Returns the services that have exited or are scaled to 0. Jobs, scheduled services and templates have other states.
 * @template {Pick<ServiceRow, "Health">} T
 * @param {T[]} services
 */
export const haltedServices = (services) =>
  services.filter(({ Health }) => Health.Tone === "idle" && ["exited", "stopped"].includes(Health.State));

/**
 * A folder with a home is listed under the name of its marker volume, such as `shop_host-srv-data-1f0c99a2` for
 * /srv/data. Returns the folder that the row stands for, if that is this path or a folder above it.
 * @type {(row: DataRow, path: string) => string | undefined}
 */
function markedFolder({ Kind, Name }, path) {
  if (Kind !== "folder" || !path.startsWith("/")) return undefined;
  const folders = path.split("/").map((_, at, parts) => parts.slice(0, at + 1).join("/"));
  /** @param {string} folder */
  const ending = (folder) => `_host${folder.replace(/[^a-zA-Z0-9]/gu, "-").slice(0, MARKER_CHARACTERS)}`;
  return folders.findLast((folder) => Name.replace(/-[0-9a-f]{8}$/, "").endsWith(ending(folder)));
}

/**
 * Returns the name by which the user knows a row's data: a folder's path in place of its marker volume.
 * @type {(row: DataRow, detail: { Services: Pick<StackMember, "Mounts">[] }) => string}
 */
export function dataName(row, { Services }) {
  const mounts = Services.flatMap(({ Mounts }) => Mounts);
  return mounts.map(({ Data }) => markedFolder(row, Data)).find(Boolean) ?? row.Name;
}

/**
 * Returns whether a template such as `data-{{.Task.Slot}}` can give this name.
 * @type {(name: string, template: string) => boolean}
 */
function fitsTemplate(name, template) {
  const fixedParts = template.split(/\{\{.*?\}\}/).map((part) => part.replace(/\W/g, "\\$&"));
  return new RegExp(`^${fixedParts.join(".+")}$`).test(name);
}

/**
 * Returns the rows of the backup status that describe a stack's data, and the data of its writable mounts that has
 * no row. A missing row does not mean that there is no data. For example, the manager lists a folder without a home
 * only while a task mounts it, and only under one of the stacks that share it.
 * @param {string} stack
 * @param {{ Services: Pick<StackMember, "Mounts" | "Nodes">[], Volumes: { Name: string }[] }} detail
 * @param {DataRow[]} status
 */
export function dataOfStack(stack, { Services, Volumes }, status) {
  const own = new Set(status.filter((row) => row.Stack === stack || Volumes.some(({ Name }) => Name === row.Name)));
  const found = new Set(own);
  /** @type {Set<string>} */
  const unchecked = new Set();
  for (const { Mounts, Nodes } of Services) {
    // The same path is another folder on another node.
    const isHere = (/** @type {DataRow} */ row) => Nodes.length > 0 && Nodes.every((node) => node === row.Node);
    for (const { Data, ReadOnly } of Mounts.filter((mount) => mount.Data)) {
      const rows = status.filter(
        (row) =>
          row.Name === Data ||
          (own.has(row) && fitsTemplate(row.Name, Data)) ||
          ((own.has(row) || isHere(row)) && markedFolder(row, Data)),
      );
      for (const row of rows) found.add(row);
      if (rows.length === 0 && !ReadOnly) unchecked.add(Data);
    }
  }
  return { rows: status.filter((row) => found.has(row)), unchecked: [...unchecked] };
}
