// The timeline of the swarm. Between two times it also has their log lines.
import { html, url } from "../lib/html.js";
import { services, swarm } from "../lib/swarm.js";
import { heading } from "../parts/basics.js";
import { Logs } from "../parts/logs.js";
import { chosenFilters, Timeline } from "../parts/timeline.js";

/**
 * Returns the query for a subject's logs, or "" for all: nodes and volumes have none of their own.
 * @param {string} subject
 */
function logsOf(subject) {
  if (swarm.Stacks.has(subject)) return url`stack=${subject}`;
  return services().some(({ Name }) => Name === subject) ? url`service=${subject}` : "";
}

export function SwarmTimeline() {
  const { subject, since, until } = chosenFilters();
  const of = logsOf(subject);
  const logs = html`
    <h2>Logs of ${of ? subject : "all services"} in this time</h2>
    <${Logs} of=${of} between=${{ since, until }} />`;
  return html`${heading("Timeline")}<${Timeline} />${since && until && logs}`;
}
