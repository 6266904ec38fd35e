// The editor of a stack's files. The daemon checks them while the user types, and plans the deploy.
import { useEffect, useRef, useState } from "preact/hooks";
import { isAdmin, messageOf, ownStacks, post, user } from "../lib/api.js";
import { compare, count } from "../lib/format.js";
import { html, redraw, toValue, url } from "../lib/html.js";
import { useGet, useLoad } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { button, link, loading } from "../parts/basics.js";
import { Code } from "../parts/code.js";
import { ask, attempt, Form, field } from "../parts/dialog.js";
import { icon } from "../parts/icons.js";
import { Catalogue } from "./catalogue.js";
import { addUploads, chosenFiles, droppedFiles, isBlank, newDraft, toBundle } from "./draft.js";
import { nameField, optionFields, optionQuery } from "./options.js";
import { confirmPlan } from "./plan.js";
import { isTakenDown } from "./state.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {(change: () => unknown) => void} Edit
 * @typedef {{ edits: number, reply?: CheckReply, error?: string }} Check
 */

/** Debounce time of the check. */
const CHECK_DELAY_MS = 400;
const EXAMPLE = `# Paste a Compose file, or drop its folder here.
services:
  web:
    image: skep/whoami
    ports: ["8080:80"]`;

/**
 * Changed drafts by user and stack. They outlive a visit to another page, and the session.
 * @type {Map<string, Draft>}
 */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

export const NewFiles = () => html`<${Editor} stack="" />`;

/** @param {string} stack */
const draftKey = (stack) => `${user.Name} ${stack}`;

/**
 * Returns the last deploy of files if it was rolled back, and the revision whose files the stack has instead. A later
 * change of a variable is applied to the latter.
 * @param {RevisionRow[]} history
 */
function rolledBackEdit(history) {
  const failed = history.findLast(({ Origin }) => ["files", "git", "rollback"].includes(Origin));
  const current = history.find(({ Current, HasFiles }) => Current && HasFiles);
  if (!current || !failed?.HasFiles || failed.Origin === "rollback" || failed.Outcome.State !== "rolled back") return;
  // A variable that tries a failed first deploy again keeps its files.
  const hadRelease = history.some((it) => it.Number < failed.Number && it.Outcome.State === "deployed");
  return hadRelease ? { failed: failed.Number, current: current.Number } : undefined;
}

/** @type {(stack: string, edit: { failed: number, current: number }, shown: number, show: (revision: number) => void) => Content} */
function otherFiles(stack, { failed, current }, shown, show) {
  const [text, other] =
    shown === failed
      ? [
          `These are the files of revision ${failed}, which was rolled back. The stack has those of revision ${current}.`,
          current,
        ]
      : [`The files of revision ${failed} were rolled back, so its changes are missing here.`, failed];
  const offer = drafts.has(draftKey(stack))
    ? `Discard your changes to open the files of revision ${other}.`
    : button(`Open the files of revision ${other}`, () => show(other));
  return html`<p class="note idle row"><span>${text}</span>${offer}</p>`;
}

/** @param {{ stack: StackRow }} props */
export function EditFiles({ stack: { Name, Git, Revision, Deploying } }) {
  const [chosen, choose] = useState(drafts.get(draftKey(Name))?.base);
  /** @type {{ data?: RevisionRow[], error?: string }} */
  const history = useGet(url`/skep/stacks/${Name}/history`, `${Revision} ${Deploying}`);
  const newest = history.data?.findLast((revision) => revision.HasFiles);
  if (!history.data) return loading(history.error);
  const edit = rolledBackEdit(history.data);
  const shown = edit && (chosen === edit.failed || chosen === edit.current) ? chosen : newest?.Number;
  return html`
    ${Git && html`<p class="note">The next commit to the branch that this stack follows replaces these files.</p>`}
    ${edit && shown && otherFiles(Name, edit, shown, choose)}
    ${
      shown
        ? html`<${Stored} key=${shown} stack=${Name} revision=${shown} />`
        : html`
          <p class="note idle">
            The swarm does not have this stack's files. Paste or upload them: services that stay the same keep running.
          </p>
          <${Editor} stack=${Name} />`
    }`;
}

/** @param {{ stack: string, revision: number }} props */
function Stored({ stack, revision }) {
  const { data, error } = useGet(url`/skep/stacks/${stack}/files?revision=${revision}`);
  return data ? html`<${Editor} stack=${stack} source=${data} />` : loading(error);
}

/** @type {(draft: Draft, route: string) => string} */
const pathOf = ({ name, base }, route) =>
  url`/skep/stacks/${name.trim() || (isAdmin() ? "stack" : ownStacks()[0])}/${route}?` + (base ? `base=${base}` : "");

/** @type {(draft: Draft) => Check | undefined} */
function useCheck(draft) {
  const [due, setDue] = useState(draft.edits);
  useEffect(() => {
    const timer = setTimeout(() => setDue(draft.edits), CHECK_DELAY_MS);
    return () => clearTimeout(timer);
  }, [draft.edits]);
  /** @returns {Promise<Check>} */
  async function check() {
    const { edits } = draft;
    if (isBlank(draft)) return { edits };
    return post(pathOf(draft, "check"), toBundle(draft)).then(
      (reply) => ({ edits, reply }),
      (error) => ({ edits, error: messageOf(error) }),
    );
  }
  return useLoad(check, `${due} ${draft.epoch}`).data;
}

