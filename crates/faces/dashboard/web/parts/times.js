// Fields for a date with a time of day. They show the browser's zone; URLs and the API have RFC 3339.
import { clock, day } from "../lib/format.js";
import { field } from "./dialog.js";

/**
 * Returns RFC 3339, or "" for a field that is not filled in.
 * @param {string} value
 */
export const fromTimeField = (value) => new Date(value).toJSON() ?? "";

/** @type {(label: string, time: string, attributes?: Record<string, unknown>) => Content} */
export function timeField(label, time, attributes) {
  const defaultValue = time && `${day(time)}T${clock(time)}`;
  return field(label, { type: "datetime-local", step: 1, required: false, defaultValue, ...attributes });
}
