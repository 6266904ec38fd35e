// The list of pages, and the menu that shows it.
import { useState } from "preact/hooks";
import { isAdmin } from "./lib/api.js";
import { html } from "./lib/html.js";
import { alertTone, swarm } from "./lib/swarm.js";
import { tonedBadge } from "./parts/basics.js";
import { icon } from "./parts/icons.js";

/**
 * The title in lower case is the page's name in the URL.
 * @typedef {object} Page
 * @property {keyof typeof import("./pages/all.js")} title
 * @property {import("./parts/icons.js").IconName} icon
 * @property {boolean} [needsAdmin]
 */

/**
 * The menu has the first page of each group. The others are tabs beside it.
 * @type {Page[][]}
 */
const GROUPS = [
  [{ title: "Overview", icon: "LayoutDashboard" }],
  [{ title: "Stacks", icon: "Layers" }],
  [
    { title: "Services", icon: "Boxes" },
    { title: "Tasks", icon: "Box" },
    { title: "Automation", icon: "CalendarClock" },
  ],
  [{ title: "Domains", icon: "Globe" }],
  [{ title: "Volumes", icon: "Database" }],
  [{ title: "Backups", icon: "Archive" }],
  [
    { title: "Secrets", icon: "Lock" },
    { title: "Configs", icon: "FileCog" },
    { title: "Registries", icon: "KeyRound" },
  ],
  [{ title: "Logs", icon: "ScrollText" }],
  [
    { title: "Alerts", icon: "Bell" },
    { title: "Timeline", icon: "Activity" },
    { title: "Audit", icon: "ListChecks", needsAdmin: true },
  ],
  [
    { title: "Nodes", icon: "Server" },
    { title: "Networks", icon: "Network" },
    { title: "Containers", icon: "Container" },
    { title: "Images", icon: "Disc3" },
    { title: "Disks", icon: "HardDrive" },
  ],
  [
    { title: "Settings", icon: "Settings", needsAdmin: true },
    { title: "Accounts", icon: "Users", needsAdmin: true },
    { title: "Tokens", icon: "KeyRound", needsAdmin: true },
    { title: "Exposure", icon: "CircleAlert", needsAdmin: true },
  ],
  [{ title: "Profile", icon: "CircleUser" }],
];

/** @param {Page} page */
const mayOpen = (page) => !page.needsAdmin || isAdmin();

/** The pages that the user's role may open. */
export const pages = () => GROUPS.flat().filter(mayOpen);

/** @param {string} name of a page in the URL */
const groupOf = (name) => GROUPS.find((group) => group.some(({ title }) => title.toLowerCase() === name)) ?? [];

/** @param {string} current */
export function relatedPages(current) {
  const links = groupOf(current)
    .filter(mayOpen)
    .map(
      ({ title }) =>
        html`<a href="#/${title.toLowerCase()}" aria-current=${title.toLowerCase() === current && "page"}>${title}</a>`,
    );
  return links.length > 1 && html`<nav class="row tabs" aria-label="Group">${links}</nav>`;
}

function alertCount() {
  const ids = [...swarm.Alerts.keys()];
  return ids.length > 0 && tonedBadge(`${ids.length}`, ids.some((id) => alertTone(id) === "bad") ? "bad" : "warning");
}

export const focusMain = () => document.querySelector("main")?.focus({ preventScroll: true });

/** @param {{ current: string, search: () => void }} props */
export function Menu({ current, search }) {
  const [isOpen, setOpen] = useState(false);
  /** @param {Page} page */
  const item = ({ title, icon: shape }) => html`
    <a href="#/${title.toLowerCase()}" aria-current=${title === groupOf(current)[0]?.title && "page"}>
      ${icon(shape)}${title} ${title === "Alerts" && alertCount()}
    </a>`;
  const items = GROUPS.map(([first]) => first)
    .filter(mayOpen)
    .map(item);
  return html`
    <header class="side">
      <button type="button" class="unseen" onClick=${focusMain}>Skip the menu</button>
      <div class="row brand"><img src="/assets/icon.svg" alt="" width="24" />skep</div>
      <button type="button" class="find" aria-keyshortcuts="Control+K Meta+K" onClick=${search}>
        ${icon("Search")}Search<kbd aria-hidden="true">Ctrl K</kbd>
      </button>
      <button type="button" class="opener" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>
        ${icon("Menu")}Menu
      </button>
      <nav aria-label="Pages" onClick=${() => setOpen(false)}><div>${items.slice(0, -1)}</div><div>${items.at(-1)}</div></nav>
    </header>`;
}
