//! Tests that each kind of automation keeps its guarantees across changes of leader and with clocks that disagree.

use std::collections::BTreeSet;

use skep_model::Timestamp;
use skep_model::deploys::automation::Feature;
use skep_model::deploys::automation::cron::{Run, RunState};
use skep_model::services::task::TaskState;
use skep_store::{Batch, Change};

use super::*;
use crate::LogKind;

const BY_REQUESTS: LabelList = &[("skep.scale", "1..8"), ("skep.scale.requests", "10"), ("skep.scale.cooldown", "12s")];
const BY_CPU: LabelList =
    &[("skep.scale", "1..8"), ("skep.scale.cpu", "0.5"), ("skep.scale.warm-up", "2s"), ("skep.scale.cooldown", "12s")];

/// Three managers that run the tasks, too.
fn swarm() -> World {
    let mut world = begin(Options { seed: 1, log: LogKind::Model, trace: true }, 3, 0);
    world.set_clocks(0);
    world
}

impl World {
    /// The clocks differ by up to three seconds.
    fn set_clocks(&mut self, skew_ms: i64) {
        for (host, error_ms) in self.all_hosts().into_iter().zip([0, 1_500, -1_500]) {
            self.fault(Fault::Clock { host, skew_ms: skew_ms + error_ms, drift_ppm: 0 });
        }
    }

    /// The story goes to the test's output, which is shown after a failure.
    #[track_caller]
    fn pass(&mut self, seconds: f64) {
        self.run_for(Duration::from_secs_f64(seconds));
        self.trace.take_lines().iter().filter(|line| line.starts_with('*')).for_each(|line| println!("{line}"));
        assert_eq!(self.violation, None);
    }

    #[track_caller]
    fn within(&mut self, seconds: f64, is_reached: impl Fn(&Self) -> bool) {
        let deadline = self.now + Duration::from_secs_f64(seconds);
        while !is_reached(self) {
            assert!(self.now < deadline, "not reached within {seconds} s");
            self.pass(0.05);
        }
    }

    fn kill_leader(&mut self) {
        let host = self.leading_host().unwrap();
        self.fault(Fault::Crash { host, how: Crash::Process, back_after: SECOND / 2 });
        self.within(10.0, |world| world.leading_host().is_some());
    }

    fn follower(&self) -> HostId {
        self.all_hosts().into_iter().find(|host| Some(*host) != self.leading_host()).unwrap()
    }

    fn switch_off(&mut self, host: HostId, seconds: u32) {
        self.fault(Fault::Crash { host, how: Crash::Power, back_after: seconds * SECOND });
    }

    fn record(&self, name: &str) -> AutomationRecord {
        let view = self.newest_view();
        view.find_service(name).ok().and_then(|service| view.automation(&service.id)).cloned().unwrap_or_default()
    }

    fn decisions(&self, name: &str, feature: Feature) -> u64 {
        self.record(name).totals.get(&feature).copied().unwrap_or(0)
    }

    fn runs_of_job(&self) -> Vec<Run> {
        self.record("job").timetable.unwrap_or_default().runs
    }

    fn image_of(&self, name: &str) -> String {
        self.newest_view().find_service(name).unwrap().spec.task.container.image.clone()
    }

    fn update_web(&mut self, image: &str) {
        self.ask_leader(UserRequest::Image { name: "web".into(), image: image.into() });
        self.within(1.0, |world| world.image_of("web") == image);
    }

    /// Number of serving tasks on each host.
    fn spread(&self, name: &str) -> Vec<usize> {
        let view = self.newest_view();
        let counts = self.hosts.iter().map(|host| {
            let own = view.tasks_of_node(&host.node_id).filter(|task| task.service_name == name);
            own.filter(|task| task.is_wanted() && task.status.state == TaskState::Running).count()
        });
        counts.collect()
    }

    fn count(&self, name: &str) -> usize {
        self.spread(name).iter().sum()
    }
}

