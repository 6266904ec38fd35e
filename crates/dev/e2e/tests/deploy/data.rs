//! Tests that a deploy keeps the data that tasks have written, whatever the project's folder contains at that time.

use skep_e2e::Lab;
use skep_e2e::database::image;
use skep_e2e::shell::Shell;

use crate::deploy::project::{DEPLOY, Project, has, swarm};

const COMMIT: &str = "git init -q .; git add -A; git -c user.name=a -c user.email=a@example.com commit -qm change";

/// A Compose file whose services sleep. Each is given with its mounts.
fn compose(services: &[(&str, &str)]) -> String {
    let task = "image: busybox, pull_policy: never, init: true, command: sleep 600";
    let lines = services.iter().map(|(name, mounts)| format!("  {name}: {{ {task}, volumes: [{mounts}] }}\n"));
    format!("volumes: {{ one: , two: }}\nservices:\n{}", String::from_iter(lines))
}

const DATABASE: &str = r#"
services:
  db:
    image: postgres:debian
    pull_policy: never
    user: "1000"
    command: /bin/entrypoint
    stop_signal: SIGINT
    environment: { RELEASE: one }
    healthcheck: { test: "PSQL 'select 1'", interval: 500ms, start_period: 2m }
    volumes: ["./pg:/data"]
"#;

mod with_compose {
    use super::*;

    #[test]
    fn a_database_comes_along_once_and_survives_a_local_run_a_fresh_clone_and_a_rollback() {
        let Some(shell) = Shell::of(Lab::hosts(2)) else { return };
        let archive = image::archive(&["bin/psql"]);
        for host in 1..=2 {
            shell.lab.docker_with_input(host, &["import", "-", image::NAME], &archive).ok();
        }
        let psql = format!("{}/bin/psql -h 127.0.0.1 -U postgres -tAc", image::installation().display());
        let project = Project::new(&shell, "shop", &DATABASE.replace("PSQL", &psql));
        project.write(".gitignore", "pg\n");
        project.exits(0, &format!("{COMMIT}; mkdir pg; chown 1000:1000 pg; docker swarm init --advertise-addr $NODE1"));
        let on_laptop = |sql: &str| {
            let compose = "DOCKER_HOST=$HOST2 $SKEP_COMPOSE_ORACLE";
            project.exits(0, &format!("{compose} up --wait && {compose} exec -T db {psql} '{sql}' && {compose} down"));
        };
        let in_swarm = |sql: &str| project.inside("db", &format!("{psql} '{sql}'"));

        on_laptop("create table orders as select generate_series(1, 400)");
        has(&project.deploy(0), &["./pg is imported"]);
        in_swarm("insert into orders select generate_series(1, 600)");
        let tasks = project.tasks("db");
        on_laptop("delete from orders");
        has(&project.deploy(0), &["./pg is not sent"]);
        project.exits(0, &format!("git clone -q . ../ci/shop; cd ../ci/shop; {DEPLOY}"));
        assert_eq!(project.tasks("db"), tasks, "neither deploy restarts the database");

        project.exits(0, &format!("cd ../ci/shop; sed -i s/one/two/ compose.yaml; {DEPLOY}"));
        assert_eq!(in_swarm("select count(*) from orders"), "1000");
        project.exits(0, "skep rollback shop");
        assert_eq!(in_swarm("select count(*) from orders"), "1000");
    }
}

#[test]
fn data_of_any_size_comes_with_its_owners_and_a_fresh_clone_ships_only_its_edits() {
    let Some(shell) = swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", &compose(&[("web", "./site:/site, ./key:/key:ro")]));
    for file in ["site/theme.css", "site/logo.png", "site/uploads/1.jpg", "site/plugins/a.php", "key"] {
        project.write(file, "one");
    }
    project.write(".gitignore", "uploads\nplugins\nfilm\n");
    project.exits(0, &format!("head -c 70M /dev/zero >site/film; {COMMIT}; chown -R 33:33 site key"));
    project.deploy(0);
    let owners = "stat -c %u:%g /key /site /site/* /site/*/* | sort -u";
    assert_eq!(project.inside("web", owners), "33:33");
    project.inside("web", "touch /site/uploads/2.jpg; chown 33:33 /site/uploads/2.jpg");

    let edit = "git clone -q . ../ci/shop; cd ../ci/shop; git rm -q site/logo.png; echo two >site/theme.css";
    has(&project.exits(0, &format!("{edit}; {DEPLOY}")), &["./site/plugins is missing here"]);
    let files = "cd /site; echo $(find * -type f | sort; cat theme.css)";
    assert_eq!(project.inside("web", files), "film plugins/a.php theme.css uploads/1.jpg uploads/2.jpg two");
    assert_eq!(project.inside("web", owners), "33:33");
    project.exits(0, "skep rollback shop");
    assert_eq!(project.inside("web", files), "film logo.png plugins/a.php theme.css uploads/1.jpg uploads/2.jpg one");
}

