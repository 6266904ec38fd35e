// Accounts, tokens, and what the swarm exposes.
import { post, remove } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { stacks, swarm } from "../lib/swarm.js";
import { copyable, empty, heading, loading, prose } from "../parts/basics.js";
import { action, ask, field } from "../parts/dialog.js";
import { table, timeColumn, timeOrNeverColumn } from "../parts/table.js";
import { NEW_PASSWORD } from "./session.js";

/** @type {Column<Json>[]} */
const COLUMNS = [
  ["Name", (it) => it.Name, ({ Name }) => html`<b>${Name}</b>`],
  ["Role", (it) => it.Role],
  timeColumn("Created", (it) => it.CreatedAt),
];

function roleField(defaultValue = "") {
  const roles = new Set(["read-only", "admin", ...stacks().map(({ Name }) => `operator:${Name}`)]);
  return html`
    ${field("Role", { list: "roles", defaultValue, placeholder: "read-only, operator:STACK,STACK or admin" })}
    <datalist id="roles">${[...roles].map((role) => html`<option value=${role} />`)}</datalist>`;
}

/** @type {(title: string, answer: { Consequences: string[] }) => void} */
function showConsequences(title, { Consequences }) {
  if (Consequences.length > 0) ask({ title, body: Consequences.map((text) => html`<p>${text}</p>`) });
}

export function Accounts() {
  const fields = [field("Name"), roleField(), field("Password", NEW_PASSWORD)];
  /** @param {Json} account */
  const actions = ({ Name, Role, RecoveryCodes }) => [
    action(
      "Change",
      Name,
      [roleField(Role), field("Password", { ...NEW_PASSWORD, required: false, placeholder: "unchanged" })],
      async (it) => {
        const answer = await post(url`/skep/accounts/${Name}`, { Role: it.Role, Password: it.Password || null });
        showConsequences(`${Name} has a new role`, answer);
      },
    ),
    RecoveryCodes !== undefined &&
      action("Reset", `the second factor of ${Name}`, "Its sessions end, and its password alone signs in.", () =>
        remove(url`/skep/accounts/${Name}/second-factor`),
      ),
    action(
      "Remove",
      Name,
      "Its sessions and its tokens end. Other tokens that reach its stacks are listed.",
      async () => {
        const answer = await remove(url`/skep/accounts/${Name}?effect=1`);
        showConsequences(`${Name} is removed`, await answer.json());
      },
    ),
  ];
  return [
    heading(
      "Accounts",
      action("Create", "an account", fields, (values) => post("/skep/accounts", values)),
    ),
    table(
      "accounts",
      useGet("/skep/accounts", swarm.Index),
      [...COLUMNS, ["Second factor", (it) => (it.RecoveryCodes === undefined ? "no" : "yes")]],
      actions,
    ),
  ];
}

export function Tokens() {
  const fields = [
    field("Name"),
    roleField(),
    field("Days", { type: "number", min: 1, required: false, placeholder: "never expires" }),
    field("Account", { required: false, placeholder: "yours; the token ends with it" }),
  ];
  /** @param {Json} values */
  async function create({ Name, Role, Days, Account }) {
    const { Token } = await post("/skep/tokens", { Name, Role, TTLSeconds: Days * 86_400, Account: Account || null });
    ask({ title: `Token ${Name}`, body: ["It is shown only now.", copyable(Token)] });
  }
  const none = empty("KeyRound", "There are no tokens.", "A token lets CI or a script use the API in a role.");
  return [
    heading("Tokens", action("Create", "a token", fields, create)),
    table(
      "tokens",
      { ...useGet("/skep/tokens", swarm.Index), none },
      [
        ...COLUMNS,
        timeOrNeverColumn("Expires", (it) => it.ExpiresAt),
        ["Owner", (it) => it.MadeBy],
        timeColumn("Last used", (it) => it.UsedAt),
      ],
      ({ Name }) => action("Remove", Name, "Its streams end, too.", () => remove(url`/skep/tokens/${Name}`)),
    ),
  ];
}

export function Exposure() {
  /** @type {{ data?: Json[], error?: string }} */
  const { data, error } = useGet("/skep/exposure", swarm.Index);
  const rows = data?.map(
    ({ Check, Subject, Says, Advice }) =>
      html`<li><div><b>${Check}: ${Subject}</b><p>${prose(Says)}</p><p class="dim">${prose(Advice ?? "")}</p></div></li>`,
  );
  const none = empty("Check", "Nothing exposed was found.", "Firewalls and plain containers are not checked.");
  const list = rows?.length ? html`<ul class="card list">${rows}</ul>` : none;
  return [heading("Exposure"), data ? list : loading(error)];
}
