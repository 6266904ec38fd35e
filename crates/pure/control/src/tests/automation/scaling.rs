//! Tests of autoscaling: a service's number of tasks follows the load that the hosts report.

use skep_model::deploys::automation::scale::Obstacle;
use skep_model::routing::load::{READING_PERIOD, Reading, RequestLoad};

use super::*;

struct Scaled {
    world: World,
    id: ServiceId,
    loads: Loads,
}

impl Scaled {
    fn new(labels: &str, count: u64) -> Self {
        let mut world = swarm(2);
        let id = world.automate("web", &format!("skep.scale.cooldown=60s; {labels}"), |spec| replicas(spec, count));
        Self { world, id, loads: Loads::default() }
    }

    /// Each host reports its load as requests and as its tasks' cores. Returns the number of tasks afterwards.
    fn under(&mut self, load_of_hosts: &[f64], seconds: u64) -> usize {
        for _ in 0..seconds / READING_PERIOD.as_secs() {
            self.world.pass(READING_PERIOD);
            let running = self.world.running(&self.id);
            let reports = Vec::from_iter(self.world.hosts.keys().zip(load_of_hosts).map(|(node, load)| {
                let own = Vec::from_iter(running.iter().filter(|task| task.node_id.as_ref() == Some(node)));
                let cores = own.iter().map(|task| (task.id.clone(), load / own.len() as f64)).collect();
                let requests = RequestLoad { in_flight: *load, was_used: *load > 0.0, canary: None };
                (
                    node.clone(),
                    LoadReport::Reading(Reading {
                        cores,
                        memory_bytes: Default::default(),
                        requests: [(self.id.clone(), requests)].into(),
                    }),
                )
            }));
            self.world.hear(&mut self.loads, reports);
        }
        self.world.running(&self.id).len()
    }

    fn obstacle(&self) -> Option<Obstacle> {
        self.world.record_of(&self.id).scaling.unwrap().obstacle
    }
}

const TARGETS: [&str; 2] = ["skep.scale=2..12; skep.scale.requests=10", "skep.scale=2..12; skep.scale.cpu=10"];

#[test]
fn five_times_the_load_has_its_tasks_within_15_seconds_and_they_stay_for_the_cooldown() {
    for labels in TARGETS {
        let mut web = Scaled::new(labels, 2);
        let before = web.world.view().service(&web.id).cloned();
        assert_eq!(web.under(&[9.8, 9.8], 60), 2);
        assert_eq!(web.under(&[49.0, 49.0], 14), 10);
        assert_eq!(web.under(&[49.0, 49.0], 80), 10);
        assert_eq!(web.under(&[9.8, 9.8], 58), 10);
        assert_eq!(web.under(&[9.8, 9.8], 64), 2);
        assert_eq!(web.world.view().service(&web.id).cloned(), before);
    }
}

#[test]
fn a_load_near_the_target_writes_nothing() {
    let mut web = Scaled::new(TARGETS[0], 4);
    let entries = web.world.entries;
    assert_eq!((web.under(&[21.5, 21.5], 130), web.world.entries), (4, entries));
}

#[test]
fn a_load_that_is_partly_unknown_adds_tasks_and_takes_none_away() {
    for (labels, loads) in TARGETS.into_iter().zip([&[1.0, f64::NAN][..], &[1.0]]) {
        let mut web = Scaled::new(labels, 4);
        assert_eq!((web.under(loads, 140), web.obstacle()), (4, Some(Obstacle::Unmeasured)));
        assert_eq!(web.under(&[500.0], 20), 12);
        assert_eq!((web.under(&[500.0, 500.0], 4), web.obstacle()), (12, Some(Obstacle::AtMaximum)));
    }
}

#[test]
fn a_new_leader_takes_nothing_away_for_a_whole_cooldown() {
    let mut web = Scaled::new(TARGETS[0], 6);
    assert_eq!(web.under(&[1.0, 1.0], 50), 6);
    web.loads = Loads::default();
    assert_eq!([web.under(&[1.0, 1.0], 58), web.under(&[1.0, 1.0], 6)], [6, 2]);
}

#[test]
fn an_idle_service_sleeps_and_wakes_for_a_request_or_a_new_template() {
    let mut web = Scaled::new("skep.scale=0..1", 1);
    assert_eq!([web.under(&[0.0, 0.01], 70), web.under(&[0.0, 0.0], 64)], [1, 0]);
    web.world.hear(&mut web.loads, ["n1", "n2"].map(|node| (node_id(node), LoadReport::Wake(web.id.clone()))));
    assert_eq!(web.world.serving_images(&web.id), "ok");
    assert_eq!([web.under(&[0.0, 0.0], 58), web.under(&[0.0, 0.0], 10)], [1, 0]);
    web.world.release(&web.id, "new");
    assert_eq!([web.under(&[0.0, 0.0], 58), web.under(&[0.0, 0.0], 10)], [1, 0]);
}

#[test]
fn new_bounds_hold_at_once_and_the_replicas_only_without_the_label() {
    let Scaled { mut world, id, .. } = Scaled::new(TARGETS[0], 6);
    world.amend(&id, |spec| replicas(spec, 3));
    assert_eq!(world.running(&id).len(), 6);
    world.amend(&id, |spec| set_labels(spec, "skep.scale=1..5"));
    assert_eq!(world.running(&id).len(), 5);
    world.amend(&id, |spec| spec.labels.clear());
    assert_eq!(world.running(&id).len(), 3);
}
