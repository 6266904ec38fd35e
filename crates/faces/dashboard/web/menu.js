// The list of pages, and the menu that shows it.
import { useState } from "preact/hooks";
import { isAdmin } from "./lib/api.js";
import { html } from "./lib/html.js";
import { swarm } from "./lib/swarm.js";
import { tonedBadge } from "./parts/basics.js";
import { icon } from "./parts/icons.js";

/**
 * The title in lower case is the page's name in the URL.
 * @typedef {object} Page
 * @property {keyof typeof import("./pages/all.js")} title
 * @property {import("./parts/icons.js").IconName} icon
 * @property {boolean} [needsAdmin]
 */

/** @type {[string, Page[]][]} */
const GROUPS = [
  ["", [{ title: "Overview", icon: "LayoutDashboard" }]],
  [
    "Applications",
    [
      { title: "Stacks", icon: "Layers" },
      { title: "Services", icon: "Boxes" },
      { title: "Tasks", icon: "Box" },
      { title: "Automation", icon: "CalendarClock" },
      { title: "Domains", icon: "Globe" },
    ],
  ],
  [
    "Data",
    [
      { title: "Volumes", icon: "Database" },
      { title: "Backups", icon: "Archive" },
      { title: "Secrets", icon: "Lock" },
      { title: "Configs", icon: "FileCog" },
    ],
  ],
  [
    "Activity",
    [
      { title: "Timeline", icon: "Activity" },
      { title: "Logs", icon: "ScrollText" },
      { title: "Alerts", icon: "Bell" },
      { title: "Audit", icon: "ListChecks", needsAdmin: true },
    ],
  ],
  [
    "Hosts",
    [
      { title: "Nodes", icon: "Server" },
      { title: "Networks", icon: "Network" },
      { title: "Containers", icon: "Container" },
      { title: "Images", icon: "Disc3" },
      { title: "Disks", icon: "HardDrive" },
    ],
  ],
  [
    "Administration",
    [
      { title: "Accounts", icon: "Users", needsAdmin: true },
      { title: "Tokens", icon: "KeyRound", needsAdmin: true },
      { title: "Exposure", icon: "CircleAlert", needsAdmin: true },
      { title: "Settings", icon: "Settings", needsAdmin: true },
    ],
  ],
  ["", [{ title: "Profile", icon: "CircleUser" }]],
];

/** @param {Page} page */
const mayOpen = (page) => !page.needsAdmin || isAdmin();

/** The pages that the user's role may open. */
export const pages = () => GROUPS.flatMap(([, members]) => members).filter(mayOpen);

export const focusMain = () => document.querySelector("main")?.focus({ preventScroll: true });

/** @param {{ current: string, search: () => void }} props */
export function Menu({ current, search }) {
  const [isOpen, setOpen] = useState(false);
  /** @param {Page} page */
  const item = ({ title, icon: shape }) => html`
    <a href="#/${title.toLowerCase()}" aria-current=${title.toLowerCase() === current && "page"}>
      ${icon(shape)}${title} ${title === "Alerts" && swarm.Alerts.size > 0 && tonedBadge(`${swarm.Alerts.size}`, "bad")}
    </a>`;
  const groups = GROUPS.filter(([, members]) => members.some(mayOpen)).map(
    ([title, members]) =>
      html`<div>${title && html`<small>${title}</small>`}${members.filter(mayOpen).map(item)}</div>`,
  );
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
      <nav aria-label="Pages" onClick=${() => setOpen(false)}>${groups}</nav>
    </header>`;
}
