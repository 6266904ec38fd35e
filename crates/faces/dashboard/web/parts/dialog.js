// Forms, the one modal dialog, and the message that confirms an action.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf } from "../lib/api.js";
import { html, redraw } from "../lib/html.js";
import { reloadAll } from "../lib/load.js";
import { button, failure } from "./basics.js";

/**
 * @typedef {(values: Record<string, Json>) => Promise<unknown>} Submit
 * @typedef {{ title: string, body?: Content, verb?: string, run?: Submit }} Question
 */

/** @type {Question | null} */
let question = null;
let toast = "";
let toastTimer = 0;

/**
 * Opens the dialog. If `run` fails, it stays open with the error. If `run` returns a text, that is the confirmation.
 * @param {Question | null} next
 */
export function ask(next) {
  question = next;
  redraw();
}

/** @param {string} text */
export function tell(text) {
  toast = text;
  clearTimeout(toastTimer);
  if (text) toastTimer = window.setTimeout(() => tell(""), 8000);
  redraw();
}

/**
 * A button that opens the dialog.
 * @type {(verb: string, object: string, body: Content, run: Submit) => Content}
 */
export const action = (verb, object, body, run) =>
  button(verb, () => ask({ title: `${verb} ${object}`, verb, body, run }), object);

/**
 * Runs work that needs no confirmation. A text that it returns, or its error, is shown as a message.
 * @param {() => Promise<string | void>} work
 */
export const attempt = (work) =>
  work().then(
    (text) => text && tell(text),
    (error) => tell(messageOf(error)),
  );

/**
 * A button whose `review` asks the daemon for the effect, and then opens the dialog. A refusal is shown there instead.
 * @type {(verb: string, review: () => Promise<void>, object: string) => Content}
 */
export function reviewButton(verb, review, object) {
  /** @param {unknown} error */
  const refuse = (error) => ask({ title: `${verb} ${object}`, body: failure(messageOf(error)) });
  return button(verb, () => review().catch(refuse), object);
}

/**
 * The label is also the key of the value.
 * @param {string} label
 * @param {Record<string, unknown>} [attributes]
 */
export const field = (label, attributes, tag = "input") =>
  html`<label>${label}<${tag} name=${label} required autocapitalize="off" ...${attributes} /></label>`;

/** @param {{ verb?: string, run: Submit, children: Content, beside?: Content }} props */
export function Form({ verb, run, children, beside }) {
  const [{ busy, error }, setState] = useState({ busy: false, error: "" });
  /** @param {Event & { currentTarget: HTMLFormElement }} event */
  async function submit(event) {
    event.preventDefault();
    if (busy) return;
    setState({ busy: true, error: "" });
    const values = Object.fromEntries(new FormData(event.currentTarget));
    setState({ busy: false, error: await run(values).then(() => "", messageOf) });
  }
  return html`
    <form class="stack" onSubmit=${submit}>
      ${children} ${failure(error)}
      <div class="row">${verb && html`<button type="submit">${busy ? "Working…" : verb}</button>`}${beside}</div>
    </form>`;
}

/** @param {{ shown: Question }} props */
function Dialog({ shown }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => element.current?.showModal(), []);
  const close = () => element.current?.close();
  /** @param {Json} values */
  async function run(values) {
    try {
      const result = await shown.run?.(values);
      tell(typeof result === "string" ? result : `Done: ${shown.title}`);
      close();
    } catch (error) {
      if (question === shown) throw error;
      tell(`Failed: ${messageOf(error)}`);
    } finally {
      reloadAll();
    }
  }
  return html`
    <dialog ref=${element} aria-label=${shown.title} onClose=${() => question === shown && ask(null)}>
      <${Form} verb=${shown.verb} run=${run} beside=${button(shown.run ? "Cancel" : "Close", close)}>
        <h2>${shown.title}</h2>
        ${shown.body}
      <//>
    </dialog>`;
}

export const overlays = () => html`
  ${question && html`<${Dialog} key=${question} shown=${question} />`}
  <p class="toast" role="status">${toast}</p>`;