/** @type {(problem: FileProblem) => import("../parts/code.js").Mark} */
const toMark = (problem) => ({ ...problem, tone: problem.Error ? "bad" : "warning" });

/** @type {(draft: Draft, edit: Edit, problems: FileProblem[]) => Content} */
function fileList(draft, edit, problems) {
  /** @param {string} path */
  const create = (path) =>
    edit(() => {
      if (!draft.files.has(path)) draft.files.set(path, { Text: "" });
      draft.open = path;
    });
  /** @param {string} path */
  const drop = (path) =>
    edit(() => {
      draft.files.delete(path);
      if (draft.open === path) [draft.open] = draft.files.keys();
    });
  /** @param {string} path */
  const item = (path) => html`
    <li key=${path} aria-current=${path === draft.open}>
      <button type="button" class="plain" title=${path} onClick=${() => Object.assign(draft, { open: path }) && redraw()}>
        ${icon("File")}<span>${path}</span>
        ${problems.some((problem) => problem.Error && problem.File === path) && html`<span class="dot bad" role="img" aria-label="has an error" />`}
      </button>
      ${draft.files.size > 1 && html`<button type="button" class="plain" aria-label="Leave out ${path}" onClick=${() => drop(path)}>${icon("X")}</button>`}
    </li>`;
  /** @param {string} path */
  const hiddenItem = (path) => {
    const body = `The swarm keeps ${path} and never shows it. Replace opens an empty file in its place. If it is a folder, add a file with a path inside it instead.`;
    const replace = () => ask({ title: path, body, verb: "Replace", run: async () => create(path) ?? "" });
    return html`
      <li key=${path}>
        <button type="button" class="plain dim" title=${path} onClick=${replace}>${icon("FileLock")}<span>${path}</span></button>
      </li>`;
  };
  const askForPath = () =>
    ask({
      title: "Add a file",
      verb: "Add",
      body: field("Path", { spellcheck: false, placeholder: ".env or conf/nginx.conf" }),
      run: async ({ Path }) => create(Path.trim()) ?? "",
    });
  /** @type {(text: string, shape: import("../parts/icons.js").IconName, attributes: Json) => Content} */
  const picker = (text, shape, attributes) => {
    /** @param {{ currentTarget: HTMLInputElement }} event */
    const take = ({ currentTarget: input }) => {
      upload(draft, edit, Promise.resolve(chosenFiles(input.files)));
      input.value = "";
    };
    return html`
      <label class="button plain">${icon(shape)}${text}<input type="file" ...${attributes} onChange=${take} /></label>`;
  };
  const kept = draft.hidden.filter((path) => !draft.files.has(path));
  return html`
    <div class="files">
      <ul aria-label="Files">${[...draft.files.keys()].sort(compare).map(item)}${kept.map(hiddenItem)}</ul>
      <div>
        <button type="button" class="plain" onClick=${askForPath}>${icon("Plus")}Add a file</button>
        ${picker("Upload files", "Upload", { multiple: true })} ${picker("Upload a folder", "FolderUp", { webkitdirectory: true })}
      </div>
    </div>`;
}

/** @type {(draft: Draft, edit: Edit, uploads: Promise<import("./draft.js").Upload[]>) => void} */
const upload = (draft, edit, uploads) =>
  attempt(async () => {
    await addUploads(draft, await uploads);
    edit(() => {});
  });

/** @type {(check: Check | undefined, isCurrent: boolean, show: (problem: FileProblem) => void) => Content} */
function verdict(check, isCurrent, show) {
  const { reply, error } = check ?? {};
  /** @param {FileProblem} problem */
  const line = (problem) => html`
    <p class=${toMark(problem).tone}>
      ${icon("CircleAlert")}
      <span>
        ${problem.Line > 0 && html`<button type="button" class="plain" onClick=${() => show(problem)}>${problem.File}:${problem.Line}</button>`}
        ${problem.Message}
      </span>
    </p>`;
  const valid = isCurrent
    ? html`<p class="good">${icon("Check")}The files are valid: ${count(reply?.Services.length ?? 0, "service")}.</p>`
    : html`<p class="idle">${icon("Hourglass")}Checking…</p>`;
  return html`
    <div class="verdict" role="status" tabindex="0" aria-label="Result of the check">
      ${error && html`<p class="bad">${icon("CircleAlert")}${error}</p>`}
      ${reply?.Valid && valid} ${reply?.Problems.map(line)}
      ${!reply && !error && html`<p class="idle">The files are checked while you type. Esc, then Tab leaves the editor.</p>`}
    </div>`;
}

/** @param {{ choose: (template: TemplateRow) => void, browse: () => void }} props */
function Templates({ choose, browse }) {
  /** @type {TemplateRow[]} */
  const templates = useGet("/skep/templates").data ?? [];
  return html`
    <p class="dim">Begin with a template, or paste your own file below.</p>
    <div class="row">
      ${templates.map((template) => button(template.Description, () => choose(template)))}
      ${button("Search the catalogue", browse)}
    </div>`;
}

