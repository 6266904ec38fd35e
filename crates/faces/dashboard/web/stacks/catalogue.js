// The swarm's catalogue of other people's templates: the list, and the dialog with a template's questions.
import { isAdmin, post } from "../lib/api.js";
import { count } from "../lib/format.js";
import { html, url } from "../lib/html.js";
import { useGet } from "../lib/load.js";
import { button, empty, link, loading } from "../parts/basics.js";
import { ask, field, reviewButton } from "../parts/dialog.js";
import { table } from "../parts/table.js";

/** @typedef {(template: Pick<TemplateRow, "Name" | "Files">) => void} Choose */

const ORIGIN = "Other people write the catalogue, and skep has not tested it.";
const DOMAIN = "Domain of the site";

/** @param {string[]} lines */
const bullets = (lines) => html`<ul class="bullets">${lines.map((line) => html`<li>${line}</li>`)}</ul>`;

/** @type {Column<CatalogueRow>[]} */
const COLUMNS = [
  ["Template", (row) => `${row.Title} (${row.Name})`, (row) => html`<b>${row.Title}</b><small>${row.Version}</small>`],
  [
    "Description",
    (row) => [row.Description, ...row.Tags].join(" "),
    (row) => html`${row.Description}<small>${row.Tags.join(", ")}</small>`,
  ],
  [
    "Asks of the host",
    (row) => row.HostAccess.join("; "),
    (row) => row.HostAccess.map((line) => html`<small>${line}</small>`),
  ],
];

/** @type {(name: string, answers: Json) => Promise<TemplateProject>} */
const makeProject = (name, answers) => post(url`/skep/catalogue/${name}`, answers);

/** @type {(project: TemplateProject, choose: Choose) => void} */
function review({ Template, LacksDomain, LacksValues, Files }, choose) {
  /** @param {Json} typed */
  async function run(typed) {
    let files = Files;
    if (Object.keys(files).length === 0) {
      const Values = Object.fromEntries(Object.keys(LacksValues).map((variable) => [variable, typed[variable]]));
      const answered = await makeProject(Template.Name, { Domain: typed[DOMAIN] ?? "", Values });
      files = answered.Files;
      if (Object.keys(files).length === 0) throw new Error("An answer is empty. Fill in all fields.");
      if (answered.Template.HostAccess.join() !== Template.HostAccess.join()) {
        review(answered, choose);
        return "Your answers have changed what the template asks of the host.";
      }
    }
    choose({ Name: Template.Name.toLowerCase().replaceAll(".", "-"), Files: files });
    return "Nothing is deployed yet. Read the files, and then review the plan.";
  }
  const body = html`
    <p>${Template.Description}</p>
    <p class="dim">${ORIGIN}</p>
    ${
      Template.HostAccess.length > 0
        ? html`<div class="note"><div>It asks this of the host:${bullets(Template.HostAccess)}</div></div>`
        : html`<p class="dim">It asks nothing of the host.</p>`
    }
    ${LacksDomain && field(DOMAIN, { spellcheck: false, placeholder: "app.example.com" })}
    ${Object.entries(LacksValues).map(([variable, placeholder]) => field(variable, { type: "password", autocomplete: "off", placeholder }))}`;
  ask({ title: `${Template.Title} ${Template.Version}`.trim(), verb: "Open in the editor", body, run });
}

/** @param {{ choose: Choose }} props */
function Templates({ choose }) {
  /** @type {{ data?: CatalogueList, error?: string }} */
  const { data, error } = useGet("/skep/catalogue");
  if (!data) return loading(error);
  if (!data.Source) {
    const advice = "An admin can add one in Dokploy's format: its git URL is the setting “Catalogue of templates”.";
    return empty("Search", "The swarm has no catalogue.", advice, isAdmin() && link("#/settings", "Settings"));
  }
  const skipped = Object.entries(data.Skipped).map(([name, reason]) => `${name}: ${reason}`);
  const rows = data.Templates.map((row) => ({ ...row, id: row.Name }));
  /** @param {CatalogueRow} row */
  const use = (row) => reviewButton("Use", async () => review(await makeProject(row.Name, {}), choose), row.Title);
  return html`
    <p class="dim">These templates are from ${data.Source}. ${ORIGIN}</p>
    ${table("templates", { data: rows }, COLUMNS, use)}
    ${skipped.length > 0 && html`<details><summary>${count(skipped.length, "template")} cannot be used</summary>${bullets(skipped)}</details>`}`;
}

/** @param {{ choose: Choose, close: () => void }} props */
export const Catalogue = ({ choose, close }) => html`
  <div class="stack">
    <p>${button("Back to the editor", close)}</p>
    <${Templates} choose=${choose} />
  </div>`;
