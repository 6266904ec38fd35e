// The buttons of a page's heading: one main button, and a menu with the other actions.
import { html } from "../lib/html.js";
import { icon } from "./icons.js";

/** @returns {HTMLDetailsElement | null} */
const openMenu = () => document.querySelector(".more[open]");

/** The focus returns to the menu's button, so a dialog that opens next gives the focus back to a visible element. */
function close() {
  openMenu()?.querySelector("summary")?.focus();
  openMenu()?.removeAttribute("open");
}

/** @param {Event} event */
function closeFromOutside({ target }) {
  if (target instanceof Node && !openMenu()?.contains(target)) openMenu()?.removeAttribute("open");
}

addEventListener("keydown", (event) => event.key === "Escape" && close());
addEventListener("pointerdown", closeFromOutside);
addEventListener("focusin", closeFromOutside);

/**
 * @param {Content[]} actions buttons, the most useful first; the first that exists becomes the main button
 * @param {Content[]} destructive buttons that stand apart at the end of the menu
 */
export function pageActions(actions, destructive) {
  const [main, ...others] = actions.filter(Boolean);
  const last = destructive.filter(Boolean);
  const menu = html`
    <details class="more">
      <summary class="button">More${icon("ChevronDown")}</summary>
      <div class="card" onClick=${close}>${others}${last.length > 0 && html`<div class="destructive">${last}</div>`}</div>
    </details>`;
  return html`
    <div class="row page-actions">
      ${main && html`<span class="main-action">${main}</span>`}${others.length + last.length > 0 && menu}
    </div>`;
}
