// The requests, errors and latency of services and routes in the last ten minutes.
import { compare, latency, percent, rate } from "../lib/format.js";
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

/** The time that the manager averages over. It judges a service's errors over the same time. */
const WINDOW = "last\u00a010\u00a0min";
/** The smallest share that `percent` does not round to zero. */
const SMALLEST_SHARE = 0.001;

/** @param {Rates} rates */
const perMinute = (rates) => 60 * rates.Requests;
/**
 * Requests that were the client's fault count neither way, as in the service's state.
 * @param {Rates} rates
 */
const failedShare = (rates) => rates.Errors / (rates.Requests - rates.Refused);
/** @param {Rates} rates */
const meanLatency = (rates) => rates.Seconds / rates.Requests;

/**
 * The share of failed requests. It has the service's colour while the service has a fault.
 * @type {(rates: Rates, service: ServiceRow, noun?: string) => Content}
 */
function failed(rates, { Health }, noun = "") {
  const share = failedShare(rates) || 0;
  const text = (share > 0 && share < SMALLEST_SHARE ? `<${percent(SMALLEST_SHARE)}` : percent(share)) + noun;
  return share > 0 && isFault(Health.Tone) ? html`<span class="toned ${Health.Tone}">${text}</span>` : text;
}

/** @type {Column<RouteTraffic>[]} */
const COLUMNS = [
  ["Route", (row) => row.Route, ({ Service, Route }) => link(trafficUrl(Service, Route), Route)],
  ["State", ({ service }) => service.Health.State, ({ service }) => routeState(service.Health)],
  ["Service", ({ service }) => service.Name, ({ service }) => serviceLink(service.Name)],
  [`Requests, ${WINDOW}`, (row) => perMinute(row.Recent), (row) => requests(row.Recent)],
  [
    `Failed, ${WINDOW}`,
    (row) => failedShare(row.Recent),
    (row) => (row.Recent.Requests > 0 ? failed(row.Recent, row.service) : "–"),
  ],
  ["Mean latency", (row) => meanLatency(row.Recent), (row) => latency(meanLatency(row.Recent))],
];

/** @param {Health} health */
const routeState = (health) => (isFault(health.Tone) ? healthCell(health) : healthBadge(health));
/** @param {Rates} rates */
const requests = (rates) => (rates.Requests > 0 ? rate(perMinute(rates)) : "none");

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

/** @type {(rates: Rates, service: ServiceRow) => Content} */
const quality = (rates, service) => [failed(rates, service, "\u00a0failed"), ` · ${latency(meanLatency(rates))}`];

/**
 * The traffic of services in a list. A service without routes has an empty cell.
 * @type {Column<ServiceRow>}
 */
export const TRAFFIC_COLUMN = [
  `Requests, ${WINDOW}`,
  ({ id }) => {
    const rates = swarm.Traffic.get(id)?.Recent;
    return rates ? perMinute(rates) : "";
  },
  (service) => {
    const rates = swarm.Traffic.get(service.id)?.Recent;
    if (!rates) return "";
    const details = rates.Requests > 0 && html`<small class="figures">${quality(rates, service)}</small>`;
    return [link(trafficUrl(service.id), requests(rates)), details];
  },
];

/**
 * A service's traffic in one line, with a link to its charts. A service without routes has none.
 * @param {string} id
 */
export function trafficLine(id) {
  const [rates, service] = [swarm.Traffic.get(id)?.Recent, swarm.Services.get(id)];
  if (!rates || !service) return "";
  const hasRequests = rates.Requests > 0;
  const amount = hasRequests ? rate(perMinute(rates)).replace("/", " requests/") : "No requests";
  return [link(trafficUrl(id), amount), hasRequests && [", ", failed(rates, service, "\u00a0failed")], ` (${WINDOW})`];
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
