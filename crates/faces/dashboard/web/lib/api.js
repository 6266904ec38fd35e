// Requests to the API, and the user who sends them.
import { redraw } from "./html.js";

export const STACK_LABEL = "com.docker.stack.namespace";

/** The name is empty until the user has signed in. */
export const user = { Name: "", Role: "" };
export const isAdmin = () => user.Role === "admin";
export const ownStacks = () => user.Role.split(/[:,]/).slice(1);
export const isOperator = () => isAdmin() || ownStacks().length > 0;
/** @param {string} [stack] */
export const mayChange = (stack = "") =>
  isAdmin() || ownStacks().some((own) => own === stack || stack.startsWith(`${own.replace(/--all$/, "")}--`));

const csrf = () => localStorage.getItem("csrf") ?? "";

/** Ends when the last sign-in has its answer. A sign-in can replace the present session. */
let signingIn = Promise.resolve();

/**
 * For links and WebSockets, which cannot have the header.
 * @param {string} path must have a `?`
 */
export const withSession = (path) => `${path}&csrf=${csrf()}`;

/**
 * Throws the daemon's message if the request fails, with the status as its cause.
 * @param {string} path
 * @param {RequestInit} [options]
 */
export async function send(path, options) {
  const session = csrf();
  const response = await fetch(path, { ...options, redirect: "error", headers: { "X-Skep-CSRF": session } }).catch(
    () => {
      throw new Error("The manager does not answer.");
    },
  );
  if (response.ok) return response;
  // The end of an older session says nothing about the present one.
  if (response.status === 401) signingIn.then(() => session === csrf() && forgetUser());
  const { message } = await response.json().catch(() => ({ message: `The manager answered ${response.status}.` }));
  throw new Error(
    message === "page not found"
      ? "The node's skep is too old for this."
      : String(message).replace(/^rpc error: .*? desc = /, ""),
    { cause: response.status },
  );
}

/** @param {Response} response */
const parse = async (response) => JSON.parse((await response.text()) || "null");
/** @param {string} path */
export const get = (path) => send(path).then(parse);
/** @type {(path: string, body?: Json) => Promise<Json>} */
export const post = (path, body) => send(path, { method: "POST", body: JSON.stringify(body) }).then(parse);
/** @type {(path: string, body: Json) => Promise<Json>} */
export const put = (path, body) => send(path, { method: "PUT", body: JSON.stringify(body) }).then(parse);
/** @type {(path: string, body: Blob) => Promise<Json>} */
export const postBytes = (path, body) => send(path, { method: "POST", body }).then(parse);
/** @param {string} path */
export const remove = (path) => send(path, { method: "DELETE" });

/**
 * Yields the JSON values of a stream, as many at a time as have arrived.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Json[]>}
 */
export async function* stream(path, signal) {
  const reader = (await send(path, { signal })).body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = "", chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    yield lines.filter(Boolean).map((line) => JSON.parse(line.replace(/^data:/, "")));
  }
}

/** @type {(path: string, body: Json) => Promise<Json>} */
export function beginSession(path, body) {
  const begun = post(path, body).then((answer) => {
    localStorage.setItem("csrf", answer.CSRF);
    return answer;
  });
  signingIn = begun.catch(() => {});
  return begun;
}

export async function identify() {
  if (csrf()) Object.assign(user, await get("/skep/session"));
  redraw();
}

export function forgetUser() {
  Object.assign(user, { Name: "", Role: "" });
  redraw();
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));
