// Small pieces that most pages have.
import { percent } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { swarm } from "../lib/swarm.js";

/** @type {(title: string, ...rest: Content[]) => Content} */
export const heading = (title, ...rest) => html`<div class="row"><h1>${title}</h1>${rest}</div>`;
/** @type {(href: string, text: Content) => Content} */
export const link = (href, text) => html`<a href=${href}>${text}</a>`;
/** @param {string} id */
export const nodeLink = (id) => swarm.Nodes.has(id) && link(url`#/nodes/${id}`, swarm.Nodes.get(id)?.Name);
/** @param {string} [error] */
export const failure = (error) => error && html`<p class="note bad" role="alert">${error}</p>`;
/** @param {string} [error] */
export const loading = (error) => failure(error) || html`<p class="dim" aria-busy="true">Loading…</p>`;
/** @param {string} what */
export const missing = (what) => [heading("Not found"), html`<p>There is no such ${what}.</p>`];
/** @param {Json} object */
export const inspection = (object) => html`<pre class="card">${JSON.stringify(object, null, 2)}</pre>`;

/**
 * @param {string} text
 * @param {() => unknown} onClick
 * @param {string} [object] tells the buttons of a list apart for a screen reader
 */
export const button = (text, onClick, object) =>
  html`<button type="button" aria-label=${object && `${text} ${object}`} onClick=${onClick}>${text}</button>`;

/**
 * @param {string} text
 * @param {string} state decides the colour
 */
export function badge(text, state = text) {
  const tone = /^(running|ready|active|complete)$/.test(state)
    ? "good"
    : /^(down|failed|rejected)$/.test(state)
      ? "bad"
      : "";
  return html`<span class="badge ${tone}">${text}</span>`;
}

/**
 * @param {number} share
 * @param {string} text says the same as the bar
 */
export function meter(share, text = percent(share)) {
  const style = { "--share": `${100 * share || 0}%` };
  return html`<span class=${share >= 0.9 ? "meter full" : "meter"} style=${style}>${text}</span>`;
}

/** @type {(done: number, total: number | null, text: string) => Content} */
export const progressBar = (done, total, text) =>
  html`<div class="progress">${meter(total ? Math.min(1, done / total) : 0, text)}</div>`;

/** @param {Record<string, Content>} values by title; those without content are left out */
export function facts(values) {
  const known = Object.entries(values).filter(([, value]) => value);
  return html`<dl class="card facts">${known.map(([title, value]) => html`<dt>${title}</dt><dd>${value}</dd>`)}</dl>`;
}

/**
 * Links to the views of an object, and the chosen view.
 * @param {string} base
 * @param {string | undefined} chosen
 * @param {Record<string, Content>} views by title; those without content are left out
 */
export function tabs(base, chosen, views) {
  const titles = Object.keys(views).filter((title) => views[title]);
  const current = titles.find((title) => title.toLowerCase() === chosen) ?? titles[0];
  const links = titles.map(
    (it) => html`<a href="${base}/${it.toLowerCase()}" aria-current=${it === current && "page"}>${it}</a>`,
  );
  return html`<nav class="row tabs" aria-label="Views">${links}</nav>${views[current]}`;
}

/** @param {string} text */
export const copyable = (text) => html`
  <pre class="card">${text}</pre>
  <p>${button("Copy", () => navigator.clipboard.writeText(text))}</p>`;
