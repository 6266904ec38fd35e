// Templates. Whatever is put into one becomes a text node or an attribute's value, never markup.
import htm from "htm";
import { h } from "preact";

export const html = htm.bind(h);

/**
 * A URL whose parts are escaped.
 * @param {TemplateStringsArray} raw
 * @param {(string | number)[]} parts
 */
export const url = (raw, ...parts) => String.raw(raw, ...parts.map(encodeURIComponent));

/**
 * An event handler that passes on the value of its field.
 * @param {(value: string) => void} set
 * @returns {(event: { currentTarget: HTMLInputElement }) => void}
 */
export const toValue = (set) => (event) => set(event.currentTarget.value);

/** Fires `change` when state outside the components has changed: the swarm, the user, or the dialog. */
export const screen = new EventTarget();
export const redraw = () => screen.dispatchEvent(new Event("change"));
