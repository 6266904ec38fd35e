//! Runs the commands of the README, the tutorial, and the first section of every other page of the guide.

use std::collections::BTreeSet;

use skep_e2e::shell::Shell;
use skep_e2e::targets::{ACCESS_KEY, S3_PORT, SECRET_KEY, bucket_commands, seaweed_script};
use skep_e2e::{LATER, eventually};

use super::bare::{ON_LAPTOP, boot, laptop, name_server, on, servers};
use super::reader::{follow, in_repository, page, prepare_downloads, recipe, script};
use crate::deploy::project::has;
use crate::operations::setup::Inbox;

const TUTORIAL: &str = "start.md";
const TAKEOVER: &str = "moving.md";

/// Runs a recipe's script, and checks what its page promises.
type Check = fn(&Shop, &str);

/// The pages whose recipes run on the tutorial's swarm, in this order.
const RECIPES: [(&str, Check); 10] = [
    ("deploys.md", a_release_is_taken_back),
    ("domains.md", www_is_redirected),
    ("databases.md", the_dump_has_the_rows),
    ("troubleshooting.md", a_wrong_port_is_explained),
    ("team.md", ci_deploys_without_the_env_file),
    ("alerts.md", the_test_alert_and_the_heartbeat_arrive),
    ("backups.md", a_backup_is_taken_and_scheduled),
    ("keys.md", the_new_recovery_key_opens_the_backups),
    ("upkeep.md", the_servers_are_updated_and_rebooted),
    ("dead-server.md", a_new_server_takes_the_place_of_a_dead_one),
];

/// The tutorial's stack on three servers. A fourth server has the bucket.
struct Shop<'a> {
    shell: &'a Shell,
    inbox: &'a Inbox,
}

impl Shop<'_> {
    /// Follows a recipe in the project's folder. Its changes to the Compose file stay until another recipe has some.
    fn follow(&self, recipe: &str) -> String {
        follow(self.shell, &format!("cd shop\n{recipe}"))
    }

    #[track_caller]
    fn run(&self, commands: &str) -> String {
        laptop(self.shell, &format!("cd shop; {commands}")).ok()
    }

    #[track_caller]
    fn soon(&self, commands: &str, text: &str) {
        self.shell.soon(&format!("{ON_LAPTOP} cd shop; {commands}"), text);
    }

    #[track_caller]
    fn has_its_site_and_its_data(&self) {
        self.soon("get --cacert ~/ca.pem https://shop.test", "Login - Adminer");
        self.soon("skep exec -T db psql -h localhost -U postgres -c 'table orders'", "honey");
    }
}

fn a_release_is_taken_back(shop: &Shop, recipe: &str) {
    has(&shop.follow(recipe), &["web.2"]);
    assert_eq!(shop.run("docker -c production service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' shop_web"), "1");
}

fn www_is_redirected(shop: &Shop, recipe: &str) {
    has(&shop.follow(recipe).to_lowercase(), &["location: https://shop.test/cart"]);
    shop.has_its_site_and_its_data();
}

fn the_dump_has_the_rows(shop: &Shop, recipe: &str) {
    has(&shop.follow(recipe), &["shop_data", "honey"]);
    has(&shop.run("cat dump.sql"), &["CREATE TABLE public.orders", "\nhoney\n"]);
}

fn a_wrong_port_is_explained(shop: &Shop, recipe: &str) {
    shop.shell.change("docker service update --detach --no-resolve-image --label-add skep.http.port=3000 shop_web");
    shop.soon("skep explain web", "Nothing listens on 3000");
    // `status` and `doctor` exit with an error when they find a problem.
    let shown = shop.follow(&format!("set +e\n{recipe}true"));
    has(&shown, &["Nothing listens on 3000", "ready to accept connections"]);
    assert!(!shown.contains("Usage:"), "a command of the recipe was not understood");
    shop.shell.change("docker service update --detach --no-resolve-image --label-add skep.http.port=8080 shop_web");
    shop.has_its_site_and_its_data();
}

fn ci_deploys_without_the_env_file(shop: &Shop, recipe: &str) {
    // The recipe stores the file's variables. The deploy with the token must not depend on the file.
    shop.follow(&recipe.replace("skep token create", "rm .env; unset SHOP; skep token create"));
    has(&shop.run("test ! -e .env; skep token ls"), &["operator:shop"]);
    shop.has_its_site_and_its_data();
}

fn the_test_alert_and_the_heartbeat_arrive(shop: &Shop, recipe: &str) {
    shop.follow(recipe);
    shop.inbox.gets(&["/ntfy", "test"]);
    shop.inbox.gets(&["/heartbeat"]);
}

fn a_backup_is_taken_and_scheduled(shop: &Shop, recipe: &str) {
    let snapshots = || shop.run("skep backup ls --quiet data").lines().count();
    let before = snapshots();
    has(&shop.follow(recipe), &[" protected"]);
    assert!(snapshots() > before);
    has(&shop.run("skep backup target inspect"), &["6h"]);
}

fn the_new_recovery_key_opens_the_backups(shop: &Shop, recipe: &str) {
    const KEY: &str = "~/.docker/skep/production/recovery.key";
    let plan_recovery =
        |key: &str| laptop(shop.shell, &format!("skep backup recover $BUCKET --dry-run --recovery-key-file {key}"));
    shop.run(&format!("cp {KEY} ~/old.key"));
    shop.follow(recipe);
    plan_recovery(KEY).ok();
    plan_recovery("~/old.key").fails("key");
}

