//! Tests of the automation labels: wrong values are refused, and the labels of other tools are translated.

use super::images::ImageUpdates;
use super::other_tools::{tool_of, translate};
use super::{AutomationRecord, Feature, Policy};
use crate::Timestamp;
use crate::deploys::validate;
use crate::services::service::{EndpointSpec, Mode, PortConfig, ServiceSpec};
use crate::services::task::Mount;

fn spec(labels: &str) -> ServiceSpec {
    let pairs = labels.split("; ").map(|pair| pair.split_once('=').unwrap());
    let labels = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let mut spec = ServiceSpec { name: "web".into(), labels, ..ServiceSpec::default() };
    spec.task.container.image = "app".into();
    spec
}

#[track_caller]
fn assert_refused(spec: &ServiceSpec, part: &str) {
    let error = validate::service(spec).expect_err(part).0;
    assert!(error.contains(part), "{error}");
}

#[test]
fn a_wrong_value_is_refused_with_the_right_form() {
    for (labels, part) in [
        ("skep.cron=daily", "such as `30 2 * * *`"),
        ("skep.cron=0 0 30 2 *", "a day that no year has"),
        ("skep.cron=@daily; skep.cron.zone=Berlin", "such as Europe/Berlin"),
        ("skep.cron=@daily; skep.cron.overlap=allow", "skip, wait or replace"),
        ("skep.cron=@daily; skep.cron.timeout=4294967295d", "from 1s to 30d"),
        ("skep.cron.timeout=1h", "no effect without the label skep.cron"),
        ("skep.cron=@daily; skep.scale=0..1", "without a schedule"),
        ("skep.scale=5..2", "MIN..MAX"),
        ("skep.scale=2..5", "add a target"),
        ("skep.scale=2..5; skep.scale.cpu=NaN", "such as 0.5"),
        ("skep.rebalance=true", "such as 5m"),
        ("skep.place.with=db; skep.place.apart=db", "db is in skep.place.with"),
        ("skep.place.with=", "such as db,cache"),
        ("skep.priority=high", "from -1000 to 1000"),
        ("skep.canary=10%", "such as 10%,10m"),
        ("skep.image.update=true", "@daily"),
        ("skep.image.update=@daily; skep.image.tags=^1", "latest is no version"),
    ] {
        assert_refused(&spec(labels), part);
    }
}

#[test]
fn automation_that_would_give_a_volume_two_writers_is_refused() {
    let with_volume = |labels| {
        let mut spec = spec(labels);
        spec.task.container.mounts.push(Mount { source: "data".into(), target: "/data".into(), ..Mount::default() });
        spec
    };
    assert_refused(&with_volume("skep.canary=10%,10m"), "writes to a volume");
    assert_refused(&with_volume("skep.rebalance=5m"), "writes to a volume");
    assert_refused(&with_volume("skep.scale=1..2; skep.scale.cpu=1"), "several tasks would write");
    let sleeper = with_volume("skep.scale=0..1");
    assert_eq!(validate::service(&sleeper), Ok(()));
    // Its volume would have no home, so it could wake on an empty one.
    assert_refused(&ServiceSpec { mode: Mode::Replicated { replicas: 2 }, ..sleeper }, "several tasks would write");
}

#[test]
fn a_service_with_a_published_port_cannot_sleep() {
    let ports = vec![PortConfig { target_port: 80, ..PortConfig::default() }];
    let endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
    assert_refused(&ServiceSpec { endpoint, ..spec("skep.scale=0..1") }, "a published port bypasses it");
}

#[test]
fn the_chosen_tag_is_in_the_range_and_written_like_the_present_one() {
    let updates = ImageUpdates::read(&spec("skep.image.update=@daily; skep.image.tags=^1.4").labels).unwrap().unwrap();
    let tags = ["1.4.0", "1.9.1", "1.10.0", "1.11.0-rc1", "1.12", "2.0.0", "1.5.0-alpine", "latest"].map(String::from);
    for (present, chosen) in
        [("1.4.0", "1.10.0"), ("1.4.0-alpine", "1.5.0-alpine"), ("1.4", "1.12"), ("2.0.0", "2.0.0")]
    {
        assert_eq!(updates.choose_tag(present, &tags), chosen);
    }
}

