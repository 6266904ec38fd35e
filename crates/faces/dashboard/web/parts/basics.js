// Small pieces that most pages have.
import { date, percent, relative, TIME_IN_TEXT, withoutAcmeCodes } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { swarm } from "../lib/swarm.js";
import { isFault } from "../lib/tones.js";
import { icon } from "./icons.js";

/** @typedef {import("./icons.js").IconName} IconName */

/** @type {(title: string, ...rest: Content[]) => Content} */
export const heading = (title, ...rest) => html`<div class="row heading"><h1>${title}</h1>${rest}</div>`;
/** @type {(href: string, text: Content) => Content} */
export const link = (href, text) => html`<a href=${href}>${text}</a>`;
/** @param {string} id */
export const nodeLink = (id) => swarm.Nodes.has(id) && link(url`#/nodes/${id}`, swarm.Nodes.get(id)?.Name);
/** @param {string} name */
export const serviceLink = (name) => link(url`#/services/${name}`, name);
/** @param {string} [name] */
export const stackLink = (name) => name && (swarm.Stacks.has(name) ? link(url`#/stacks/${name}`, name) : name);
/** @param {Content[]} links to the pages above this one */
export const trail = (...links) =>
  html`<nav class="trail dim" aria-label="Path">${links.filter(Boolean).map((item) => [item, " / "])}</nav>`;
/** @param {Content[]} parts short facts below a heading */
export const meta = (...parts) =>
  html`<p class="row meta">${parts.filter(Boolean).map((part) => html`<span>${part}</span>`)}</p>`;
/** @param {Content[]} items */
export const commas = (items) => items.map((item, at) => [at > 0 && ", ", item]);
/**
 * A time in the form that all pages use: its distance from now, with the exact time as a tooltip.
 * @param {string} time
 */
export const when = (time) => time && html`<time datetime=${time} title=${date(time)}>${relative(time)}</time>`;
/**
 * The date and the time of day, with the distance from now as a tooltip.
 * @param {string} time
 */
export const exactly = (time) => time && html`<time datetime=${time} title=${relative(time)}>${date(time)}</time>`;

/**
 * Turns "at TIME" into "in 3 hours", and "until TIME" into "for another 3 hours".
 * @param {string} phrase
 */
function timeInWords(phrase) {
  const time = phrase.slice(phrase.indexOf(" ") + 1);
  if (Number.isNaN(Date.parse(time))) return phrase;
  if (!phrase.startsWith("until")) return when(time);
  const words = `until ${relative(time)}`.replace("until in", "for another");
  return html`<time datetime=${time} title=${date(time)}>${words}</time>`;
}

/** @param {string} text */
const withTimes = (text) => text.split(TIME_IN_TEXT).map((part, at) => (at % 2 ? timeInWords(part) : part));

/**
 * Formats a message of the daemon. Commands between backticks, and a file's line with its caret, get a fixed width.
 * Times get the form of `when`, and the codes of a certificate authority are left out.
 * @param {string} text
 */
