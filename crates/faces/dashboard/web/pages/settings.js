// The swarm's settings, under plain names and in the order in which an owner needs them.
import { post } from "../lib/api.js";
import { html } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { swarm } from "../lib/swarm.js";
import { heading, loading } from "../parts/basics.js";
import { action, ask, field } from "../parts/dialog.js";
import { presetText } from "../parts/table.js";

/**
 * The names of the settings by their keys, in groups. A setting that is missing here is listed under "Other".
 * @type {Record<string, Record<string, string>>}
 */
const GROUPS = {
  "Where alerts go": {
    "alerts.mail-to": "Email recipients",
    "alerts.smtp": "Email server",
    "alerts.mail-from": "Email sender",
    "alerts.ntfy": "ntfy",
    "alerts.slack": "Slack",
    "alerts.discord": "Discord",
    "alerts.teams": "Microsoft Teams",
    "alerts.telegram": "Telegram",
    "alerts.webhook": "Webhook",
    "alerts.heartbeat": "Heartbeat URL",
    "alerts.heartbeat-every": "Heartbeat interval",
  },
  "When alerts are sent": {
    "alerts.delay": "Delay before an alert",
    "alerts.disk-percent": "Disk use that raises an alert, in percent",
    "alerts.check-network": "Check domains and the network",
    "alerts.deploys": "Report successful deploys",
  },
  Dashboard: {
    "dashboard.domain": "Domain of the dashboard",
    "dashboard.port": "Port of the dashboard",
    "dashboard.second-factor": "Require a second factor",
    "dashboard.session": "Length of a session",
  },
  Network: {
    "network.encryption": "Encrypt traffic between hosts",
    "network.anywhere": "Allow hosts behind NAT",
    "trusted-ca": "More trusted certificate authorities",
  },
  Swarm: {
    "metrics.enabled": "Keep usage and traffic",
    "failover.delay": "Delay before a failover",
    "automation.other-tools": "Follow the labels of other tools",
    "upgrade.key": "Key that signs upgrades",
    catalogue: "Catalogue of templates",
  },
  "Single sign-on": {
    "oidc.issuer": "Provider",
    "oidc.client-id": "Client ID",
    "oidc.client-secret": "Client secret",
    "oidc.roles": "Roles of groups",
    "oidc.claim": "Claim with the groups",
    "oidc.scopes": "Scopes",
    "oidc.email-domains": "Trusted email domains",
  },
  Kubernetes: {
    "kubernetes.enabled": "Serve the Kubernetes API",
    "kubernetes.port": "Port of the Kubernetes API",
  },
};

/** The words for the values of a switch. */
const SWITCH = new Map(Object.entries({ true: "on", false: "off" }));

/** @param {Element | null} row */
const reveal = (row) => row?.scrollIntoView({ block: "center" });

/** @param {SettingRow} setting */
function valueField({ Key, Value, Default }) {
  if (SWITCH.has(Default)) {
    const options = [...SWITCH].map(
      ([value, word]) => html`<option value=${value} defaultSelected=${value === Value}>${word}</option>`,
    );
    return field("Value", { children: options }, "select");
  }
  const defaultValue = ["(hidden)", "(set)"].includes(Value) ? "" : Value;
  return field("Value", { defaultValue, spellcheck: false }, Key === "trusted-ca" ? "textarea" : "input");
}

/** @param {string} port */
function showNewAddress(port) {
  const address = `https://${location.hostname}:${port}/`;
  const advice = "If a firewall blocks that port, run this over SSH: skep settings unset dashboard.port";
  ask({ title: "The dashboard has moved", body: html`<p><a href=${address}>${address}</a></p><p>${advice}</p>` });
}

/** @type {(setting: SettingRow, name: string) => Content} */
function settingRow(setting, name) {
  const { Key, Value, Default, Description } = setting;
  /** @param {string} value */
  const shown = (value) => (SWITCH.has(Default) && SWITCH.get(value)) || value;
  /** @param {Json} values */
  async function set(values) {
    const value = values.Value?.trim() ?? null;
    await post("/skep/settings", { [Key]: value });
    if (Key === "dashboard.port" && (value || Default) !== Value) showNewAddress(value || Default);
  }
  const isChanged = Value !== Default;
  const isFound = Key === presetText();
  const effect = Default ? `Restores the default, which is ${shown(Default)}.` : "Removes the value.";
  return html`
    <li key=${Key} class=${isFound && "found"} ref=${isFound ? reveal : null}>
      <div><b>${name}</b> <code class="dim">${Key}</code><p class="dim">${Description}</p></div>
      ${isChanged ? html`<b class="value">${shown(Value)}</b>` : html`<span class="value dim">${shown(Value) || "not set"}</span>`}
      <div class="row">
        ${isChanged && action("Reset", `“${name}”`, effect, set)}
        ${action("Change", `“${name}”`, [valueField(setting), Description], set)}
      </div>
    </li>`;
}

export function Settings() {
  /** @type {{ data?: SettingRow[], error?: string }} */
  const { data, error } = useGet("/skep/settings", swarm.Index);
  if (!data) return [heading("Settings"), loading(error)];
  const unnamed = data.filter(({ Key }) => !Object.values(GROUPS).some((names) => Key in names));
  const groups = { ...GROUPS, Other: Object.fromEntries(unnamed.map(({ Key }) => [Key, Key])) };
  const sections = Object.entries(groups).map(([title, names]) => {
    const rows = Object.entries(names).flatMap(([key, name]) =>
      data.filter(({ Key }) => Key === key).map((setting) => settingRow(setting, name)),
    );
    return rows.length > 0 && html`<h2>${title}</h2><ul class="card list settings">${rows}</ul>`;
  });
  return [heading("Settings"), sections];
}
