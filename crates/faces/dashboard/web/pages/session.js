// Signing in, and the user's own page.
import { useState } from "preact/hooks";
import { beginSession, forgetUser, get, identify, messageOf, post, user } from "../lib/api.js";
import { html, toValue } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { button, failure, heading } from "../parts/basics.js";
import { action, ask, Form, field, reviewButton } from "../parts/dialog.js";
import { codeField, enrolmentFields, Sessions, showRecoveryCodes } from "../parts/second-factor.js";

export const NEW_PASSWORD = { type: "password", minLength: 10, autocomplete: "new-password" };
const NEEDS_CODE = 401;
const NEEDS_ENROLMENT = 428;
const PASSWORD = { type: "password", autocomplete: "current-password" };

/** @type {(path: string, body: Json) => Promise<void>} */
async function signIn(path, body) {
  const { RecoveryCodes } = await beginSession(path, body);
  await identify();
  if (RecoveryCodes) showRecoveryCodes(RecoveryCodes);
}

async function goToProvider() {
  const attempt = await get("/skep/sign-in/oidc");
  sessionStorage.setItem("oidc", JSON.stringify({ ...attempt, hash: location.hash }));
  location.assign(attempt.URL);
}

/** Finishes single sign-on if the browser comes from the provider, and else continues the last session. */
export async function resume() {
  const query = new URLSearchParams(location.search);
  if (!query.has("state")) return identify().catch(() => {});
  const { State, Verifier, hash = "" } = JSON.parse(sessionStorage.getItem("oidc") ?? "{}");
  sessionStorage.removeItem("oidc");
  history.replaceState(null, "", `/${hash}`);
  if (query.get("state") !== State) throw new Error("This sign-on did not begin here. Try again.");
  if (query.has("error"))
    throw new Error(`The provider refused: ${query.get("error_description") ?? query.get("error")}`);
  await signIn("/skep/sign-in/oidc", { Code: query.get("code"), Verifier });
}

/** @param {{ problem: string }} props */
export function SignIn({ problem }) {
  const [error, setError] = useState(problem);
  const [more, setMore] = useState(/** @type {Content} */ (null));
  /** @param {Json} values */
  const submit = (values) =>
    signIn("/skep/sign-in", values).catch(async (refusal) => {
      if (refusal.cause === NEEDS_CODE) setMore(codeField());
      else if (refusal.cause === NEEDS_ENROLMENT) setMore(await enrolmentFields(values.Name));
      else throw refusal;
    });
  const hasOidc = useGet("/skep/sign-in").data?.OIDC;
  const oidc = hasOidc && button("Single sign-on", () => goToProvider().catch((it) => setError(messageOf(it))));
  return html`
    <main class="card sign-in">
      <div class="row"><img src="/assets/icon.svg" alt="" width="32" /><h1>Sign in to skep</h1></div>
      <${Form} verb="Sign in" run=${submit} beside=${oidc}>
        ${field("Name", { autocomplete: "username", autofocus: true })} ${field("Password", PASSWORD)} ${more}
      <//>
      ${failure(error)}
    </main>`;
}

/** Without a leader the swarm cannot record it, but the cookie alone opens nothing. */
async function signOut() {
  const ending = post("/skep/session/end").catch(() => {});
  localStorage.removeItem("csrf");
  await ending;
  forgetUser();
}

export function applyTheme(theme = localStorage.getItem("theme") ?? "") {
  localStorage.setItem("theme", theme);
  document.documentElement.style.colorScheme = theme;
}

function SecondFactor() {
  const left = useGet("/skep/session").data?.RecoveryCodes;
  const isOn = left !== undefined;
  const verb = isOn ? "Replace" : "Set up";
  const Name = user.Name.slice("account ".length);
  const open = async () =>
    ask({
      title: `${verb} your second factor`,
      verb,
      body: [field("Password", PASSWORD), isOn && codeField(), await enrolmentFields(Name), "Your other sessions end."],
      run: (values) => signIn("/skep/sign-in", { ...values, Name }),
    });
  const state = isOn ? `on, with ${left} recovery codes left` : "off";
  return html`<p>Second factor: ${state}. ${reviewButton(verb, open, "your second factor")}</p>`;
}

export function Profile() {
  const fields = [field("Current", PASSWORD), field("New", NEW_PASSWORD), "All your sessions end."];
  const password = action("Change", "your password", fields, (values) => post("/skep/session/password", values));
  return html`
    ${heading("Profile", button("Sign out", signOut))}
    <div class="card stack">
      <p>You are ${user.Name.replace(/^account /, "")}, with the role ${user.Role}.</p>
      ${user.Name.startsWith("account ") && html`<p>Password: ${password}</p><${SecondFactor} />`}
      <label class="row">
        Theme:
        <select value=${localStorage.getItem("theme")} onChange=${toValue(applyTheme)}>
          <option value="">as the system</option><option>light</option><option>dark</option>
        </select>
      </label>
      <p><kbd>Ctrl K</kbd> or <kbd>⌘ K</kbd> searches everything. <kbd>/</kbd> goes to the filter of a list or log.</p>
      <p><a href="/assets/vendor/LICENSES.txt">Licences of this page's libraries</a></p>
    </div>
    <${Sessions} />`;
}
