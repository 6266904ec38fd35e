// One chart, with a mark for each deploy. Each of its points leads to the timeline and the logs of its time.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { bytes, clock, date } from "../lib/format.js";
import { html } from "../lib/html.js";
import { link } from "./basics.js";
import { momentUrl, secondOf } from "./timeline.js";

/**
 * `floor` is the lowest top of the axis.
 * @typedef {{ label: string, value: (point: Usage & RequestCounts) => number | null }} Line
 * @typedef {{ title: string, lines: Line[], format: (value: number) => string, floor: number }} Kind
 * @typedef {{ Start: number, Step: number, Points: ((Usage & RequestCounts) | null)[] }} Series
 * @typedef {import("uplot")} Drawing
 */

/** Violet and grey suit both themes, and neither stands for a fault. */
const COLOURS = ["#8468e8", "#8a8d93"];
const DARK_THEME = matchMedia("(prefers-color-scheme: dark)");
const HEIGHT = 170;
const CLICK_REACH_PIXELS = 3;
/** The number of points by which each key moves. */
const MOVES = new Map(
  Object.entries({ ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -Infinity, End: Infinity }),
);

/**
 * Midnight is labelled with its date.
 * @param {number} second
 */
function tickLabel(second) {
  const time = clock(second * 1000).slice(0, "00:00".length);
  return time === "00:00" ? new Date(second * 1000).toLocaleDateString([], { month: "short", day: "numeric" }) : time;
}

/** @type {(kind: Kind, step: number, element: HTMLElement) => import("uplot").Options} */
function options({ lines, format, floor }, step, element) {
  const stroke = () => getComputedStyle(element).color;
  const axis = { stroke, grid: { stroke: "#8882", width: 1 }, ticks: { show: false } };
  const incrs = format === bytes ? Array.from({ length: 50 }, (_, power) => 2 ** power) : undefined;
  /** @type {import("uplot").Series[]} */
  const drawn = lines.map(({ label }, at) => ({
    label,
    stroke: COLOURS[at],
    fill: `${COLOURS[at]}22`,
    width: 2,
    points: { show: true, size: 2 },
    value: (_, value) => format(value ?? Number.NaN),
  }));
  return {
    width: element.clientWidth,
    height: HEIGHT,
    cursor: { y: false },
    series: [{ value: (_, second) => date(second * 1000) || "–" }, ...drawn],
    scales: {
      // The last step has room, for a deploy that has just ended.
      x: { range: (_plot, first, last) => [first, last + step] },
      y: { range: (_plot, _min, max) => [0, Math.max(floor, max * 1.15)] },
    },
    axes: [
      { ...axis, size: 30, values: (_, ticks) => ticks.map(tickLabel) },
      { ...axis, incrs, size: 75, values: (_, ticks) => ticks.map(format) },
    ],
  };
}

/** @type {(plot: Drawing, deploys: TimelineEntry[]) => void} */
function markDeploys(plot, deploys) {
  const { min = 0, max = 0 } = plot.scales.x;
  for (const old of plot.over.querySelectorAll(".deploy-mark")) old.remove();
  for (const deploy of deploys.filter((entry) => min <= secondOf(entry) && secondOf(entry) <= max)) {
    const mark = Object.assign(document.createElement("div"), {
      className: `deploy-mark ${deploy.Tone}`,
      title: deploy.Text,
    });
    mark.style.left = `${plot.valToPos(secondOf(deploy), "x")}px`;
    plot.over.append(mark);
  }
}

/**
 * Returns the highest point near a click, because a month has more points than the chart has pixels.
 * @type {(plot: Drawing, click: MouseEvent, heights: number[]) => number}
 */
function clickedPoint(plot, click, heights) {
  const left = click.clientX - plot.over.getBoundingClientRect().left;
  let highest = plot.posToIdx(left);
  for (let at = plot.posToIdx(left - CLICK_REACH_PIXELS); at <= plot.posToIdx(left + CLICK_REACH_PIXELS); at++) {
    if (heights[at] > heights[highest]) highest = at;
  }
  return highest;
}

/** @param {{ kind: Kind, series: Series, deploys: TimelineEntry[], subject: string, Plot: typeof import("uplot") }} props */
export function Chart({ kind, series, deploys, subject, Plot }) {
  const box = useRef(document.body);
  const drawing = useRef(/** @type {Drawing | null} */ (null));
  const [chosenTime, setChosenTime] = useState(0);
  const times = series.Points.map((_, at) => series.Start + at * series.Step);
  const lines = kind.lines.map(({ value }) => series.Points.map((point) => point && value(point)));
  const heights = times.map((_, at) => Math.max(...lines.map((line) => line[at] ?? -Infinity)));
  const peak = heights.lastIndexOf(Math.max(...heights));
  // The keyboard begins at the peak.
  const chosen = times.includes(chosenTime) ? times.indexOf(chosenTime) : peak;
  /** @param {number} at */
  const urlOf = (at) => momentUrl(subject, times[at], series.Step);

  useLayoutEffect(() => {
    const hooks = { draw: [(/** @type {Drawing} */ plot) => markDeploys(plot, deploys)] };
    const plot = new Plot({ ...options(kind, series.Step, box.current), hooks }, [times, ...lines], box.current);
    plot.over.addEventListener("click", (event) => location.assign(urlOf(clickedPoint(plot, event, heights))));
    drawing.current = plot;
    const resize = () => plot.setSize({ width: box.current.clientWidth, height: HEIGHT });
    const ending = new AbortController();
    addEventListener("resize", resize, { signal: ending.signal });
    // A canvas does not follow the theme by itself.
    DARK_THEME.addEventListener("change", () => plot.redraw(), { signal: ending.signal });
    return () => {
      ending.abort();
      plot.destroy();
    };
  }, [series, deploys.length]);

  /** @param {number} at */
  function choose(at) {
    setChosenTime(times[at]);
    drawing.current?.setCursor({ left: drawing.current.valToPos(times[at], "x"), top: 0 });
  }
  /** @param {KeyboardEvent} event */
  function onKey(event) {
    if (event.key === "Enter") location.assign(urlOf(chosen));
    const move = MOVES.get(event.key);
    if (!move || event.altKey || event.metaKey) return;
    event.preventDefault();
    choose(Math.max(0, Math.min(times.length - 1, chosen + move)));
  }
  const onFocus = () => box.current.matches(":focus-visible") && choose(chosen);
  const values = lines.map((line) => kind.format(line[chosen] ?? Number.NaN)).join(" / ");
  return html`
    <figure class="card">
      <figcaption><b>${kind.title}</b> <small>${summary(kind, lines, urlOf(peak))}</small></figcaption>
      <div ref=${box} class="dim" role="slider" tabindex="0" aria-label=${kind.title} aria-describedby="chart-keys"
        aria-valuemax=${times.length - 1} aria-valuenow=${chosen} aria-valuetext="${date(times[chosen] * 1000)}: ${values}"
        onFocus=${onFocus} onKeyDown=${onKey} />
    </figure>`;
}

/** @type {(kind: Kind, lines: (number | null)[][], peakUrl: string) => Content} */
function summary({ format }, lines, peakUrl) {
  const known = lines.map((line) => line.filter((value) => value !== null));
  if (known[0].length === 0) return "no samples yet";
  const last = known.map((values) => format(values[values.length - 1])).join(" / ");
  const peak = known.map((values) => format(Math.max(...values))).join(" / ");
  return [`last ${last}, `, link(peakUrl, `peak ${peak}`)];
}