#[test]
fn other_tools_labels_become_skeps_and_the_rest_is_named() {
    for (given, meant) in [
        (
            "swarm.cronjob.enable=true; swarm.cronjob.schedule=0 * * * * ?",
            "skep.cron=0 * * * * ?; skep.cron.overlap=replace",
        ),
        ("swarm.autoscaler=true; swarm.autoscaler.maximum=4", "skep.scale=1..4; skep.scale.cpu=0.85"),
        ("shepherd.enable=true", "skep.image.update=@every 5m; skep.image.action=update"),
        ("diun.enable=true", "skep.image.update=@daily; skep.image.action=notify"),
    ] {
        let service = spec(&format!("{given}; orbiter.up=3"));
        let mut translation = translate(&service).unwrap();
        translation.labels.retain(|key, _| key.starts_with("skep."));
        assert_eq!(translation.labels, spec(meant).labels);
        assert_eq!(Vec::from_iter(translation.unused.into_keys()), ["orbiter.up"]);
    }
    let mut tool = spec("swarm.cronjob.enable=true");
    assert!(translate(&tool).is_err());
    tool.task.container.image = "crazymax/swarm-cronjob:1.16".into();
    assert_eq!(tool_of(&tool), Some("swarm-cronjob"));
}

#[test]
fn a_service_for_which_watchtower_may_not_pull_follows_no_registry() {
    let service = spec("com.centurylinklabs.watchtower.enable=true; com.centurylinklabs.watchtower.no-pull=true");
    assert_eq!(translate(&service).unwrap().labels, service.labels);
}

#[test]
fn ofelias_variables_are_one_pair_or_a_list() {
    let read = |text: &str| {
        let job = "ofelia.enabled=true; ofelia.job-exec.a.schedule=@daily; ofelia.job-exec.a.command=env";
        let service = spec(&format!("{job}; ofelia.job-exec.a.environment={text}"));
        translate(&service).map(|translation| translation.commands["a"].env.clone())
    };
    assert_eq!(read("A=1, 2").unwrap(), ["A=1, 2"]);
    assert_eq!(read(r#"["A=1", "B="]"#).unwrap(), ["A=1", "B="]);
    for wrong in ["A", "=1", "[A=1]"] {
        assert!(read(wrong).unwrap_err().0.contains("must be NAME=value"), "{wrong}");
    }
}

#[test]
fn labels_about_backups_are_named_with_a_reason_where_they_have_no_effect() {
    let mut service = spec("docker-volume-backup.stop-during-backup=true; docker-volume-backup.archive-pre=sync");
    let unused = |service: &ServiceSpec| translate(service).unwrap().unused_in_words();
    assert!(unused(&service).unwrap().contains("archive-pre (only"));
    service.task.container.mounts.push(Mount { source: "data".into(), target: "/data".into(), ..Mount::default() });
    assert_eq!(unused(&service), None);
    service.labels.insert("skep.backup.consistency".into(), "live".into());
    assert!(unused(&service).unwrap().starts_with("docker-volume-backup.stop-during-backup (only"));
}

#[test]
fn a_busy_feature_does_not_push_out_the_decisions_of_another() {
    let mut record = AutomationRecord::default();
    record.note(Feature::Image, Timestamp::ZERO, "image");
    (0..50).for_each(|_| record.note(Feature::Scale, Timestamp::ZERO, "scale"));
    let earlier = record.clone();
    record.note(Feature::Scale, Timestamp::ZERO, "last");
    assert_eq!((record.notes.len(), record.notes[0].text.as_str()), (11, "image"));
    assert_eq!(record.notes_since(Some(&earlier)), &record.notes[10..]);
}
