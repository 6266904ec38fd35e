// The frame around all pages: the keys, and the choice of the page by the URL `#/PAGE/PATH…`.
import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { messageOf, user } from "./lib/api.js";
import { html, redraw, screen } from "./lib/html.js";
import { useLoad } from "./lib/load.js";
import { hashPath } from "./lib/place.js";
import { swarm, watch } from "./lib/swarm.js";
import { focusMain, Menu, pages, relatedPages } from "./menu.js";
import { Overview } from "./pages/overview.js";
import { applyTheme, resume, SignIn } from "./pages/session.js";
import { failure, loading, missing } from "./parts/basics.js";
import { ask, overlays } from "./parts/dialog.js";
import { Search } from "./search.js";

/** @param {{ name: string, path: string[] }} props */
function Page({ name, path }) {
  const page = pages().find(({ title }) => title.toLowerCase() === name);
  document.title = `${page?.title ?? "Not found"} · skep`;
  // All pages are loaded together, so that they are of one version and open while the manager does not answer.
  const views = useLoad(() => import("./pages/all.js"));
  if (!page) return missing("page");
  const View = page.title === "Overview" ? Overview : views.data?.[page.title];
  if (!View) return loading(views.error && "This page could not be loaded. Reload the dashboard.");
  return html`<${View} path=${path.map(decodeURIComponent)} />`;
}

/**
 * Ctrl+K opens the search. `/` goes to the page's filter, or to the search if the page has none.
 * @type {(event: KeyboardEvent, search: () => void) => void}
 */
function onKey(event, search) {
  const isTyping = document.activeElement?.matches("input, textarea, select, [contenteditable]");
  const isSlash = event.key === "/" && !isTyping;
  const isSearch = event.key === "k" && (event.ctrlKey || event.metaKey) && !event.defaultPrevented;
  if (!(isSlash || isSearch) || document.querySelector("dialog[open]")) return;
  event.preventDefault();
  const filter = /** @type {HTMLElement | null} */ (document.querySelector("[type=search]"));
  if (isSlash && filter) filter.focus();
  else search();
}

function Frame() {
  const [name = "overview", ...path] = hashPath().split("/").slice(1).filter(Boolean);
  const [error, forgetError] = useErrorBoundary();
  const [isSearching, setSearching] = useState(false);
  useLayoutEffect(() => {
    const ending = new AbortController();
    addEventListener("keydown", (event) => onKey(event, () => setSearching(true)), { signal: ending.signal });
    watch(ending.signal);
    return () => {
      ending.abort();
      ask(null);
      swarm.Index = 0;
    };
  }, []);
  useLayoutEffect(() => {
    forgetError();
    scrollTo(0, 0);
    // After a link, the keyboard and the screen reader go on at the new content.
    if (!document.activeElement?.closest("main")) focusMain();
  }, [location.hash]);
  const page = error ? failure(`This page cannot be shown: ${error}`) : html`<${Page} name=${name} path=${path} />`;
  return html`
    <${Menu} current=${name} search=${() => setSearching(true)} />
    <main tabindex="-1" class=${swarm.connected ? "" : "stale"}>
      ${swarm.Index > 0 && !swarm.connected && failure("The manager does not answer. This is the last known state.")}
      ${path.length === 0 && relatedPages(name)} ${swarm.Index ? page : loading()}
      ${overlays()} ${isSearching && html`<${Search} onClose=${() => setSearching(false)} />`}
    </main>`;
}

/** @param {{ problem: string }} props */
function App({ problem }) {
  const [, refresh] = useState({});
  useLayoutEffect(() => screen.addEventListener("change", () => refresh({})), []);
  return user.Name ? html`<${Frame} key=${user.Name} />` : html`<${SignIn} problem=${problem} />`;
}

addEventListener("hashchange", redraw);
applyTheme();
render(html`<${App} problem=${await resume().then(() => "", messageOf)} />`, document.body);
