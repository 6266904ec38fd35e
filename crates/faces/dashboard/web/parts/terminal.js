// A terminal in a container on any node.
import { useEffect, useRef, useState } from "preact/hooks";
import { get, messageOf, post, withSession } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { button } from "./basics.js";

const SHELL = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

/**
 * Returns the shell's exit code, or null if the connection ended first.
 * @param {string} path of the container
 * @param {HTMLElement} element
 * @param {AbortSignal} signal
 */
async function run(path, element, signal) {
  const [{ Terminal }, { FitAddon }] = await Promise.all([import("@xterm/xterm"), import("@xterm/addon-fit")]);
  signal.throwIfAborted();
  const [terminal, fit] = [
    new Terminal({ screenReaderMode: true, fontSize: 13, fontFamily: "monospace" }),
    new FitAddon(),
  ];
  signal.addEventListener("abort", () => terminal.dispose());
  terminal.loadAddon(fit);
  terminal.open(element);
  fit.fit();
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));

  const options = { Tty: true, AttachStdin: true, AttachStdout: true, ConsoleSize: [terminal.rows, terminal.cols] };
  const exec = url`/exec/${(await post(`${path}/exec`, { Cmd: SHELL, ...options })).Id}`;
  signal.throwIfAborted();
  const socket = new WebSocket(withSession(`wss://${location.host}/skep${exec}/terminal?`));
  signal.addEventListener("abort", () => socket.close());
  socket.binaryType = "arraybuffer";
  socket.onmessage = ({ data }) => terminal.write(new Uint8Array(data));
  socket.onopen = () => {
    terminal.onData((keys) => socket.send(keys));
    terminal.onResize(({ cols, rows }) => post(`${exec}/resize?w=${cols}&h=${rows}`).catch(() => {}));
    addEventListener("resize", () => fit.fit(), { signal });
    terminal.focus();
  };
  await new Promise((resolve) => socket.addEventListener("close", resolve));
  return (await get(`${exec}/json`)).ExitCode;
}

/** @param {number | null} code */
function describe(code) {
  if (code === null) return "The connection has ended.";
  return `The shell ended with ${code}.${code === 126 || code === 127 ? " The image may have none." : ""}`;
}

/** @param {{ node: string, container: string }} props */
export function Terminal({ node, container }) {
  const box = useRef(document.body);
  const [attempt, setAttempt] = useState(0);
  const [ended, setEnded] = useState("");
  useEffect(() => {
    const ending = new AbortController();
    setEnded("");
    run(url`/skep/nodes/${node}/containers/${container}`, box.current, ending.signal)
      .then(describe, messageOf)
      .then(setEnded);
    return () => ending.abort();
  }, [attempt]);
  return html`
    <div class="screen"><div ref=${box} /></div>
    <p class="row" aria-live="polite">
      ${ended ? [ended, button("Reconnect", () => setAttempt(attempt + 1))] : "Shift+Tab leaves the terminal."}
    </p>`;
}
