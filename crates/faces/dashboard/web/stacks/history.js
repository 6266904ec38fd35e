// A stack's revisions, the differences between two of them, and their files.
import { useState } from "preact/hooks";
import { mayChange } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { button, healthBadge, loading, prose, tonedBadge, when } from "../parts/basics.js";
import { ask, reviewButton } from "../parts/dialog.js";
import { difference } from "../parts/difference.js";
import { servicePlans } from "./plan.js";
import { reviewRollback } from "./rollback.js";
import { describeCommit } from "./state.js";

/** More revisions would push the events below them out of sight. */
const FIRST_REVISIONS = 4;

/** @param {{ stack: string, from: number, to: number }} props */
function FileChanges({ stack, from, to }) {
  /** @type {{ data?: RevisionFiles, error?: string }[]} */
  const [before, after] = [from, to].map((number) => useGet(url`/skep/stacks/${stack}/files?revision=${number}`));
  if (!before.data || !after.data) return loading(before.error ?? after.error);
  const [old, next] = [before.data.Files, after.data.Files];
  return Object.keys({ ...old, ...next }).map((path) => {
    const lines = difference(old[path] ?? "", next[path] ?? "");
    return lines && [html`<h3>${path}</h3>`, lines];
  });
}

/** @param {{ stack: string, revision: RevisionRow, all: RevisionRow[] }} props */
function Changes({ stack, revision, all }) {
  const to = revision.Number;
  const [from, setFrom] = useState(all.findLast((other) => other.Number < to)?.Number ?? 0);
  const { data, error } = useGet(url`/skep/stacks/${stack}/diff?to=${to}` + (from ? `&from=${from}` : ""));
  const others = all.filter((other) => other.Number !== to);
  const hasFiles = mayChange(stack) && revision.HasFiles && others.find((other) => other.Number === from)?.HasFiles;
  return html`
    <label class="row">Compared with
      <select value=${from} onChange=${toValue((number) => setFrom(Number(number)))}>
        ${all[0].Number === to && html`<option value="0">nothing</option>`}
        ${others.map((other) => html`<option value=${other.Number}>revision ${other.Number}</option>`)}
      </select>
    </label>
    ${data ? servicePlans(data.Services) : loading(error)}
    ${hasFiles && html`<${FileChanges} key=${from} stack=${stack} from=${from} to=${to} />`}`;
}

/** @param {{ stack: string }} props */
export function Revisions({ stack }) {
  const [showsAll, setShowsAll] = useState(false);
  /** @type {{ data?: RevisionRow[], error?: string }} */
  const { data, error } = useGet(url`/skep/stacks/${stack}/history`, swarm.Index);
  if (!data) return loading(error);

  /** @param {RevisionRow} revision */
  const entry = (revision) => {
    const { Number: number, Outcome, Description, Author, Commit, Branch, HasChanges, Changed, Current } = revision;
    const object = `revision ${number}`;
    const showChanges = () =>
      ask({
        title: `Changes of ${object}`,
        body: html`<${Changes} stack=${stack} revision=${revision} all=${data} />`,
      });
    const mayReturn = mayChange(stack) && (revision !== data.at(-1) || swarm.Stacks.get(stack)?.Edited);
    return html`
      <li key=${number} class=${Outcome.Tone}>
        <b class="number">${number}</b>
        <div class="stack tight">
          <div class="row">
            <b>${Description}</b>${healthBadge(Outcome)}${Current && tonedBadge("current", "idle")}
          </div>
          ${Outcome.Tone !== "good" && Outcome.Summary && html`<p>${prose(Outcome.Summary)}</p>`}
          <small>
            ${when(revision.CreatedAt)}${Author && ` by ${Author}`}${Commit && ` · ${describeCommit({ Hash: Commit, Branch, HasChanges })}`}
            ${Changed.length > 0 && ` · changed ${Changed.join(", ")}`}
          </small>
        </div>
        <div class="row">
          ${mayReturn && reviewButton("Roll back", () => reviewRollback(stack, number), `to ${object}`)}
          ${button("Changes", showChanges, `of ${object}`)}
        </div>
      </li>`;
  };
  const shown = showsAll ? data : data.slice(-FIRST_REVISIONS);
  const older = data.length - shown.length;
  return html`
    <ol class="card list history" aria-label="Revisions">${shown.toReversed().map(entry)}</ol>
    ${older > 0 && html`<p>${button(`Show ${count(older, "older revision")}`, () => setShowsAll(true))}</p>`}`;
}