fn the_servers_are_updated_and_rebooted(shop: &Shop, recipe: &str) {
    let shell = shop.shell;
    let mut remaining = vec![1, 2, 3];
    for &host in &remaining {
        on(shell, host, r#"printf '#!/bin/sh\necho "$@" >>/var/lib/apt.log\n' >/usr/bin/apt-get"#);
    }
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| shop.follow(recipe));
        // A lab's host only leaves this file when it is told to reboot.
        let is_asked = |host: &usize| shell.lab.on(*host, &["test", "-e", "/run/reboot-asked"]).code == 0;
        while !remaining.is_empty() {
            eventually(LATER * 3, "a server is told to reboot", || {
                reader.is_finished() || remaining.iter().any(is_asked)
            });
            let host = remaining.remove(remaining.iter().position(is_asked).expect("the recipe reboots every server"));
            has(&on(shell, host, "cat /var/lib/apt.log"), &["upgrade"]);
            shell.sh(&format!("skep lab kill --name $LAB node{host}; skep lab start --name $LAB node{host}")).ok();
            boot(shell, host);
        }
    });
    shop.has_its_site_and_its_data();
}

fn a_new_server_takes_the_place_of_a_dead_one(shop: &Shop, recipe: &str) {
    if shop.run("skep volume inspect --format '{{.Home}}' data") != "node2" {
        shop.run("skep volume move data node2");
    }
    shop.run("skep backup now");
    shop.shell.lab.lab(&["kill", "node2"]).ok();
    shop.shell.soon("docker node ls", "Down");
    shop.follow(recipe);
    let managers = "docker -c production node ls --filter role=manager --format '{{.Hostname}}' | sort | xargs";
    assert_eq!(shop.run(managers), "node1 node3 node4");
    shop.has_its_site_and_its_data();
}

#[test]
fn every_page_of_the_guide_begins_with_a_recipe_that_is_run() {
    let files = std::fs::read_dir(in_repository("docs/guide")).expect("the guide's folder");
    let pages = BTreeSet::from_iter(files.map(|file| file.expect("a page").file_name().to_string_lossy().into_owned()));
    let with_recipes = RECIPES.map(|(name, _)| name).into_iter().chain([TAKEOVER]);
    assert_eq!(pages, with_recipes.clone().chain([TUTORIAL]).map(String::from).collect(), "each page needs a check");
    for name in with_recipes {
        assert!(recipe(name).contains("skep "), "the first section of {name} has no command of skep");
    }
}

#[test]
fn the_commands_of_the_readme_work() {
    let Some(shell) = servers(3) else { return };
    let _name_server = name_server(&shell);
    prepare_downloads(&shell);
    let tutorial = page(&format!("docs/guide/{TUTORIAL}"));
    let project = tutorial.split("```").find_map(|block| block.strip_prefix("yaml")).expect("a Compose file");
    shell.write("compose.yaml", project);
    let commands = script(&page("README.md"), "compose.override.yaml");
    let shown = follow(&shell, &format!("mkdir shop; mv compose.yaml shop; cd shop\n{commands}"));
    has(&shown, &["The swarm production is ready", "https://shop.test", "ready to accept connections", "shop_data"]);
}

#[test]
fn the_tutorial_and_the_recipes_of_the_guide_work_on_one_swarm() {
    let Some(mut shell) = servers(4) else { return };
    let (inbox, store) = (Inbox::start(&shell.lab, Inbox::http), shell.lab.address(4).to_owned());
    shell.serve(4, "s3", &seaweed_script(&store, 64));
    for command in bucket_commands(&store) {
        shell.soon(&format!("{command} && echo stored"), "stored");
    }
    let tutorial = page(&format!("docs/guide/{TUTORIAL}"));
    for (name, value) in [
        ("DASHBOARD", "swarm.test"),
        ("BUCKET", &format!("s3:http://{store}:{S3_PORT}/backups")),
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
        ("ALERTS", &format!("http://{}:{}/", shell.lab.machine_address(), inbox.port)),
    ] {
        assert!(tutorial.contains(&format!(" {name}=")));
        shell.export(name, value);
    }
    prepare_downloads(&shell);
    has(
        &follow(&shell, &script(&tutorial, "compose.yaml")),
        &["Login - Adminer", "ended with 3.", " honey\r\n(1 row)", "https://swarm.test"],
    );
    inbox.gets(&["test"]);

    // The tutorial ends by removing its stack, and says that the volume stays.
    let shop = Shop { shell: &shell, inbox: &inbox };
    shop.run("skep deploy");
    shop.has_its_site_and_its_data();
    for (name, check) in RECIPES {
        eprintln!("\n=== {name}");
        check(&shop, &recipe(name));
    }
}

#[test]
fn the_recipe_of_the_guide_takes_a_docker_host_over() {
    let Some(shell) = servers(1) else { return };
    prepare_downloads(&shell);
    on(&shell, 1, "systemctl enable --now docker.service");
    shell.soon("docker version", "containerd");
    shell.lab.give_busybox();
    shell.sh("docker run --detach --name blog --stop-timeout 0 --volume posts:/posts busybox sleep 1d").ok();
    shell.sh("docker exec blog sh -c 'echo kept >/posts/first'").ok();

    let install = "curl -fsSL $SKEP_DOWNLOADS/install.sh | sh";
    has(&follow(&shell, &format!("{install}\n{}", recipe(TAKEOVER))), &["\"sleep 1d\""]);
    assert_eq!(laptop(&shell, "docker --context production exec blog cat /posts/first").ok(), "kept");
    assert_eq!(on(&shell, 1, "cat /var/lib/skep/volumes/posts/_data/first"), "kept");
}
