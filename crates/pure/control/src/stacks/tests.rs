//! Tests of deploys, in the test swarm of [`crate::tests`]. The test leader keeps no memory between its decisions, as
//! if it had just been elected.

mod automation;
mod two_copies;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::data::backup::{BackupTarget, RecoveryKey, ReleaseBackup, Retention, Target, TargetSlot};
use skep_model::deploys::stack::plan::{PlannedAction, StackPlan};
use skep_model::deploys::stack::{Condition, Content, Gate, KEPT_REVISIONS, Source, StackService};
use skep_model::nodes::node::Availability;
use skep_model::resource::{ONLY, Owner, Resource, ResourceKey};
use skep_model::services::service::{EndpointSpec, Mode, PortConfig, Service, ServiceSpec, UpdateConfig, UpdateOrder};
use skep_model::services::task::{Mount, RestartCondition, RestartPolicy, Task, TaskState};
use skep_model::{STACK_LABEL, TaskId};
use skep_store::{Batch, Change, Store};

use super::*;
use crate::deploy_plan::plan_deploy;
use crate::tests::{World, replicas};

const STACK: &str = "shop";
const MINUTE: Duration = Duration::from_secs(60);

fn world() -> World {
    let mut world = World::new(3);
    world.forgetful = true;
    world.exits = BTreeMap::from([("done".into(), 0), ("done:2".into(), 0), ("crash".into(), 1)]);
    world.apply(vec![Change::Migrate]);
    world.settle();
    world
}

fn service(name: &str, image: &str, gates: &[(&str, Condition)]) -> (String, StackService) {
    let update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
    let labels = [(STACK_LABEL.to_owned(), STACK.to_owned())].into();
    let mut spec = ServiceSpec { name: name.into(), labels, update, rollback: update, ..ServiceSpec::default() };
    spec.task.container.image = image.into();
    let gate = |(service, condition): &(&str, Condition)| Gate {
        service: (*service).to_owned(),
        condition: *condition,
        restarts: false,
    };
    (name.to_owned(), StackService { spec, gates: gates.iter().map(gate).collect(), ..StackService::default() })
}

/// A database, a migration, an API and two web servers, each waiting for the one before.
fn shop(migration: &str, api: &str, web: &str) -> Content {
    let mut content = content([
        service("db", "db", &[]),
        service("migrate", migration, &[("db", Condition::Healthy)]),
        service("api", api, &[("migrate", Condition::Completed)]),
        service("web", web, &[("api", Condition::Healthy)]),
    ]);
    let job = spec(&mut content, "migrate");
    job.mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    job.task.restart = Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    replicas(spec(&mut content, "web"), 2);
    content
}

fn content<const N: usize>(services: [(String, StackService); N]) -> Content {
    Content { services: services.into(), ..Content::default() }
}

fn spec<'a>(content: &'a mut Content, name: &str) -> &'a mut ServiceSpec {
    &mut content.services.get_mut(name).unwrap().spec
}

fn publishing(name: &str, port: u16) -> (String, StackService) {
    let (name, mut entry) = service(name, "ok", &[]);
    let ports = vec![PortConfig { target_port: 80, published_port: port, ..PortConfig::default() }];
    entry.spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
    (name, entry)
}

fn writing(name: &str, image: &str) -> (String, StackService) {
    let (name, mut entry) = service(name, image, &[]);
    (entry.spec.update, entry.spec.rollback) = (None, None);
    entry.spec.task.container.mounts.push(Mount { source: "data".into(), target: "/data".into(), ..Mount::default() });
    (name, entry)
}

/// Returns the changes with which admission control adds a revision.
fn admitted(view: &View, content: Content, takes_back_writers: bool) -> Vec<Change> {
    let stored = view.get::<Stack>(STACK);
    let number = stored.as_ref().map_or(1, |stack| stack.spec.wanted + 1);
    let status = stored.map(|stack| stack.status.clone()).unwrap_or_default();
    let stack = Stack { wanted: number, ..Stack::default() };
    let (origin, author, source) = (Origin::Files, "root".to_owned(), Source::default());
    let revision = Revision {
        is_tried: false,
        data_step: Default::default(),
        stack: STACK.into(),
        number,
        origin,
        author,
        content,
        source,
        takes_back_writers,
    };
    let owner = Some(Owner::Resource(ResourceKey::of::<Stack>(STACK)));
    let revision = Resource::new(&Revision::key(STACK, number), revision).owned_by(owner);
    vec![view.put(Resource::with_status(STACK, stack, status)), view.put(revision)]
}

