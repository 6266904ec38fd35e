// Runs a one-off command in a new task of a service, and shows its output.
import { useState } from "preact/hooks";
import { post } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { chore } from "../parts/chores.js";
import { Form, field } from "../parts/dialog.js";
import { Logs } from "../parts/logs.js";

/** The swarm forgets a run at its end, so the log says how that was. */
const WITH_EXIT_CODE = 'sh -c "$0"; code=$?; echo "The command ended with $code."; exit $code';

/** @param {HTMLElement | null} input */
const focus = (input) => input?.focus();

/** @param {{ stack: string, detail: StackDetail, hasFocus: boolean }} props */
export function OneOffCommand({ stack, detail, hasFocus }) {
  const [name, setName] = useState("");
  /** @param {Json} values */
  async function run({ Service, Command }) {
    const request = { Service, Command: ["sh", "-c", WITH_EXIT_CODE, Command], Detach: true };
    setName((await post(url`/skep/stacks/${stack}/run`, request)).Services[0]);
  }
  const choices = detail.Services.map(({ ShortName }) => html`<option>${ShortName}</option>`);
  return html`
    <h2>Run a command</h2>
    <${Form} verb="Run" run=${run}>
      <div class="pair">
        ${field("Service", { children: choices }, "select")}
        ${field("Command", { spellcheck: false, placeholder: "./manage.py clearsessions", ref: hasFocus ? focus : null })}
      </div>
      <p class="dim">
        A shell runs it in a new task with the service's image, variables and volumes, also if you leave this page.
        It has no input, and every role can read it and its output.
      </p>
    <//>
    ${name && html`<${Output} key=${name} stack=${stack} name=${name} />`}`;
}

/** @param {{ stack: string, name: string }} props */
const Output = ({ stack, name }) => html`
  <div class="row"><h2>${name}</h2>${chore("Stop", stack, name)}</div>
  <${Logs} of=${url`service=${name}`} />`;
