//! Tests that a stack outlives its deploys: it knows its project, its env file, its commit and its swarm, and keeps its
//! history after `skep down` (ADR 0062).

use std::net::TcpListener;

use skep_e2e::Lab;
use skep_e2e::shell::Shell;

use crate::deploy::git::{commit, serve};
use crate::deploy::project::{DEPLOY, Project, has, swarm};

const TASK: &str = "command: [httpd, -f], stop_signal: SIGKILL";

fn compose(more: &str) -> String {
    format!("services: {{ web: {{ image: busybox, pull_policy: never, {TASK}, {more} }} }}\nvolumes: {{ data: }}\n")
}

#[test]
fn only_clones_of_its_project_deploy_a_guessed_stack_and_none_undoes_a_release() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", &compose("environment: [RELEASE=1]"));
    let first = commit(&shop, "First");
    shell.sh("git clone -q shop stale/shop").ok();
    shop.edit("compose.yaml", "RELEASE=1", "RELEASE=2");
    let fix = commit(&shop, "A security fix");
    has(&shop.deploy(0), &[&format!("commit {fix:.7} on main.")]);

    let stale = Project { shell: &shell, name: "stale/shop" };
    has(&stale.deploy(1), &[&format!("{first:.7} is older than commit {fix:.7}"), "--yes"]);
    let other = Project::new(&shell, "wiki/shop", &compose("environment: [RELEASE=wiki]"));
    commit(&other, "Another project");
    has(&other.deploy(1), &["of another project", "-p NAME"]);
    has(&other.exits(1, "skep down"), &["of another project"]);
    assert_eq!(shop.inside("web", "echo $RELEASE"), "2");

    shell.sh("git clone -q --depth 1 file://$PWD/shop ci/shop; mv shop store").ok();
    let ci = Project { shell: &shell, name: "ci/shop" };
    ci.edit("compose.yaml", "RELEASE=2", "RELEASE=3");
    ci.deploy(0);
    for command in ["skep status || true", "skep stack history", "skep stack ls", "skep stack inspect"] {
        has(&ci.exits(0, command), &[&format!("{fix:.7} on main, with uncommitted changes")]);
    }
    has(&Project { shell: &shell, name: "store" }.deploy(1), &["-p shop", "-p store"]);
    stale.exits(0, &format!("{DEPLOY} --yes"));
    assert_eq!(shop.inside("web", "echo $RELEASE"), "1");
}

#[test]
fn staging_keeps_its_env_file_and_production_takes_its_image() {
    let Some(shell) = swarm(1, 0) else { return };
    let services = format!("services: {{ web: {{ build: ., env_file: .env, {TASK} }} }}");
    let shop = Project::new(&shell, "shop", &services);
    // No second build would give the same image.
    shop.write("Dockerfile", "FROM busybox\nCOPY release /\nRUN cat /proc/sys/kernel/random/uuid >/build\n");
    let files = [("release", "1"), (".env", "API_KEY=live-key"), ("staging.env", "API_KEY=test-key")];
    files
        .iter()
        .chain(&[(".gitignore", "*.env"), (".dockerignore", "*.env\n.git")])
        .for_each(|(name, text)| shop.write(name, text));
    commit(&shop, "First");
    shop.deploy(0);
    has(&shop.exits(1, &format!("{DEPLOY} --env-file staging.env")), &["last deployed with .env"]);
    shop.exits(0, &format!("{DEPLOY} -p staging --env-file staging.env"));

    shop.write("release", "2");
    commit(&shop, "Second");
    shop.exits(0, &format!("{DEPLOY} -p staging; docker builder prune -af"));
    let staging = Project { shell: &shell, name: "staging" };
    assert_eq!(staging.inside("web", "echo $API_KEY"), "test-key");
    has(&shop.exits(2, &format!("{DEPLOY} --dry-run")), &["gets the image that staging has built", "Nothing else"]);
    assert!(!shop.deploy(0).contains("built sha256"));
    assert_eq!(shop.inside("web", "cat /build; echo $API_KEY"), staging.inside("web", "cat /build") + "\nlive-key");

    // The manager computes the same digest from a commit as a client from its folder.
    let from_git = format!("{DEPLOY} -p third --git {}#main --env-file staging.env", serve(&shop));
    has(&shop.exits(0, &from_git), &["gets the image that staging has built"]);

    shop.exits(0, "rm staging.env; skep scale -d -p staging web=2");
    let replicas = "docker service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' shop_web staging_web";
    assert_eq!(shell.sh(replicas).ok(), "1\n2");
    has(&shop.exits(1, &format!("{DEPLOY} -p staging")), &["staging.env is not here", "API_KEY"]);
    shop.edit("compose.yaml", "env_file: .env", "env_file: .env, environment: ['API_KEY=${API_KEY:?}']");
    has(&shop.exits(1, &format!("{DEPLOY} -p staging")), &["required variable API_KEY", "staging.env is not here"]);
    shop.exits(0, &format!("skep env set -p staging API_KEY=stored-key; {DEPLOY} -p staging"));
    assert_eq!(shell.sh("docker exec staging_web.1 sh -c 'echo $API_KEY'").ok(), "stored-key");

    shop.write(".dockerignore", ".git");
    has(&shop.exits(2, &format!("{DEPLOY} -p staging --dry-run")), &["no other stack can take its image"]);
}

