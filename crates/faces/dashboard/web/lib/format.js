// Numbers, times and tables as text.

/** @param {number} value */
export function bytes(value) {
  if (!(value >= 0)) return "–";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${Number((value / 1024 ** power).toFixed(power ? 1 : 0))}\u00a0${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} share */
export const percent = (share) =>
  Number.isFinite(share) ? `${Number((share * 100).toFixed(share < 0.1 ? 1 : 0))}%` : "–";
/** @type {(number: number, noun: string) => string} */
export const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;
/** @param {number} value */
const rounded = (value) => (value < 10 ? Number(value.toPrecision(2)) : Math.round(value));
/** @param {number} number of events, which has a fraction if a part of it was estimated */
export const total = (number) => Math.round(number).toLocaleString("en");
/** @param {number} perMinute */
export const rate = (perMinute) => (Number.isFinite(perMinute) ? `${rounded(perMinute)}/min` : "–");

/** @param {number} seconds */
export function latency(seconds) {
  if (!Number.isFinite(seconds)) return "–";
  return seconds < 1 ? `${rounded(seconds * 1000)}\u00a0ms` : `${rounded(seconds)}\u00a0s`;
}

/**
 * The date in the browser's zone, such as 2026-01-31.
 * @param {string | number} time
 */
export function day(time) {
  const local = new Date(time);
  return [local.getFullYear(), local.getMonth() + 1, local.getDate()]
    .map((part) => `${part}`.padStart(2, "0"))
    .join("-");
}

/** @param {string | number} time */
export const clock = (time) => new Date(time).toTimeString().split(" ")[0];
/** @param {string | number} time */
export const date = (time) =>
  time ? new Date(time).toLocaleString([], { dateStyle: "medium", timeStyle: "medium" }) : "";

/** A time that is less far ahead of the browser's clock counts as now, because clocks differ. */
const CLOCK_ERROR_SECONDS = 5;

/**
 * The distance of a time from now in its largest unit, such as "5 minutes ago" or "in 3 days".
 * @param {string} time
 */
export function relative(time) {
  const passed = (Date.now() - Date.parse(time)) / 1000;
  const isAhead = passed < -CLOCK_ERROR_SECONDS;
  const seconds = isAhead ? -passed : Math.max(0, passed);
  const units = Object.entries({ day: 86_400, hour: 3600, minute: 60 });
  const [unit, length] = units.find(([, length]) => seconds >= 2 * length) ?? ["second", 1];
  const distance = count(Math.floor(seconds / length), unit);
  return isAhead ? `in ${distance}` : `${distance} ago`;
}

/**
 * Rewrites the errors of a certificate authority in a message. They come as "API error: DETAIL (urn:ietf:…:TYPE)", and
 * the type matters only where the detail is missing. Text between backticks, and a message without such a code, stay
 * as they are.
 * @param {string} text
 */
export function withoutAcmeCodes(text) {
  const parts = text.split(/(`[^`]+`)/);
  if (!parts.some((part, at) => at % 2 === 0 && part.includes("urn:ietf:params:acme"))) return text;
  /** @param {string} words */
  const rewrite = (words) =>
    words
      .replace(/API error \(urn:ietf:params:acme[\w:]*:(\w+)\)/g, 'the certificate authority reports the error "$1"')
      .replaceAll("API error:", "the certificate authority reports:")
      .replace(/ ?(\(urn:ietf:params:acme[\w:]*\)?|urn:ietf:params:acme[\w:]*( ::)?)/g, "");
  return parts.map((part, at) => (at % 2 ? part : rewrite(part))).join("");
}

/**
 * An RFC 3339 time in a sentence, with the "at" or "until" before it. A time that is part of a longer word, such as
 * `dump-2027-01-05T03:00:00Z.sql`, does not match.
 */
export const TIME_IN_TEXT =
  /((?:\bat |\buntil )?(?<!\S)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)(?=[.,;:!?)]*(?:\s|$))/;

/** @param {Uint8Array} data */
export const base64 = (data) => btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));

/**
 * Returns the text of bytes, or null if a text field would change them: binary data, and Windows' line ends.
 * @param {Uint8Array} data
 */
export function editableText(data) {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(data);
  return /[\0\r\ufffd]/.test(text) ? null : text;
}

export const compare = new Intl.Collator("en", { numeric: true }).compare;
/** @type {(a: { Name: string }, b: { Name: string }) => number} */
export const byName = (a, b) => compare(a.Name, b.Name);

/** @type {Map<string, number>} */
const hues = new Map();

/**
 * A style that gives each name a colour of its own. The golden ratio keeps them apart. None is red, yellow or green,
 * which stand for states.
 * @param {string} name
 */
export function colour(name) {
  if (!hues.has(name)) hues.set(name, 190 + 150 * ((0.7 + hues.size * 0.618) % 1));
  return { "--hue": hues.get(name) };
}

/**
 * A text that a spreadsheet would run as a formula gets an apostrophe in front.
 * @param {(string | number)[][]} rows
 */
export function csv(rows) {
  /** @param {string | number} value */
  const cell = (value) => {
    if (typeof value === "number") return Number.isFinite(value) ? value : "";
    // Some spreadsheets split cells at semicolons.
    return `"${value
      .replace(/\p{Cc}/gu, " ")
      .replace(/(^|;)(?=[\s"]*[=+@-])/g, "$1'")
      .replaceAll('"', '""')}"`;
  };
  return `\ufeff${rows.map((row) => `${row.map(cell).join()}\r\n`).join("")}`;
}
