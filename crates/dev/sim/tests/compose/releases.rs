//! Tests that a deploy stops the old release only after the new release has served requests.
//!
//! The tasks here are simulated. The end-to-end tests in `visitors::releases` show that the same code gets real inputs:
//! the tasks' HTTP answers, the tasks' listening ports, and the proxy's request counts.

use std::time::Duration;

use serde_json::{Value, json};
use skep_control::visits::start_proof;
use skep_model::deploys::stack::Outcome;
use skep_model::monitoring::overview::StartProof;

use crate::website::{CART, FRONT_PAGE, IMAGE, Website};

const OFTEN: Duration = Duration::from_millis(200);
/// A delay that outlasts every deploy.
const NEVER: &str = "60000";

/// A service with these variables.
fn server(environment: Value) -> Value {
    json!({"image": IMAGE, "environment": environment})
}

/// A service with these variables and a route.
fn site(environment: Value) -> Value {
    let mut site = server(environment);
    site["deploy"]["labels"] = json!({"skep.http": "http://shop.test", "skep.update-deadline": "25s"});
    site
}

fn only(web: Value) -> String {
    json!({"services": {"web": web}}).to_string()
}

fn deployed(compose: &str) -> Website {
    let mut website = Website::new();
    assert_eq!(website.deploy(compose), Outcome::Deployed);
    website
}

#[track_caller]
fn assert_rolled_back(outcome: &Outcome, cause: &str) {
    assert!(matches!(outcome, Outcome::TakenBack { failure, .. } if failure.reason.contains(cause)), "{outcome:?}");
}

#[track_caller]
fn assert_no_visitor_got_an_error(website: &Website) {
    let statuses = &website.statuses;
    assert!(!statuses.is_empty() && statuses.iter().all(|status| *status == 200), "{statuses:?}");
}

#[test]
fn a_release_that_does_not_answer_gets_no_visitor_and_is_rolled_back() {
    let mut website = deployed(&only(site(json!({}))));
    let old = website.serving("web");
    website.visit(&[FRONT_PAGE], OFTEN);
    for (change, cause) in [
        (json!({"PORTS": "3000"}), "listens on 3000"),
        (json!({"STATUS": "500"}), "status 500"),
        (json!({"STATUS": "404"}), "was served before"),
    ] {
        assert_rolled_back(&website.deploy(&only(site(change))), cause);
        assert_eq!(website.serving("web"), old);
    }
    assert_eq!(website.deploy(&only(site(json!({"WORD": "new"})))), Outcome::Deployed);
    assert_ne!(website.serving("web"), old);
    assert_no_visitor_got_an_error(&website);
    assert_eq!(website.health().state.as_str(), "running");
}

#[test]
fn a_release_that_keeps_crashing_after_the_monitor_period_and_before_it_serves_does_not_wait_for_the_deadline() {
    let web = |environment| {
        let mut web = server(environment);
        web["deploy"] = json!({"labels": {"skep.http": "http://shop.test"}, "update_config": {"order": "stop-first"}});
        only(web)
    };
    let mut website = deployed(&web(json!({})));
    let begun = website.swarm.now;
    assert_rolled_back(&website.deploy(&web(json!({"DELAY": NEVER, "CRASH": "3"}))), "shop_web failed");
    assert!(website.swarm.now.since(begun) < Duration::from_mins(1));
    assert_eq!(website.get(FRONT_PAGE), 200);
}

#[test]
fn a_service_whose_reservation_fits_only_once_stops_its_old_task_first() {
    let web = |version: u8| {
        let mut web = server(json!({"VERSION": version}));
        web["deploy"] = json!({"resources": {"reservations": {"memory": "40G"}}});
        only(web)
    };
    let mut website = deployed(&web(1));
    assert_eq!(website.swarm.plan(&web(1)).revision, 0);
    assert_eq!(website.deploy(&web(2)), Outcome::Deployed);
    assert_eq!(website.swarm.plan(&web(2)).revision, 0);
}

