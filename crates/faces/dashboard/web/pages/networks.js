// The swarm's networks, and the proxy's routes and certificates.
import { isAdmin, STACK_LABEL } from "../lib/api.js";
import { byName } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import {
  badge,
  commas,
  empty,
  failure,
  heading,
  prose,
  serviceLink,
  stackLink,
  tonedBadge,
  when,
} from "../parts/basics.js";
import { addDomain } from "../parts/sites.js";
import { table } from "../parts/table.js";
import { routeTraffic, trafficTable } from "../parts/traffic.js";

export function Networks() {
  const { data, error } = useGet(url`/networks?filters=${'{"scope":["swarm"]}'}`, swarm.Index);
  /** @type {Json[]} */
  const services = useGet("/services", swarm.Index).data ?? [];
  /** @param {Json} network */
  const users = ({ Id }) =>
    services.filter(({ Spec }) =>
      (Spec.TaskTemplate.Networks ?? Spec.Networks)?.some((/** @type {Json} */ it) => it.Target === Id),
    );
  return [
    heading("Networks"),
    table("networks", { data: data?.sort(byName), error }, [
      ["Name", (it) => it.Name, (network) => html`<b>${network.Name}</b>`],
      ["Driver", (it) => it.Driver],
      ["Subnet", (it) => it.IPAM?.Config?.[0]?.Subnet],
      [
        "Options",
        (it) =>
          ["Ingress", "Attachable", "Internal", "encrypted"]
            .filter((key) => it[key] || key in (it.Options ?? {}))
            .join(", ")
            .toLowerCase(),
      ],
      ["Stack", (it) => it.Labels?.[STACK_LABEL], (network) => stackLink(network.Labels?.[STACK_LABEL])],
      [
        "Services",
        (it) =>
          users(it)
            .map((service) => service.Spec.Name)
            .join(", "),
        (network) => commas(users(network).map((service) => serviceLink(service.Spec.Name))),
      ],
    ]),
  ];
}

/** A certificate is renewed long before, so one that ends within this time needs attention. */
const SHORT_VALIDITY_MS = 7 * 86_400_000;

/** @type {(certificate: Json) => Tone} */
function certificateTone({ Expires, Error: problem }) {
  if (!Expires) return problem ? "warning" : "busy";
  const left = Date.parse(Expires) - Date.now();
  if (left < 0) return "bad";
  return problem || left < SHORT_VALIDITY_MS ? "warning" : "good";
}

/** @param {Json} certificate */
const expiry = (certificate) => tonedBadge(when(certificate.Expires) || "pending", certificateTone(certificate));

/** @param {Json} certificate */
const site = ({ Name }) =>
  /^[a-z\d.-]+$/i.test(Name) ? html`<a href="https://${Name}" target="_blank" rel="noreferrer">${Name} ↗</a>` : Name;

/**
 * A Kubernetes object, such as `ingresses/shop/web`, has no page.
 * @param {Json} router
 */
const routeOwner = ({ Service }) => (!Service || /[/@]/.test(Service) ? Service : serviceLink(Service));

export function Domains() {
  const { data, error } = useGet("/skep/proxy", swarm.Index);
  if (data && data.Certificates.length + data.Routers.length + data.Warnings.length === 0) {
    const advice = html`A service with the label <code>skep.http=https://shop.example.com</code> gets a route and a certificate.`;
    return [heading("Domains", isAdmin() && addDomain()), empty("Globe", "There are no domains.", advice)];
  }
  return [
    heading("Domains", isAdmin() && addDomain()),
    failure(data?.Warnings.join("\n")),
    swarm.Traffic.size > 0 && [html`<h2>Traffic</h2>`, trafficTable(routeTraffic())],
    html`<h2>Certificates</h2>`,
    table("certificates", { data: data?.Certificates, error, tone: certificateTone }, [
      ["Name", (it) => it.Name, site],
      ["Issuer", (it) => it.Issuer],
      ["Expires", (it) => it.Expires, expiry],
      ["Error", (it) => it.Error, (it) => it.Error && prose(it.Error)],
    ]),
    html`<h2>Routes</h2>`,
    table("routes", { data: data?.Routers, error, tone: (it) => (it.Enabled ? "good" : "bad") }, [
      ["Rule", (it) => it.Rule],
      ["Service", (it) => it.Service, routeOwner],
      ["Entry point", (it) => it.EntryPoint],
      ["Protocol", (it) => it.Protocol],
      [
        "Status",
        (it) => (it.Enabled ? "enabled" : "error"),
        ({ Enabled }) => (Enabled ? "enabled" : badge("error", "failed")),
      ],
    ]),
  ];
}
