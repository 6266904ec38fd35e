// The live progress of a stack's newest revision, and its outcome.
import { useEffect, useState } from "preact/hooks";
import { messageOf, stream } from "../lib/api.js";
import { html, redraw, url } from "../lib/html.js";
import { isFault } from "../lib/tones.js";
import { button, failure, progressBar, prose, tonedBadge } from "../parts/basics.js";

const RETRY_MS = 1000;
/** Time for which a stack that the user has just deployed may be missing from the overview. */
const AWAIT_MS = 10_000;

/**
 * The revision of each stack whose rollout the user has begun or seen. Its outcome stays until it is dismissed.
 * @type {Map<string, number>}
 */
const shown = new Map();
let awaited = { stack: "", until: 0 };

/** @type {(stack: string, revision: number) => void} */
export function showRollout(stack, revision) {
  shown.set(stack, revision);
  awaited = { stack, until: Date.now() + AWAIT_MS };
  redraw();
}

/** @param {string} stack */
export const isAwaited = (stack) => awaited.stack === stack && Date.now() < awaited.until;

/** @param {string} stack */
function dismissRollout(stack) {
  shown.delete(stack);
  redraw();
}

/**
 * Returns nothing unless a deploy is under way, has failed, or has just been watched.
 * @param {StackRow} stack
 */
export function rollout({ Name, Revision, Deploying, DeployFailure, Health }) {
  if (Deploying) shown.set(Name, Revision);
  // The news of a good deploy must not stand above a stack that has become unwell since.
  const isWatched = shown.get(Name) === Revision && (Deploying || !isFault(Health.Tone));
  const isShown = Revision > 0 && (DeployFailure || isWatched);
  return isShown && html`<${Rollout} key="${Name}@${Revision}" stack=${Name} revision=${Revision} />`;
}

/**
 * Reads the progress until its end. A stream that ends earlier is opened again.
 * @type {(path: string, signal: AbortSignal, show: (state: { progress?: DeployProgress, error?: string }) => void) => Promise<void>}
 */
async function follow(path, signal, show) {
  while (!signal.aborted) {
    try {
      for await (const messages of stream(path, signal)) {
        const progress = messages.at(-1);
        if (progress) show({ progress });
        if (progress?.End) return;
      }
    } catch (error) {
      if (!signal.aborted) show({ error: messageOf(error) });
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/** @param {ProgressRow} row */
const step = ({ Name, Step, Tone, Ready, Wanted, Detail }) => html`
  <li key=${Name} class=${Tone}>
    <div class="row"><b>${Name}</b><span class="end">${tonedBadge(Step, Tone)}</span></div>
    ${progressBar(Ready, Wanted, [`${Ready} of ${Wanted}`, Detail].filter(Boolean).join(" · "))}
  </li>`;

/** @type {(report: FailureReport, summary: string) => Content} */
const failureReport = ({ Reason, Findings, Task, Lines, LinesError }, summary) => html`
  ${!summary.includes(Reason) && html`<p>${prose(Reason)}</p>`}
  ${Findings.map(({ Says, Advice }) => html`<p>${prose(Says)} <span class="dim">${prose(Advice ?? "")}</span></p>`)}
  ${
    Lines.length > 0 &&
    html`<figure class="output"><figcaption><small>Last lines of ${Task}</small></figcaption><pre>${Lines.join("\n")}</pre></figure>`
  }
  ${LinesError && html`<small>${LinesError}</small>`}`;

/** @param {{ stack: string, revision: number }} props */
function Rollout({ stack, revision }) {
  const [{ progress, error }, setState] = useState(/** @type {{ progress?: DeployProgress, error?: string }} */ ({}));
  useEffect(() => {
    const ending = new AbortController();
    follow(url`/skep/stacks/${stack}/progress?revision=${revision}`, ending.signal, setState);
    return () => ending.abort();
  }, []);
  if (!progress) return failure(error);
  const { Services, Failure, End } = progress;
  const tone = End?.Outcome.Tone ?? (Failure ? "warning" : "busy");
  const summary = End?.Outcome.Summary ?? progress.Summary;
  const state = End?.Outcome.State ?? (Failure ? "rolling back" : "deploying");
  return html`
    <section class="card stack rollout ${tone}" aria-label="Rollout">
      <div class="row">
        <h2>Revision ${revision}</h2>${tonedBadge(state, tone)}
        ${End && !Failure && html`<span class="end">${button("Dismiss", () => dismissRollout(stack))}</span>`}
      </div>
      <p aria-live="polite">${prose(summary)}</p>
      ${End?.Notes.map((note) => html`<p>${prose(note)}</p>`)}
      ${Failure && failureReport(Failure, summary)}
      ${!End && html`<ul class="steps">${Services.map(step)}</ul>`}
    </section>`;
}
