// The entries of the timeline, the newest first, with filters that are kept in the URL.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { clock, count, day } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet, useTick } from "../lib/load.js";
import { hashPath, hashQuery, withQuery } from "../lib/place.js";
import { nodes, services, stacks, swarm } from "../lib/swarm.js";
import { button, link, loading, prose, tonedBadge } from "./basics.js";
import { field } from "./dialog.js";
import { fromTimeField, timeField } from "./times.js";

/** @typedef {Record<"subject" | "kind" | "search" | "since" | "until", string>} Filters */

const KINDS = "alert automation backup build change check crash deploy host service volume".split(" ");
const FIRST_ENTRIES = 100;
/** The API's limit. */
const MAX_ENTRIES = 10_000;
const REFRESH_SECONDS = 5;
const MINUTE = 60;
const LONG_DATE = new Intl.DateTimeFormat([], { dateStyle: "full" });

/** @returns {Filters} */
export function chosenFilters() {
  const { subject = "", kind = "", search = "", since = "", until = "" } = Object.fromEntries(hashQuery());
  return { subject, kind, search, since, until };
}

/**
 * Returns the URL of the entries and log lines of a span of time, which is widened to a minute.
 * @param {string} subject
 * @param {number} start in seconds since 1970
 * @param {number} seconds
 */
export function momentUrl(subject, start, seconds = 0) {
  const margin = Math.max(0, MINUTE - seconds) / 2;
  const [since, until] = [start - margin, start + seconds + margin].map((time) => new Date(time * 1000).toJSON());
  return withQuery("#/timeline", { subject, since, until });
}

/** @param {TimelineEntry} entry */
export const secondOf = (entry) => Math.floor(Date.parse(entry.Time) / 1000);

/** The pages of the subjects that still exist, by name. */
function subjectPages() {
  const rows = { volumes: [...swarm.Volumes.values()], nodes: nodes(), stacks: stacks(), services: services() };
  return new Map(
    Object.entries(rows).flatMap(([page, all]) => all.map(({ id, Name }) => [Name, url`#/${page}/${id}`])),
  );
}

/** @param {{ subject?: string }} props without a subject, the user chooses one */
export function Timeline({ subject }) {
  const chosen = chosenFilters();
  const filters = { ...chosen, subject: subject ?? chosen.subject };
  return html`
    <${FilterForm} filters=${filters} asksSubject=${!subject} />
    <${Entries} key=${location.hash} filters=${filters} />`;
}

/** @param {Event & { currentTarget: HTMLFormElement }} event */
function applyFilters(event) {
  event.preventDefault();
  const values = new FormData(event.currentTarget);
  /** @param {string} label */
  const text = (label) => String(values.get(label) ?? "").trim();
  const times = { since: fromTimeField(text("From")), until: fromTimeField(text("To")) };
  location.assign(
    withQuery(hashPath(), { subject: text("Subject"), kind: text("Kind"), search: text("Text"), ...times }),
  );
}

/** @param {{ filters: Filters, asksSubject: boolean }} props */
function FilterForm({ filters, asksSubject }) {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  // After a link or the back button, the URL's values replace those that were typed.
  useLayoutEffect(() => form.current?.reset(), [location.hash]);
  const kinds = ["", ...KINDS].map(
    (kind) => html`<option value=${kind} defaultSelected=${kind === filters.kind}>${kind || "all"}</option>`,
  );
  const subject = asksSubject && [
    field("Subject", { required: false, list: "subjects", placeholder: "all", defaultValue: filters.subject }),
    html`<datalist id="subjects">${[...subjectPages().keys()].map((name) => html`<option value=${name} />`)}</datalist>`,
  ];
  return html`
    <form ref=${form} class="row filters" aria-label="Filters" onSubmit=${applyFilters}>
      ${subject}
      ${field("Kind", { required: false, children: kinds }, "select")}
      ${field("Text", { required: false, type: "search", defaultValue: filters.search })}
      <div class="row">
        ${timeField("From", filters.since)} ${timeField("To", filters.until)}
        <button type="submit">Show</button>
        ${hashQuery().size > 0 && html`<a class="button" href=${hashPath()}>Clear</a>`}
      </div>
    </form>`;
}

/**
 * Older entries come by a higher limit, not by a second request, so that a crash loop stays one entry.
 * @param {{ filters: Filters }} props
 */
function Entries({ filters }) {
  const [limit, setLimit] = useState(FIRST_ENTRIES);
  /** @type {{ data?: TimelineEntry[], error?: string }} */
  const { data, error } = useGet(
    withQuery("/skep/timeline", { ...filters, limit: `${limit}` }),
    useTick(REFRESH_SECONDS),
  );
  if (!data) return loading(error);
  if (data.length === 0) return html`<p class="card dim">No entry matches.</p>`;
  const pages = subjectPages();
  /** @type {Record<string, TimelineEntry[]>} */
  const days = {};
  for (const entry of data.toReversed()) {
    days[day(entry.Time)] ??= [];
    days[day(entry.Time)].push(entry);
  }
  const sections = Object.entries(days).map(
    ([key, entries]) => html`
      <section key=${key} class="stack tight">
        <h2>${LONG_DATE.format(new Date(entries[0].Time))}</h2>
        <ol class="card list timeline">${entries.map((entry) => item(entry, pages, filters))}</ol>
      </section>`,
  );
  const older =
    limit < MAX_ENTRIES
      ? button("Load older", () => setLimit(Math.min(MAX_ENTRIES, limit * 2)))
      : link(withQuery(hashPath(), { ...filters, until: data[0].Time }), "Older entries");
  return [sections, data.length === limit && html`<p>${older}</p>`];
}

/** @type {(entry: TimelineEntry, pages: Map<string, string>, filters: Filters) => Content} */
function item(entry, pages, filters) {
  const { ID, Time, Kind, Tone, Subject, Text, Lines } = entry;
  const page = pages.get(Subject);
  const output = html`
    <details open=${Tone === "bad" || filters.search !== ""}>
      <summary class="dim">${count(Lines.length, "line")}</summary>
      <div class="output" tabindex="0"><pre>${Lines.join("\n")}</pre></div>
    </details>`;
  return html`
    <li key=${Time + ID}>
      <a href=${momentUrl(filters.subject, secondOf(entry))} title="Entries and logs of this minute">
        <time datetime=${Time}>${clock(Time)}</time>
      </a>
      ${tonedBadge(Kind, Tone)}
      <div><p>${prose(Text)}</p>${Lines.length > 0 && output}</div>
      <small>${Subject !== filters.subject && page && link(page, Subject)}</small>
    </li>`;
}
