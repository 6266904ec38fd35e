// The charts of usage and of traffic over the last hour, day or month.
import { bytes, latency, percent, rate } from "../lib/format.js";
import { html, redraw, url } from "../lib/html.js";
import { useGet, useLoad, useTick } from "../lib/load.js";
import { withQuery } from "../lib/place.js";
import { link, loading, prose, when } from "./basics.js";
import { Chart } from "./chart.js";
import { momentUrl, secondOf } from "./timeline.js";

/** @typedef {import("./chart.js").Kind} Kind */

/** @type {(...names: (keyof Usage)[]) => Kind["lines"]} */
const fields = (...names) => names.map((label) => ({ label, value: (point) => point[label] }));

/** @type {Kind[]} */
const USAGE = [
  { title: "CPU, of one core", lines: [{ label: "CPU", value: (point) => point.Cpu }], format: percent, floor: 0.02 },
  { title: "Memory", lines: fields("Memory"), format: bytes, floor: 1024 },
  { title: "Network per second", lines: fields("Received", "Sent"), format: bytes, floor: 1024 },
  { title: "Disk per second", lines: fields("Read", "Written"), format: bytes, floor: 1024 },
];
/** @type {Kind[]} */
const NODE_USAGE = [...USAGE, { title: "Disk space", lines: fields("Disk"), format: bytes, floor: 1024 }];
/** @param {RequestCounts} rates */
const meanLatency = ({ Requests, Seconds }) => (Requests > 0 ? Seconds / Requests : null);
/** @type {(label: keyof RequestCounts) => Kind["lines"]} */
const perMinute = (label) => [{ label, value: (point) => 60 * point[label] }];
/** @type {Kind[]} */
const TRAFFIC = [
  { title: "Requests", lines: perMinute("Requests"), format: rate, floor: 5 },
  { title: "Errors", lines: perMinute("Errors"), format: rate, floor: 5 },
  { title: "Mean latency", lines: [{ label: "Latency", value: meanLatency }], format: latency, floor: 0.005 },
  { title: "Refused, as with 404", lines: perMinute("Refused"), format: rate, floor: 5 },
];

const RANGES = [
  { title: "1 hour", flag: "", since: "1h", refreshSeconds: 10 },
  { title: "24 hours", flag: "&day=1", since: "24h", refreshSeconds: 60 },
  { title: "30 days", flag: "&month=1", since: "720h", refreshSeconds: 300 },
];
const MAX_DEPLOYS = 2000;
const NAMED_DEPLOYS = 3;

/** All charts share the range, so that it is still chosen on the way back from a spike. */
let range = RANGES[0];

/** @param {typeof range} choice */
function rangeButton(choice) {
  const choose = () => {
    range = choice;
    redraw();
  };
  return html`<button type="button" aria-pressed=${choice === range} onClick=${choose}>${choice.title}</button>`;
}

/** @param {{ of: "node" | "service" | "task", id: string, subject?: string }} props `subject` narrows the timeline */
export const UsageCharts = ({ of, id, subject = "" }) =>
  html`<${Charts} path=${url`/skep/usage?${of}=${id}`} kinds=${of === "node" ? NODE_USAGE : USAGE} subject=${subject} />`;

/** @param {{ service: ServiceRow, route: string, children: Content }} props */
export function TrafficCharts({ service, route, children }) {
  const path = url`/skep/traffic?service=${service.id}&route=${route}`;
  return html`<${Charts} path=${path} kinds=${TRAFFIC} subject=${service.Name} tools=${children} />`;
}

/** @param {{ path: string, kinds: Kind[], subject: string, tools?: Content }} props */
function Charts({ path, kinds, subject, tools }) {
  const tick = useTick(range.refreshSeconds);
  const { data: series, error } = useGet(path + range.flag, tick);
  /** @type {TimelineEntry[] | undefined} */
  const entries = useGet(
    url`/skep/timeline?kind=deploy&subject=${subject}&since=${range.since}&limit=${MAX_DEPLOYS}`,
    tick,
  ).data;
  const library = useLoad(() => import("uplot"));
  if (!series || !library.data) return loading(error ?? library.error);
  // A deploy has one entry for its request, and one for its outcome.
  const deploys = entries?.filter((entry) => entry.Tone !== "busy") ?? [];
  const shared = { series, deploys, subject, Plot: library.data.default };
  return html`
    <div class="row">
      ${RANGES.map(rangeButton)} ${tools}
      <small id="chart-keys" class="end">Click a point for its timeline and logs, or use ← → and Enter.</small>
    </div>
    <div class="grid charts">${kinds.map((kind) => html`<${Chart} kind=${kind} ...${shared} />`)}</div>
    ${deploys.length > 0 && deployLegend(deploys, subject)}`;
}

/** @type {(deploys: TimelineEntry[], subject: string) => Content} */
function deployLegend(deploys, subject) {
  /** @param {TimelineEntry} deploy */
  const line = (deploy) => html`
    <p class="sentence">
      <span class="dot ${deploy.Tone}" />
      <span>${link(momentUrl(subject, secondOf(deploy)), when(deploy.Time))}: ${prose(deploy.Text)}</span>
    </p>`;
  return html`
    <div class="stack tight deploys">
      <small>Dashed lines mark ${link(withQuery("#/timeline", { subject, kind: "deploy" }), "deploys")}. The last:</small>
      ${deploys.slice(-NAMED_DEPLOYS).reverse().map(line)}
    </div>`;
}