impl World {
    fn begin(&mut self, content: Content) {
        self.apply(admitted(self.view(), content, false));
        self.settle();
    }

    fn deploy(&mut self, content: Content) -> Outcome {
        self.begin(content);
        self.finish()
    }

    fn finish(&mut self) -> Outcome {
        self.pass(MINUTE);
        self.outcome(self.view().get::<Stack>(STACK).unwrap().spec.wanted).expect("the deploy has ended")
    }

    fn outcome(&self, number: u64) -> Option<Outcome> {
        self.view().get::<Stack>(STACK)?.status.ended.get(&number).map(|ended| ended.outcome.clone())
    }

    fn named(&self, name: &str) -> Option<&Service> {
        service_of(self.view(), STACK, name).map(|service| &**service)
    }

    fn all_tasks(&self, name: &str) -> Vec<Task> {
        self.named(name).map(|service| self.tasks(&service.id)).unwrap_or_default()
    }

    fn running_ids(&self, name: &str) -> Vec<TaskId> {
        self.running(&self.named(name).unwrap().id).into_iter().map(|task| task.id).collect()
    }

    fn image(&self, name: &str) -> &str {
        &self.named(name).unwrap().spec.task.container.image
    }

    fn edit_stack(&mut self, edit: fn(&mut Stack)) {
        let stored = self.view().get::<Stack>(STACK).unwrap();
        let (mut stack, status) = (stored.spec.clone(), stored.status.clone());
        edit(&mut stack);
        self.apply(vec![self.view().put(Resource::with_status(STACK, stack, status))]);
    }

    fn plan(&self, content: Content) -> StackPlan {
        let mut scratch = Store::from(self.view().clone());
        let batch = Batch::new(self.now, admitted(self.view(), content, false));
        scratch.apply(self.view().index() + 1, 1, &batch).unwrap();
        plan_deploy(self.view(), scratch.read(), STACK, Default::default(), self.now, || false)
    }
}

#[test]
fn a_service_is_created_only_once_its_gates_are_open_and_the_deploy_ends_after_the_monitor_period() {
    let mut world = world();
    world.begin(shop("slow", "api", "web"));
    world.pass(30 * MINUTE);
    assert!(world.named("api").is_none(), "a migration may take any time");
    let rows = progress(world.view(), STACK, world.now);
    assert_eq!((rows[2].name.as_str(), &rows[2].step), ("api", &Step::Waiting(vec!["migrate".into()])));
    world.exit(&world.all_tasks("migrate")[0].id, 0);
    world.pass(Duration::from_secs(4));
    assert_eq!((world.running_ids("web").len(), world.outcome(1)), (2, None));
    assert_eq!(world.finish(), Outcome::Deployed);
    let entries = world.entries;
    world.pass(MINUTE);
    assert_eq!(world.entries, entries);
}

#[test]
fn a_deploy_that_mends_a_login_is_not_failed_by_the_tasks_that_the_old_one_cost() {
    let with_login = |login: &str| {
        let mut content = content([service("web", "private", &[])]);
        spec(&mut content, "web").task.container.pull_auth =
            Some(skep_model::containers::secret::SecretBytes(login.into()));
        content
    };
    let mut world = world();
    assert_eq!(world.deploy(with_login("old")), Outcome::Deployed);
    world.missing.insert("private".into());
    world.exit(&world.running_ids("web")[0], 1);
    world.pass(MINUTE + Duration::from_secs(2));
    assert!(world.all_tasks("web").iter().any(|task| task.status.state == TaskState::Rejected));
    world.missing.clear();
    assert_eq!(world.deploy(with_login("new")), Outcome::Deployed);
    assert_eq!(world.running_ids("web").len(), 1);
}

