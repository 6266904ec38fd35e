//! Tests of `skep new`, with the built-in templates and with a catalogue. busybox stands in for the images of the
//! built-in templates, so their deploys are only dry runs.

use super::git::{commit, serve};
use super::project::{Project, has, swarm};

#[test]
fn every_template_has_a_plan_new_passwords_and_overwrites_nothing() {
    let Some(shell) = swarm(1, 0) else { return };
    let names = shell.sh("skep new | cut -d' ' -f3").ok();
    assert_eq!(names.lines().count(), 6);
    for name in names.lines() {
        shell.sh(&format!("skep new {name} --domain {name}.test || skep new {name}")).ok();
        let project = Project { shell: &shell, name };
        let plan = project.exits(2, "sed -i 's/image: .*/image: busybox/' compose.yaml; skep stack plan");
        assert!(plan.contains("+ create") && !plan.contains("problem") && !plan.contains("compose.yaml:"), "{plan}");
        has(&project.exits(1, &format!("skep new {name} .")), &["nothing was written"]);
    }
    assert_eq!(shell.sh("grep -h DB_PASSWORD= */.env | sort -u | wc -l").ok(), "4");
    assert_eq!(shell.sh("stat -c %a redis/.env").ok(), "600");
}

const COMPOSE: &str = "
services:
  web:
    image: busybox
    init: true
    command: httpd -f -p 3000 -h /site
    environment: ['TOKEN=${TOKEN:?}']
    cap_add: [NET_ADMIN]
    ports: [3000]
    volumes: ['../files/index.html:/site/index.html:ro']
";
const CONFIG: &str = "
variables = {main_domain = '${domain}', key = '${password:24}'}
[config]
env = ['KEY=${key}']
domains = [{serviceName = 'web', port = 3000, host = '${main_domain}'}]
mounts = [{filePath = 'index.html', content = '${main_domain} ${key}'}]
";

#[test]
fn a_template_of_a_catalogue_is_found_asks_for_what_it_lacks_and_answers_on_its_domain() {
    let Some(shell) = swarm(1, 0) else { return };
    let catalogue = Project { shell: &shell, name: "catalogue" };
    for (name, config) in [("notes", CONFIG), ("escape", "config.mounts = [{filePath = '../../a', content = 'a'}]")] {
        catalogue.write(&format!("blueprints/{name}/docker-compose.yml"), COMPOSE);
        catalogue.write(&format!("blueprints/{name}/template.toml"), config);
    }
    has(&catalogue.exits(0, "skep new --catalogue ."), &["skep new notes", "skipped the template escape"]);
    has(&catalogue.exits(1, "skep new notes"), &["there is no template notes", "catalogue=URL"]);

    // The swarm notices each new commit.
    commit(&catalogue, "First");
    shell.sh(&format!("skep settings set catalogue={}", serve(&catalogue))).ok();
    has(&catalogue.exits(1, "skep new diary"), &["none has these words"]);
    catalogue.write("blueprints/notes/meta.json", r#"{"description": "A diary"}"#);
    commit(&catalogue, "Second");
    has(&catalogue.exits(0, "skep new diary"), &["skep new notes", "Other people"]);
    has(&catalogue.exits(1, "skep new diary --domain notes.test"), &["skep new notes", "no template is called diary"]);

    has(&catalogue.exits(1, "skep new notes ../notes"), &["pass --domain", "export SKEP_ANSWER_TOKEN"]);
    has(&catalogue.exits(1, "TOKEN=honey skep new notes ../notes --domain notes.test"), &["unset TOKEN"]);
    let told = catalogue.exits(0, "SKEP_ANSWER_TOKEN=honey skep new notes ../notes --domain notes.test");
    has(&told, &["web has the capability NET_ADMIN", "https://notes.test"]);
    let project = Project { shell: &shell, name: "notes" };
    let key = project.sh("sed -n s/^KEY=//p .env").ok();
    assert!(key.len() == 24 && !told.contains(&key) && !told.contains("honey"), "{told}");
    assert_eq!(project.sh("git init -q; git add -A; git ls-files").ok(), ".gitignore\ncompose.yaml");

    project.deploy(0);
    let visit = format!("curl -sk --noproxy '*' --resolve notes.test:443:{} https://notes.test", shell.lab.address(1));
    shell.soon(&visit, &format!("notes.test {key}"));
}
