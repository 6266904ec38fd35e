// Edits services as YAML, and shows the difference before anything changes. The text comes from the swarm's own specs,
// so it does not matter how they were made.
import { get, post, remove, STACK_LABEL, user } from "../lib/api.js";
import { diff } from "../lib/diff.js";
import { byName } from "../lib/format.js";
import { html, redraw, toValue, url } from "../lib/html.js";
import { forAll, reloadAll, useLoad } from "../lib/load.js";
import { fromEditable, toEditable, update } from "../lib/specs.js";
import { button, loading } from "./basics.js";
import { ask, Form } from "./dialog.js";

/**
 * Edited texts, each with the specs that it started from. They outlive a visit to another page, and the session.
 * @type {Map<string, Draft>}
 */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

/** @param {Json} value */
const toYaml = async (value) => (value ? (await import("js-yaml")).dump(value, { lineWidth: -1, noRefs: true }) : "");

/**
 * Returns null if there is none.
 * @type {(before: Json, after: Json) => Promise<Content>}
 */
export async function difference(before, after) {
  const lines = diff(await toYaml(before), await toYaml(after));
  const marked = lines.map((line) => html`<${{ "+": "ins", "-": "del" }[line[0]] ?? "span"}>${line}<//>`);
  return lines.length ? html`<pre class="card">${marked}</pre>` : null;
}

/** @param {(spec: Json) => boolean} isChosen */
async function load(isChosen) {
  /** @type {Json[][]} */
  const [services, networks] = await Promise.all([get("/services"), get("/networks")]);
  const specs = services
    .map((it) => it.Spec)
    .filter(isChosen)
    .sort(byName);
  const editable = new Map(specs.map((spec) => [spec.Name, toEditable(spec, networks)]));
  return { specs, editable, text: await toYaml(Object.fromEntries(editable)) };
}

/**
 * @typedef {Awaited<ReturnType<typeof load>>} Draft
 * @typedef {{ Name: string, stored?: Json, spec?: Json, shown: Content }} Change
 * @type {(draft: Draft, stack?: string) => Promise<Change[]>}
 */
async function plan({ specs, editable, text }, stack) {
  const parsed = (await import("js-yaml")).load(text);
  if (parsed?.constructor !== Object) throw new Error("The text must have one key for each service.");
  const [wanted, changes] = [new Map(Object.entries(parsed)), /** @type {Change[]} */ ([])];
  for (const Name of new Set([...editable.keys(), ...wanted.keys()])) {
    const stored = specs.find((spec) => spec.Name === Name);
    const shown = await difference(editable.get(Name), wanted.get(Name));
    if (!shown) continue;
    const spec = wanted.has(Name) ? await fromEditable(Name, wanted.get(Name), stored) : undefined;
    if (stack && !stored) spec.Labels = { ...spec.Labels, [STACK_LABEL]: stack };
    changes.push({ Name, stored, spec, shown });
  }
  if (changes.length === 0) throw new Error("Nothing has changed.");
  return changes;
}

/**
 * Carries out one change, and makes its result the draft's new base.
 * @type {(change: Change, draft: Draft) => Promise<void>}
 */
async function perform({ Name, stored, spec }, draft) {
  const path = url`/services/${Name}`;
  /** @param {Json} present */
  function replace(present) {
    if (JSON.stringify(present) !== JSON.stringify(stored))
      throw new Error("Somebody has changed it meanwhile. Discard the text, and edit it again.");
    for (const key of Object.keys({ ...present, ...spec })) present[key] = spec[key];
  }
  await (!spec ? remove(path) : stored ? update(path, replace) : post("/services/create", spec));
  const { specs, editable } = await load((it) => it.Name === Name);
  draft.specs = [...draft.specs.filter((it) => it.Name !== Name), ...specs];
  draft.editable.set(Name, editable.get(Name));
}

/**
 * Services are removed only after all others have succeeded, since a new one may be meant to replace them.
 * @type {(changes: Change[], draft: Draft) => Promise<void>}
 */
async function deploy(changes, draft) {
  for (const step of [changes.filter((it) => it.spec), changes.filter((it) => !it.spec)]) {
    const { error } = await forAll(step, (change) => perform(change, draft));
    if (error) throw new Error(`${error}\nReview the text again to see what is left to do.`);
  }
}

/** @param {{ stack?: string, service?: string }} props */
export function Editor({ stack, service }) {
  const { data, error } = useLoad(() =>
    load((spec) => (stack ? spec.Labels?.[STACK_LABEL] === stack : spec.Name === service)),
  );
  const key = [user.Name, stack, service].join();
  const draft = drafts.get(key) ?? data;
  if (!draft) return loading(error);
  const discard = () => {
    drafts.delete(key);
    reloadAll();
  };
  const review = async () => {
    const changes = await plan(draft, stack);
    const body = changes.map(
      (it) => html`<b>${!it.spec ? "Remove" : it.stored ? "Update" : "Create"} ${it.Name}</b>${it.shown}`,
    );
    ask({ title: `Deploy ${stack ?? service}`, verb: "Deploy", body, run: () => deploy(changes, draft).then(discard) });
  };
  return html`
    <${Form} verb="Review changes" run=${review} beside=${button("Discard", discard)}>
      <textarea aria-label="Specs" rows="26" spellcheck=${false} autocapitalize="off" value=${draft.text}
        onInput=${toValue((text) => drafts.set(key, { ...draft, text }) && redraw())} />
      <small>The keys are those of docker service inspect. The next docker stack deploy overwrites these edits.</small>
    <//>`;
}
