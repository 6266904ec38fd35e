//! A release proves itself before the old one goes, and a domain has one owner.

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
    for (change, cause) in
        [("PORT=3000", "listens on 3000"), ("STATUS=500", "status 500"), ("STATUS=404", "was served before")]
    {
        has(&shop.exits(3, &format!("{change} {DEPLOY}")), &[cause]);
        assert_eq!(shop.tasks("web"), old);
    }
    shop.exits(0, &format!("WORD=new {DEPLOY}"));
    let statuses = visitors.seen();
    assert!(statuses.contains("200") && statuses.lines().all(|status| status == "200"), "{statuses}");
    shell.says("get shop.test", "new");
    shell.soon("skep stack ls", "running");
}

#[test]
fn a_wrong_label_and_errors_on_another_page_are_rolled_back_too() {
    let Some(shell) = swarm(1, 0) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    for (label, cause) in
        [("skep.http.port: 81", "Nothing listens on 81"), ("skep.http.middlewares: absent", "no middleware")]
    {
        shop.write("compose.yaml", &SHOP.replace("skep.http:", &format!("{label}, skep.http:")));
        has(&shop.deploy(3), &[cause]);
        in_time(&shell, "get shop.test", "hello");
    }
    shop.write("compose.yaml", SHOP);
    let _visitors = visit(&shell, "shop.test/cgi-bin/cart");
    has(
        &shop.exits(3, "BEFORE='test $REQUEST_URI = / || STATUS=500' skep deploy --monitor 1m"),
        &["before the deploy"],
    );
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
    Project::new(&shell, "blog", &SHOP.replace("shop.test", "shop.test/blog")).deploy(0);
    let new = Project::new(&shell, "new", &SHOP.replace("skep.http:", "skep.domains.take-from: shop, skep.http:"));
    new.exits(0, &format!("WORD=taken {DEPLOY}"));
    shell.says("get shop.test", "taken");
    shell.soon("skep stack ls", "new_web has taken its domains");
    has(&new.exits(1, "skep deploy -p copy"), &["belongs to the service new_web"]);
    shell.sh("skep stack rm new").ok();
    shell.soon("get shop.test", "hello");
}
