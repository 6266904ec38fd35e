// Icons. They stand beside a text that says the same, so screen readers skip them.
import * as shapes from "icons";
import { h } from "preact";
import { html } from "../lib/html.js";

/** @typedef {keyof typeof shapes} IconName */

/** @param {IconName} name */
export function icon(name) {
  // biome-ignore lint/performance/noDynamicNamespaceImportAccess: the module has only the icons that are used
  const elements = shapes[name].map(([tag, attributes]) => h(tag, attributes));
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">${elements}</svg>`;
}
