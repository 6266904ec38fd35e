// Accounts, tokens and settings.
import { post, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { services, swarm } from "../lib/swarm.js";
import { copyable, heading } from "../parts/basics.js";
import { action, ask, field } from "../parts/dialog.js";
import { dateColumn, table } from "../parts/table.js";

export const NEW_PASSWORD = { type: "password", minLength: 10, autocomplete: "new-password" };

/** @type {Column<Json>[]} */
const COLUMNS = [["Name", (it) => it.Name], ["Role", (it) => it.Role], dateColumn("Created", (it) => it.CreatedAt)];

function roleField(defaultValue = "") {
  const roles = new Set([
    "read-only",
    "admin",
    ...services().flatMap((it) => (it.Stack ? `operator:${it.Stack}` : [])),
  ]);
  return html`
    ${field("Role", { list: "roles", defaultValue, placeholder: "read-only, operator:STACK,STACK or admin" })}
    <datalist id="roles">${[...roles].map((role) => html`<option value=${role} />`)}</datalist>`;
}

export function Accounts() {
  const fields = [field("Name"), roleField(), field("Password", NEW_PASSWORD)];
  /** @param {Json} account */
  const actions = ({ Name, Role }) => [
    action(
      "Change",
      Name,
      [roleField(Role), field("Password", { ...NEW_PASSWORD, required: false, placeholder: "unchanged" })],
      (it) => post(url`/skep/accounts/${Name}`, { Role: it.Role, Password: it.Password || null }),
    ),
    action("Remove", Name, "Its sessions end. Without any account the dashboard is off.", () =>
      remove(url`/skep/accounts/${Name}`),
    ),
  ];
  return [
    heading(
      "Accounts",
      action("Create", "an account", fields, (values) => post("/skep/accounts", values)),
    ),
    table("accounts", useGet("/skep/accounts", swarm.Index), COLUMNS, actions),
  ];
}

export function Tokens() {
  const fields = [
    field("Name"),
    roleField(),
    field("Days", { type: "number", min: 1, required: false, placeholder: "never expires" }),
  ];
  /** @param {Json} values */
  async function create({ Name, Role, Days }) {
    const { Token } = await post("/skep/tokens", { Name, Role, TTLSeconds: Days * 86_400 });
    ask({ title: `Token ${Name}`, body: ["It is shown only now.", copyable(Token)] });
  }
  return [
    heading("Tokens", action("Create", "a token", fields, create)),
    table(
      "tokens",
      useGet("/skep/tokens", swarm.Index),
      [...COLUMNS, dateColumn("Expires", (it) => it.ExpiresAt)],
      ({ Name }) => action("Remove", Name, "Its streams end, too.", () => remove(url`/skep/tokens/${Name}`)),
    ),
  ];
}

export function Settings() {
  /** @param {Json} setting */
  function change({ Key, Value, Description }) {
    const defaultValue = ["(hidden)", "(set)"].includes(Value) ? "" : Value;
    const input = field("Value", { defaultValue, spellcheck: false }, Key === "trusted-ca" ? "textarea" : "input");
    /** @param {Json} values */
    const set = (values) => post("/skep/settings", { [Key]: values.Value?.trim() ?? null });
    return [
      Value && action("Reset", Key, "Restores the default.", set),
      action("Change", Key, [input, Description], set),
    ];
  }
  return [
    heading("Settings"),
    table(
      "settings",
      useGet("/skep/settings", swarm.Index),
      [
        ["Key", (it) => it.Key],
        ["Value", (it) => it.Value],
        ["Description", (it) => it.Description],
      ],
      change,
    ),
  ];
}