#[test]
fn files_that_may_be_data_stop_a_deploy_until_the_file_or_a_flag_settles_it() {
    let Some(shell) = swarm(1, 0) else { return };
    let file = compose(&[("app", "./data:/data")]);
    let project = Project::new(&shell, "shop", &file);
    project.write("data/app.conf", "one ");
    project.write("data/photos/1.jpg", "");
    project.deploy(0);
    project.inside("app", "printf real >/data/orders");
    let tasks = project.tasks("app");
    project.exits(0, "printf test >data/orders; rm -r data/photos; printf 'two ' >data/app.conf");
    has(&project.deploy(1), &["by a task: ./data/orders", "missing here: ./data/photos/1.jpg", "x-skep"]);
    assert_eq!(project.tasks("app"), tasks);

    project.write("compose.yaml", &format!("{file}x-skep: {{ data: [./data/orders, ./data/photos] }}"));
    project.deploy(0);
    let read = "cd /data; cat app.conf orders photos/1.jpg";
    assert_eq!(project.inside("app", read), "two real");

    project.inside("app", "printf 'task ' >/data/app.conf");
    has(&project.exits(0, "skep rollback shop"), &["stay as tasks have written them: app.conf"]);
    assert_eq!(project.inside("app", read), "task real");
    project.write("data/app.conf", "three ");
    has(&project.deploy(1), &["--give-up ./data/app.conf"]);
    project.exits(0, &format!("{DEPLOY} --replace-files data/app.conf"));
    assert_eq!(project.inside("app", read), "three real");
    project.exits(0, "skep volume undo shop_files.data");
    shell.soon("docker exec shop_app.1 cat /data/app.conf", "task");

    project.exits(0, "skep volume import outside data; docker volume rm outside");
    shell.soon("skep volume ls", "removed");
    let external = compose(&[("app", "'one:/one'")]).replace("one: ,", "one: { name: outside, external: true },");
    has(&Project::new(&shell, "other", &external).deploy(1), &["skep volume undo outside"]);
}

#[test]
fn a_tree_is_one_volume_whichever_parts_are_mounted_and_wherever_the_file_moves() {
    let Some(shell) = swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", &compose(&[("app", "./data:/data")]));
    project.write("data/app.ini", "placeholder");
    project.deploy(0);
    project.inside("app", "mkdir /data/photos; printf photo >/data/photos/1; printf made >/data/app.ini");
    let both = compose(&[("app", "./data:/data"), ("web", "./data/photos:/www:ro, ./data/app.ini:/app.ini:ro")]);
    project.write("compose.yaml", &both);
    project.deploy(0);
    assert_eq!(project.inside("web", "cat /www/1 /app.ini"), "photomade");

    let tasks = project.tasks("app");
    project.write("deploy/compose.yaml", &both.replace("./", "../"));
    shell.soon("cd shop/deploy; skep stack plan || true", "its data stays in the volume shop_files.data");
    project.exits(0, &format!("cd deploy; {DEPLOY} -p shop"));
    project.exits(0, &format!("cp -a . ../clone; cd ../clone/deploy; {DEPLOY} -p shop"));
    assert_eq!(project.tasks("app"), tasks);
    project.write("compose.yaml", &compose(&[("app", "./data:/data:ro")]));
    has(&project.deploy(1), &["read-only copy", "--give-up shop_files.data"]);
    project.write("data/photos/local", "");
    project.write("compose.yaml", &compose(&[("web", "./data/photos:/www:ro")]));
    has(&project.deploy(1), &["/www of shop_web would get a read-only copy"]);
}

#[test]
fn a_plan_begins_with_what_starts_empty_or_moves() {
    let Some(shell) = swarm(1, 1) else { return };
    let project = Project::new(&shell, "shop", &compose(&[("db", "/data"), ("mail", "'two:/data'")]));
    project.deploy(0);
    project.inside("db", "touch /data/rows");
    project.edit("compose.yaml", "[/data]", "['one:/data']");
    has(&project.deploy(1), &["the new, empty volume shop_one", "--give-up shop_db_data.1"]);
    has(&project.exits(0, &format!("{DEPLOY} --leave-data shop_db_data.1")), &["stays in the volume shop_db_data.1"]);
    project.inside("db", "touch /data/newer");
    assert!(!project.exits(2, "skep stack plan -p staging").contains("shop_one"));
    let moved = project
        .exits(2, "mkdir ../store; (cat compose.yaml; echo) >../store/compose.yaml; cd ../store; skep stack plan");
    has(&moved, &["start empty: store_one", "stays in the volume shop_one"]);

    for (volume, node) in [("shop_one", "node1"), ("shop_two", "node2")] {
        project.exits(0, &format!("skep volume ls | grep '{volume} *{node}' || skep volume move {volume} {node}"));
    }
    shell.soon("echo $(docker service ls --format '{{.Replicas}}')", "1/1 1/1");
    let backup = ("backup", "'one:/a:ro', 'two:/b:ro'");
    project.write("compose.yaml", &compose(&[("db", "'one:/data'"), ("mail", "'two:/data'"), backup]));
    let plan = project.exits(2, "skep stack plan --monitor 500ms");
    has(&plan, &["moves from", "~ restart", "downtime"]);
    assert!(!plan.contains("problem"), "{plan}");
}