#[test]
fn twenty_killed_leaders_repeat_no_due_time_and_lose_few() {
    let mut world = swarm();
    world.create(service("job", "chore:1", 1, &[("skep.cron", "@every 2s")]));
    let mut started = BTreeSet::new();
    for round in 0..20 {
        world.pass(3.0 + f64::from(round) / 10.0);
        world.kill_leader();
        started.extend(world.runs_of_job().iter().filter_map(|run| run.iteration.and(run.due)));
    }
    // An election and a clock that is three seconds ahead can cost two due times.
    let gaps = Vec::from_iter(started.iter().zip(started.iter().skip(1)).map(|(one, next)| next.since(*one).as_secs()));
    assert!(gaps.len() >= 25 && gaps.iter().all(|gap| *gap <= 8), "{gaps:?}");
}

#[test]
fn managers_that_were_off_for_200_periods_make_one_run() {
    let mut world = swarm();
    world.create(service("job", "chore:1", 1, &[("skep.cron", "* * * * *")]));
    world.pass(2.0);
    world.all_hosts().into_iter().for_each(|host| world.switch_off(host, 200 * 60));
    world.pass(200.0 * 60.0 + 10.0);
    assert_eq!(Vec::from_iter(world.runs_of_job().iter().map(|run| run.state)), [RunState::Succeeded]);
}

#[test]
fn a_nightly_job_runs_once_when_summer_time_begins_and_ends() {
    let at = |text: &str| Timestamp::parse_rfc3339(text).unwrap();
    for due in [at("2027-03-28T01:00:00Z"), at("2027-10-31T00:30:00Z")] {
        let mut world = swarm();
        let skew_ms = due.since(world.hosts[0].clock(world.now)).as_millis() as i64 - 4_000;
        world.set_clocks(skew_ms);
        world.create(service("job", "chore:1", 1, &[("skep.cron", "30 2 * * *"), ("skep.cron.zone", "Europe/Berlin")]));
        for half_hours in 1..5 {
            world.pass(4.0);
            world.kill_leader();
            world.set_clocks(skew_ms + half_hours * 1_800_000);
        }
        assert_eq!(Vec::from_iter(world.runs_of_job().iter().map(|run| run.due)), [Some(due)]);
    }
}

#[test]
fn a_leader_whose_clock_was_a_year_ahead_does_not_end_the_schedule() {
    let mut world = swarm();
    world.create(service("job", "chore:1", 1, &[("skep.cron", "@every 2s")]));
    world.pass(3.0);
    world.set_clocks(365 * 86_400_000);
    world.pass(6.0);
    world.set_clocks(0);
    world.kill_leader();
    let earlier = world.runs_of_job().len();
    world.within(8.0, |world| world.runs_of_job()[earlier..].iter().any(|run| run.state == RunState::Succeeded));
}

#[test]
fn the_count_follows_the_load_and_nothing_else() {
    for labels in [BY_REQUESTS, BY_CPU] {
        let mut world = swarm();
        world.create(service("web", "ok:1", 1, labels));
        world.set_demand("web", 9.0);
        world.pass(6.0);
        world.set_demand("web", 45.0);
        world.kill_leader();
        world.within(30.0, |world| world.count("web") == 5);
        let decisions = world.decisions("web", Feature::Scale);
        world.ask_leader(UserRequest::Scale { name: "web".into(), replicas: 2 });
        world.pass(1.0);
        world.update_web("ok:2");
        world.kill_leader();
        world.pass(8.0);
        world.switch_off(world.follower(), 8);
        world.ask_leader(UserRequest::Rollback { name: "web".into() });
        world.pass(16.0);
        assert_eq!((world.count("web"), world.decisions("web", Feature::Scale)), (5, decisions));
        assert_eq!(world.image_of("web"), "ok:1");
        world.set_demand("web", 9.0);
        world.within(30.0, |world| world.count("web") == 1);
    }
}

