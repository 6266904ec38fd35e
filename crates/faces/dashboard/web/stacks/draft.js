// The files of a stack while the user edits them, and the request that they become.
import { base64, bytes } from "../lib/format.js";

/**
 * A file has a text or, if it is binary, `Base64`. It is an entry of a `Bundle` of the crate `translate`.
 * @typedef {{ Text?: string, Base64?: string, Mode?: number }} DraftFile
 * @typedef {object} Draft
 * @property {string} name of the stack
 * @property {number} base the revision that supplies the files in `hidden`; 0 for none
 * @property {Map<string, DraftFile>} files by path
 * @property {string[]} hidden paths of files that the daemon keeps and never shows
 * @property {string[]} stored paths of the base's Compose files
 * @property {string} open path of the file in the editor
 * @property {string} profiles
 * @property {string} composeFiles
 * @property {number} edits counts all changes
 * @property {number} epoch changes when texts are replaced from outside the editor
 * @typedef {{ path: string, file: File }} Upload
 */

export const FIRST_FILE = "compose.yaml";
/** The editor sends all files for each check, so its limits are below the daemon's. */
const MAX_UPLOAD_BYTES = 16 * 2 ** 20;
const MAX_UPLOAD_FILES = 1000;
const SKIPPED_FOLDERS = [".git", "node_modules"];

/** @param {string} text */
export const words = (text) => text.split(/[\s,]+/).filter(Boolean);

/** @param {string} path */
const isComposeFile = (path) => /^[^/]*compose[^/]*\.ya?ml$/.test(path);
/** @param {string[]} paths */
const firstToOpen = (paths) => paths.filter(isComposeFile).sort((a, b) => a.length - b.length)[0] ?? paths[0];

/** @type {(name: string, source?: RevisionFiles) => Draft} */
export function newDraft(name, source) {
  const texts = Object.entries(source?.Files ?? { [FIRST_FILE]: "" });
  return {
    name,
    base: source?.Revision ?? 0,
    files: new Map(texts.map(([path, Text]) => [path, { Text }])),
    hidden: source?.Hidden ?? [],
    stored: Object.keys(source?.Files ?? {}),
    open: firstToOpen(texts.map(([path]) => path)),
    profiles: source?.Profiles.join(", ") ?? "",
    composeFiles: "",
    edits: 0,
    epoch: performance.now(),
  };
}

/** @param {Draft} draft */
export const isBlank = ({ files }) => [...files.values()].every((file) => !file.Text?.trim() && !file.Base64);

/** @param {Draft} draft */
export const toBundle = ({ files, stored, profiles, composeFiles }) => ({
  Files: Object.fromEntries(files),
  LeftOut: stored.filter((path) => !files.has(path)),
  Profiles: words(profiles),
  ComposeFiles: words(composeFiles),
});

/** @type {(file: File) => Promise<DraftFile>} */
async function read(file) {
  const data = new Uint8Array(await file.arrayBuffer());
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  // A browser does not report a file's mode, so a script is recognised by its first line.
  const mode = text.startsWith("#!") ? { Mode: 0o755 } : {};
  return /[\0\ufffd]/.test(text) ? { Base64: base64(data), ...mode } : { Text: text, ...mode };
}

/**
 * Adds files to the draft, or replaces those of the same path. A single folder is taken as the project's folder.
 * @type {(draft: Draft, uploads: Upload[]) => Promise<void>}
 */
export async function addUploads(draft, uploads) {
  const wanted = uploads.filter(({ path }) => !path.split("/").some((part) => SKIPPED_FOLDERS.includes(part)));
  if (wanted.length === 0) return;
  const size = wanted.reduce((sum, { file }) => sum + file.size, 0);
  if (wanted.length > MAX_UPLOAD_FILES || size > MAX_UPLOAD_BYTES) {
    const limit = `${MAX_UPLOAD_FILES} files and ${bytes(MAX_UPLOAD_BYTES)}`;
    throw new Error(`The upload exceeds the limit of ${limit}. Choose fewer files, or run skep deploy in the folder.`);
  }
  const folder = `${wanted[0].path.split("/")[0]}/`;
  const isProject =
    wanted.every(({ path }) => path.startsWith(folder)) &&
    wanted.some(({ path }) => isComposeFile(path.slice(folder.length)));
  const paths = wanted.map(({ path }) => (isProject ? path.slice(folder.length) : path));
  const contents = await Promise.all(wanted.map(({ file }) => read(file)));
  if (isBlank(draft) && paths.length === 1 && /\.ya?ml$/.test(paths[0])) paths[0] = FIRST_FILE;
  else if (isBlank(draft) && paths.some(isComposeFile)) draft.files.clear();
  for (const [at, path] of paths.entries()) draft.files.set(path, contents[at]);
  if (isProject) draft.name ||= folder.slice(0, -1).toLowerCase();
  Object.assign(draft, { open: firstToOpen(paths), epoch: performance.now() });
}

/** @type {(files: FileList | null) => Upload[]} */
export const chosenFiles = (files) =>
  [...(files ?? [])].map((file) => ({ path: file.webkitRelativePath || file.name, file }));

/** @type {(entry: FileSystemEntry) => Promise<Upload[]>} */
async function walk(entry) {
  if (entry.isFile) {
    const file = await new Promise((...ends) => /** @type {FileSystemFileEntry} */ (entry).file(...ends));
    return [{ path: entry.fullPath.slice(1), file }];
  }
  if (SKIPPED_FOLDERS.includes(entry.name)) return [];
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
  const uploads = [];
  while (uploads.length <= MAX_UPLOAD_FILES) {
    /** @type {FileSystemEntry[]} */
    const batch = await new Promise((...ends) => reader.readEntries(...ends));
    if (batch.length === 0) break;
    for (const child of batch) uploads.push(...(await walk(child)));
  }
  return uploads;
}

/** @type {(transfer: DataTransfer) => Promise<Upload[]>} */
export async function droppedFiles(transfer) {
  const entries = [...transfer.items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  return entries.length > 0 ? (await Promise.all(entries.map(walk))).flat() : chosenFiles(transfer.files);
}
