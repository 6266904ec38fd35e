import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { page, sh, signIn } from "./browser.js";
import { confirm, follow, look, MARKUP, open, press, sees, test } from "./harness.js";

await signIn();
writeFileSync("compose.yaml", "services: {web: {image: busybox, init: true, command: httpd -f, env_file: .env}}");
writeFileSync(".env", "TITLE=old\nCOLOUR=red\n");
const DEPLOY = "skep deploy -p blog --monitor 1ms 2>&1";
sh(DEPLOY);

/** @param {string} expected in the plan */
async function deploy(expected) {
  await sees(expected, "dialog");
  await confirm();
  await sees("deployed", ".rollout h2 + .badge");
}

test("a form changes one variable, and a secret one is never shown", async () => {
  await open("Stacks");
  await follow("blog");
  await follow("Variables");
  await press("Change TITLE");
  await look("variable-form");
  await confirm({ Value: MARKUP }, "environment.TITLE");
  await deploy("revision 2");
  await follow("Variables");
  await press("Add a variable");
  await page.getByLabel("Secret:").check();
  await confirm({ Name: "KEY", Value: "hunter2" }, "variable KEY is set");
  await deploy("revision 3");
  await follow("Variables");
  await sees("KEYsecretthe stack", "tr");
  await sees(MARKUP, "td");
  await look("variables");
  assert.equal(
    sh(`${DEPLOY} >/dev/null; skep exec -p blog web sh -c 'echo "[$COLOUR $KEY]"'`).split("\n").pop(),
    "[red hunter2]",
  );
});

test("a one-off command shows its output and its end", async () => {
  await follow("Services");
  await page.getByLabel("Command").fill("echo colour $COLOUR; exit 7");
  await press("Run");
  await sees(/colour red.*ended with 7/s);
  await look("command");
});

test("a domain is checked, outlives a redeploy, and is in the lists", async () => {
  await open("Domains");
  await press("Add a domain");
  await page.getByRole("dialog").getByRole("combobox").selectOption("blog_web");
  await confirm({ Domain: "localhost" }, "localhost leads to 127.0.0.1");
  await look("domain-check");
  await confirm();
  await open("Stacks");
  await follow("blog");
  await press("Redeploy blog");
  await deploy("keeps the label skep.http=https://localhost");
  for (const title of ["Services", "Stacks"]) {
    await open(title);
    await sees(/blog.*localhost/, "tr");
    await look(`${title.toLowerCase()}-with-urls`);
  }
});

test("previews are switched on, listed and removed", async () => {
  await follow("blog");
  await follow("Deploy");
  await follow("Previews");
  await press("Enable previews");
  await look("preview-form");
  await confirm({ Domain: "try.test" });
  await sees("There are no previews");
  sh(`${DEPLOY} --preview next`);
  await sees("next.try.test", "td");
  await look("previews");
  await press("Remove next");
  await confirm();
  await sees("There are no previews");
  await open("Stacks");
});

test("a template of the catalogue is found, tells what it asks of the host, and fills the editor", async () => {
  // biome-ignore lint/suspicious/noTemplateCurlyInString: it is a variable of Compose.
  const compose = "services:\n  web:\n    image: busybox\n    privileged: true\n    cap_add: ['${CAP:?}']\n";
  const templates = { notes: "config.domains = [{serviceName = 'web', port = 80}]", broken: "=" };
  for (const [name, config] of Object.entries(templates)) {
    const folder = `catalogue/blueprints/${name}`;
    mkdirSync(folder, { recursive: true });
    writeFileSync(`${folder}/docker-compose.yml`, compose);
    writeFileSync(`${folder}/template.toml`, config);
    writeFileSync(`${folder}/meta.json`, JSON.stringify({ description: `A diary ${MARKUP}` }));
  }
  sh('skep settings set "catalogue=$PWD/catalogue"');
  await follow("New stack");
  await press("Search the catalogue");
  await page.getByLabel("Filter templates").fill("diary");
  await sees(MARKUP, "td");
  await sees("1 template cannot be used");
  await look("catalogue");
  await press("Use notes");
  await sees("web is privileged", "dialog");
  await look("catalogue-questions");
  await confirm({ "Domain of the site": "notes.test", CAP: "CHOWN" }, "web has the capability CHOWN");
  await confirm();
  await sees("skep.http: https://notes.test");
  await sees("The files are valid: 1 service");
  await press("Discard");
  await open("Stacks");
});

test("a template fills the editor, and a login that fails is not stored", async () => {
  await follow("New stack");
  await look("templates");
  await press("A PostgreSQL database");
  await sees("The files are valid: 1 service");
  await press("Discard");
  await open("Registries");
  await look("registries");
  await press("Add a login");
  await confirm({ Registry: "no host", Username: "bee", Password: "honey" }, "invalid registry");
});