#[test]
fn a_wrong_label_is_rolled_back_too() {
    let mut website = deployed(&only(site(json!({}))));
    for (label, value, cause) in
        [("skep.http.port", "81", "Nothing listens on 81"), ("skep.http.middlewares", "absent", "no middleware")]
    {
        let mut web = site(json!({}));
        web["deploy"]["labels"][label] = json!(value);
        assert_rolled_back(&website.deploy(&only(web)), cause);
        let spec = &website.swarm.view().service_named("shop_web").unwrap().spec;
        assert!(!spec.labels.contains_key(label), "{:?}", spec.labels);
        assert_eq!(website.get(FRONT_PAGE), 200);
    }
}

#[test]
fn a_release_that_fails_a_few_visitors_is_rolled_back_at_each_try() {
    let rare_visitor: (&[&str], _) = (&[CART], Duration::from_secs(3));
    let every_second_request: (&[&str], _) = (&[FRONT_PAGE, CART], Duration::from_millis(1200));
    for (pages, pause) in [rare_visitor, every_second_request] {
        let mut website = deployed(&only(site(json!({}))));
        website.visit(pages, pause);
        // So few requests bring no verdict within the monitor period.
        website.swarm.monitor = Some(Duration::from_secs(10));
        for _ in 0..3 {
            assert_rolled_back(&website.deploy(&only(site(json!({"CART": "500"})))), "before the deploy");
        }
    }
}

#[test]
fn a_site_whose_visitors_get_errors_stays_red_until_a_deploy_ends_them() {
    let with_other = |web: Value| json!({"services": {"web": web, "other": server(json!({}))}}).to_string();
    let mut website = deployed(&only(site(json!({"CART": "500"}))));
    website.visit(&[CART], OFTEN);
    website.pass(Duration::from_secs(30));
    for environment in [json!({"CART": "500"}), json!({"CART": "500", "WORD": "other"})] {
        assert!(website.health().summary.contains("Visitors get errors"), "{:?}", website.health());
        website.deploy(&with_other(site(environment)));
        assert_eq!(website.exit_code(), 4);
    }
    assert!(!website.has_recovered, "the site was said to serve again");
    assert_eq!(website.deploy(&with_other(site(json!({})))), Outcome::Deployed);
    assert_eq!((website.exit_code(), website.health().state.as_str()), (0, "running"));
}

#[test]
fn a_release_that_mends_a_backend_does_not_fail_for_the_old_errors_of_its_gateway() {
    // Nothing in the gateway's spec says that it needs the backend.
    let compose = |delay: &str| {
        let web = site(json!({"WITHOUT_BACKEND": "500"}));
        json!({"services": {"web": web, "app": server(json!({"DELAY": delay}))}}).to_string()
    };
    let mut website = Website::new();
    website.deploy(&compose(NEVER));
    assert_eq!(website.exit_code(), 4);
    website.deploy(&compose("2"));
    assert_eq!(website.exit_code(), 0);
}

#[test]
fn a_deploy_fails_if_its_site_still_waits_for_a_backend_at_the_deadline() {
    let mut web = site(json!({"WITHOUT_BACKEND": "500"}));
    web["depends_on"] = json!(["app"]);
    let mut website = Website::new();
    website.deploy(&json!({"services": {"web": web, "app": server(json!({"DELAY": NEVER}))}}).to_string());
    assert_eq!((website.exit_code(), website.health().state.as_str()), (4, "down"));
}

#[test]
fn a_backend_replaces_its_old_task_only_when_it_listens() {
    let compose = |app: Value| {
        let mut web = server(json!({"WITHOUT_BACKEND": "502"}));
        (web["depends_on"], web["labels"]) = (json!(["app"]), json!({"skep.http": "http://shop.test"}));
        json!({"services": {"web": web, "app": app}}).to_string()
    };
    let mut website = deployed(&compose(server(json!({}))));
    website.swarm.monitor = None;
    website.visit(&[FRONT_PAGE], OFTEN);
    assert_eq!(website.deploy(&compose(server(json!({"DELAY": "10"})))), Outcome::Deployed);
    assert_no_visitor_got_an_error(&website);

    // The gateway may fail while a backend that had to stop first is starting.
    website.visit(&[], OFTEN);
    let mut app = server(json!({"DELAY": "20"}));
    app["deploy"]["update_config"]["order"] = json!("stop-first");
    assert_eq!(website.deploy(&compose(app)), Outcome::Deployed);
}

