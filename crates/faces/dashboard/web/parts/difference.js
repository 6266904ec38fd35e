// The difference of two texts, with removed and added lines in colour.
import { diff } from "../lib/diff.js";
import { html } from "../lib/html.js";

/**
 * Returns null if there is none.
 * @type {(before: string, after: string) => Content}
 */
export function difference(before, after) {
  const lines = diff(before, after);
  const marked = lines.map((line) => html`<${{ "+": "ins", "-": "del" }[line[0]] ?? "span"}>${line}<//>`);
  return lines.length > 0 ? html`<pre class="card">${marked}</pre>` : null;
}
