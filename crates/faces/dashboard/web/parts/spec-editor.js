// Edits one service's spec, and shows the difference before anything changes. The text comes from the swarm, so it
// does not matter how the service was made.
import { get, user } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { reloadAll, useLoad } from "../lib/load.js";
import { fromEditable, specText, toEditable, update } from "../lib/specs.js";
import { button, loading } from "./basics.js";
import { Code } from "./code.js";
import { ask, Form } from "./dialog.js";
import { difference } from "./difference.js";

/** @typedef {{ stored: Json, original: string, text: string, loadedAt: number }} Draft */

/**
 * Edited texts, each with the spec that it started from. They outlive a visit to another page, and the session.
 * @type {Map<string, Draft>}
 */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

/** @type {(path: string) => Promise<Draft>} */
async function load(path) {
  const [{ Spec }, networks] = await Promise.all([get(path), get("/networks")]);
  const text = specText(toEditable(Spec, networks));
  return { stored: Spec, original: text, text, loadedAt: performance.now() };
}

/** @param {{ service: ServiceRow }} props */
export function SpecEditor({ service: { id, Name, Stack } }) {
  const [path, key] = [url`/services/${id}`, `${user.Name} ${id}`];
  const { data, error } = useLoad(() => load(path));
  const current = () => drafts.get(key) ?? data;
  const draft = current();
  if (!draft) return loading(error);
  const discard = () => {
    drafts.delete(key);
    reloadAll();
  };
  const review = async () => {
    const { stored, original, text } = current() ?? draft;
    const edited = JSON.parse(text);
    const body = difference(original, specText(edited));
    if (!body) throw new Error("Nothing has changed.");
    const spec = await fromEditable(Name, edited, stored);
    /** @param {Json} present */
    function replace(present) {
      if (JSON.stringify(present) !== JSON.stringify(stored))
        throw new Error("Somebody has changed it meanwhile. Discard the text, and edit it again.");
      for (const field of Object.keys({ ...present, ...spec })) present[field] = spec[field];
    }
    ask({ title: `Update ${Name}`, verb: "Update", body, run: () => update(path, replace).then(discard) });
  };
  return html`
    <${Form} verb="Review changes" run=${review} beside=${button("Discard", discard)}>
      <div class="card workbench">
        <${Code} key=${draft.loadedAt} name="spec.json" text=${draft.text}
          onChange=${(/** @type {string} */ text) => drafts.set(key, { ...draft, text })} />
      </div>
      <small>
        The keys are those of <code>docker service inspect</code>. ${Stack && `The next deploy of ${Stack} overwrites these edits.`}
      </small>
    <//>`;
}