#[test]
fn a_mistyped_target_of_a_second_port_is_rolled_back() {
    let compose = |target: u16| {
        let mut web = server(json!({"PORTS": "8080 9090"}));
        web["ports"] = json!(["8095:8080", format!("8096:{target}"), "8097:9229"]);
        only(web)
    };
    let mut website = deployed(&compose(9090));
    assert_rolled_back(&website.deploy(&compose(9091)), "Nothing listens on 9091 ");
}

#[test]
fn a_rollback_ends_only_when_the_slow_old_version_serves_again() {
    let compose = |image: &str| {
        let mut web = site(json!({"DELAY": "12"}));
        (web["image"], web["deploy"]["update_config"]) = (json!(image), json!({"order": "stop-first"}));
        only(web)
    };
    let mut website = deployed(&compose(IMAGE));
    assert_rolled_back(&website.deploy(&compose("broken")), "failed");
    assert_eq!(website.get(FRONT_PAGE), 200);
}

#[test]
fn a_rollback_by_hand_sends_no_visitor_to_a_task_that_is_still_starting() {
    let mut website = deployed(&only(site(json!({"DELAY": "12"}))));
    assert_eq!(website.deploy(&only(site(json!({})))), Outcome::Deployed);
    let newer = website.serving("web");
    website.visit(&[FRONT_PAGE], OFTEN);
    assert_eq!(website.roll_back(), Outcome::Deployed);
    assert_ne!(website.serving("web"), newer);
    assert_no_visitor_got_an_error(&website);
}

#[test]
fn every_published_port_that_has_served_must_serve_again() {
    let compose = |delay: &str| {
        let mut web = server(json!({"EARLY_PORT": "22", "DELAY": delay}));
        web["ports"] = json!(["222:22", "3000:8080"]);
        only(web)
    };
    let mut website = deployed(&compose("0"));
    website.pass(Duration::from_secs(30));
    assert_rolled_back(&website.deploy(&compose(NEVER)), "Nothing listens on 8080 ");
}

#[test]
fn a_port_that_the_old_task_had_too_is_no_mistake_and_a_writers_new_image_gets_its_whole_deadline() {
    let compose = |image: &str, delay: &str| {
        let mut web = server(json!({"EARLY_PORT": "22", "DELAY": delay}));
        (web["image"], web["volumes"]) = (json!(image), json!(["/data"]));
        web["deploy"]["labels"] = json!({"skep.http": "http://shop.test"});
        only(web)
    };
    let mut website = deployed(&compose(IMAGE, "0"));
    assert_eq!(website.deploy(&compose(IMAGE, "100")), Outcome::Deployed);
    assert_eq!(website.deploy(&compose(&format!("{IMAGE}:2"), "300")), Outcome::Deployed);
}

#[test]
fn a_restarted_site_is_back_only_when_it_serves() {
    assert_back_after_its_delay(site(json!({"DELAY": "12"})));
}

#[test]
fn a_restarted_backend_is_back_only_when_it_listens() {
    assert_back_after_its_delay(server(json!({"DELAY": "12"})));
}

#[track_caller]
fn assert_back_after_its_delay(mut web: Value) {
    web["restart"] = json!("always");
    let mut website = deployed(&only(web));
    website.pass(Duration::from_secs(30));
    website.swarm.crash("web");
    for (seconds, expected) in [(0, StartProof::Pending), (10, StartProof::Pending), (10, StartProof::Passed)] {
        website.pass(Duration::from_secs(seconds));
        let view = website.swarm.view();
        assert_eq!(
            start_proof(view, view.service_named("shop_web").expect("it is deployed"), website.swarm.now),
            expected
        );
    }
}

