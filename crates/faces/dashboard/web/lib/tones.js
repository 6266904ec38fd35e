// The order of tones, which puts faults at the top of every list.

/** @type {Tone[]} */
const WORST_FIRST = ["bad", "warning", "busy", "good", "idle"];

/** @param {Tone} [tone] */
export const isFault = (tone) => tone === "bad" || tone === "warning";

/** @type {(a: Tone, b: Tone) => number} */
export const worstFirst = (a, b) => WORST_FIRST.indexOf(a) - WORST_FIRST.indexOf(b);

/**
 * Returns the failed rows, then the rows with a warning, then all others. Each of the three groups keeps its order, so
 * a row does not jump when a deploy begins.
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => Tone | undefined} toneOf
 */
export function faultsFirst(rows, toneOf) {
  const rank = (/** @type {Tone | undefined} */ tone) => WORST_FIRST.indexOf(tone && isFault(tone) ? tone : "good");
  const ranked = rows.map((row) => ({ row, rank: rank(toneOf(row)) }));
  return ranked.sort((a, b) => a.rank - b.rank).map(({ row }) => row);
}
