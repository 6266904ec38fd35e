// The picture of a stack: a card for each service with its routes and mounts, and a line for each gate.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { byName, bytes, percent } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { swarm, tasksBy, used } from "../lib/swarm.js";
import { faultsFirst } from "../lib/tones.js";
import { healthBadge, link, prose, taskTone } from "../parts/basics.js";
import { icon } from "../parts/icons.js";
import { trafficLine } from "../parts/traffic.js";
import { layOut } from "./layout.js";

const MAX_DOTS = 24;
/** Height below a card's top at which lines meet it, in pixels. */
const ANCHOR = 24;
/** @type {Record<string, string>} */
const CONDITIONS = { started: "has started", healthy: "is healthy", completed: "has completed" };

/** @type {(name: import("../parts/icons.js").IconName, content: Content, tone?: string) => Content} */
const strip = (name, content, tone = "") => html`<li class=${tone}>${icon(name)}<span>${content}</span></li>`;

/** @param {StackMember["Routes"][0]} route */
function routeStrip({ Rule, URL, Problem }) {
  const site = html`<a href=${URL} target="_blank" rel="noreferrer">${URL.replace(/^https:\/\/|\/$/g, "")}</a>`;
  return strip("Globe", [URL ? site : Rule, Problem && html`<small>${prose(Problem)}</small>`], Problem && "bad");
}

/** @type {(mount: MountRow, volumes: StackVolume[]) => Content} */
function mountStrip({ Kind, Source, Target, Data }, volumes) {
  const volume = Kind === "volume" && volumes.find(({ Name }) => Name === Source);
  const source = Kind === "bind" ? Source : Data;
  if (!volume) return strip(Kind === "files" ? "File" : "HardDrive", source ? `${source} → ${Target}` : Target);
  const { Name, Home, Bytes, Health } = volume;
  const isWell = Health.Tone === "good" || Health.Tone === "idle";
  const details = [!isWell && Health.State, Home && `on ${Home}`, Bytes !== null && bytes(Bytes)].filter(Boolean);
  const name = swarm.Volumes.has(Name) ? link(url`#/volumes/${Name}`, Name) : Name;
  return strip("Database", [name, html`<small>${details.join(" · ")}</small>`], isWell ? "" : Health.Tone);
}

/** @param {TaskRow} task */
function taskDot(task) {
  const { id, Name, State, Node, Image, Outdated } = task;
  const label = `${Name}: ${Outdated ? "outdated" : State} on ${swarm.Nodes.get(Node)?.Name ?? "no node"}, ${Image}`;
  return html`<span key=${id} class="dot ${taskTone(task)}" role="img" aria-label=${label} title=${label} />`;
}

/** @type {(member: StackMember, detail: StackDetail, tasks: TaskRow[]) => Content} */
function card({ ID, ShortName, Service, Gates, Routes, Ports, Mounts, Secrets, Configs, Nodes }, detail, tasks) {
  // The live row is newer than the one that came with the picture.
  const { Health, Image, Running, Desired, Mode } = swarm.Services.get(ID) ?? Service;
  /** @param {string} name */
  const short = (name) => detail.Services.find((other) => other.Service.Name === name)?.ShortName ?? name;
  const strips = [
    ...Routes.map(routeStrip),
    ...Ports.map((port) => strip("Plug", port)),
    ...Gates.map((gate) => strip("Hourglass", `after ${short(gate.Service)} ${CONDITIONS[gate.Condition]}`)),
    ...Mounts.map((mount) => mountStrip(mount, detail.Volumes)),
    ...Secrets.map((name) => strip("Lock", name)),
    ...Configs.map((name) => strip("FileCog", name)),
  ];
  const usage = tasks.some(({ id }) => swarm.Usage.has(id)) && [
    percent(used("Cpu", ...tasks)),
    " · ",
    bytes(used("Memory", ...tasks)),
  ];
  return html`
    <article key=${Service.Name} class="card member" data-slot=${Service.Name} data-tone=${Health.Tone}>
      <div class="stack tight">
        <div class="row">
          <h2>${ID ? link(url`#/services/${ID}`, ShortName) : ShortName}</h2>${healthBadge(Health)}
        </div>
        <small class="clipped" title=${Image}>${Image}</small>
        <div class="row tasks">
          ${faultsFirst(tasks.sort(byName), taskTone).slice(0, MAX_DOTS).map(taskDot)}
          ${tasks.length > MAX_DOTS && html`<small>and ${tasks.length - MAX_DOTS} more ·</small>`}
          <small>${/job|scheduled/.test(Mode) ? "job" : `${Running}/${Desired}`}</small><small class="end">${usage}</small>
        </div>
        ${swarm.Traffic.has(ID) && html`<small>${trafficLine(ID)}</small>`}
        ${Nodes.length > 0 && html`<small class="clipped">on ${Nodes.join(", ")}</small>`}
        ${Health.Summary && html`<p>${prose(Health.Summary)}</p>`}
      </div>
      ${strips.length > 0 && html`<ul>${strips}</ul>`}
    </article>`;
}

/**
 * Returns the SVG path through the slots, as they are drawn now.
 * @type {(frame: HTMLElement, slots: string[]) => string}
 */
function route(frame, slots) {
  const boxes = slots.map((id) => {
    const slot = /** @type {HTMLElement} */ (frame.querySelector(`[data-slot="${CSS.escape(id)}"]`));
    const y = slot.offsetTop + Math.min(ANCHOR, slot.offsetHeight / 2);
    return { left: slot.offsetLeft, right: slot.offsetLeft + slot.offsetWidth, y };
  });
  const curves = boxes.slice(1).map(({ left, y }, at) => {
    const middle = (boxes[at].right + left) / 2;
    return `H${boxes[at].right} C${middle},${boxes[at].y} ${middle},${y} ${left - 6},${y}`;
  });
  return `M${boxes[0].right},${boxes[0].y} ${curves.join(" ")} h5 m-5,-4 l5,4 l-5,4`;
}

/** @param {{ detail: StackDetail }} props */
export function Picture({ detail }) {
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const [paths, setPaths] = useState("");
  const { columns, lines, loose } = layOut(detail.Services);
  useLayoutEffect(() => {
    const element = frame.current;
    if (!element) return;
    const draw = () => setPaths(lines.map((line) => route(element, line.slots)).join(" "));
    draw();
    addEventListener("resize", draw);
    return () => removeEventListener("resize", draw);
  });
  const tasksOf = tasksBy("Service");
  /** @param {StackMember} member */
  const cardOf = (member) => card(member, detail, tasksOf(member.ID));
  const drawn = columns.map(
    (slots) => html`
      <div class="column">
        ${slots.map(({ id, member }) => (member ? cardOf(member) : html`<div key=${id} class="lane" data-slot=${id} />`))}
      </div>`,
  );
  return html`
    <section class="picture" aria-label="Services in the order of their start" tabindex="0">
      ${drawn.length > 0 && html`<div ref=${frame} class="columns"><svg aria-hidden="true"><path d=${paths} /></svg>${drawn}</div>`}
      ${loose.length > 0 && html`<div class="loose">${faultsFirst(loose, (member) => member.Service.Health.Tone).map(cardOf)}</div>`}
    </section>`;
}