export function prose(text) {
  const [, words, excerpt] = text.match(/^(.*?)(?:\n( \d+ \| .*))?$/s) ?? [];
  const parts = withoutAcmeCodes(words)
    .split(/`([^`]+)`/)
    .map((part, at) => (at % 2 ? html`<code>${part}</code>` : withTimes(part)));
  return [parts, excerpt && html`<code class="excerpt">${excerpt}</code>`];
}

/** @param {string} [error] */
export const failure = (error) => error && html`<p class="note bad" role="alert">${prose(error)}</p>`;
/** @param {string} [error] */
export const loading = (error) => failure(error) || html`<p class="dim" aria-busy="true">Loading…</p>`;
/** @param {string} what */
export const missing = (what) => [heading("Not found"), empty("Search", `There is no such ${what}.`)];
/** @param {Json} object */
export const inspection = (object) => html`<pre class="card">${JSON.stringify(object, null, 2)}</pre>`;

/**
 * @param {string} text
 * @param {() => unknown} onClick
 * @param {string} [object] tells the buttons of a list apart for a screen reader
 */
export const button = (text, onClick, object) =>
  html`<button type="button" aria-label=${object && `${text} ${object}`} onClick=${onClick}>${text}</button>`;

/** @type {(href: string, name: IconName, text: string) => Content} */
export const primaryLink = (href, name, text) => html`<a class="button primary" href=${href}>${icon(name)}${text}</a>`;

/**
 * The card in place of a list that has no rows.
 * @type {(name: IconName, title: string, advice?: Content, action?: Content) => Content}
 */
export const empty = (name, title, advice, action) => html`
  <div class="card stack empty">${icon(name)}<b>${title}</b>${advice && html`<p class="dim">${advice}</p>`}${action}</div>`;

/**
 * @param {string} state of a task, node, container or volume
 * @returns {Tone}
 */
export function toneOf(state) {
  if (/^(running|ready|active|complete)$/.test(state)) return "good";
  if (/^(down|failed|rejected|dead)$/.test(state)) return "bad";
  if (/^(new|assigned|accepted|preparing|starting|stopping|moving)$/.test(state)) return "busy";
  return /^(shutdown|exited|created|unused)$/.test(state) ? "idle" : "warning";
}

/**
 * A task that is `ready` does not run yet, unlike a node or a volume.
 * @param {string} state
 */
export const toneOfTask = (state) => (state === "ready" ? "busy" : toneOf(state));

/**
 * An outdated task still runs an older spec than its service has. That is usual during a rolling update.
 * @type {(task: TaskRow) => Tone}
 */
export const taskTone = ({ State, Outdated }) => (Outdated && !isFault(toneOfTask(State)) ? "busy" : toneOfTask(State));

/** @type {(node: NodeRow) => Tone} */
export function nodeTone({ Problem, State, Availability }) {
  if (Problem) return State === "down" ? "bad" : "warning";
  return toneOf(State === "ready" ? Availability : State);
}

/** @type {(text: Content, tone: Tone) => Content} */
export const tonedBadge = (text, tone) => html`<span class="badge ${tone}">${text}</span>`;

/**
 * @param {string} text
 * @param {string} state decides the colour
 */
export const badge = (text, state = text) => tonedBadge(text, toneOf(state));

/** @param {Health} health */
export const healthBadge = ({ State, Tone }) => tonedBadge(State, Tone);

/** @param {Health} health */
export const healthCell = (health) => [
  healthBadge(health),
  health.Summary && html`<small>${prose(health.Summary)}</small>`,
];

/** @param {string[]} texts */
export const chips = (texts) =>
  texts.length > 0 && html`<div class="chips">${texts.map((text) => html`<span class="chip">${text}</span>`)}</div>`;

/** From this share on, a gauge warns. */
export const NEARLY_FULL = 0.9;

/**
 * @param {number} share
 * @param {string} text says the same as the bar
 */
export function meter(share, text = percent(share)) {
  const style = { "--share": `${100 * share || 0}%` };
  return html`<span class=${share >= NEARLY_FULL ? "meter full" : "meter"} style=${style}>${text}</span>`;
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
 * @param {Record<string, string>} [aliases] the view that each other name in a URL opens
 */
export function tabs(base, chosen, views, aliases = {}) {
  const titles = Object.keys(views).filter((title) => views[title]);
  const wanted = aliases[chosen ?? ""] ?? chosen;
  const current = titles.find((title) => title.toLowerCase() === wanted) ?? titles[0];
  const links = titles.map(
    (it) => html`<a key=${it} href="${base}/${it.toLowerCase()}" aria-current=${it === current && "page"}>${it}</a>`,
  );
  return html`<nav class="row tabs" aria-label="Views">${links}</nav>${views[current]}`;
}

/** @param {string} text */
export const copyable = (text) => html`
  <pre class="card">${text}</pre>
  <p>${button("Copy", () => navigator.clipboard.writeText(text))}</p>`;