#[test]
fn a_committed_dot_env_reaches_no_stack_from_git_that_has_its_own_env_file() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", &compose("env_file: .env, environment: ['SITE=${SITE}', RELEASE=1]"));
    shop.write(".env", "SITE=shop\nPAYMENT_KEY=live-key\n");
    commit(&shop, "First");
    shell.write("staging.env", "SITE=staging\n");
    shop.exits(
        0,
        &format!("{DEPLOY} -p staging --git {}#main --env-file ../staging.env --watch --interval 1s", serve(&shop)),
    );
    shop.edit("compose.yaml", "RELEASE=1", "RELEASE=2");
    commit(&shop, "Second");
    shell.soon("docker exec staging_web.1 sh -c 'echo $RELEASE $SITE [$PAYMENT_KEY]'", "2 staging []");
}

#[test]
fn a_commit_that_lacks_a_password_is_deployed_when_that_is_set() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", &compose("environment: [RELEASE=1]"));
    commit(&shop, "First");
    shop.exits(0, &format!("{DEPLOY} -p shop --git {}#main --watch --interval 1s", serve(&shop)));
    shop.edit("compose.yaml", "RELEASE=1", "RELEASE=2, 'SMTP_PASSWORD=${SMTP_PASSWORD}'");
    commit(&shop, "Second");
    shell.soon("skep stack ls 2>&1", "was not deployed: a password would be empty");
    has(&shop.exits(0, "skep env set SMTP_PASSWORD=for-mail"), &["is tried again"]);
    shell.soon("docker exec shop_web.1 sh -c 'echo $RELEASE $SMTP_PASSWORD'", "2 for-mail");
    assert!(!shop.exits(0, "skep stack ls").contains("not deployed"));
}

#[test]
fn after_down_and_pull_a_new_image_gets_its_backup_and_its_way_back() {
    let Some(shell) = swarm(1, 0) else { return };
    let services = compose("volumes: ['data:/data'], labels: { skep.backup: '@daily' }");
    let shop = Project::new(&shell, "shop", &services.replace("busybox", "'app:${TAG}'"));
    shop.write(".env", "TAG=1");
    let images = "for tag in 1 2; do printf 'FROM busybox\nENV TAG=%s' $tag | docker build -qt app:$tag -; done";
    shop.exits(0, &format!("{images}; mkdir ../target; skep backup target set $PWD/../target; skep pull; {DEPLOY}"));
    shop.inside("web", "echo today >/data/rows");
    shop.exits(0, &format!("skep down; echo TAG=2 >.env; skep pull; skep stack ls | grep 'taken down'; {DEPLOY}"));
    shop.inside("web", "echo converted >/data/rows");
    shop.exits(0, "skep rollback --with-data --yes");
    assert_eq!(shop.inside("web", "echo $TAG $(cat /data/rows)"), "1 today");
    assert_eq!(shop.exits(0, "skep down >/dev/null 2>&1; skep down -v --yes >/dev/null 2>&1; skep stack ls -q"), "");
}

#[test]
fn a_rehearsal_is_sealed_has_no_removed_token_and_gets_no_deploy_by_chance() {
    let Some(mut shell) = Shell::of(Lab::hosts(2)) else { return };
    shell.lab.give_busybox();
    let partner = TcpListener::bind((shell.lab.machine_address(), 0)).unwrap();
    shell.export("PARTNER", &partner.local_addr().unwrap().to_string().replace(':', " "));
    shell.export("DOCKER_CONFIG", &shell.folder.path().join("config").to_string_lossy());
    let shop = Project::new(&shell, "shop", &compose("ports: ['8080:80']"));
    let contexts = "docker context create one --docker host=$HOST1; docker context create two --docker host=$HOST2";
    shop.exits(0, &format!("docker swarm init --advertise-addr $NODE1; {contexts}; {DEPLOY} --context one"));
    shell.sh("skep token create old --role admin; mkdir target; skep backup target set $PWD/target --schedule off >key; skep backup now").ok();
    shell.sh("skep token rm old").ok();
    let recover = "DOCKER_HOST=$HOST2 skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2";
    shell.soon(
        &format!("if {recover} --dry-run 2>&1 | grep -q 'old (admin)'; then echo back; else echo gone; fi"),
        "gone",
    );
    shell.sh(recover).ok();
    assert_eq!(shell.sh("DOCKER_HOST=$HOST2 skep token ls -q").ok(), "");

    let call = |host| {
        format!("docker -H $HOST{host} exec shop_web.1 nc -w 5 $PARTNER -e true && echo reached || echo refused")
    };
    shell.soon("get -o /dev/null -w '%{http_code}' http://$NODE2:8080", "404");
    assert_eq!([shell.sh(&call(1)).ok(), shell.sh(&call(2)).ok()], ["reached", "refused"]);
    for command in [DEPLOY, "skep down"] {
        let refusal = shop.exits(1, &format!("unset DOCKER_HOST; docker context use two; {command}"));
        has(&refusal, &["--context one", "--context two"]);
    }
    let left_over = format!("docker context use default; export DOCKER_HOST=$HOST2; {DEPLOY}");
    has(&shop.exits(1, &left_over), &["--context one", "--host unix://"]);
    shell.sh("DOCKER_HOST=$HOST2 skep backup end-rehearsal --yes").ok();
    shell.soon(&call(2), "reached");
}
