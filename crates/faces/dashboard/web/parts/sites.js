// The URLs of services in lists, and the form that gives a service a domain.
import { get } from "../lib/api.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { update } from "../lib/specs.js";
import { services, swarm } from "../lib/swarm.js";
import { button, commas } from "./basics.js";
import { ask, field } from "./dialog.js";

const MAX_LINKS = 3;

/** @param {string} href */
export const visit = (href) =>
  html`<a href=${href} target="_blank" rel="noreferrer">${href.replace("https://", "")}</a>`;

/**
 * Returns a column with the URLs of each row's services, or none if no row has any.
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => ServiceRow[]} servicesOf
 * @returns {Column<T>[]}
 */
export function useSiteColumn(rows, servicesOf) {
  /** @type {Map<string, string[]>} */
  const sites = new Map(Object.entries(useGet("/skep/sites", swarm.Index).data ?? {}));
  /** @param {T} row */
  const urls = (row) => [...new Set(servicesOf(row).flatMap(({ Name }) => sites.get(Name) ?? []))];
  /** @param {string[]} all */
  const links = (all) => [
    commas(all.slice(0, MAX_LINKS).map(visit)),
    all.length > MAX_LINKS && ` and ${all.length - MAX_LINKS} more`,
  ];
  return rows.some((row) => urls(row).length > 0)
    ? [["URL", (row) => urls(row).join(" "), (row) => links(urls(row))]]
    : [];
}

/** @param {Json} values */
async function reviewDomain({ Domain, Service, Port }) {
  const domain = Domain.trim().toLowerCase();
  const { LeadsHere, Summary } = await get(url`/skep/sites/dns?domain=${domain}`);
  const body = html`
    <p class=${LeadsHere ? "note good" : "note"}>${Summary}</p>
    <p>It gets a certificate once it leads to the swarm. Later deploys keep it, until the file changes the label <code>skep.http</code>.</p>`;
  const run = () =>
    update(url`/services/${Service}`, (spec) => {
      // With https://, plain HTTP is redirected.
      const domains = new Set([...(spec.Labels?.["skep.http"]?.split(",") ?? []), `https://${domain}`]);
      domains.delete(domain);
      spec.Labels = { ...spec.Labels, "skep.http": [...domains].join(), ...(Port && { "skep.http.port": Port }) };
    });
  ask({ title: `Add ${domain} to ${Service}`, verb: "Add", body, run });
  return "";
}

export function addDomain() {
  const choices = services()
    .filter(({ Owner, Mode }) => !Owner && !/job|scheduled/.test(Mode))
    .map(({ Name }) => html`<option>${Name}</option>`);
  const body = [
    field("Domain", { placeholder: "shop.example.com", spellcheck: false }),
    field("Service", { children: [html`<option value="">Choose one</option>`, choices] }, "select"),
    field("Port", {
      type: "number",
      min: 1,
      max: 65535,
      required: false,
      placeholder: "that of its other domains, or the exposed one",
    }),
  ];
  return button("Add a domain", () => ask({ title: "Add a domain", verb: "Check DNS", body, run: reviewDomain }));
}
