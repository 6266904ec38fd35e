// The fields for a second factor, and the list of sessions.
import { get, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { copyable } from "./basics.js";
import { action, ask, field } from "./dialog.js";
import { table, timeColumn } from "./table.js";

/** Width of the light border that scanners need, in squares. */
const BORDER = 4;

export const codeField = () =>
  field("Code", { autocomplete: "one-time-code", placeholder: "from your app, or a recovery code" });

/** @param {string[]} rows */
function qrCode(rows) {
  const squares = rows.flatMap((row, y) =>
    [...row].map((it, x) => (it === "#" ? `M${x + BORDER} ${y + BORDER}h1v1h-1z` : "")),
  );
  const size = rows.length + 2 * BORDER;
  return html`
    <svg viewBox="0 0 ${size} ${size}" width="220" height="220" role="img" aria-label="QR code" shape-rendering="crispEdges">
      <rect width=${size} height=${size} fill="white" /><path d=${squares.join("")} fill="black" />
    </svg>`;
}

/** @param {string} name of the account */
export async function enrolmentFields(name) {
  const { Key, QRCode } = await get(url`/skep/sign-in/enrolment?name=${name}`);
  return html`
    <p>Scan this with an authenticator app, or enter the key there.</p>
    ${qrCode(QRCode)} ${copyable(Key)}
    <input type="hidden" name="NewKey" value=${Key} />
    ${field("The app's new code", { name: "NewCode", autocomplete: "one-time-code", inputmode: "numeric" })}`;
}

/** @param {string[]} codes */
export const showRecoveryCodes = (codes) =>
  ask({
    title: "Recovery codes",
    body: [
      "Keep them apart from your device. Each signs you in once, and they are shown only now.",
      copyable(codes.join("\n")),
    ],
  });

/** @type {Column<Json>[]} */
const COLUMNS = [
  ["User", (it) => `${it.User}${it.Current ? " (this session)" : ""}`],
  ["Address", (it) => it.Address],
  timeColumn("Created", (it) => it.CreatedAt),
  timeColumn("Expires", (it) => it.ExpiresAt),
  ["Browser", (it) => it.Browser],
];

export const Sessions = () => [
  html`<h2>Sessions</h2>`,
  table("sessions", useGet("/skep/sessions", swarm.Index), COLUMNS, ({ ID, User }) =>
    action("End", `session ${ID}`, `${User} must sign in again there.`, () => remove(url`/skep/sessions/${ID}`)),
  ),
];
