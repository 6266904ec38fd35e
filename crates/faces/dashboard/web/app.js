// The frame around all pages: the menu, and the choice of the page by the URL `#/PAGE/PATH…`.
import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { isAdmin, messageOf, user } from "./lib/api.js";
import { html, redraw, screen } from "./lib/html.js";
import { swarm, watch } from "./lib/swarm.js";
import { Alerts, AllLogs, Audit, Events } from "./pages/activity.js";
import { Accounts, Settings, Tokens } from "./pages/admin.js";
import { Backups } from "./pages/backups.js";
import { Containers, Disks, Images } from "./pages/hosts.js";
import { Domains, Networks } from "./pages/networks.js";
import { Nodes } from "./pages/nodes.js";
import { Overview } from "./pages/overview.js";
import { Configs, Secrets } from "./pages/secrets.js";
import { Services } from "./pages/services.js";
import { applyTheme, Profile, resume, SignIn } from "./pages/session.js";
import { Stacks } from "./pages/stacks.js";
import { Tasks } from "./pages/tasks.js";
import { Volumes } from "./pages/volumes.js";
import { badge, failure, loading, missing } from "./parts/basics.js";
import { ask, overlays } from "./parts/dialog.js";

/** @returns {Record<string, (props: PageProps) => Content>[]} */
const menu = () => [
  { Overview, Stacks, Services, Tasks, Nodes },
  { Logs: AllLogs, Events, Alerts },
  { Domains, Networks, Secrets, Configs },
  { Containers, Images, Volumes, Backups, Disks },
  { ...(isAdmin() ? { Audit, Accounts, Tokens, Settings } : {}), Profile },
];

const focusMain = () => document.querySelector("main")?.focus({ preventScroll: true });

/** @param {{ current: string }} props */
function Menu({ current }) {
  const [isOpen, setOpen] = useState(false);
  /** @param {string} title */
  const item = (title) => html`
    <a href="#/${title.toLowerCase()}" aria-current=${title.toLowerCase() === current && "page"}>
      ${title} ${title === "Alerts" && swarm.Alerts.size > 0 && badge(String(swarm.Alerts.size), "failed")}
    </a>`;
  return html`
    <header class="side">
      <button type="button" class="unseen" onClick=${focusMain}>Skip the menu</button>
      <div class="row brand">
        <img src="/assets/icon.svg" alt="" width="24" />skep
        <button type="button" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>Menu</button>
      </div>
      <nav aria-label="Pages" onClick=${() => setOpen(false)}>
        ${menu().map((group) => html`<div>${Object.keys(group).map(item)}</div>`)}
      </nav>
    </header>`;
}

/** @param {{ name: string, path: string[] }} props */
function Page({ name, path }) {
  const [title, Chosen] =
    menu()
      .flatMap(Object.entries)
      .find(([title]) => title.toLowerCase() === name) ?? [];
  document.title = `${title ?? "Not found"} · skep`;
  return Chosen ? html`<${Chosen} path=${path.map(decodeURIComponent)} />` : missing("page");
}

function Frame() {
  const [name = "overview", ...path] = location.hash.split("/").slice(1).filter(Boolean);
  const [error, forgetError] = useErrorBoundary();
  useLayoutEffect(() => {
    const ending = new AbortController();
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
    <${Menu} current=${name} />
    <main tabindex="-1">
      ${swarm.Index > 0 && !swarm.connected && failure("The manager does not answer. This is the last known state.")}
      ${swarm.Index ? page : loading()}
      ${overlays()}
    </main>`;
}

/** @param {{ problem: string }} props */
function App({ problem }) {
  const [, refresh] = useState({});
  useLayoutEffect(() => screen.addEventListener("change", () => refresh({})), []);
  return user.Name ? html`<${Frame} key=${user.Name} />` : html`<${SignIn} problem=${problem} />`;
}

addEventListener("hashchange", redraw);
addEventListener("keydown", (event) => {
  if (event.key !== "/" || document.activeElement?.matches("input, textarea, select")) return;
  event.preventDefault();
  /** @type {HTMLElement | null} */ (document.querySelector("[type=search]"))?.focus();
});
applyTheme();
render(html`<${App} problem=${await resume().then(() => "", messageOf)} />`, document.body);