#[test]
fn a_failed_deploy_that_has_replaced_a_tasks_file_names_the_way_back() {
    let Some(shell) = swarm(1, 0) else { return };
    let file = compose(&[("app", "./data:/data")]);
    let fails_if_bad = "\"sh -c '! grep bad /data/app.conf && exec sleep 600'\"";
    let project = Project::new(&shell, "shop", &file.replace("sleep 600", fails_if_bad));
    project.write("data/app.conf", "good");
    project.deploy(0);
    project.inside("app", "printf task >/data/app.conf");
    project.write("data/app.conf", "bad");
    let deploy = "skep deploy --monitor 3s --give-up ./data/app.conf";
    has(&project.exits(4, deploy), &["`skep volume undo shop_files.data` brings them back"]);
    project.exits(0, "skep volume undo shop_files.data");
    shell.soon("docker exec shop_app.1 cat /data/app.conf", "task");
}

#[test]
fn the_data_of_a_deploy_that_failed_is_imported_again_until_a_service_has_used_it() {
    let Some(shell) = swarm(1, 0) else { return };
    let project = Project::new(&shell, "shop", &compose(&[("db", "./logs:/logs, ./uploads:/uploads, 'one:/one'")]));
    project.write("logs/rows", "early");
    // The second import fails, because this folder is too deep.
    project.write(&format!("uploads/{}1.jpg", "a/".repeat(300)), "");
    has(&project.deploy(1), &["start empty: shop_one", "skep volume import shop_one", "nothing was deployed"]);
    shell.soon("skep volume ls", "shop_files.logs");

    project.exits(0, "rm -r uploads/a; printf later >logs/rows");
    has(&project.deploy(0), &["./logs is imported again"]);
    assert_eq!(project.inside("db", "cat /logs/rows; printf task >/logs/rows"), "later");
    project.exits(0, "skep stack rm shop");
    has(&project.deploy(0), &["./logs is not sent"]);
    assert_eq!(project.inside("db", "cat /logs/rows"), "task");
}

#[test]
fn data_beside_other_files_comes_in_with_the_first_deploy_and_later_data_by_the_way_that_is_named() {
    let Some(shell) = swarm(1, 0) else { return };
    let web = ("web", "./site:/site, ./one.db:/one.db");
    let project = Project::new(&shell, "shop", &compose(&[web]));
    for (file, text) in [("site/app.db", "\0rows"), ("site/notes.txt", "notes"), ("one.db", "\0one")] {
        project.write(file, text);
    }
    project.deploy(0);
    assert_eq!(project.inside("web", "touch /site/of-task; cat /site/notes.txt"), "notes");

    project.write("site/pg/PG_VERSION", "17");
    project.write("compose.yaml", &compose(&[web, ("db", "./site/pg:/data")]));
    let refusal = project.deploy(1);
    has(&refusal, &["./site/pg would start empty", "--give-up ./site/pg"]);
    let (_, way) = refusal.lines().find_map(|line| line.split_once("and run: ")).expect("the way");
    project.exits(0, &way.replace("FOLDER", "../exported"));
    project.deploy(0);
    assert_eq!(project.inside("db", "cat /data/PG_VERSION"), "17");
    project.inside("web", "test -e /site/of-task");

    project.exits(0, "printf two >one.db; skep volume import shop_files.one.db one.db --replace");
    shell.soon("docker exec shop_web.1 cat /one.db", "two");
    project.exits(0, "skep stack rm shop");
    shell.soon("docker volume rm shop_files.site && echo gone", "gone");
    shell.soon("cd shop; skep stack plan || true", "`skep volume undo shop_files.site`");
}

#[test]
fn imported_files_can_be_written_by_the_user_of_the_service() {
    let Some(shell) = swarm(1, 0) else { return };
    let compose = compose(&[("web", "one:/uploads")]).replace("init: true", "init: true, user: '33:34'");
    let project = Project::new(&shell, "shop", &compose);
    project
        .exits(0, "mkdir -p files/old; touch files/old/photo; chown -R 501 files; skep volume import shop_one files");
    project.deploy(0);
    assert_eq!(project.inside("web", "touch /uploads/old/new; stat -c %u:%g /uploads/old/photo"), "33:34");
}
