// The list of pages, and the menu that shows it.
import { useState } from "preact/hooks";
import { isAdmin } from "./lib/api.js";
import { html } from "./lib/html.js";
import { swarm } from "./lib/swarm.js";
import { Alerts, AllLogs, Audit, Events } from "./pages/activity.js";
import { Accounts, Settings, Tokens } from "./pages/admin.js";
import { Automation } from "./pages/automation.js";
import { Backups } from "./pages/backups.js";
import { Containers, Disks, Images } from "./pages/hosts.js";
import { Domains, Networks } from "./pages/networks.js";
import { Nodes } from "./pages/nodes.js";
import { Overview } from "./pages/overview.js";
import { Configs, Secrets } from "./pages/secrets.js";
import { Services } from "./pages/services.js";
import { Profile } from "./pages/session.js";
import { Stacks } from "./pages/stacks.js";
import { Tasks } from "./pages/tasks.js";
import { Volumes } from "./pages/volumes.js";
import { tonedBadge } from "./parts/basics.js";
import { icon } from "./parts/icons.js";

/**
 * The title in lower case is the page's name in the URL.
 * @typedef {object} Page
 * @property {string} title
 * @property {import("./parts/icons.js").IconName} icon
 * @property {(props: PageProps) => Content} View
 * @property {boolean} [needsAdmin]
 */

/** @type {[string, Page[]][]} */
const GROUPS = [
  ["", [{ title: "Overview", icon: "LayoutDashboard", View: Overview }]],
  [
    "Applications",
    [
      { title: "Stacks", icon: "Layers", View: Stacks },
      { title: "Services", icon: "Boxes", View: Services },
      { title: "Tasks", icon: "Box", View: Tasks },
      { title: "Automation", icon: "CalendarClock", View: Automation },
      { title: "Domains", icon: "Globe", View: Domains },
    ],
  ],
  [
    "Data",
    [
      { title: "Volumes", icon: "Database", View: Volumes },
      { title: "Backups", icon: "Archive", View: Backups },
      { title: "Secrets", icon: "Lock", View: Secrets },
      { title: "Configs", icon: "FileCog", View: Configs },
    ],
  ],
  [
    "Activity",
    [
      { title: "Logs", icon: "ScrollText", View: AllLogs },
      { title: "Events", icon: "Activity", View: Events },
      { title: "Alerts", icon: "Bell", View: Alerts },
      { title: "Audit", icon: "ListChecks", View: Audit, needsAdmin: true },
    ],
  ],
  [
    "Hosts",
    [
      { title: "Nodes", icon: "Server", View: Nodes },
      { title: "Networks", icon: "Network", View: Networks },
      { title: "Containers", icon: "Container", View: Containers },
      { title: "Images", icon: "Disc3", View: Images },
      { title: "Disks", icon: "HardDrive", View: Disks },
    ],
  ],
  [
    "Administration",
    [
      { title: "Accounts", icon: "Users", View: Accounts, needsAdmin: true },
      { title: "Tokens", icon: "KeyRound", View: Tokens, needsAdmin: true },
      { title: "Settings", icon: "Settings", View: Settings, needsAdmin: true },
    ],
  ],
  ["", [{ title: "Profile", icon: "CircleUser", View: Profile }]],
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
