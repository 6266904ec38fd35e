// The present alerts, and their silences.
import { isAdmin, post, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { alertTone, swarm } from "../lib/swarm.js";
import { empty, heading, link, prose, when } from "../parts/basics.js";
import { action, field } from "../parts/dialog.js";
import { table, timeColumn } from "../parts/table.js";

const CHANNEL_KEY = /^alerts\.(webhook|ntfy|smtp|slack|discord|telegram|teams)$/;
const SILENCE_HOURS = { "1 hour": 1, "4 hours": 4, "1 day": 24, "7 days": 7 * 24, "30 days": 30 * 24 };

async function testChannels() {
  /** @type {Json[]} */
  const results = await post("/skep/alerts/test");
  const report = results.map((it) => `${it.Channel}: ${it.Error || "sent"}`).join("\n");
  if (results.some((it) => it.Error)) throw new Error(report);
  return report;
}

/** Only an admin may read the settings. */
function Channels() {
  /** @type {Json[] | undefined} */
  const settings = useGet("/skep/settings", swarm.Index).data;
  const isUnset = settings?.every(({ Key, Value }) => !(CHANNEL_KEY.test(Key) && Value));
  return (
    isUnset &&
    html`<p class="note">Alerts reach nobody, because no channel is set. ${link("#/settings", "Set one")}.</p>`
  );
}

/** @type {(title: string, subject: string) => Content} */
function silence(title, subject) {
  const lengths = Object.entries(SILENCE_HOURS).map(
    ([text, hours]) => html`<option value=${hours * 3600}>${text}</option>`,
  );
  const form = html`
    ${field("Subject", { defaultValue: subject })}
    <small>An alert, the name of a stack, service, node or volume, or <code>all</code>.</small>
    ${field("For", { children: lengths }, "select")}
    <p>Its alerts stay listed, but are not sent.</p>`;
  return action("Silence", title, form, ({ Subject, For }) =>
    post("/skep/silences", { Subject, Seconds: Number(For) }),
  );
}

/** @param {SilenceRow} silence */
const endSilence = ({ Subject }) =>
  action("End", `the silence of ${Subject}`, "Its alerts are sent again.", () =>
    remove(url`/skep/silences/${Subject}`),
  );

function Silences() {
  const silences = useGet("/skep/silences", swarm.Index);
  /** @type {Column<SilenceRow>[]} */
  const columns = [["Subject", (row) => row.Subject], timeColumn("Ends", (row) => row.Until)];
  return [html`<h2>Silences</h2>`, table("silences", silences, columns, (row) => isAdmin() && endSilence(row))];
}

/** @type {(alert: AlertRow) => Tone} */
const tone = ({ ID, SilencedUntil }) => (SilencedUntil ? "idle" : alertTone(ID));

/** @param {AlertRow} alert */
const message = (alert) => html`
  <p class="sentence"><span class="dot ${tone(alert)}" /><span>${prose(alert.Message)}</span></p>
  ${alert.SilencedUntil && html`<small>The silence ends ${when(alert.SilencedUntil)}.</small>`}`;

/** @type {Column<AlertRow>[]} */
const COLUMNS = [
  ["Message", (alert) => alert.Message, message],
  ["Cause", (alert) => alert.ID, (alert) => link(alert.Page, alert.ID)],
];

export function Alerts() {
  const alerts = useGet("/skep/alerts", [swarm.Index, ...swarm.Alerts].join());
  const none = empty(
    "Bell",
    "There are no alerts.",
    "Failing services, dead nodes and full disks would be listed here.",
  );
  const test = action("Test", "the channels", "Sends an alert on each channel of the settings.", testChannels);
  return [
    heading("Alerts", link("#/timeline?kind=alert", "Earlier alerts"), isAdmin() && [silence("alerts", "all"), test]),
    isAdmin() && html`<${Channels} />`,
    table("alerts", { ...alerts, none, tone }, COLUMNS, ({ ID }) => isAdmin() && silence(ID, ID)),
    html`<${Silences} />`,
  ];
}
