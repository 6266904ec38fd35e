// The usage of a node, service or task over the last hour or day.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { bytes, percent } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet, useLoad } from "../lib/load.js";
import { loading } from "./basics.js";

/**
 * `floor` is the lowest top of the axis.
 * @typedef {{ title: string, fields: (keyof Usage)[], format: (value: number) => string, floor: number }} Kind
 * @typedef {{ Start: number, Step: number, Points: (Usage | null)[] }} Series
 */

/** @type {Kind[]} */
const KINDS = [
  { title: "CPU, of one core", fields: ["Cpu"], format: percent, floor: 0.02 },
  { title: "Memory", fields: ["Memory"], format: bytes, floor: 1024 },
  { title: "Network per second", fields: ["Received", "Sent"], format: bytes, floor: 1024 },
  { title: "Disk per second", fields: ["Read", "Written"], format: bytes, floor: 1024 },
  { title: "Disk space", fields: ["Disk"], format: bytes, floor: 1024 },
];
/** They suit both themes. */
const COLOURS = ["#c98500", "#3d8be0"];
const HEIGHT = 170;

/** @param {{ of: "node" | "service" | "task", id: string }} props */
export function Charts({ of, id }) {
  const [day, setDay] = useState(0);
  const { data, error } = useGet(url`/skep/usage?${of}=${id}&day=${day}`, Math.floor(Date.now() / 10_000));
  const library = useLoad(() => import("uplot"));
  if (!data || !library.data) return loading(error ?? library.error);
  const ranges = ["1 hour", "24 hours"].map(
    (text, at) => html`<button type="button" aria-pressed=${day === at} onClick=${() => setDay(at)}>${text}</button>`,
  );
  const kinds = of === "node" ? KINDS : KINDS.slice(0, -1);
  return html`
    <div class="row">${ranges}</div>
    <div class="grid charts">
      ${kinds.map((kind) => html`<${Chart} kind=${kind} series=${data} Plot=${library.data?.default} />`)}
    </div>`;
}

/** @type {(kind: Kind, element: HTMLElement) => import("uplot").Options} */
function options({ fields, format, floor }, element) {
  const axis = { stroke: getComputedStyle(element).color, grid: { stroke: "#8882", width: 1 }, ticks: { show: false } };
  const incrs = format === bytes ? Array.from({ length: 50 }, (_, power) => 2 ** power) : undefined;
  /** @type {import("uplot").Series[]} */
  const lines = fields.map((label, at) => ({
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
    series: [{}, ...lines],
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(floor, max * 1.15)] } },
    axes: [
      { ...axis, size: 30, values: "{HH}:{mm}" },
      { ...axis, incrs, size: 75, values: (_, ticks) => ticks.map(format) },
    ],
  };
}

/** @param {{ kind: Kind, series: Series, Plot: typeof import("uplot") }} props */
function Chart({ kind, series, Plot }) {
  const box = useRef(document.body);
  const lines = kind.fields.map((field) => series.Points.map((point) => point?.[field] ?? null));
  useLayoutEffect(() => {
    const times = series.Points.map((_, at) => series.Start + at * series.Step);
    const plot = new Plot(options(kind, box.current), [times, ...lines], box.current);
    const resize = () => plot.setSize({ width: box.current.clientWidth, height: HEIGHT });
    addEventListener("resize", resize);
    return () => {
      removeEventListener("resize", resize);
      plot.destroy();
    };
  }, [series]);
  const known = lines.map((line) => line.filter((value) => value !== null));
  /** @param {(values: number[]) => number} pick */
  const show = (pick) => known.map(pick).map(kind.format).join(" / ");
  const summary = `last ${show((it) => it[it.length - 1])}, peak ${show((it) => Math.max(...it))}`;
  return html`
    <figure class="card">
      <figcaption><b>${kind.title}</b> <small>${known[0].length ? summary : "no samples yet"}</small></figcaption>
      <div ref=${box} class="dim" aria-hidden="true" />
    </figure>`;
}
