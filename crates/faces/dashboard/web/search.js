// The search over all objects and pages. The manager finds and ranks the objects.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { get } from "./lib/api.js";
import { html, toValue, url } from "./lib/html.js";
import { useLoad } from "./lib/load.js";
import { pages } from "./menu.js";
import { icon } from "./parts/icons.js";
import { presetFilter } from "./parts/table.js";

/** @typedef {{ kind: string, name: string, detail: string, page: string, id?: string, filter?: string }} Result */

/** Kinds whose objects have a page of their own. The others are found in their list, by its filter. */
const WITH_PAGE = ["stack", "service", "task", "node", "volume"];

/** @type {(hit: SearchHit) => Result} */
function toResult({ Kind, ID, Name, Detail }) {
  const result = { kind: Kind, name: Name, detail: Detail, page: `${Kind}s` };
  if (Kind === "image") return { ...result, page: "services", id: ID };
  if (Kind === "stack" || Kind === "volume") return { ...result, id: Name };
  return WITH_PAGE.includes(Kind) ? { ...result, id: ID } : { ...result, filter: Name };
}

/** @type {(text: string) => Promise<{ text: string, results: Result[] }>} */
async function find(text) {
  /** @type {SearchHit[]} */
  const hits = text ? await get(url`/skep/search?q=${text}`) : [];
  const matching = pages()
    .filter(({ title }) => title.toLowerCase().startsWith(text.toLowerCase()))
    .map(({ title }) => ({ kind: "page", name: title, detail: "", page: title.toLowerCase() }));
  return { text, results: [...matching, ...hits.map(toResult)] };
}

/** @param {{ onClose: () => void }} props */
export function Search({ onClose }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [text, setText] = useState("");
  const [chosen, setChosen] = useState(0);
  // Enter can come before the results of the last letter.
  const [isEntered, setEntered] = useState(false);
  const { data, error } = useLoad(() => find(text.trim()), text.trim());
  const results = data?.results ?? [];
  const isCurrent = data?.text === text.trim();

  /** @param {Result} result */
  function open({ page, id, filter }) {
    dialog.current?.close();
    location.assign(id ? url`#/${page}/${id}` : `#/${page}`);
    if (filter) presetFilter(`#/${page}`, filter);
  }
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useEffect(() => {
    if (isEntered && isCurrent && results[chosen]) open(results[chosen]);
  }, [isEntered, data]);
  useEffect(() => {
    dialog.current?.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" });
  }, [chosen]);

  /** @param {string} next */
  function type(next) {
    setText(next);
    setChosen(0);
    setEntered(false);
  }
  /** @param {KeyboardEvent} event */
  function onKey(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.key === "Enter") setEntered(true);
    else if (step && results.length > 0) setChosen((chosen + step + results.length) % results.length);
    else return;
    event.preventDefault();
  }
  const options = results.map(
    (result, at) => html`
      <div id="result-${at}" role="option" aria-selected=${at === chosen} onClick=${() => open(result)}
        onMouseMove=${() => setChosen(at)}>
        ${icon(pages().find(({ title }) => title.toLowerCase() === result.page)?.icon ?? "Search")}
        <span>${result.name}</span><span class="dim">${result.detail}</span><small class="end">${result.kind}</small>
      </div>`,
  );
  const hint = isCurrent && results.length === 0 ? "Nothing has this name." : "↑ ↓ choose · Enter opens · Esc closes";
  return html`
    <dialog ref=${dialog} class="search" aria-label="Search" onClose=${onClose}
      onClick=${(/** @type {Event} */ event) => event.target === dialog.current && dialog.current?.close()}>
      <div class="row">
        ${icon("Search")}
        <input role="combobox" aria-label="Search everything" aria-controls="results" aria-expanded=${results.length > 0}
          aria-activedescendant=${results[chosen] && `result-${chosen}`} autocapitalize="off" spellcheck=${false}
          placeholder="Stack, service, node, domain, volume, secret…" onInput=${toValue(type)} onKeyDown=${onKey} />
      </div>
      <div id="results" role="listbox" aria-label="Results" hidden=${results.length === 0}>${options}</div>
      <p class="dim" role="status">${error ?? hint}</p>
    </dialog>`;
}
