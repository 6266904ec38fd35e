// Merged logs: live, or a search through what the nodes have kept.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf, stream } from "../lib/api.js";
import { clock, colour, count, day } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { swarm } from "../lib/swarm.js";
import { prose } from "./basics.js";
import { fromTimeField, timeField } from "./times.js";

/** @typedef {{ since: string, until: string }} Times */

const MAX_LINES = 1000;
/** Lines of each task with which a live log starts. */
const TAIL = 200;
const TYPING_PAUSE_MS = 500;
const HOUR_MS = 3_600_000;
const LIVE = "Live";
const BETWEEN = "Between two times";
/**
 * The parameters of each fixed range, by title.
 * @type {Record<string, string>}
 */
const RANGES = {
  [LIVE]: `follow=1&tail=${TAIL}`,
  "Last hour": "since=1h",
  "Last 24 hours": "since=24h",
  "All that is kept": "since=0",
};

/**
 * A line without a source is the manager's note, such as on a host that did not answer.
 * @param {LogLine} line
 */
function draw(line) {
  const { Time, Source, Text } = line;
  if (!Source) return html`<div key=${line} class="note">${prose(Text)}</div>`;
  const time = day(Time) === day(Date.now()) ? clock(Time) : `${day(Time)} ${clock(Time)}`;
  const source = html`<b style=${colour(Source)}>${Source}</b>`;
  return html`<div key=${line}><span class="dim" title=${Time}>${time}</span> ${source} ${Text}</div>`;
}

/**
 * @param {string} query
 * @param {number} limit of the lines that are kept
 * @param {AbortSignal} signal
 * @param {(lines: Content[]) => void} show gets all lines so far, sorted by time
 */
async function read(query, limit, signal, show) {
  /** @type {{ time: string, drawn: Content }[]} */
  let lines = [];
  for await (const batch of stream(`/skep/logs?${query}`, signal)) {
    lines.push(...batch.map((line) => ({ time: line.Time, drawn: draw(line) })));
    lines = lines.sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time)).slice(-limit);
    if (signal.aborted) return;
    show(lines.map((line) => line.drawn));
    // A flood of lines must leave time for the user.
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

/** @param {{ times: Times, setTimes: (times: Times) => void }} props */
function TimeFields({ times, setTimes }) {
  // A default that changed would disturb a field that is half typed.
  const [defaults] = useState(times);
  /** @type {(label: string, end: keyof Times) => Content} */
  const input = (label, end) =>
    timeField(label, defaults[end], {
      onInput: toValue((value) => setTimes({ ...times, [end]: fromTimeField(value) })),
    });
  return [input("From", "since"), input("To", "until")];
}

/**
 * @param {object} props
 * @param {string} props.of a query, such as `service=web`
 * @param {string} [props.range] the title of the range to begin with
 * @param {Times} [props.between] takes the place of the user's choice
 */
export function Logs({ of, range: firstRange = LIVE, between }) {
  const [search, setSearch] = useState("");
  const [range, setRange] = useState(between ? BETWEEN : firstRange);
  const [firstTimes] = useState({ since: new Date(Date.now() - HOUR_MS).toJSON(), until: "" });
  const [times, setTimes] = useState(firstTimes);
  const { since, until } = between ?? times;
  const isLive = range === LIVE;
  const query = [of, url`search=${search}`, RANGES[range] ?? url`since=${since}&until=${until}`].join("&");
  const [lines, setLines] = useState(/** @type {Content[]} */ ([]));
  const [status, setStatus] = useState("");
  // While the user has scrolled up, the lines stand still.
  const [held, setHeld] = useState(/** @type {Content[] | null} */ (null));
  const box = useRef(document.body);

  useEffect(() => {
    const ending = new AbortController();
    const start = async () => {
      // The manager limits a search, and adds its notes to the lines.
      const reading = read(query, isLive ? MAX_LINES : Infinity, ending.signal, setLines);
      const outcome = await reading.then(() => (isLive ? "The log has ended." : ""), messageOf);
      if (!ending.signal.aborted) setStatus(outcome);
    };
    setLines([]);
    setHeld(null);
    setStatus(isLive ? "Following." : "Searching…");
    setTimeout(start, search || times !== firstTimes ? TYPING_PAUSE_MS : 0);
    return () => ending.abort();
  }, [query, swarm.connected, isLive && !/^(service|task)/.test(of) && swarm.Services.size]);
  useLayoutEffect(() => {
    if (held) return;
    // The lines wrap anew when a phone is turned.
    const observer = new ResizeObserver(() => box.current.scrollTo(0, box.current.scrollHeight));
    observer.observe(box.current);
    box.current.scrollTop = box.current.scrollHeight;
    return () => observer.disconnect();
  }, [lines, held]);

  const isAtEnd = () => box.current.scrollHeight - box.current.scrollTop - box.current.clientHeight < 30;
  const total = lines.length >= MAX_LINES ? `The last ${MAX_LINES} lines` : count(lines.length, "line");
  const ranges = html`
    <select aria-label="Time range" value=${range} onChange=${toValue(setRange)}>
      ${[...Object.keys(RANGES), BETWEEN].map((title) => html`<option>${title}</option>`)}
    </select>
    ${range === BETWEEN && html`<${TimeFields} times=${times} setTimes=${setTimes} />`}`;
  return html`
    <div class="row tools">
      <input type="search" aria-label="Search logs" placeholder="Search logs" onInput=${toValue(setSearch)} />
      ${!between && ranges}
      <span class="dim">${total}. ${held && isLive ? "Paused; scroll down to follow." : status}</span>
    </div>
    <div ref=${box} class="card log" role="log" aria-live="off" aria-label="Log" tabindex="0"
      onScroll=${() => setHeld(isAtEnd() ? null : (held ?? lines))}>${held ?? lines}</div>`;
}