/**
 * A template has new passwords, which the data of a stack that is taken down does not know.
 * @param {StackRow} [existing] has the name of the new stack
 */
function nameClash(existing) {
  if (!existing) return null;
  if (!isTakenDown(existing)) return html`<p class="note">This stack exists. These files would replace it.</p>`;
  const { Name } = existing;
  return html`
    <p class="note">
      ${`The stack ${Name} is taken down, and still has its data and its passwords. These files would replace its own, and its data may not work with new passwords. To keep them, `}
      ${link(url`#/stacks/${Name}`, `deploy ${Name} from its page`)}. To begin anew, choose another name.
    </p>
    ${field(`Replace the files and passwords of ${Name}`, { key: Name, type: "checkbox" })}`;
}

/** @param {{ stack: string, source?: RevisionFiles }} props `stack` is empty for a new one */
function Editor({ stack, source }) {
  const key = draftKey(stack);
  const unchanged = useRef(newDraft(stack, source));
  const draft = drafts.get(key) ?? unchanged.current;
  const check = useCheck(draft);
  const [goal, setGoal] = useState(/** @type {FileProblem | undefined} */ (undefined));
  const [isBrowsing, setBrowsing] = useState(false);
  const problems = check?.reply?.Problems ?? [];

  /** @type {Edit} */
  function edit(change) {
    change();
    draft.edits++;
    drafts.set(key, draft);
    redraw();
  }
  /** @type {import("./catalogue.js").Choose} */
  const begin = ({ Name, Files }) =>
    edit(() => {
      const files = newDraft(draft.name || Name, { Revision: 0, Files, Hidden: [], Profiles: [] });
      Object.assign(draft, files, { edits: draft.edits });
      setBrowsing(false);
    });
  function discard() {
    drafts.delete(key);
    unchanged.current = newDraft(stack, source);
    redraw();
  }
  /** @param {"name" | "profiles" | "composeFiles"} property */
  const bound = (property) => ({
    value: draft[property],
    onInput: toValue((text) => edit(() => Object.assign(draft, { [property]: text }))),
  });
  /** @param {FileProblem} problem */
  function show(problem) {
    if (draft.files.has(problem.File)) draft.open = problem.File;
    setGoal({ ...problem });
  }
  /** @param {DragEvent} event */
  function onDrop(event) {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    event.stopPropagation();
    if (event.type === "drop") upload(draft, edit, droppedFiles(event.dataTransfer));
  }
  /** @param {Json} values */
  async function review(values) {
    const [bundle, options] = [toBundle(draft), optionQuery(values)];
    /** @param {string} confirmed */
    const deploy = async (confirmed) => {
      const reply = await post(`${pathOf(draft, "deploy")}&${options}&${confirmed}`, bundle);
      discard();
      return reply;
    };
    const plan = await post(`${pathOf(draft, "plan")}&${options}`, bundle);
    confirmPlan({ stack: draft.name.trim(), verb: "Deploy", plan, deploy });
  }

  if (isBrowsing) return html`<${Catalogue} choose=${begin} close=${() => setBrowsing(false)} />`;
  const { open } = draft;
  const file = draft.files.get(open) ?? {};
  const code =
    file.Text === undefined
      ? html`<p class="code dim">${open} is not a text. It is deployed as it is.</p>`
      : html`<${Code} key="${draft.epoch} ${open}" name=${open} text=${file.Text} hint=${/\.ya?ml$/.test(open) ? EXAMPLE : ""}
          marks=${problems.filter((problem) => problem.File === open && problem.Line > 0).map(toMark)}
          goal=${goal?.File === open ? goal : undefined}
          onChange=${(/** @type {string} */ Text) => edit(() => draft.files.set(open, { ...file, Text }))} />`;
  const composeFiles = { required: false, placeholder: "as with -f; else the usual names", ...bound("composeFiles") };
  return html`
    <${Form} key=${draft.base} verb="Review plan" run=${review} beside=${drafts.has(key) && button("Discard", discard)}>
      ${!stack && html`<div class="pair">${nameField(bound("name"))}</div>`}
      ${!stack && nameClash(swarm.Stacks.get(draft.name.trim()))}
      ${draft.base < (source?.Revision ?? 0) && html`<p class="note">Revision ${source?.Revision} was deployed after you began to edit. Discard loads it.</p>`}
      ${!stack && isBlank(draft) && html`<${Templates} choose=${begin} browse=${() => setBrowsing(true)} />`}
      ${!stack && draft.files.has(".env") && html`<p class="note">Keep a copy of .env. The swarm keeps it with the stack, but never shows it again.</p>`}
      <div class="card workbench" onDragOverCapture=${onDrop} onDropCapture=${onDrop}>
        ${fileList(draft, edit, problems)} ${code} ${verdict(check, check?.edits === draft.edits, show)}
      </div>
      ${optionFields(bound("profiles"), field("Compose files", composeFiles))}
    <//>`;
}
