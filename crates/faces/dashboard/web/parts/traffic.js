// The requests, errors and latency of services and routes in the last ten minutes.
import { compare, latency, percent, rate } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { hashQuery, withQuery } from "../lib/place.js";
import { swarm } from "../lib/swarm.js";
import { healthBadge, link, serviceLink } from "./basics.js";
import { TrafficCharts } from "./charts.js";
import { table } from "./table.js";

/** @typedef {TrafficRow & { service: ServiceRow }} RouteTraffic */

/** @type {(service: string, route?: string) => string} */
const trafficUrl = (service, route = "") => withQuery(url`#/services/${service}/traffic`, { route });

/** @type {(title: string, value: (rates: Rates) => number, format: (value: number) => string) => Column<RouteTraffic>} */
const rateColumn = (title, value, format) => [title, (row) => value(row.Recent), (row) => format(value(row.Recent))];

/** @type {Column<RouteTraffic>[]} */
const COLUMNS = [
  ["Route", (row) => row.Route, ({ Service, Route }) => link(trafficUrl(Service, Route), Route)],
  ["State", ({ service }) => service.Health.State, ({ service }) => healthBadge(service.Health)],
  ["Service", ({ service }) => service.Name, ({ service }) => serviceLink(service.Name)],
  rateColumn("Requests, last 10 min", (rates) => rates.Requests, rate),
  rateColumn("Errors", (rates) => rates.Errors / (rates.Requests - rates.Refused), percent),
  rateColumn("Mean latency", (rates) => rates.Seconds / rates.Requests, latency),
];

/** @type {(isWanted?: (service: ServiceRow) => boolean) => RouteTraffic[]} */
export function routeTraffic(isWanted = () => true) {
  const routes = [...swarm.Traffic.values()].flatMap((row) => {
    const service = swarm.Services.get(row.Service);
    return row.Route && service && isWanted(service) ? { ...row, service } : [];
  });
  return routes.sort((a, b) => compare(a.Route, b.Route));
}

/** @param {RouteTraffic[]} routes */
export const trafficTable = (routes) => routes.length > 0 && table("traffic", { data: routes }, COLUMNS);

/**
 * A service's traffic in a few words, as a link to its charts. A service without routes has none.
 * @param {string} id
 */
export function trafficLink(id) {
  const row = swarm.Traffic.get(id);
  if (!row) return "";
  const { Requests, Errors, Refused, Seconds } = row.Recent;
  const text = `${rate(Requests)} · ${percent(Errors / (Requests - Refused))}\u00a0errors · ${latency(Seconds / Requests)}`;
  return link(trafficUrl(id), `${Requests > 0 ? text : "no requests"} in\u00a010\u00a0min`);
}

/** @param {{ service: ServiceRow }} props */
export function ServiceTraffic({ service }) {
  const routes = routeTraffic(({ id }) => id === service.id);
  const route = hashQuery().get("route") ?? "";
  return html`
    <${TrafficCharts} service=${service} route=${route}>
      <select aria-label="Route" value=${route} onChange=${toValue((next) => location.replace(trafficUrl(service.id, next)))}>
        <option value="">All routes</option>
        ${routes.map(({ Route }) => html`<option value=${Route}>${Route}</option>`)}
      </select>
    <//>
    ${trafficTable(routes)}`;
}
