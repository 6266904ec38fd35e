//! Tests that alerts arrive in chats once for each outage, and that ordinary work raises no alert.

use std::time::{Duration, Instant};

use skep_e2e::eventually;

use super::site::{ROUNDS, api, in_time, swarm, visit};
use crate::deploy::project::{DEPLOY, Project};
use crate::operations::setup::{ACCOUNT, Inbox};

#[test]
fn one_outage_is_one_message_in_each_chat_and_a_silenced_one_is_none() {
    const SHOP: &str = "
x-site: &site {image: site, deploy: {placement: {constraints: [node.hostname == node2]}}}
services:
  web: {<<: *site, labels: {skep.http: 'http://shop.test'}}
  api: {<<: *site, labels: {skep.http: 'http://api.test'}}";
    let Some(shell) = swarm(1, 1) else { return };
    let chats = Inbox::start(&shell.lab, Inbox::http);
    shell
        .sh(&format!(
            "{ACCOUNT}; url=http://$MACHINE:{}
        for name in slack discord teams heartbeat; do skep settings set alerts.$name=$url/$name; done
        skep settings set alerts.telegram=$url/bot1:A/sendMessage?chat_id=-7 alerts.deploys=true alerts.delay=6s",
            chats.port
        ))
        .ok();
    chats.gets(&["GET /heartbeat"]);
    shell.soon("skep dashboard", "https://");
    Project::new(&shell, "shop", SHOP).deploy(0);
    chats.gets(&["POST /slack", "Stack shop runs revision 1"]);

    shell.lab.lab(&["kill", "node2"]).ok();
    in_time(&shell, "skep alert ls", "node-down");
    for form in [
        ["/slack", r#""text":"#],
        ["/discord?wait=true", r#""content":"#],
        ["/teams", "AdaptiveCard"],
        ["/sendMessage", r#""chat_id":-7"#],
    ] {
        chats.gets(&[&form[..], &["node2 is down", "_web is ", "_api is ", "/#/services/"]].concat());
    }
    shell.lab.lab(&["start", "node2"]).ok();
    in_time(&shell, "skep alert ls -q | wc -l", "0");
    chats.gets(&["/slack", "Resolved: Node node2", "Resolved: Service shop_web", "Resolved: Service shop_api"]);
    assert_eq!(chats.gets(&["/slack"]), 3);

    shell.sh("skep alert silence shpo").fails("no stack");
    shell.sh("skep alert silence shop_web --for 1h; docker exec shop_web.1 touch /tmp/end").ok();
    shell.soon("skep alert ls", "task-failing/shop_web");
    shell.sh("docker exec shop_api.1 touch /tmp/end").ok();
    chats.gets(&["/slack", "shop_api.1 ended"]);
    assert_eq!(chats.gets(&["/slack"]), 4);
    shell.sh("skep alert unsilence shop_web").ok();
    eventually(ROUNDS, "the alert comes after its silence", || chats.gets(&["/slack"]) == 5);
}

/// `SKEP_CALM_MINUTES=60` repeats the work for that long.
#[test]
fn good_deploys_drains_restarts_and_a_scanner_raise_no_alert_and_the_traffic_is_counted() {
    const SHOP: &str = "
services:
  web: {image: site, environment: [WORD], deploy: {replicas: 2, labels: {skep.http: 'http://shop.test'}}}
  files: {image: site, environment: [WORD], volumes: ['data:/d'], labels: {skep.http: 'http://files.test'}}
  sleeper: {image: site, labels: {skep.http: 'http://sleeper.test', skep.scale: 0..1, skep.scale.cooldown: 15s}}
volumes: {data: }";
    let Some(shell) = swarm(1, 1) else { return };
    let shop = Project::new(&shell, "shop", SHOP);
    shop.deploy(0);
    let _visitors = visit(&shell, "shop.test files.test shop.test/wp-login.php files.test/.env");
    let minutes = std::env::var("SKEP_CALM_MINUTES").map_or(0, |text| text.parse().expect("a number"));
    let end = Instant::now() + Duration::from_mins(minutes);
    for round in 0.. {
        let node = format!("node{}", round % 2 + 1);
        shop.exits(0, &format!("WORD={round} {DEPLOY}"));
        shell.sh(&format!("skep node drain {node}")).ok();
        shell.change(&format!("docker node update --availability active {node}"));
        shell.lab.lab(&["restart", &node]).ok();
        shell.soon("docker node ls | grep -c Ready", "2");
        shell.change("docker service update --force shop_web");
        if Instant::now() >= end {
            break;
        }
    }
    in_time(&shell, "skep explain shop_sleeper", "asleep");
    // Samples come sooner for a watcher.
    let _watch = skep_e2e::Following::start(
        shell.script("exec curl -s --unix-socket ${DOCKER_HOST#unix://} http://d/skep/watch"),
    );
    eventually(ROUNDS, "the month's chart has the requests", || {
        let chart = api(&shell, "/skep/traffic?service=shop_web&route=shop.test&month=1");
        chart["Points"].as_array().unwrap().iter().any(|point| {
            point["Refused"].as_f64() > Some(0.0) && point["Requests"].as_f64() > point["Refused"].as_f64()
        })
    });
    shell.says(
        "curl -s --unix-socket ${DOCKER_HOST#unix://} http://d/metrics",
        r#"skep_route_requests_total{service="shop_web",stack="shop",route="shop.test"}"#,
    );
    assert_eq!(shell.sh("skep timeline --kind alert,crash").ok(), "");
}

#[test]
fn nothing_is_green_without_a_quorum() {
    let Some(shell) = swarm(2, 0) else { return };
    Project::new(&shell, "shop", "services: {web: {image: site}}").deploy(0);
    shell.lab.lab(&["kill", "node2"]).ok();
    in_time(&shell, "skep stack ls", "unknown");
    in_time(&shell, "skep explain shop_web", "no leader");
    in_time(&shell, "skep status || true", "unknown   node2");
    in_time(&shell, "skep doctor || true", "More than half of its managers must be online");
}