#[test]
fn a_failed_migration_is_not_repeated_and_stops_no_old_task() {
    let mut world = world();
    assert_eq!(world.deploy(shop("done", "api", "web")), Outcome::Deployed);
    let old = [world.running_ids("api"), world.running_ids("web")];
    let Outcome::TakenBack { failure, migrations } = world.deploy(shop("crash", "api:2", "web:2")) else { panic!() };
    assert_eq!((failure.service.as_str(), migrations), ("migrate", vec!["migrate".to_owned()]));
    assert_eq!(world.view().task(&failure.task.unwrap()).unwrap().status.state, TaskState::Failed);
    assert_eq!(world.all_tasks("migrate").len(), 2);
    assert_eq!([world.running_ids("api"), world.running_ids("web")], old);
}

#[test]
fn a_failure_of_the_last_service_takes_the_whole_stack_back_and_keeps_its_old_tasks() {
    let mut world = world();
    world.deploy(shop("done", "api", "web"));
    let old_webs = world.running_ids("web");
    let mut next = shop("done:2", "api:2", "crash");
    next.services.extend([service("added", "ok", &[])]);
    world.begin(next);
    assert!(world.named("added").is_some(), "its last lines can still be read");
    // It may exit for a while, because its dependency has just been replaced.
    world.pass(MINUTE);
    let outcome = world.finish();
    assert!(matches!(&outcome, Outcome::TakenBack { failure, .. } if failure.service == "web"), "{outcome:?}");
    assert_eq!([world.image("api"), world.image("web")], ["api", "web"]);
    assert!(is_healthy(world.view(), world.named("api").unwrap()));
    assert_eq!(world.running_ids("web"), old_webs);
    assert!(world.named("added").is_none());
    assert_eq!(world.all_tasks("migrate").len(), 2, "a rollback runs no migration");
}

#[test]
fn a_migration_whose_node_dies_fails_the_deploy_and_gets_no_second_task() {
    let mut world = world();
    world.begin(shop("slow", "api", "web"));
    let node = world.all_tasks("migrate")[0].node_id.clone().unwrap();
    world.availability(node.as_str(), Availability::Drain);
    world.pass(MINUTE);
    assert!(world.all_tasks("migrate")[0].is_live(), "a drain lets it finish");
    world.kill(node.as_str());
    let Outcome::NotRestored { failure, .. } = world.finish() else { panic!() };
    assert!(failure.reason.contains("lost its node"), "{}", failure.reason);
    world.pass(60 * MINUTE);
    assert_eq!(world.all_tasks("migrate").len(), 1);
}

#[test]
fn a_migration_that_found_no_node_does_not_run_after_its_deploy_has_failed() {
    let mut world = world();
    let mut content = shop("done", "api", "web");
    spec(&mut content, "migrate").task.placement.get_or_insert_default().constraints.push("node.hostname==n4".into());
    world.begin(content);
    world.pass(11 * MINUTE);
    assert!(matches!(world.finish(), Outcome::NotRestored { .. }));
    world.join("n4");
    world.pass(MINUTE);
    assert_eq!(world.all_tasks("migrate"), []);
}

#[test]
fn a_new_leader_monitors_the_tasks_for_a_whole_period() {
    let mut world = world();
    world.begin(content([service("app", "ok", &[])]));
    world.now = world.now.plus(MINUTE);
    world.steady_since = world.now;
    world.pass(Duration::from_secs(4));
    assert_eq!(world.outcome(1), None);
    assert_eq!(world.finish(), Outcome::Deployed);
}

#[test]
fn a_deploy_ends_only_when_the_replaced_tasks_have_stopped() {
    let mut world = world();
    world.deploy(content([service("app", "ok", &[])]));
    let old = world.running_ids("app").remove(0);
    world.apply(admitted(world.view(), content([service("app", "ok:2", &[])]), false));
    while world.view().task(&old).unwrap().is_wanted() {
        world.work();
        world.lead();
    }
    world.now = world.now.plus(Duration::from_secs(8));
    while world.lead() {}
    assert_eq!(world.outcome(2), None);
    world.settle();
    assert_eq!(world.outcome(2), Some(Outcome::Deployed));
}

