// Finds the facts for a stack's summary: the services that do not run, and the backup status of the stack's data.

/**
 * Paths that services mount to watch or steer the host, and that hold no data. These are the most common paths of
 * `is_system_path` in crates/pure/model/src/services/storage.rs. Any other path of that list is shown as not checked.
 */
const SYSTEM_PATH = /^\/$|^\/(dev|proc|sys|run|var\/run|var\/log|etc\/localtime|etc\/timezone)(\/|$)|\.sock(et)?$/;
/** The name of a folder's marker volume has at most this many characters of the folder's path. */
const MARKER_CHARACTERS = 100;

/**
 * Returns the services that have exited or are scaled to 0. Completed jobs and scheduled services have other states.
 * @template {Pick<ServiceRow, "Health">} T
 * @param {T[]} services
 */
export const haltedServices = (services) =>
  services.filter(({ Health }) => Health.Tone === "idle" && ["exited", "stopped"].includes(Health.State));

/**
 * A folder with a home is listed under the name of its marker volume, such as `shop_host-srv-data-1f0c99a2` for
 * /srv/data. Returns whether the row stands for this path or for a folder above it.
 * @type {(row: DataRow, path: string) => boolean}
 */
function isMarkerOf({ Kind, Name }, path) {
  const folders = path.split("/").map((_, at, parts) => parts.slice(0, at + 1).join("/"));
  const endings = folders.map((it) => `_host${it.replace(/[^a-zA-Z0-9]/gu, "-").slice(0, MARKER_CHARACTERS)}`);
  return Kind === "folder" && endings.some((ending) => Name.replace(/-[0-9a-f]{8}$/, "").endsWith(ending));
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
 * Returns the rows of the backup status that describe a stack's data, and the sources of its writable mounts that have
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
    for (const { Kind, Source, ReadOnly } of Mounts) {
      const source = Source.replace(/\/+/g, "/").replace(/(.)\/$/, "$1");
      // A volume without a name ends with its task.
      if (Kind === "bind" ? SYSTEM_PATH.test(source) : Kind !== "volume" || !source) continue;
      const rows = status.filter(
        (row) =>
          row.Name === source ||
          (own.has(row) && fitsTemplate(row.Name, source)) ||
          (Kind === "bind" && (own.has(row) || isHere(row)) && isMarkerOf(row, source)),
      );
      for (const row of rows) found.add(row);
      if (rows.length === 0 && !ReadOnly) unchecked.add(source);
    }
  }
  return { rows: status.filter((row) => found.has(row)), unchecked: [...unchecked] };
}
