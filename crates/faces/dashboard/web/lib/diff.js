// The difference of two texts, by their longest common subsequence of lines.

const CONTEXT = 3;

/**
 * Returns lines that start with `-`, `+` or a space. `…` stands for lines far from any change.
 * @param {string} before
 * @param {string} after
 */
export function diff(before, after) {
  const [a, b] = [before, after].map((text) => (text ? text.replace(/\r?\n$/, "").split(/\r?\n/) : []));
  // common[i][j] is the length for the lines from a[i] and b[j] on.
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  /** @type {string[]} */
  const lines = [];
  for (let i = 0, j = 0; i < a.length || j < b.length; ) {
    const sign = a[i] === b[j] ? " " : i < a.length && common[i + 1][j] === common[i][j] ? "-" : "+";
    lines.push(`${sign} ${sign === "+" ? b[j] : a[i]}\n`);
    if (sign !== "+") i++;
    if (sign !== "-") j++;
  }
  /** @param {number} at */
  const isShown = (at) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some((line) => line[0] !== " ");
  return lines.flatMap((line, at) => (isShown(at) ? line : isShown(at - 1) ? "…\n" : []));
}