#[test]
fn a_newer_deploy_waits_for_a_running_migration_and_then_supersedes_its_deploy() {
    let mut world = world();
    world.begin(shop("slow", "api", "web"));
    world.begin(shop("done", "api:2", "web"));
    world.pass(MINUTE);
    assert_eq!((world.image("migrate"), world.outcome(1)), ("slow", None));
    world.exit(&world.all_tasks("migrate")[0].id, 0);
    assert_eq!((world.finish(), world.outcome(1)), (Outcome::Deployed, Some(Outcome::Superseded)));
    assert_eq!(world.all_tasks("api").len(), 1);
}

#[test]
fn an_edit_by_hand_ends_the_rollout_and_nothing_more_is_written() {
    let mut world = world();
    world.begin(shop("slow", "api", "web"));
    world.edit_stack(|stack| stack.is_edited = true);
    world.exit(&world.all_tasks("migrate")[0].id, 0);
    assert_eq!(world.finish(), Outcome::Interrupted);
    assert!(world.named("api").is_none());
}

#[test]
fn a_new_service_may_fail_twice_and_a_first_deploy_that_fails_stays() {
    let mut world = world();
    world.begin(content([service("app", "crash", &[])]));
    world.pass(Duration::from_secs(6));
    world.exits.clear();
    assert_eq!(world.finish(), Outcome::Deployed);

    let mut world = self::world();
    assert!(matches!(world.deploy(content([service("app", "crash", &[])])), Outcome::NotRestored { .. }));
    assert!(world.named("app").is_some());
}

#[test]
fn an_exit_with_0_ends_a_chore_well_and_fails_a_server() {
    for (entry, is_deployed) in [(service("app", "ok", &[]), true), (publishing("app", 80), false)] {
        let mut world = world();
        let mut content = content([entry]);
        let policy = RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() };
        spec(&mut content, "app").task.restart = Some(policy);
        world.deploy(content.clone());
        spec(&mut content, "app").task.container.image = "done".into();
        assert_eq!(world.deploy(content) == Outcome::Deployed, is_deployed);
    }
}

#[test]
fn a_task_that_finds_no_node_fails_the_deploy_at_its_deadline() {
    let mut world = world();
    world.deploy(content([service("app", "ok", &[])]));
    let mut next = content([service("app", "ok", &[])]);
    spec(&mut next, "app").task.placement.get_or_insert_default().constraints.push("node.hostname==gone".into());
    assert!(world.plan(next.clone()).services[0].problems[0].contains("no suitable node"));
    world.begin(next);
    world.pass(10 * MINUTE);
    let Outcome::TakenBack { failure, .. } = world.finish() else { panic!() };
    assert!(failure.reason.contains("no suitable node"), "{}", failure.reason);
}

#[test]
fn a_new_image_that_has_run_on_a_volume_is_rolled_back_only_on_request() {
    for (is_asked, image) in [(false, "crash"), (true, "db")] {
        let mut world = world();
        world.deploy(content([writing("db", "db")]));
        world.apply(admitted(world.view(), content([writing("db", "crash")]), is_asked));
        let outcome = world.finish();
        assert_eq!((matches!(outcome, Outcome::TakenBack { .. }), world.image("db")), (is_asked, image), "{outcome:?}");
    }
}

#[test]
fn a_renamed_service_gets_its_volume_only_after_the_old_task_has_stopped() {
    let mut world = world();
    world.deploy(content([writing("db", "db")]));
    world.apply(admitted(world.view(), content([writing("postgres", "db")]), false));
    while world.lead() {}
    assert!(world.named("db").is_none() && world.named("postgres").is_none());
    assert_eq!(world.finish(), Outcome::Deployed);
}

#[test]
fn ports_pass_to_a_renamed_service_and_two_services_can_swap_theirs() {
    let mut world = world();
    world.deploy(content([publishing("a", 80), publishing("b", 81)]));
    assert_eq!(world.deploy(content([publishing("a", 81), publishing("b", 80)])), Outcome::Deployed);
    assert_eq!(world.deploy(content([publishing("c", 81), publishing("b", 80)])), Outcome::Deployed);
    assert!(world.named("a").is_none());
}

