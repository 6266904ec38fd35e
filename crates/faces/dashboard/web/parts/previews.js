// Actions whose effect the daemon describes before the user confirms them.
import { post } from "../lib/api.js";
import { html } from "../lib/html.js";
import { useLoad } from "../lib/load.js";
import { loading, prose } from "./basics.js";
import { action } from "./dialog.js";

/** @param {string[]} texts */
export const sentences = (texts) => texts.map((text) => html`<p>${prose(text)}</p>`);

/** @param {{ dryRun: () => Promise<{ Consequences: string[] }> }} props */
export function Consequences({ dryRun }) {
  const { data, error } = useLoad(dryRun);
  return data ? sentences(data.Consequences) : loading(error);
}

/** @type {(verb: string, object: string, path: string, body: Json) => Content} */
export const previewedAction = (verb, object, path, body) =>
  action(verb, object, html`<${Consequences} dryRun=${() => post(path, { ...body, DryRun: true })} />`, () =>
    post(path, body),
  );
