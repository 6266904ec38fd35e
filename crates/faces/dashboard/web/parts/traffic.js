// The requests, errors and latency of services and routes in the last hour.
import { compare, latency, percent, total } from "../lib/format.js";
import { html, toValue, url } from "../lib/html.js";
import { hashQuery, withQuery } from "../lib/place.js";
import { swarm } from "../lib/swarm.js";
import { isFault } from "../lib/tones.js";
import { healthBadge, healthCell, link, serviceLink } from "./basics.js";
import { TrafficCharts } from "./charts.js";
import { table } from "./table.js";

/** @typedef {TrafficRow & { service: ServiceRow }} RouteTraffic */

/** @type {(service: string, route?: string) => string} */
const trafficUrl = (service, route = "") => withQuery(url`#/services/${service}/traffic`, { route });

const WINDOW = "last\u00a0hour";
/** The smallest share that `percent` does not round to zero. */
const SMALLEST_SHARE = 0.001;
/** @type {RequestCounts} */
const NO_REQUESTS = { Requests: 0, Errors: 0, Refused: 0, Seconds: 0, Slow: 0 };

/** @param {{ id: string }} row of a service or a route */
const lastHour = ({ id }) => swarm.RequestsLastHour.get(id) ?? NO_REQUESTS;
/** @param {RequestCounts} counts */
const meanLatency = (counts) => counts.Seconds / counts.Requests;

/**
 * The share of failed requests. Requests that were the client's fault count neither way, as in the service's state.
 * @param {RequestCounts} counts
 */
function failedShare({ Requests, Errors, Refused }) {
  const share = Errors / (Requests - Refused);
  return share < SMALLEST_SHARE ? `<${percent(SMALLEST_SHARE)}` : percent(share);
}

/**
 * The number of failed requests. It has the service's colour while the service has a fault.
 * @type {(counts: RequestCounts, service: ServiceRow, noun?: string) => Content}
 */
function failed(counts, { Health }, noun = "") {
  if (Math.round(counts.Errors) === 0) return `0${noun}`;
  const text = `${total(counts.Errors)}${noun}\u00a0(${failedShare(counts)})`;
  return isFault(Health.Tone) ? html`<span class="toned ${Health.Tone}">${text}</span>` : text;
}

/** @type {Column<RouteTraffic>[]} */
const COLUMNS = [
  ["Route", (row) => row.Route, ({ Service, Route }) => link(trafficUrl(Service, Route), Route)],
  ["State", ({ service }) => service.Health.State, ({ service }) => routeState(service.Health)],
  ["Service", ({ service }) => service.Name, ({ service }) => serviceLink(service.Name)],
  [`Requests, ${WINDOW}`, (row) => Math.round(lastHour(row).Requests), (row) => total(lastHour(row).Requests)],
  [`Failed, ${WINDOW}`, (row) => Math.round(lastHour(row).Errors), (row) => failed(lastHour(row), row.service)],
  ["Mean latency", (row) => meanLatency(lastHour(row)), (row) => latency(meanLatency(lastHour(row)))],
];

/** @param {Health} health */
const routeState = (health) => (isFault(health.Tone) ? healthCell(health) : healthBadge(health));

/** @type {(isWanted?: (service: ServiceRow) => boolean) => RouteTraffic[]} */
export function routeTraffic(isWanted = () => true) {
  const routes = [...swarm.Traffic.values()].flatMap((row) => {
    const service = swarm.Services.get(row.Service);
    return row.Route && service && isWanted(service) ? { ...row, service } : [];
  });
  return routes.sort((a, b) => compare(a.Route, b.Route));
}

/** @param {RouteTraffic[]} routes */
export const trafficTable = (routes) =>
  routes.length > 0 && table("traffic", { data: routes, tone: (row) => row.service.Health.Tone }, COLUMNS);

/** @type {(counts: RequestCounts, service: ServiceRow) => Content} */
const quality = (counts, service) => [failed(counts, service, "\u00a0failed"), ` · ${latency(meanLatency(counts))}`];

/**
 * The traffic of services in a list. A service without routes has an empty cell.
 * @type {Column<ServiceRow>}
 */
export const TRAFFIC_COLUMN = [
  `Requests, ${WINDOW}`,
  (service) => (swarm.Traffic.has(service.id) ? Math.round(lastHour(service).Requests) : ""),
  (service) => {
    if (!swarm.Traffic.has(service.id)) return "";
    const counts = lastHour(service);
    const details = counts.Requests > 0 && html`<small class="figures">${quality(counts, service)}</small>`;
    return [link(trafficUrl(service.id), total(counts.Requests)), details];
  },
];

/**
 * A service's traffic in one line, with a link to its charts. A service without routes has none.
 * @param {string} id
 */
export function trafficLine(id) {
  const service = swarm.Services.get(id);
  if (!service || !swarm.Traffic.has(id)) return "";
  const counts = lastHour(service);
  const requests = `${total(counts.Requests)} ${Math.round(counts.Requests) === 1 ? "request" : "requests"}`;
  const failures = counts.Requests > 0 && [", ", failed(counts, service, "\u00a0failed")];
  return [link(trafficUrl(id), requests), ` in the ${WINDOW}`, failures];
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
