// The dialog that proves a stack's backup by starting the stack from it, now or on a schedule.
import { post } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { action, field } from "../parts/dialog.js";

/** @type {(stack: string, detail: StackDetail) => Content} */
export function backupCheck(stack, detail) {
  const choices = detail.Services.map(({ ShortName }) => html`<option>${ShortName}</option>`);
  const form = [
    html`<p>The stack starts from its last backup, on a sealed copy that can reach nothing. The copy is then removed.</p>`,
    field("Schedule", { required: false, placeholder: "check once, now; or @weekly, off" }),
    field("Command", {
      required: false,
      spellcheck: false,
      placeholder: "optional: a shell command that must succeed",
    }),
    field("Service", { children: choices }, "select"),
  ];
  /** @param {Json} values */
  async function check({ Schedule, Command, Service }) {
    const command = Command.trim() ? { Service, Words: ["sh", "-c", Command] } : null;
    const row = await post(url`/skep/stacks/${stack}/backup-check`, { Schedule: Schedule.trim(), Command: command });
    return row.Summary;
  }
  return action("Check the backup", `of ${stack}`, form, check);
}
