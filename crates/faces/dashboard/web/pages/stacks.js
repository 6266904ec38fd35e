// The list of stacks, and one stack.
import { mayChange } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { services } from "../lib/swarm.js";
import { badge, heading, link, missing, tabs } from "../parts/basics.js";
import { Editor } from "../parts/editor.js";
import { Logs } from "../parts/logs.js";
import { table } from "../parts/table.js";
import { ServiceTable } from "./services.js";

/** @param {ServiceRow[]} own */
const state = (own) =>
  own.some((it) => it.Failing) ? "failed" : own.some((it) => it.Finding) ? "starting" : "running";

/** @param {PageProps} props */
export function Stacks({ path: [name, view] }) {
  const all = services();
  /** @param {string} stack */
  const of = (stack) => all.filter((it) => it.Stack === stack);
  if (!name) {
    const data = [...new Set(all.flatMap((it) => it.Stack || []))];
    return [
      heading("Stacks"),
      table(
        "stacks",
        { data },
        [
          ["Name", (it) => it, (it) => link(url`#/stacks/${it}`, it)],
          ["Services", (it) => of(it).length],
          ["State", (it) => state(of(it)), (it) => badge(state(of(it)))],
        ],
        (it) => mayChange(it) && link(url`#/stacks/${it}/edit`, "Edit"),
      ),
    ];
  }
  if (of(name).length === 0) return missing("stack");
  return [
    heading(name),
    tabs(url`#/stacks/${name}`, view, {
      Services: html`<${ServiceTable} rows=${of(name)} />`,
      Logs: html`<${Logs} of=${url`stack=${name}`} />`,
      Edit: mayChange(name) && html`<${Editor} key=${name} stack=${name} />`,
    }),
  ];
}