#[test]
fn requests_on_three_hosts_wake_a_service_once_and_one_open_request_keeps_it_awake() {
    let mut world = swarm();
    world.create(service("web", "ok:1", 1, &[("skep.scale", "0..1"), ("skep.scale.cooldown", "4s")]));
    world.within(15.0, |world| world.decisions("web", Feature::Scale) == 1);
    world.kill_leader();
    world.pass(4.0);
    assert_eq!(world.count("web"), 0);
    world.set_demand("web", 100.0);
    world.within(0.5, |world| world.count("web") == 1);
    world.set_demand("web", 1.0);
    world.kill_leader();
    world.pass(12.0);
    assert_eq!((world.newest_view().tasks().count(), world.decisions("web", Feature::Scale)), (1, 2));

    world.set_demand("web", 0.0);
    world.within(15.0, |world| world.count("web") == 0);
    world.set_demand("web", 1.0);
    world.within(3.0, |world| world.count("web") == 1);
}

#[test]
fn a_host_that_returns_gets_its_share_in_three_moves_and_one_that_comes_and_goes_gets_none() {
    let mut world = swarm();
    world.create(service("shop", "ok:1", 9, &[("skep.rebalance", "6s")]));
    world.within(2.0, |world| world.count("shop") == 9);
    let host = world.follower();
    for _ in 0..3 {
        world.switch_off(host, 4);
        world.pass(8.0);
    }
    assert_eq!((world.spread("shop")[host.0], world.decisions("shop", Feature::Placement)), (0, 0));
    world.within(5.0, |world| world.decisions("shop", Feature::Placement) == 1);
    world.kill_leader();
    world.within(20.0, |world| {
        assert!(world.count("shop") >= 9);
        world.spread("shop") == [3, 3, 3]
    });
    come_to_rest(&mut world);
    assert_eq!((world.decisions("shop", Feature::Placement), world.violation), (3, None));
}

#[test]
fn a_high_priority_evicts_the_fewest_lower_tasks_wherever_the_leader_dies() {
    for delay in [0.02, 0.1, 0.4] {
        let mut world = swarm();
        let mut large = reserving(2, service("large", "stubborn:1", 3, &[]));
        large.task.container.stop_grace_period = Some(3 * SECOND);
        world.create(large);
        world.pass(0.5);
        world.create(reserving(1, service("small", "ok:1", 3, &[])));
        world.create(reserving(1, service("equal", "ok:1", 3, &[("skep.priority", "5")])));
        world.pass(1.0);
        world.create(reserving(4, service("huge", "ok:1", 1, &[("skep.priority", "5")])));
        world.create(reserving(2, service("urgent", "ok:1", 1, &[("skep.priority", "5")])));
        world.pass(delay);
        for _ in 0..2 {
            world.kill_leader();
            world.pass(1.0);
        }
        world.within(10.0, |world| world.count("urgent") == 1);
        assert_eq!(["large", "small", "equal", "huge"].map(|name| world.count(name)), [2, 3, 3, 0]);
        assert_eq!(world.decisions("urgent", Feature::Placement), 1);
    }
}

#[test]
fn services_stay_apart_after_the_loss_of_a_host() {
    for lost in (0..3).map(HostId) {
        let mut world = swarm();
        world.create(service("db", "ok:1", 1, &[]));
        world.pass(0.5);
        world.create(service("batch", "ok:1", 4, &[("skep.place.apart", "db")]));
        world.pass(1.0);
        world.switch_off(lost, 5);
        for _ in 0..20 {
            world.pass(0.5);
            assert!(world.spread("db").iter().zip(world.spread("batch")).all(|(db, batch)| db * batch == 0));
        }
        assert_eq!((world.count("db"), world.count("batch")), (1, 4));
    }
}

