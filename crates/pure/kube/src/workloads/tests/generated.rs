//! Property tests of rollouts under random readiness changes, node failures, deletions and updates. Limits such as
//! `maxSurge` and `maxUnavailable` are checked after each decision of the leader.

use std::collections::BTreeSet;

use skep_control::{IdSource, SeededIds};
use skep_model::NodeId;
use skep_model::nodes::node::NodeState;
use skep_model::services::pod_status::PodStatus;
use skep_model::services::task::TaskStatus;
use skep_model::worker::assignment::TaskReport;
use skep_store::{Change, View};

use super::*;

const SEEDS: u64 = 10;
const STEPS: usize = 200;

struct Chaos {
    web: Web,
    dice: SeededIds,
    replicas: usize,
}

impl Chaos {
    fn below(&mut self, bound: usize) -> usize {
        (self.dice.next_id() % bound as u128) as usize
    }

    fn disturb(&mut self) {
        let node = NodeId::from_bits(self.below(3) as u128 + 1);
        match self.below(40) {
            choice @ 0..3 => self.web.set_image(["one", "two", "bad"][choice]),
            3 => {
                self.replicas = self.below(7);
                self.web.patch(json!({"spec": {"replicas": self.replicas}}));
            }
            4 => self.web.cut_off(&node),
            5..10 => self.bring_back(&node),
            10 => {
                if let Some(pod) = self.web.names("pods").get(self.below(4)) {
                    self.web.cluster.delete("pods", "default", pod).unwrap();
                }
            }
            _ => self.report(),
        }
    }

    fn bring_back(&mut self, id: &NodeId) {
        let cluster = &mut self.web.cluster;
        let node = cluster.view().node(id).unwrap().clone();
        cluster.commit(membership::ready(cluster.view(), id, &node.description, node.status.address, cluster.now));
    }

    /// About half of the tasks on reachable hosts take their next step.
    fn report(&mut self) {
        let view = self.web.cluster.view().clone();
        let mut reports = Vec::new();
        for task in view.tasks().filter(|task| task.status.state >= TaskState::Assigned && is_reachable(&view, task)) {
            let state = match task.desired_state {
                _ if self.below(2) == 0 => continue,
                TaskState::Running if task.spec.container.image == "bad" => TaskState::Starting,
                TaskState::Running if self.below(60) == 0 => TaskState::Failed,
                desired => desired.min(TaskState::Shutdown),
            };
            let pod = Some(Box::new(PodStatus { is_ready: self.below(12) > 0, ..PodStatus::default() }));
            let status = TaskStatus { state, at: self.web.cluster.now, pod, ..TaskStatus::default() };
            reports.push(TaskReport { task_id: task.id.clone(), status });
        }
        self.web.cluster.commit(vec![Change::SetTaskStatus(reports)]);
    }
}

fn is_reachable(view: &View, task: &Task) -> bool {
    task.node_id.as_ref().is_some_and(|id| view.node(id).unwrap().status.state != NodeState::Down)
}

fn may_run(task: &Task) -> bool {
    task.may_be_running() && (task.desired_state == TaskState::Running || task.status.state > TaskState::Ready)
}

fn available(view: &View) -> usize {
    view.tasks().filter(|task| view.is_up(task)).count()
}

/// `check` gets the views before and after a decision, and the replicas. In the end all must heal.
fn run(kind: &str, spec: &Value, check: &dyn Fn(&View, &View, usize)) {
    for seed in 1..=SEEDS {
        println!("seed {seed} of {spec}");
        let mut chaos = Chaos { web: Web::new(kind, spec.clone()), dice: SeededIds(seed << 40), replicas: 4 };
        chaos.web.change(json!({"replicas": chaos.replicas}));
        for _ in 0..STEPS {
            chaos.disturb();
            let cluster = &mut chaos.web.cluster;
            cluster.now = cluster.now.plus(Duration::from_secs(20));
            let before = cluster.view().clone();
            cluster.tick();
            check(&before, cluster.view(), chaos.replicas);
        }
        (1..=3).for_each(|number| chaos.bring_back(&NodeId::from_bits(number)));
        chaos.web.set_image("last");
        let ready = |task: &Arc<Task>| TaskReport {
            task_id: task.id.clone(),
            status: TaskStatus { pod: None, ..task.status.clone() },
        };
        let reports = chaos.web.cluster.view().tasks().map(ready).collect();
        chaos.web.cluster.commit(vec![Change::SetTaskStatus(reports)]);
        chaos.web.pass(10);
        assert_eq!(chaos.web.images(), vec!["last"; chaos.replicas].join(" "));
        assert_eq!(chaos.web.cluster.view().tasks_len(), chaos.replicas);
    }
}

#[test]
fn a_rollout_keeps_its_surge_and_its_available_pods() {
    for (surge, unavailable) in [(1, 0), (0, 1), (2, 2)] {
        let spec = json!({"strategy": {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}});
        run("Deployment", &spec, &|before, after, replicas| {
            assert!(after.tasks().filter(|task| task.is_wanted()).count() <= replicas + surge);
            assert!(available(after) >= available(before).min(replicas.saturating_sub(unavailable)));
        });
    }
}

#[test]
fn recreate_starts_no_pod_beside_one_of_another_template() {
    run("Deployment", &json!({"strategy": {"type": "Recreate"}}), &|before, after, _| {
        let is_started = |task: &&Arc<Task>| may_run(task) && !before.task(&task.id).is_some_and(|task| may_run(task));
        for started in after.tasks().filter(is_started) {
            assert!(!after.tasks().any(|task| may_run(task) && is_reachable(after, task) && task.spec != started.spec));
        }
    });
}

#[test]
fn no_ordinal_runs_twice() {
    for policy in ["OrderedReady", "Parallel"] {
        run("StatefulSet", &json!({"podManagementPolicy": policy}), &|before, after, replicas| {
            let mut slots = BTreeSet::new();
            // A host goes on running a task that the leader has forgotten.
            let forgotten =
                before.tasks().filter(|task| task.status.state > TaskState::Ready && after.task(&task.id).is_none());
            assert_eq!(forgotten.filter(|task| may_run(task)).count(), 0);
            assert!(after.tasks().filter(|task| may_run(task)).all(|task| slots.insert(task.slot)));
            let kept = |view: &View| {
                view.tasks().filter(|task| task.slot <= Some(replicas as u64) && view.is_up(task)).count()
            };
            assert!(kept(after) >= kept(before).min(replicas.saturating_sub(1)));
        });
    }
}