#[test]
fn the_start_period_of_a_health_check_does_not_excuse_a_wrong_answer() {
    let compose = |status: &str| {
        let mut web = server(json!({"STATUS": status}));
        web["healthcheck"] = json!({"test": "true", "start_period": "5m"});
        web["deploy"]["labels"] = json!({"skep.http": "http://shop.test"});
        only(web)
    };
    let mut website = deployed(&compose("200"));
    let begun = website.swarm.now;
    assert_rolled_back(&website.deploy(&compose("500")), "status 500");
    assert!(website.swarm.now.since(begun) < Duration::from_secs(30));
}

/// Returns the seconds that a deploy takes, which must succeed.
#[track_caller]
fn seconds_of_deploy(website: &mut Website, web: Value) -> u64 {
    let begun = website.swarm.now;
    assert_eq!(website.deploy(&only(web)), Outcome::Deployed);
    assert_eq!(website.exit_code(), 0);
    website.swarm.now.since(begun).as_secs()
}

#[test]
fn a_first_deploy_waits_for_a_published_port_and_one_that_never_opens_delays_only_that_deploy() {
    let published = |delay: &str, word: &str| {
        let mut web = server(json!({"DELAY": delay, "WORD": word}));
        web["ports"] = json!(["5672:8080"]);
        web
    };
    let mut website = Website::new();
    assert!((40..50).contains(&seconds_of_deploy(&mut website, published("40", "first"))));
    assert_eq!(website.health().state.as_str(), "running");

    let mut website = Website::new();
    assert!((90..100).contains(&seconds_of_deploy(&mut website, published(NEVER, "first"))));
    website.pass(Duration::from_secs(30));
    assert!(seconds_of_deploy(&mut website, published(NEVER, "second")) < 25);
}

#[test]
fn a_deploy_waits_until_a_backend_listens_on_its_earlier_ports_or_on_a_new_one() {
    let mut website = deployed(&only(server(json!({"EARLY_PORT": "4369"}))));
    for (environment, seconds) in [
        (json!({"EARLY_PORT": "4369", "DELAY": "40"}), 40..50),
        (json!({"EARLY_PORT": "4369", "PORTS": "9090"}), 0..15),
        (json!({"DELAY": NEVER}), 90..100),
        (json!({"DELAY": NEVER, "WORD": "a worker"}), 0..15),
    ] {
        let taken = seconds_of_deploy(&mut website, server(environment.clone()));
        assert!(seconds.contains(&taken), "{environment} has taken {taken} s");
        assert_eq!(website.health().state.as_str(), "running");
    }
}

#[test]
fn a_first_deploy_waits_until_a_database_listens() {
    let database =
        json!({"image": "mariadb", "environment": {"PORTS": "3306", "DELAY": "40"}, "volumes": ["/var/lib/mysql"]});
    assert!((40..50).contains(&seconds_of_deploy(&mut Website::new(), database)));
}

#[test]
fn a_restart_keeps_a_sites_only_task_until_its_successor_answers() {
    let mut website = deployed(&only(site(json!({"DELAY": "12"}))));
    let old = website.serving("web");
    website.visit(&[FRONT_PAGE], OFTEN);
    website.restart();
    website.pass(Duration::from_secs(20));
    let new = website.serving("web");
    assert!(new.len() == 1 && new != old, "{old:?} {new:?}");
    assert_no_visitor_got_an_error(&website);
}

#[test]
fn a_site_that_opens_another_port_first_has_the_whole_time_to_start() {
    let compose = |word: &str| {
        let mut web = server(json!({"EARLY_PORT": "4369", "DELAY": "70", "WORD": word}));
        web["deploy"]["labels"] = json!({"skep.http": "http://shop.test", "skep.http.port": "8080"});
        only(web)
    };
    let mut website = deployed(&compose("first"));
    assert_eq!(website.exit_code(), 0);
    assert_eq!(website.deploy(&compose("second")), Outcome::Deployed);
}
