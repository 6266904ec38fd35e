// The table of all lists: it filters, sorts, exports CSV, and draws a hundred rows at a time.
import { useLayoutEffect, useState } from "preact/hooks";
import { bytes, compare, count, csv } from "../lib/format.js";
import { html, redraw, toValue } from "../lib/html.js";
import { faultsFirst } from "../lib/tones.js";
import { button, exactly, failure, loading, nodeLink, when } from "./basics.js";

const PAGE_ROWS = 100;

/** The text that the search has chosen for the filters of one page. */
let preset = { hash: "", text: "" };
addEventListener("hashchange", () => {
  if (location.hash !== preset.hash) preset = { hash: "", text: "" };
});

export const presetText = () => preset.text;

/** @type {(hash: string, text: string) => void} */
export function presetFilter(hash, text) {
  preset = { hash, text };
  redraw();
}

/**
 * Until the user sorts by a column, rows whose `tone` is a fault come first.
 * @template T
 * @param {string} name
 * @param {{ data?: T[], error?: string, none?: Content, tone?: (row: T) => Tone | undefined }} rows `none` is shown if
 *   there are no rows
 * @param {Column<T>[]} columns
 * @param {(row: T) => Content} [actions]
 */
export function table(name, { data, error, none, tone }, columns, actions) {
  if (!data) return loading(error);
  const rows = tone ? faultsFirst(data, tone) : data;
  const list = html`<${Table} key=${name} ...${{ name, rows, columns, actions }} />`;
  return [failure(error), data.length > 0 ? list : (none ?? html`<p class="card dim">There are no ${name}.</p>`)];
}

/** @type {<T>(title: string, value: (row: T) => number) => Column<T>} */
export const sizeColumn = (title, value) => [title, value, (row) => bytes(value(row))];
/** @type {(title: string, value: (row: Json) => string) => Column<Json>} */
export const timeColumn = (title, value) => [title, value, (row) => when(value(row))];
/**
 * For a list in which the user chooses a row by its time. Many rows would read "3 days ago" otherwise.
 * @type {typeof timeColumn}
 */
export const exactTimeColumn = (title, value) => [title, value, (row) => exactly(value(row))];
/**
 * For a time whose absence is an answer, too. The column stays even if no row has a time.
 * @type {typeof timeColumn}
 */
export const timeOrNeverColumn = (title, value) => [title, value, (row) => when(value(row)) || "never"];
/** @type {Column<Json>} */
export const NODE_COLUMN = ["Node", (it) => it.node.Name, (it) => nodeLink(it.node.id)];

/** @type {(a: string | number, b: string | number) => number} */
const order = (a, b) => (typeof a === "number" ? (a || 0) - (Number(b) || 0) : compare(a, String(b)));

/** @type {(column: Column<Json>, row: Json) => boolean} */
const hasContent = ([, value, show], row) => [show?.(row) ?? value(row)].flat(2).some((part) => part || part === 0);

/** @type {(name: string, rows: (string | number)[][]) => void} */
function download(name, rows) {
  const href = URL.createObjectURL(new Blob([csv(rows)], { type: "text/csv" }));
  Object.assign(document.createElement("a"), { href, download: `${name}.csv` }).click();
  URL.revokeObjectURL(href);
}

/** @param {{ name: string, rows: Json[], columns: Column<Json>[], actions?: (row: Json) => Content }} props */
function Table({ name, rows, columns, actions }) {
  const [filter, setFilter] = useState("");
  const [[sorted, direction], setSort] = useState([-1, 1]);
  const [limit, setLimit] = useState(PAGE_ROWS);
  useLayoutEffect(() => {
    if (preset.text) setFilter(preset.text);
  }, [preset]);
  const found = rows
    .map((row) => ({ row, values: columns.map(([, value]) => value(row) ?? "") }))
    .filter(({ values }) =>
      values.some((it) => typeof it === "string" && it.toLowerCase().includes(filter.toLowerCase())),
    );
  if (sorted >= 0) found.sort((a, b) => direction * order(a.values[sorted], b.values[sorted]));

  const titles = columns.map(([title]) => title);
  // A column that is empty in every row would only take room from the others. The CSV keeps it.
  const drawn = [...columns.entries()].filter(([, column]) => rows.some((row) => hasContent(column, row)));
  const head = drawn.map(
    ([at, [title]]) => html`
      <th scope="col" aria-sort=${at === sorted ? (direction > 0 ? "ascending" : "descending") : null}>
        ${button(title, () => setSort([at, at === sorted ? -direction : 1]))}
      </th>`,
  );
  const body = found.slice(0, limit).map(
    ({ row, values }) => html`
      <tr key=${row.id || row.ID}>
        ${drawn.map(([at, [title, , show]]) => html`<td data-title=${title}>${show?.(row) ?? values[at]}</td>`)}
        ${actions && html`<td><div class="row">${actions(row)}</div></td>`}
      </tr>`,
  );
  return html`
    <div class="row tools">
      <input type="search" aria-label="Filter ${name}" placeholder="Filter ${name}"
        value=${filter} onInput=${toValue(setFilter)} />
      <select class="order" aria-label="Sort ${name}" value=${sorted} onChange=${toValue((at) => setSort([Number(at), 1]))}>
        <option value="-1">Sort</option>
        ${drawn.map(([at, [title]]) => html`<option value=${at}>${title}</option>`)}
      </select>
      <span class="dim">${found.length} of ${rows.length}</span>
      <span class="end">${button("CSV", () => download(name, [titles, ...found.map((it) => it.values)]), `of ${name}`)}</span>
    </div>
    <div class="card table">
      <table aria-label=${name}>
        <thead><tr>${head}${actions && html`<th scope="col"><span class="unseen">Actions</span></th>`}</tr></thead>
        <tbody>${body}</tbody>
      </table>
      ${found.length === 0 && html`<p class="dim">No row has this text.</p>`}
    </div>
    ${found.length > limit && html`<p class="row">${button("Show more", () => setLimit(limit * 2))}<span class="dim">${count(found.length - limit, "more row")}</span></p>`}`;
}
