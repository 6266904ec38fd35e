// The logins of registries that the swarm keeps.
import { isAdmin, isOperator, mayChange, post, remove } from "../lib/api.js";
import { url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { empty, heading } from "../parts/basics.js";
import { action, field } from "../parts/dialog.js";
import { table } from "../parts/table.js";

/** @typedef {{ Registry: string, Stack: string, Username: string }} Login */

/** @type {Column<Login>[]} */
const COLUMNS = [
  ["Registry", (login) => login.Registry],
  ["Stack", (login) => login.Stack || "all"],
  ["Username", (login) => login.Username],
];

function addition() {
  const form = [
    field("Registry", { placeholder: "registry.example.com" }),
    field("Username", { autocomplete: "off" }),
    field("Password", { type: "password", autocomplete: "new-password", placeholder: "a token that can only pull" }),
    field("Stack", isAdmin() ? { required: false, placeholder: "all stacks" } : {}),
  ];
  return action("Add", "a login", form, async (login) =>
    ["The login is stored.", ...(await post("/skep/registries", login)).Warnings].join(" "),
  );
}

/** @param {Login} login */
const removal = ({ Registry, Stack }) =>
  mayChange(Stack) &&
  action(
    "Remove",
    `the login for ${Registry}`,
    "Services that have it keep it, so also revoke it at the registry.",
    () => remove(url`/skep/registries/${Registry}?stack=${Stack}`),
  );

export function Registries() {
  const logins = useGet("/skep/registries", swarm.Index);
  const none = empty(
    "KeyRound",
    "There are no logins.",
    "With a login, every deploy can use the private images of that registry.",
  );
  return [heading("Registries", isOperator() && addition()), table("logins", { ...logins, none }, COLUMNS, removal)];
}