#[test]
fn a_pushed_image_is_installed_after_its_age_and_a_broken_one_is_tried_once() {
    let mut world = swarm();
    world.calm = false;
    let first = world.automation.push(FOLLOWED_TAG, false);
    world.create(service("app", &first, 2, &[("skep.image.update", "@every 2s"), ("skep.image.min-age", "10s")]));
    world.pass(5.0);
    let second = world.automation.push(FOLLOWED_TAG, false);
    world.pass(6.0);
    world.kill_leader();
    assert_eq!(world.image_of("app"), first);
    world.within(12.0, |world| world.image_of("app") == second);
    let broken = world.automation.push(FOLLOWED_TAG, true);
    world.within(25.0, |world| world.image_of("app") == broken);
    world.kill_leader();
    world.within(10.0, |world| world.image_of("app") == second);
    come_to_rest(&mut world);
    assert_eq!((world.image_of("app"), world.count("app")), (second, 2));
    assert_eq!((world.automation.manifest_reads, world.violation), (2, None));
}

#[test]
fn only_a_canary_that_is_worse_than_the_old_tasks_is_rolled_back() {
    for (old, in_flight, kept) in [("ok:1", 30.0, "ok:1"), ("faulty:1", 30.0, "faulty:2"), ("ok:1", 0.0, "faulty:2")] {
        let mut world = swarm();
        world.create(service("web", old, 3, &[("skep.canary", "10%,30s")]));
        world.set_demand("web", in_flight);
        world.pass(1.0);
        world.update_web("faulty:2");
        world.pass(3.0);
        world.kill_leader();
        assert_eq!(world.count("web"), 4);
        world.within(40.0, |world| world.record("web").trial.unwrap().verdict.is_some());
        settle(&mut world);
        assert_eq!((world.image_of("web").as_str(), world.violation), (kept, None));
    }
}

#[test]
fn automation_keeps_its_limits_in_storms_and_comes_to_rest() {
    for seed in 0..4 {
        let violation = run_automation(Options { seed, log: LogKind::Model, trace: false }).violation;
        assert_eq!(violation, None, "replay: cargo xtask sim --automation --seed {seed} --trace --model");
    }
}

#[test]
fn a_swarm_counts_as_settled_although_each_check_of_an_image_is_a_write() {
    // In this seed, every such write is on its way to the followers just when the managers are compared.
    assert_eq!(run_automation(Options { seed: 46, log: LogKind::Consensus, trace: false }).violation, None);
}

#[test]
fn the_invariant_finds_a_repeated_due_time_a_wrong_count_a_wrong_eviction_and_a_written_spec() {
    type Edit = fn(&mut AutomationRecord, &mut ServiceSpec);
    let cases: [(Edit, &str); 4] = [
        (
            |record, _| {
                let run = |iteration| Run { due: Some(Timestamp::ZERO), iteration: Some(iteration), ..Run::default() };
                record.timetable.get_or_insert_default().runs = vec![run(1), run(2)];
            },
            "runs twice",
        ),
        (|record, _| record.scaling.as_mut().unwrap().count = 9, "outside its bounds"),
        (
            |record, _| record.note(Feature::Placement, Timestamp::ZERO, "Stopped web.1 to make room for web.2"),
            "evicts",
        ),
        (|_, spec| spec.mode = Mode::Replicated { replicas: 2 }, "without a user"),
    ];
    for (edit, text) in cases {
        let mut world = swarm();
        world.create(service("web", "ok:1", 1, BY_REQUESTS));
        world.pass(1.0);
        let (view, leader) = (world.newest_view(), world.leading_host().unwrap());
        let web = view.find_service("web").unwrap();
        let mut spec = Box::new(web.spec.clone());
        let of_record = view.edit_automation(web, |record| edit(record, &mut spec));
        let changes = vec![of_record, Change::SetServiceSpec { service_id: web.id.clone(), spec }];
        world.log.propose(leader, None, Batch::new(Timestamp::ZERO, changes));
        world.run_for(SECOND);
        assert!(world.violation.unwrap().contains(text), "{text}");
    }
}
