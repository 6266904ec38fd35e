//! Tests the faults that a web shop meets in its first year. Each fault must raise an alert, and `skep explain` must
//! name the fault's cause first.
//!
//! The measurements here are simulated. The end-to-end tests in `visitors::signals` show that real measurements reach
//! the same code.

use std::time::Duration;

use skep_control::membership;
use skep_model::admin::access::{Role, Token};
use skep_model::admin::settings::Settings;
use skep_model::monitoring::alerts::{Problems, Silence};
use skep_model::monitoring::signals::{DomainAnswer, Fill};
use skep_model::monitoring::timeline::TimelineEntry;
use skep_model::nodes::node::{Availability, NodeSpec};
use skep_model::resource::{ONLY, Resource};
use skep_model::services::service::Mode;
use skep_model::services::task::{TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_monitor::notices::Notifier;
use skep_monitor::signals::Watch;
use skep_monitor::silences::silenced_until;
use skep_store::Change;

use crate::swarm::node_id;
use crate::watched::{Conditions, DISK_BYTES, Watched, page, shop};

const WEB: &str = "shop_web";
const OLD_SERVER: [u8; 4] = [198, 51, 100, 7];
const DAY: Duration = Duration::from_hours(24);

/// Returns the shop some minutes after the fault.
fn after(minutes: u64, fault: impl FnOnce(&mut Conditions)) -> Watched {
    let mut shop = Watched::new();
    assert_eq!(shop.all_alerts, [].into());
    fault(&mut shop.conditions);
    shop.pass_minutes(minutes);
    shop
}

#[track_caller]
fn assert_named(shop: &Watched, alert: &str, service: &str, cause: &str) {
    assert!(shop.alerts.get(alert).is_some_and(|text| text.contains(cause)), "{:#?}", shop.alerts);
    let explanation = shop.explain(service);
    let first = explanation.cause().map(|position| &explanation.findings[position].says);
    assert!(!explanation.as_asked && first.is_some_and(|says| says.contains(cause)), "{explanation:#?}");
}

#[track_caller]
fn assert_ends(shop: &mut Watched, minutes: u64) {
    shop.pass_minutes(minutes);
    assert_eq!(shop.alerts, [].into());
    assert!(shop.explain(WEB).as_asked);
}

#[test]
fn every_seventh_request_fails_and_only_the_log_knows_why() {
    let mut shop = after(7, |it| it.failing_request = 7);
    assert_named(&shop, "task-failing/shop_web", WEB, "Visitors get errors");
    assert_eq!(shop.explain(WEB).findings[0].advice, "See its output with `skep logs -p shop web`.");
    shop.conditions.failing_request = 0;
    assert_ends(&mut shop, 6);
}

#[test]
fn a_few_percent_of_errors_count_after_an_hour() {
    assert_named(
        &after(61, |it| it.failing_request = 25),
        "task-failing/shop_web",
        WEB,
        "in the last 60 minutes failed",
    );
}

#[test]
fn errors_that_only_the_log_has_stay_an_alert_until_they_end() {
    let mut shop = after(6, |it| it.logged_errors = 1);
    assert_named(&shop, "task-failing/shop_web", WEB, "The log of shop_web has");
    shop.pass_minutes(30);
    assert_named(&shop, "task-failing/shop_web", WEB, "against 0.0 in such a time before");
    shop.conditions.logged_errors = 0;
    assert_ends(&mut shop, 3);
}

#[test]
fn the_errors_of_a_services_setup_do_not_make_later_ones_usual() {
    let mut shop = Watched::with(|it| it.logged_errors = 4);
    shop.conditions.logged_errors = 0;
    // The errors have lasted through the deploy, half an hour in all.
    shop.pass_minutes(100);
    shop.conditions.logged_errors = 1;
    shop.pass_minutes(6);
    assert_named(&shop, "task-failing/shop_web", WEB, "The log of shop_web has");
}

/// Returns the alerts that are sent when that of the site follows that of its database.
fn sent_after_the_databases_alert(shop: &mut Watched) -> Vec<String> {
    let mut settings = Settings::default();
    settings.set("alerts.ntfy", Some("http://ntfy.test/topic".into())).expect("a valid setting");
    shop.swarm.commit(vec![shop.swarm.view().put(Resource::new(ONLY, settings))]);
    let (mut notifier, mut present, mut sent) = (Notifier::default(), Problems::new(), Vec::new());
    let mut now = shop.swarm.now;
    for key in ["task-failing/shop_db", "task-failing/shop_web"] {
        present.insert(key.to_owned(), String::new());
        for _ in 0..120 {
            now = now.plus(Duration::from_secs(1));
            for notice in notifier.step(shop.swarm.view(), &present, true, now) {
                sent.extend(notice.started.keys().cloned());
                notifier.sent(&notice, true, now);
            }
        }
    }
    sent
}

#[test]
fn errors_in_a_log_follow_from_the_database_but_a_lost_replica_is_news() {
    let mut compose = shop("node1");
    compose["services"]["web"]["restart"] = "no".into();
    compose["services"]["web"]["deploy"]["replicas"] = 2.into();
    let mut shop = Watched::new();
    shop.deploy(&compose);
    shop.pass_minutes(10);
    shop.conditions.logged_errors = 1;
    shop.pass_minutes(6);
    assert_eq!(sent_after_the_databases_alert(&mut shop), ["task-failing/shop_db"]);
    shop.swarm.crash("web");
    shop.pass_minutes(1);
    assert_eq!(sent_after_the_databases_alert(&mut shop), ["task-failing/shop_db", "task-failing/shop_web"]);
}

#[test]
fn explain_names_each_change_on_the_graph_once_and_the_newest_first() {
    let mut shop = after(7, |it| it.failing_request = 2);
    let entries = [
        ("change", "shop", "anna deployed shop."),
        ("deploy", "shop", "Revision 2 has begun."),
        ("deploy", "shop", "Revision 2 is deployed."),
        ("deploy", "blog", "Another stack is deployed."),
        ("service", "shop_web", "A task has started."),
        ("change", "shop_db", "anna restarted shop_db."),
    ];
    let time = shop.swarm.now.minus(Duration::from_mins(9)).sortable();
    shop.timeline = Vec::from_iter(entries.map(|(kind, subject, text)| TimelineEntry {
        time: time.clone(),
        kind: kind.into(),
        subject: subject.into(),
        text: text.into(),
        ..TimelineEntry::default()
    }));
    let expected = ["Changed 9 minutes ago: anna restarted shop_db.", "Changed 9 minutes ago: Revision 2 is deployed."];
    assert_eq!(shop.explain(WEB).past, expected);
}

#[test]
fn a_closed_path_is_not_blamed_for_the_errors_of_a_site_on_one_host() {
    let shop = after(7, |it| (it.closed_ports, it.failing_request) = (vec![4789], 2));
    assert_named(&shop, "task-failing/shop_web", WEB, "Visitors get errors");
    assert!(!shop.alerts["task-failing/shop_web"].contains("4789"), "{:#?}", shop.alerts);
}

#[test]
fn the_usual_errors_of_a_log_a_short_burst_and_those_of_a_scanner_are_normal() {
    let mut noisy = Watched::with(|it| it.logged_errors = 1);
    noisy.conditions.logged_errors = 2;
    let mut burst = after(1, |it| it.logged_errors = 50);
    burst.conditions.logged_errors = 0;
    let scanned = after(0, |it| (it.logged_errors, it.refused_requests) = (2, 1.0));
    for mut shop in [noisy, burst, scanned] {
        shop.pass_minutes(8);
        assert_eq!(shop.all_alerts, [].into());
    }
}

#[test]
fn a_process_is_stopped_by_a_signal() {
    let mut shop = after(1, |it| it.container.stopped_processes = 1);
    assert_eq!(shop.alerts, [].into());
    shop.pass_minutes(1);
    assert_named(&shop, "task-failing/shop_web", WEB, "is frozen");
}

#[test]
fn a_full_disk_is_not_blamed_for_a_frozen_process() {
    let shop = after(2, |it| (it.container.stopped_processes, it.host.inodes) = (1, Fill { used: 9, limit: 9 }));
    let alert = &shop.alerts["task-failing/shop_web"];
    assert!(alert.contains("is frozen") && !alert.contains("disk"), "{alert}");
    assert!(shop.alerts.contains_key("disk-full/node1"));
}

#[test]
fn the_name_of_a_service_is_mistyped() {
    let mut shop = after(5, |it| it.unknown_name = Some("wroker"));
    assert_named(&shop, "task-failing/shop_web", WEB, "keeps looking up the name wroker");
    assert!(shop.explain(WEB).findings[0].advice.ends_with("Did you mean worker?"));
    shop.conditions.unknown_name = None;
    assert_ends(&mut shop, 2);
}

#[test]
fn open_files_leak() {
    let shop = after(1, |it| it.container.open_files = Fill { used: 1023, limit: 1024 });
    assert_named(&shop, "task-failing/shop_web", WEB, "1023 open files");
}

#[test]
fn a_child_is_killed_for_memory() {
    let mut shop = after(1, |it| it.container.memory_kills = 1);
    assert_named(
        &shop,
        "task-failing/shop_web",
        WEB,
        "killed for lack of memory (1 since its start). Its limit is 64 MiB",
    );
    assert_ends(&mut shop, 15);
}

#[test]
fn the_database_is_scaled_to_zero() {
    let mut shop = Watched::new();
    let db = shop.swarm.view().service_named("shop_db").unwrap();
    let (service_id, mut spec) = (db.id.clone(), Box::new(db.spec.clone()));
    spec.mode = Mode::Replicated { replicas: 0 };
    shop.swarm.commit(vec![Change::SetServiceSpec { service_id, spec }]);
    shop.conditions.failing_request = 2;
    shop.pass_minutes(2);
    assert_named(&shop, "task-failing/shop_web", WEB, "shop_web uses shop_db, which is scaled to 0");
}

#[test]
fn the_overlays_port_is_closed() {
    let mut shop = after(2, |it| it.closed_ports = vec![4789]);
    assert_named(&shop, "network-closed/swarm", WEB, "port 4789/udp is closed from node1 to node2");
    shop.conditions.closed_ports.clear();
    assert_ends(&mut shop, 2);
}

#[test]
fn the_backups_of_its_database_fail() {
    let mut shop = Watched::new();
    shop.alerts.insert("backup-failed/shop_data".into(), "The key was revoked.".into());
    assert_named(&shop, "backup-failed/shop_data", WEB, "The key was revoked");
}

#[test]
fn a_task_is_killed_every_six_minutes() {
    let mut shop = Watched::new();
    for _ in 0..3 {
        shop.swarm.crash("worker");
        shop.pass_minutes(6);
    }
    assert_named(&shop, "task-failing/shop_worker", "shop_worker", "failed 3 times in the last 60 minutes");
    assert_ends(&mut shop, 10);
}

#[test]
fn a_job_that_is_due_each_minute_hangs() {
    let mut watched = Watched::new();
    watched.deploy(&shop("node2"));
    for minutes in [5, 30] {
        watched.pass_minutes(minutes);
        assert_named(&watched, "task-failing/shop_report", "shop_report", "A run of shop_report has taken");
    }
}

#[test]
fn a_worker_exits_with_zero() {
    let mut shop = Watched::new();
    let view = shop.swarm.view();
    let task = view.tasks_of_service(&view.service_named("shop_worker").unwrap().id).next().unwrap();
    let status = TaskStatus { state: TaskState::Complete, at: shop.swarm.now, ..TaskStatus::default() };
    shop.swarm.commit(vec![Change::SetTaskStatus(vec![TaskReport { task_id: task.id.clone(), status }])]);
    shop.pass_minutes(1);
    assert_named(&shop, "task-failing/shop_worker", "shop_worker", "has exited with code 0");
    assert!(shop.explain("shop_worker").findings[0].advice.contains("`skep restart -p shop worker`"));
    shop.swarm.restart("worker");
    assert_ends(&mut shop, 1);
}

#[test]
fn the_hosts_resolver_dies() {
    let mut shop = after(7, |it| it.has_resolver = false);
    assert_named(&shop, "lookups-failing/node1", WEB, "DNS fails on node node1");
    shop.conditions.has_resolver = true;
    assert_ends(&mut shop, 3);
}

#[test]
fn every_answer_takes_six_seconds_also_for_the_next_leader() {
    let mut shop = after(2, |it| it.page_time = Duration::from_secs(6));
    for minutes in [0, 1, 90] {
        shop.pass_minutes(minutes);
        assert_named(&shop, "task-failing/shop_web", WEB, "has answered in 6.0 s");
        shop.watch = Watch::default();
    }
    shop.conditions.page_time = Duration::from_millis(20);
    assert_ends(&mut shop, 1);
}

#[test]
fn the_limit_of_cpu_is_far_too_low() {
    let shop = after(2, |it| (it.page_time, it.throttled_share) = (Duration::from_secs(4), 0.8));
    assert_named(&shop, "task-failing/shop_web", WEB, "of the last minute, by its limit of 0.5 CPUs");
}

#[test]
fn a_web_port_is_closed_on_one_host() {
    let mut shop = after(2, |it| it.closed_ports = vec![80, 443]);
    assert_named(&shop, "port-closed/node2", WEB, "Ports 80 and 443 of node node2 are closed");
    shop.conditions.closed_ports.clear();
    assert_ends(&mut shop, 2);
}

#[test]
fn a_record_names_an_old_server() {
    for answer in [DomainAnswer::NoAnswer("Connection refused".into()), page(404, "Not found", false)] {
        let shop = after(2, |it| it.domain.as_mut().unwrap().extend([(OLD_SERVER.into(), answer)]));
        assert_named(&shop, "task-failing/shop_web", WEB, "its DNS record leads to 198.51.100.7");
    }
}

#[test]
fn a_leader_judges_a_domain_only_by_its_own_earlier_success() {
    for (next_leader, has_alert) in [(1, true), (2, false)] {
        let mut shop = after(0, |it| it.domain = Err("it has no address".into()));
        (shop.watch, shop.leader) = (Watch::default(), node_id(next_leader));
        shop.pass_minutes(3);
        assert_eq!(shop.alerts.contains_key("task-failing/shop_web"), has_alert, "node{next_leader}");
    }
}

#[test]
fn a_public_domain_without_a_record_is_explained_and_sends_no_alert() {
    let mut watched = Watched::with(|it| it.domain = Err("it has no DNS record".into()));
    assert!(watched.explain(WEB).as_asked, "shop.test is a private name");
    let mut compose = shop("node1");
    compose["services"]["web"]["deploy"]["labels"]["skep.http"] = "http://shop.example.com".into();
    watched.deploy(&compose);
    watched.all_alerts.clear();
    watched.pass_minutes(2);
    assert_eq!(watched.explain(WEB).findings[0].says, "The managers find no DNS record of http://shop.example.com.");
    assert_eq!(watched.all_alerts, [].into());
}

#[test]
fn a_busy_host_explains_only_slowness() {
    let mut shop = after(2, |it| (it.host.pressure.cpu, it.page_time) = (100.0, Duration::from_secs(4)));
    assert_named(&shop, "task-failing/shop_web", WEB, "waited for the CPU");
    assert!(shop.explain("shop_db").as_asked);
    shop.conditions.failing_request = 1;
    shop.pass_minutes(2);
    assert_named(&shop, "task-failing/shop_web", WEB, "Visitors get errors");
    assert!(!shop.alerts["task-failing/shop_web"].contains("CPU"), "{:#?}", shop.alerts);
}

fn kill(shop: &mut Watched, node: u8) {
    let change = membership::down(shop.swarm.view(), &node_id(node), "heartbeat failure", shop.swarm.now);
    shop.swarm.commit(Vec::from_iter(change));
}

#[test]
fn a_drained_host_may_be_off_for_an_hour() {
    let mut shop = Watched::new();
    let node = shop.swarm.view().node(&node_id(3)).unwrap().clone();
    let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
    shop.swarm.commit(vec![Change::SetNodeSpec { node_id: node.id.clone(), spec }]);
    kill(&mut shop, 3);
    shop.pass_minutes(2);
    assert_eq!(shop.all_alerts, [].into());
    shop.swarm.pass(Duration::from_hours(1));
    shop.pass_minutes(1);
    assert!(shop.alerts.contains_key("node-down/node3"), "{:#?}", shop.alerts);
}

#[test]
fn the_silence_of_a_dead_host_covers_what_needs_its_data() {
    let mut shop = Watched::new();
    let silence = Silence { subject: "node1".into(), until: shop.swarm.now.plus(DAY) };
    shop.swarm.commit(vec![shop.swarm.view().put(Resource::new("node1", silence))]);
    let keys = ["volume-waiting/shop_data", "task-failing/shop_web", "node-down/node2"];
    let silenced = |shop: &Watched| keys.map(|key| silenced_until(shop.swarm.view(), key, shop.swarm.now).is_some());
    assert_eq!(silenced(&shop), [false; 3]);
    kill(&mut shop, 1);
    assert_eq!(silenced(&shop), [true, true, false]);
}

#[test]
fn no_inodes_are_left() {
    let shop = after(1, |it| it.host.inodes = Fill { used: 1000, limit: 1000 });
    assert_named(&shop, "disk-full/node1", "shop_db", "0 inodes are left");
}

#[test]
fn a_disk_warns_by_its_time_left_and_again_when_it_is_full() {
    let mut shop = after(25, |it| it.disk_growth_per_step = DISK_BYTES as f64 / 2.0 / (70.0 * 12.0));
    assert_named(&shop, "disk-filling/node1", "shop_db", "% full. It may be full in 5");
    assert!(!shop.alerts.contains_key("disk-full/node1"));
    shop.pass_minutes(45);
    assert_named(&shop, "disk-full/node1", "shop_db", "is full");
}

#[test]
fn a_disk_that_fills_within_half_an_hour_warns_in_time_and_one_large_image_does_not() {
    let steps_of_half_an_hour = 30.0 * 12.0;
    let filling = after(12, |it| it.disk_growth_per_step = DISK_BYTES as f64 / 2.0 / steps_of_half_an_hour);
    assert_named(&filling, "disk-filling/node1", "shop_db", "It may be full in 2");
    assert_eq!(after(12, |it| it.usage.disk += DISK_BYTES as f64 / 5.0).all_alerts, [].into());
}

#[test]
fn a_host_runs_out_of_memory_or_tracked_connections() {
    assert_named(
        &after(7, |it| it.usage.memory = (63_u64 << 30) as f64),
        "memory-full/node1",
        WEB,
        "95% of its 64 GiB",
    );
    let shop = after(1, |it| it.host.tracked_connections = Fill { used: 65_000, limit: 65_536 });
    assert_named(&shop, "kernel-limit/node1", WEB, "65000 tracked connections");
}

#[test]
fn only_a_token_that_was_used_warns_before_it_expires() {
    let mut shop = Watched::new();
    let now = shop.swarm.now;
    for (name, days_left, used_at) in [("ci", 10, Some(now)), ("unused", 10, None), ("young", 40, Some(now))] {
        let token = Token::new(Role::Admin, name.into(), now.minus(DAY * 80), Some(now.plus(DAY * days_left)));
        shop.swarm.commit(vec![shop.swarm.view().put(Resource::new(name, Token { used_at, ..token }))]);
    }
    shop.pass_minutes(1);
    assert_eq!(Vec::from_iter(shop.alerts.keys()), ["token-ending/ci"]);
}

#[test]
fn unusual_but_healthy_setups_raise_nothing() {
    let from_the_start: [fn(&mut Conditions); 5] = [
        |it| (it.domain, it.closed_ports) = (Err("a private name".into()), vec![80, 443]),
        |it| it.domain = Ok([(OLD_SERVER.into(), DomainAnswer::NoAnswer("a router without hairpin".into()))].into()),
        |it| it.has_resolver = false,
        |it| it.page_time = Duration::from_secs(3),
        |it| (it.host.pressure.cpu, it.throttled_share) = (100.0, 0.5),
    ];
    for setup in from_the_start {
        let mut shop = Watched::with(setup);
        shop.pass_minutes(10);
        assert_eq!(shop.all_alerts, [].into());
    }
    let later: [fn(&mut Conditions); 2] = [
        |it| {
            (it.domain, it.closed_ports) = (Ok([(OLD_SERVER.into(), page(403, "Captcha", true))].into()), vec![80, 443])
        },
        |it| it.usage.disk += DISK_BYTES as f64 / 3.0,
    ];
    for change in later {
        assert_eq!(after(30, change).all_alerts, [].into());
    }
}