#[test]
fn a_changed_mode_makes_a_new_service() {
    let mut world = world();
    world.deploy(content([service("app", "ok", &[])]));
    let mut next = content([service("app", "ok", &[])]);
    spec(&mut next, "app").mode = Mode::Global;
    assert_eq!(world.deploy(next), Outcome::Deployed);
    assert_eq!(world.running_ids("app").len(), 3);
}

#[test]
fn ten_revisions_and_the_last_good_one_are_kept_until_the_stack_is_removed() {
    let mut world = world();
    world.deploy(content([service("app", "ok", &[])]));
    for _ in 0..KEPT_REVISIONS + 2 {
        world.deploy(content([service("app", "crash", &[])]));
    }
    let numbers = Vec::from_iter(world.view().revisions(STACK).iter().map(|revision| revision.number));
    assert_eq!(numbers, [1, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13]);
    world.edit_stack(|stack| stack.is_removed = true);
    world.settle();
    assert!(world.view().get::<Stack>(STACK).is_none() && world.view().revisions(STACK).is_empty());
    assert_eq!(world.containers(), 0);
}

#[test]
fn no_number_of_failed_deploys_ends_the_way_back_to_the_backup_of_the_last_good_revision() {
    let mut world = world();
    let (target, key) = (Target::Folder("/backups".to_owned()), RecoveryKey::new([7; 32]));
    let target = BackupTarget {
        target,
        key,
        schedule: None,
        retention: Retention::USUAL,
        was_empty: false,
        is_schedule_off: false,
    };
    world.apply(vec![world.view().put(Resource::new(ONLY, target))]);
    world.deploy(shop("done", "api", "web"));
    world.deploy(shop("done:2", "crash", "web"));
    let target_since = world.view().backup_target(TargetSlot::First).unwrap().meta.created_at;
    let (key, backup) = (Revision::key(STACK, 2), ReleaseBackup { target_since, ..ReleaseBackup::default() });
    let owner = Owner::Resource(ResourceKey::of::<Revision>(&key));
    world.apply(vec![world.view().put(Resource::new(&key, backup).owned_by(Some(owner)))]);
    for _ in 0..KEPT_REVISIONS + 2 {
        world.deploy(shop("crash", "api", "web"));
    }
    let good = world.view().last_good(STACK).unwrap();
    assert_eq!((good.number, skep_access::revision_with_backup_of(world.view(), good)), (1, Some(2)));
    assert!(world.view().revision(STACK, 3).is_none());
}

#[test]
fn the_plan_names_the_tasks_nodes_and_downtime_of_the_deploy_and_no_value() {
    let mut world = world();
    world.deploy(shop("done", "api", "web"));
    let mut next = shop("done:2", "api", "web:2");
    let db = spec(&mut next, "db");
    db.task.container.env.push("PASSWORD=hunter2".into());
    db.update = None;
    let plan = world.plan(next.clone());
    assert!(!format!("{plan:?}").contains("hunter2"));
    let summary =
        plan.services.iter().map(|plan| (plan.name.as_str(), plan.action, plan.stops.len(), plan.has_downtime));
    let expected = [
        ("db", PlannedAction::Update, 1, true),
        ("migrate", PlannedAction::Run, 0, false),
        ("api", PlannedAction::Keep, 0, false),
        ("web", PlannedAction::Update, 2, false),
    ];
    assert_eq!(Vec::from_iter(summary), expected);
    assert_eq!(plan.services[0].changes[0].field, "environment.PASSWORD");

    world.deploy(next);
    let webs = world.running(&world.named("web").unwrap().id);
    let mut nodes = Vec::from_iter(webs.iter().map(|task| task.node_id.as_ref().unwrap().to_string()));
    nodes.sort();
    assert_eq!(plan.services[3].starts, nodes);
}

#[test]
fn services_that_are_created_together_get_the_nodes_of_the_plan() {
    let mut world = world();
    let content = content(["a", "b", "c", "d", "e", "f"].map(|name| service(name, "ok", &[])));
    let plan = world.plan(content.clone());
    world.deploy(content);
    for planned in plan.services {
        let node = world.all_tasks(&planned.name)[0].node_id.clone().unwrap();
        assert_eq!(planned.starts, [node.to_string()], "{}", planned.name);
    }
}
