// Merged logs: live, or a search through what the nodes have kept.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { messageOf, stream } from "../lib/api.js";
import { colour, count } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { swarm } from "../lib/swarm.js";

const MAX_LINES = 1000;
/** Lines of each task to start with. Only a search through the past reads all. */
const TAIL = 200;
/** By title, in hours; 0 is live. */
const RANGES = { Live: 0, "Last hour": 1, "Last 24 hours": 24, "All that is kept": 1e6 };

/** @param {LogLine} line */
function draw(line) {
  const time = html`<span class="dim" title=${line.Time}>${new Date(line.Time).toTimeString().slice(0, 8)}</span>`;
  return html`<div key=${line}>${time} <b style=${colour(line.Source)}>${line.Source}</b> ${line.Text}</div>`;
}

/**
 * @param {string} query
 * @param {number} hours
 * @param {AbortSignal} signal
 * @param {(lines: Content[]) => void} show gets all lines so far, sorted by time
 */
async function read(query, hours, signal, show) {
  const range = hours ? `since=${Math.max(0, Math.floor(Date.now() / 1000) - hours * 3600)}` : "follow=1";
  /** @type {{ time: string, drawn: Content }[]} */
  let lines = [];
  for await (const batch of stream(`/skep/logs?${query}&${range}`, signal)) {
    lines.push(...batch.map((line) => ({ time: line.Time, drawn: draw(line) })));
    lines = lines.sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time)).slice(-MAX_LINES);
    if (signal.aborted) return;
    show(lines.map((line) => line.drawn));
    // A flood of lines must leave time for the user.
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

/** @param {{ of: string, hours?: number }} props `of` is a query, such as `service=web` */
export function Logs({ of, hours: firstHours = 0 }) {
  const [search, setSearch] = useState("");
  const [hours, setHours] = useState(firstHours);
  const [lines, setLines] = useState(/** @type {Content[]} */ ([]));
  const [status, setStatus] = useState("");
  // While the user has scrolled up, the lines stand still.
  const [held, setHeld] = useState(/** @type {Content[] | null} */ (null));
  const box = useRef(document.body);

  useEffect(() => {
    const ending = new AbortController();
    const start = async () => {
      const reading = read(
        of + url`&search=${search}&tail=${hours && search ? "" : TAIL}`,
        hours,
        ending.signal,
        setLines,
      );
      const outcome = await reading.then(() => (hours ? "" : "The log has ended."), messageOf);
      if (!ending.signal.aborted) setStatus(outcome);
    };
    setLines([]);
    setHeld(null);
    setStatus(hours ? "Searching…" : "Following.");
    setTimeout(start, search ? 500 : 0);
    return () => ending.abort();
  }, [of, search, hours, swarm.connected, !hours && !/^(service|task)/.test(of) && swarm.Services.size]);
  useLayoutEffect(() => {
    if (!held) box.current.scrollTop = box.current.scrollHeight;
  }, [lines, held]);

  const isAtEnd = () => box.current.scrollHeight - box.current.scrollTop - box.current.clientHeight < 30;
  const total = `${lines.length === MAX_LINES ? "The last " : ""}${count(lines.length, "line")}`;
  return html`
    <div class="row tools">
      <input type="search" aria-label="Search logs" placeholder="Search logs" onInput=${toValue(setSearch)} />
      <select aria-label="Time range" value=${hours} onChange=${toValue((value) => setHours(Number(value)))}>
        ${Object.entries(RANGES).map(([title, value]) => html`<option value=${value}>${title}</option>`)}
      </select>
      <span class="dim">${total}. ${held && !hours ? "Paused; scroll down to follow." : status}</span>
    </div>
    <div ref=${box} class="card log" role="log" aria-live="off" aria-label="Log" tabindex="0"
      onScroll=${() => setHeld(isAtEnd() ? null : (held ?? lines))}>${held ?? lines}</div>`;
}
