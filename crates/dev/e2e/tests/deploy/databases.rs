//! Tests that a deploy never starts a second database server on the same data, and never starts a database empty or on
//! outdated data.

use skep_e2e::busybox_tar;
use skep_e2e::shell::Shell;

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const FOLDER: &str = "/var/lib/postgresql/data";

/// A swarm with an image that has the name, the port and the `VOLUME` of PostgreSQL's, but no database.
fn with_database_image() -> Option<Shell> {
    let shell = swarm(1, 0)?;
    let volume = format!("VOLUME {FOLDER}");
    let import = ["import", "-c", r#"CMD ["httpd", "-f", "-p", "5432"]"#, "-c", &volume, "-", "postgres:1"];
    shell.lab.docker_with_input(1, &import, &busybox_tar()).ok();
    Some(shell)
}

/// `more` has further keys of the service.
fn compose(service: &str, more: &str) -> String {
    let task = "image: 'postgres:1', stop_signal: SIGKILL";
    format!("version: '3.8'\nvolumes: {{ one: , two: }}\nservices: {{ {service}: {{ {task}, {more} }} }}\n")
}

fn write_row(shell: &Shell, task: &str, row: &str) {
    shell.soon(&format!("docker exec {task} touch {FOLDER}/{row} && echo written"), "written");
}

#[test]
fn a_renamed_database_starts_only_after_the_old_one_is_removed() {
    let Some(shell) = with_database_image() else { return };
    let mount = format!("volumes: ['one:{FOLDER}']");
    let project = Project::new(&shell, "shop", &compose("db", &mount));
    let stack_deploy = "docker stack deploy --resolve-image never -c compose.yaml shop";
    project.exits(0, stack_deploy);
    write_row(&shell, "shop_db.1", "orders");

    project.write("compose.yaml", &compose("postgres", &mount));
    has(&project.exits(1, stack_deploy), &["shop_db has a database server on the volume shop_one", "--prune"]);
    project.exits(0, &format!("{stack_deploy} --prune"));
    shell.soon(&format!("docker exec shop_postgres.1 ls {FOLDER}"), "orders");
}

#[test]
fn a_database_in_an_anonymous_volume_comes_along_into_a_named_one() {
    let Some(shell) = with_database_image() else { return };
    let project = Project::new(&shell, "shop", &compose("db", "user: root"));
    project.exits(0, "docker stack deploy --resolve-image never -c compose.yaml shop");
    write_row(&shell, "shop_db.1", "orders");
    shell.soon("docker service ps shop_db --format '{{.CurrentState}}'", "Running");
    shell.sh("docker service update --detach --env-add A=1 shop_db").fails("its database would end with it");

    project.write("compose.yaml", &compose("db", "pull_policy: never"));
    let refusal = project.deploy(1);
    project.exits(0, refusal.split('`').find(|text| text.starts_with("docker cp")).expect("the way"));
    project.deploy(0);
    project.edit("compose.yaml", "pull_policy: never", "pull_policy: never, environment: { A: '2' }");
    project.deploy(0);
    assert_eq!(project.inside("db", &format!("ls {FOLDER}")), "orders");
}

#[test]
fn neither_an_update_nor_a_removal_leads_back_to_an_outdated_volume() {
    let Some(shell) = with_database_image() else { return };
    let on = |volume: &str| compose("db", &format!("pull_policy: never, volumes: ['{volume}:{FOLDER}']"));
    let project = Project::new(&shell, "shop", &on("one"));
    project.deploy(0);
    write_row(&shell, "shop_db.1", "older");
    project.exits(0, "docker service scale --detach shop_db=0");
    shell.soon("docker ps --quiet | grep . || echo none runs", "none runs");
    project.exits(0, "skep volume copy shop_one shop_two");
    project.write("compose.yaml", &on("two"));
    has(&project.deploy(0), &["shop_db stays at 0 replicas"]);
    project.exits(0, "docker service scale shop_db=1");
    write_row(&shell, "shop_db.1", "newer");

    let older = format!("src=shop_one,dst={FOLDER}");
    shell.sh(&format!("docker service update --detach --mount-add {older} shop_db")).fails("leave=shop_two");
    project.exits(0, "skep stack rm shop");
    let create = format!("docker service create --detach --no-resolve-image --name shop_db --mount {older} postgres:1");
    shell.sh(&create).fails("leave=shop_two");
    project.write("compose.yaml", &on("one"));
    has(&project.deploy(1), &["other data, in the volume shop_one", "--give-up shop_two"]);
    project.exits(0, &format!("{DEPLOY} --give-up shop_two"));
    assert_eq!(project.inside("db", &format!("ls {FOLDER}")), "older");
}
