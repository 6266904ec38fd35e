//! Tests that a deploy stops a service's old version only after the new version has served requests, and that a domain
//! name belongs to only one stack.
//!
//! There is one test for each way in which the leader learns that a new version is faulty. The detailed cases are in
//! `sim/tests/compose/releases.rs`.

use super::site::{in_time, swarm, visit};
use crate::deploy::project::{DEPLOY, Project, has};

const SHOP: &str = r#"
services:
  web:
    image: site
    environment: [PORT, STATUS, WORD, BEFORE]
    deploy: {labels: {skep.http: "http://shop.test", skep.update-deadline: 20s}}
"#;

#[test]
fn a_release_that_does_not_answer_gets_no_visitor_and_is_rolled_back() {
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    let (old, visitors) = (shop.tasks("web"), visit(&shell, "shop.test"));
    has(&shop.exits(3, &format!("STATUS=500 {DEPLOY}")), &["status 500"]);
    assert_eq!(shop.tasks("web"), old);
    shop.exits(0, &format!("WORD=new {DEPLOY}"));
    let statuses = visitors.seen();
    assert!(statuses.contains("200") && statuses.lines().all(|status| status == "200"), "{statuses}");
    shell.says("get shop.test", "new");
    shell.soon("skep stack ls", "running");
}

#[test]
fn a_release_whose_visitors_get_errors_on_an_unchecked_page_is_rolled_back() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    let _visitors = visit(&shell, "shop.test/cgi-bin/cart");
    has(
        &shop.exits(3, "BEFORE='test $REQUEST_URI = / || STATUS=500' skep deploy --monitor 10s"),
        &["before the deploy"],
    );
    shell.soon("get shop.test/cgi-bin/cart", "hello");
}

#[test]
fn a_route_without_a_port_keeps_80_if_the_task_listens_there_and_not_where_its_image_says() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    for port in [80, 8080] {
        shop.exits(0, &format!("PORT={port} WORD=at-{port}. {DEPLOY}"));
        shell.says("get shop.test", &format!("at-{port}."));
    }
}

#[test]
fn a_canary_of_a_quiet_site_fails_by_a_few_errors() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", &SHOP.replace("skep.http:", "skep.canary: '50%,20s', skep.http:"));
    shop.deploy(0);
    shop.exits(0, &format!("BEFORE='test $REQUEST_URI = / || STATUS=500' {DEPLOY} -d"));
    shell.soon("get -i shop.test/cgi-bin/cart", " 500 ");
    in_time(&shell, "skep stack ls", "rolled back");
    shell.says("skep automation history shop_web", "at the end of its time");
}

#[test]
fn a_second_stack_gets_a_domain_only_when_it_is_told_to_take_it() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    for deploy in ["skep deploy -p next", "docker stack deploy -c compose.yaml next"] {
        has(
            &shop
                .exits(1, &format!("grep -q version compose.yaml || echo 'version: \"3.8\"' >>compose.yaml; {deploy}")),
            &["shop.test belongs to the service shop_web"],
        );
    }
    let blog = Project::new(&shell, "blog", &SHOP.replace("shop.test", "shop.test/blog"));
    has(&blog.deploy(1), &["shop.test/blog belongs to the service shop_web"]);
    blog.edit("compose.yaml", "skep.http:", "skep.domains.share-with: shop, skep.http:");
    blog.deploy(0);
    let new = Project::new(&shell, "new", &SHOP.replace("skep.http:", "skep.domains.take-from: shop, skep.http:"));
    has(&new.exits(4, &format!("WORD=taken STATUS=404 {DEPLOY}")), &["was served before"]);
    shell.says("get shop.test", "hello");
    let visitors = visit(&shell, "shop.test/cgi-bin/cart");
    let broken = "WORD=taken BEFORE='test $REQUEST_URI = / || STATUS=500' skep deploy --monitor 10s";
    has(&new.exits(4, &format!("{broken} --give-up STATUS")), &["errors in"]);
    shell.soon("get shop.test", "hello");
    shell.soon("skep explain new_web", "shop_web keeps the domains");
    drop(visitors);
    new.exits(0, &format!("WORD=taken {DEPLOY} --give-up BEFORE"));
    shell.soon("get shop.test", "taken");
    shell.soon("skep explain shop_web", "new_web has taken its domains");
    let stacks = shell.sh("skep stack ls").ok();
    assert!(!stacks.contains("down"), "{stacks}");
    has(&new.exits(1, "skep deploy -p copy"), &["belongs to the service new_web"]);
    shell.sh("skep stack rm new").ok();
    shell.soon("get shop.test", "hello");
}

#[test]
fn a_mistyped_target_port_is_rolled_back_and_a_real_change_of_it_is_not() {
    let Some(shell) = swarm(1, 0) else { return };
    let file = "services: {web: {image: site, environment: [PORT], ports: ['8095:${TARGET:-8080}']}}";
    let shop = Project::new(&shell, "shop", file);
    shop.deploy(0);
    has(&shop.exits(3, &format!("TARGET=80 {DEPLOY}")), &["Nothing listens on 80 "]);
    in_time(&shell, "skep timeline --kind check", "serves its visitors again");
    shop.exits(0, &format!("TARGET=80 PORT=80 {DEPLOY}"));
}

#[test]
fn a_published_port_gets_a_request_if_the_label_names_a_path() {
    let Some(shell) = swarm(1, 1) else { return };
    let file =
        "services: {web: {image: site, scale: 2, environment: [STATUS], ports: ['8095:8080'], labels: [skep.check=/]}}";
    let shop = Project::new(&shell, "shop", file);
    shop.deploy(0);
    has(&shop.exits(3, &format!("STATUS=500 {DEPLOY}")), &["status 500"]);
}

#[test]
fn a_published_port_80_is_held_to_its_page_only_once_that_has_been_served() {
    let Some(shell) = swarm(1, 0) else { return };
    let file = "services: {web: {image: site, environment: [STATUS, BEFORE, PORT=80], ports: ['8095:80']}}";
    let shop = Project::new(&shell, "shop", file);
    let deploy =
        |status: u16, code: i32| shop.exits(code, &format!("STATUS={status} BEFORE='date >>/tmp/log' {DEPLOY}"));
    let await_checks = || in_time(&shell, "docker exec shop_web.1 sed -n '2s/.*/twice/p' /tmp/log", "twice");
    deploy(500, 0);
    await_checks();
    shell.says("skep stack ls", "running");
    deploy(200, 0);
    let after_deploy = "docker exec shop_web.1 rm /tmp/log";
    shell.sh(after_deploy).ok();
    await_checks();
    has(&deploy(500, 3), &["status 500"]);
}
