//! Tests that skep's outputs agree on a service's tasks and health once the swarm has settled. The outputs are a
//! deploy's plan and result, the lists of services, `skep explain` and kubectl.

use proptest::prelude::*;
use serde_json::{Value, json};
use skep_access::{Intent, StackRollback};
use skep_control::census::Census;
use skep_control::stacks::{is_healthy, progress};
use skep_control::{explain, explain_tasks, membership};
use skep_kube::Scope;
use skep_kubeapi::catalog::by_plural;
use skep_model::deploys::stack::Outcome;
use skep_model::monitoring::overview::{Tone, each};
use skep_model::nodes::node::Availability;
use skep_model::services::service::Service;
use skep_model::services::task::{TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_monitor::Metrics;
use skep_monitor::overview::{Listed, listing};
use skep_store::{Change, View};

use crate::swarm::{STACK, Swarm, address, node_id};

const NODES: u8 = 4;

/// What happens to a worker.
#[derive(Clone, Copy, Debug)]
enum Fate {
    Stays,
    Returns,
    IsPaused,
    IsDrained,
    Dies,
}

fn fates() -> impl Strategy<Value = Vec<Fate>> {
    let fate = prop::sample::select(&[Fate::Stays, Fate::Stays, Fate::IsPaused, Fate::IsDrained, Fate::Dies][..]);
    prop::collection::vec(fate, usize::from(NODES - 1))
}

/// A service in Compose's form. The first node always fits it.
fn services() -> impl Strategy<Value = Value> {
    let constraints =
        prop::sample::select(&["node.platform.os==linux", "node.role==manager", "node.hostname!=node3"][..]);
    let replicas = prop::option::of(0_u8..4);
    let restart = prop::sample::select(&["always", "on-failure", "no"][..]);
    let port = prop::option::of(any::<bool>());
    (replicas, constraints, port, restart).prop_map(|(replicas, constraint, port, restart)| {
        let mut service = json!({"image": "app", "restart": restart});
        service["deploy"] = match replicas {
            Some(replicas) => json!({"replicas": replicas}),
            None => json!({"mode": "global"}),
        };
        service["deploy"]["placement"] = json!({"constraints": [constraint]});
        let Some(has_address) = port else { return service };
        // A port of one address cannot be shared by replicas.
        let port =
            if has_address && replicas <= Some(1) { format!("{}:8053:80", address(1)) } else { "8053:80".into() };
        service["ports"] = json!([port]);
        service
    })
}

fn befall(swarm: &mut Swarm, fates: &[Fate]) {
    for (number, fate) in (2..).zip(fates) {
        let node = swarm.view().node(&node_id(number)).expect("the node exists").clone();
        let with = |availability| {
            let spec = skep_model::nodes::node::NodeSpec { availability, ..node.spec.clone() };
            vec![Change::SetNodeSpec { node_id: node.id.clone(), spec }]
        };
        let changes = match fate {
            Fate::Stays => continue,
            Fate::Returns => with(Availability::Active),
            Fate::IsPaused => with(Availability::Pause),
            Fate::IsDrained => with(Availability::Drain),
            Fate::Dies => Vec::from_iter(membership::down(swarm.view(), &node.id, "heartbeat failure", swarm.now)),
        };
        swarm.commit(changes);
    }
    swarm.rest();
}

fn the_service(swarm: &Swarm) -> Service {
    Service::clone(swarm.view().services().next().expect("the service exists"))
}

/// The numbers of ready and wanted pods in the status of the service's Deployment or DaemonSet.
fn kubectl_counts(view: &View) -> (u64, u64) {
    let list =
        |plural| skep_kube::list(view, by_plural(plural).expect("a kind"), Scope { namespace: None, name: None });
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    match (&list("deployments")[..], &list("daemonsets")[..]) {
        ([object], []) => (number(&object["status"]["readyReplicas"]), number(&object["spec"]["replicas"])),
        ([], [object]) => {
            (number(&object["status"]["numberReady"]), number(&object["status"]["desiredNumberScheduled"]))
        }
        other => panic!("{other:?}"),
    }
}

/// Checks that the lists, `explain` and kubectl have the numbers of the census and its verdict. Returns the census.
fn assert_agreement(swarm: &Swarm) -> Census {
    let (view, now, service) = (swarm.view(), swarm.now, the_service(swarm));
    let census @ Census { running, desired, .. } = Census::of(view, &service);
    let is_well = census.missing == 0;

    let overview = listing(view, None, &Metrics::default(), Listed::Nothing, now);
    let (_, row) = each(&overview.services).next().expect("the service is listed");
    let is_green = matches!(row.health.tone, Tone::Good | Tone::Idle);
    assert_eq!((row.running, row.desired, is_green), (running, desired, is_well), "{row:?}");
    assert_eq!(row.failing, !is_well, "nothing is starting in a swarm at rest: {row:?}");

    let explained = explain_tasks(view, &service, now);
    assert_eq!(explained.as_asked, is_well, "{explained:?}");
    assert!(desired == 0 || explained.summary.contains(&format!(" {running} of {desired} ")), "{explained:?}");

    assert_eq!(kubectl_counts(view), (running, desired));
    census
}

/// Lets the task on the first node end, if there is one.
fn end_a_task(swarm: &mut Swarm, state: TaskState) {
    let error = if state == TaskState::Failed { "exit 1" } else { "" };
    let status = TaskStatus { state, at: swarm.now, error: error.into(), ..TaskStatus::default() };
    let task = swarm.view().tasks_of_node(&node_id(1)).find(|task| task.is_live()).map(|task| task.id.clone());
    swarm.commit(vec![Change::SetTaskStatus(Vec::from_iter(task.map(|task_id| TaskReport { task_id, status })))]);
    swarm.rest();
}

fn check(service: &Value, before: &[Fate], after: &[Fate], end: TaskState) {
    let compose = json!({"services": {"web": service}}).to_string();
    let mut swarm = Swarm::new(NODES);
    befall(&mut swarm, before);
    let planned = swarm.plan(&compose).services[0].starts.len() as u64;
    assert_eq!(swarm.deploy(&compose), Outcome::Deployed);
    let census = assert_agreement(&swarm);
    let row = &progress(swarm.view(), STACK, swarm.now)[0];
    assert_eq!([planned, row.wanted, row.ready, census.running], [census.desired; 4]);

    befall(&mut swarm, after);
    end_a_task(&mut swarm, end);
    let census = assert_agreement(&swarm);
    assert_eq!(is_healthy(swarm.view(), &the_service(&swarm)), census.missing == 0);
}

#[test]
fn a_global_service_with_a_port_of_one_nodes_address_deploys() {
    check(
        &json!({"image": "app", "deploy": {"mode": "global"}, "ports": [format!("{}:8053:80", address(1))]}),
        &[],
        &[],
        TaskState::Failed,
    );
}

#[test]
fn a_global_service_whose_task_has_failed_for_good_on_one_node_is_not_green() {
    let mut swarm = Swarm::new(2);
    swarm.deploy("services: {web: {image: app, restart: 'no', deploy: {mode: global}}}");
    end_a_task(&mut swarm, TaskState::Failed);
    assert_eq!(assert_agreement(&swarm), Census { running: 1, desired: 2, completed: 0, exited: 0, missing: 1 });
}

#[test]
fn the_exit_code_0_is_a_failure_of_a_server_and_the_end_of_a_one_shot() {
    for (ports, exited, missing) in [("['80:80']", 0, 1), ("[]", 1, 0)] {
        let mut swarm = Swarm::new(1);
        swarm.deploy(&format!("services: {{web: {{image: app, restart: 'no', ports: {ports}}}}}"));
        end_a_task(&mut swarm, TaskState::Complete);
        assert_eq!(assert_agreement(&swarm), Census { running: 0, desired: 1, completed: 0, exited, missing });
    }
}

#[test]
fn a_global_job_that_has_failed_on_one_node_is_failing() {
    let mut swarm = Swarm::new(3);
    swarm.failing_node = Some(node_id(2));
    swarm.deploy("services: {web: {image: app, deploy: {mode: global-job, restart_policy: {condition: none}}}}");
    let overview = listing(swarm.view(), None, &Metrics::default(), Listed::Nothing, swarm.now);
    assert!(each(&overview.services).all(|(_, row)| row.failing), "{:?}", overview.services);
    assert_eq!(
        Census::of(swarm.view(), &the_service(&swarm)),
        Census { running: 0, desired: 1, completed: 2, exited: 0, missing: 1 }
    );
}

#[test]
fn a_plan_has_every_task_of_a_slow_update_beside_a_quick_one() {
    let compose = |image| {
        let slow = json!({"image": image, "deploy": {"replicas": 3, "update_config": {"delay": "10s"}}});
        json!({"services": {"api": slow, "web": {"image": image}}}).to_string()
    };
    let mut swarm = Swarm::new(2);
    swarm.deploy(&compose("old"));
    assert_eq!(Vec::from_iter(swarm.plan(&compose("new")).services.iter().map(|plan| plan.starts.len())), [3, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn all_readers_agree_on_a_service_at_rest(
        service in services(),
        before in fates(),
        after in fates(),
        end in prop::sample::select(&[TaskState::Failed, TaskState::Complete][..]),
    ) {
        check(&service, &before, &after, end);
    }
}

/// Returns what the plan, the list, `explain` and a second deploy say after a global service has got a new image.
fn views_after_an_update(deploy: &Value, fate: Fate) -> [String; 4] {
    let compose = |image| json!({"services": {"web": {"image": image, "deploy": deploy}}}).to_string();
    let mut swarm = Swarm::new(2);
    swarm.deploy(&compose("old"));
    befall(&mut swarm, &[fate]);
    let planned = swarm.plan(&compose("new")).services[0].problems.concat();
    assert_eq!(swarm.deploy(&compose("new")), Outcome::Deployed);
    let (view, now) = (swarm.view(), swarm.now);
    let overview = listing(view, None, &Metrics::default(), Listed::Nothing, now);
    let (_, row) = each(&overview.services).next().expect("the service is listed");
    assert_eq!(row.health.tone, Tone::Warning);
    let explained = explain_tasks(view, &the_service(&swarm), now);
    assert!(!explained.as_asked);
    let again = skep_monitor::stacks::progress::unchanged(view, STACK, now).expect("the deploy has ended");
    [planned, format!("{:?}", row.health), format!("{explained:?}"), again.notes.concat()]
}

#[test]
fn every_view_says_that_a_global_service_or_job_runs_nowhere() {
    for (mode, fate) in [("global", Fate::Dies), ("global", Fate::IsDrained), ("global-job", Fate::IsDrained)] {
        let deploy = json!({"mode": mode, "placement": {"constraints": ["node.hostname==node2"]}});
        for said in views_after_an_update(&deploy, fate) {
            assert!(said.contains("runs nowhere") || said.contains("running on no node"), "{said}");
        }
    }
}

#[test]
fn no_service_starts_before_its_global_dependency_has_run_somewhere() {
    for (mode, condition) in [("global", "service_healthy"), ("global-job", "service_completed_successfully")] {
        let deploy = json!({"mode": mode, "placement": {"constraints": ["node.hostname==node2"]}});
        let compose = |other_image| {
            let first = json!({"image": "app", "healthcheck": {"test": "true"}, "deploy": deploy});
            let web = json!({"image": "app", "depends_on": {"first": {"condition": condition}}});
            json!({"services": {"first": first, "web": web, "other": {"image": other_image}}}).to_string()
        };
        let mut swarm = Swarm::new(1);
        let plan = swarm.plan(&compose("old"));
        assert!(plan.services.iter().any(|service| service.problems.concat().contains("runs nowhere")), "{plan:?}");
        let outcome = swarm.deploy(&compose("old"));
        assert!(outcome.failure().is_some_and(|failure| failure.reason.contains("node fits it")), "{outcome:?}");
        assert!(swarm.view().service_named("shop_web").is_none());

        swarm.join(2);
        swarm.rest();
        assert_eq!(swarm.deploy(&compose("old")), Outcome::Deployed, "{mode}");
        befall(&mut swarm, &[Fate::Dies]);
        assert_eq!(swarm.deploy(&compose("new")), Outcome::Deployed, "an unchanged service does not wait: {mode}");
    }
}

#[test]
fn an_unchanged_deploy_fails_between_the_crashes_of_a_loop() {
    let end = |swarm: &Swarm| skep_monitor::stacks::progress::unchanged(swarm.view(), STACK, swarm.now).unwrap();
    let mut swarm = Swarm::new(1);
    swarm.deploy("services: {web: {image: app, restart: always}}");
    swarm.rest();
    swarm.crash("web");
    assert_eq!(end(&swarm).exit_code, 0);
    swarm.crash("web");
    assert_eq!(end(&swarm).exit_code, 4);
    assert!(end(&swarm).notes.concat().contains("failed recently"));

    swarm.deploy("services: {web: {image: app, restart: always}, other: {image: app}}");
    assert_eq!((end(&swarm).exit_code, end(&swarm).outcome.tone), (0, Tone::Warning));
    swarm.rest();
    assert_eq!(end(&swarm).outcome.tone, Tone::Good);
}

#[test]
fn every_view_names_a_paused_node_that_keeps_an_earlier_version() {
    for said in views_after_an_update(&json!({"mode": "global"}), Fate::IsPaused) {
        assert!(said.contains("paused nodes until they are active: node2"), "{said}");
    }
}

#[test]
fn an_unchanged_deploy_starts_a_failed_server_again_whatever_its_exit_code() {
    for end in [TaskState::Failed, TaskState::Complete] {
        let compose = "services: {web: {image: app, restart: 'no', ports: ['80:80']}}";
        let mut swarm = Swarm::new(1);
        swarm.deploy(compose);
        end_a_task(&mut swarm, end);
        swarm.deploy(compose);
        assert_eq!(assert_agreement(&swarm).running, 1, "{end:?}");
    }
}

#[test]
fn a_rollback_ends_the_broken_version_and_the_next_deploy_settles_it() {
    for (image, mode, restart, settled) in [
        ("app", "replicated", "always", "running"),
        ("one-shot", "replicated", "no", "exited"),
        ("one-shot", "global", "no", "exited"),
        ("app", "replicated-job", "on-failure", "completed"),
        ("app", "global-job", "on-failure", "completed"),
    ] {
        let compose = |image| {
            json!({"services": {"web": {"image": image, "restart": restart, "deploy": {"mode": mode}}}}).to_string()
        };
        let state_at_rest = |swarm: &mut Swarm| {
            swarm.rest();
            let overview = listing(swarm.view(), None, &Metrics::default(), Listed::Nothing, swarm.now);
            String::from_iter(each(&overview.services).map(|(_, row)| row.health.state.to_string()))
        };
        let mut swarm = Swarm::new(2);
        swarm.deploy(&compose(image));
        assert!(matches!(swarm.deploy(&compose("broken")), Outcome::TakenBack { .. }), "{image} {mode}");
        let ended_at = swarm.now;
        assert_eq!(state_at_rest(&mut swarm), "rolled back", "{image} {mode}");
        let has_failed_since =
            swarm.view().tasks().any(|task| task.status.state.is_failure() && task.status.at > ended_at);
        assert!(!has_failed_since, "{image} {mode}");
        assert_eq!(swarm.deploy(&compose(image)), Outcome::Deployed);
        assert_eq!(state_at_rest(&mut swarm), settled, "{image} {mode}");
        assert_eq!(explain(swarm.view(), &the_service(&swarm), swarm.now).findings, []);
    }
}

#[test]
fn a_node_that_returns_after_a_rollback_does_not_run_the_withdrawn_job() {
    let compose = |image| {
        json!({"services": {"job": {"image": image, "deploy": {"mode": "global-job"}}, "web": {"image": image}}})
            .to_string()
    };
    let mut swarm = Swarm::new(2);
    swarm.deploy(&compose("old"));
    befall(&mut swarm, &[Fate::IsDrained]);
    swarm.deploy(&compose("new"));
    swarm.write(&Intent::RollBackStack(StackRollback { stack: STACK.into(), ..StackRollback::default() }), false);
    swarm.rest();
    befall(&mut swarm, &[Fate::Returns]);
    let census = Census::of(swarm.view(), swarm.view().service_named("shop_job").unwrap());
    assert_eq!((census.completed, census.missing), (1, 0));
}

#[test]
fn a_global_job_is_named_while_it_runs_and_is_not_repeated_for_a_dead_node() {
    let compose = "services: {job: {image: slow-on-workers, deploy: {mode: global-job}}}";
    let mut swarm = Swarm::new(2);
    assert_eq!(swarm.deploy(compose), Outcome::Deployed);
    let ended = skep_monitor::stacks::progress::of(swarm.view(), STACK, 1, swarm.now);
    assert!(ended.services[0].detail.contains("still runs"), "{ended:?}");

    befall(&mut swarm, &[Fate::Dies]);
    let explained = explain_tasks(swarm.view(), &the_service(&swarm), swarm.now);
    assert!(explained.as_asked && explained.summary.contains("in progress on 0"), "{explained:?}");
    let jobs = skep_kube::list(swarm.view(), by_plural("jobs").unwrap(), Scope { namespace: None, name: None });
    assert_eq!(
        (&jobs[0]["spec"]["completions"], &jobs[0]["status"]["conditions"][1]["type"]),
        (&json!(1), &json!("Complete"))
    );
    assert!(swarm.plan(compose).services.iter().all(|plan| plan.starts.is_empty()));
}

#[test]
fn an_unchanged_deploy_fails_while_a_drained_task_has_nowhere_to_go() {
    let mut swarm = Swarm::new(2);
    swarm.deploy("services: {web: {image: app, deploy: {placement: {constraints: [node.hostname==node2]}}}}");
    let node = swarm.view().node(&node_id(2)).unwrap().clone();
    let spec = skep_model::nodes::node::NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
    swarm.commit(vec![Change::SetNodeSpec { node_id: node.id.clone(), spec }]);
    swarm.settle();
    assert_eq!(Census::of(swarm.view(), &the_service(&swarm)).running, 1);
    assert_eq!(skep_monitor::stacks::progress::unchanged(swarm.view(), STACK, swarm.now).unwrap().exit_code, 4);
}

#[test]
fn a_deploy_that_continues_after_failures_ends_with_their_cause() {
    let mut swarm = Swarm::new(1);
    let outcome = swarm.deploy(
        "services: {web: {image: broken, restart: always, deploy: {update_config: {failure_action: continue}}}}",
    );
    assert!(outcome.failure().is_some_and(|failure| failure.reason.contains("a task failed")), "{outcome:?}");
}

#[test]
fn explain_names_a_drain_and_not_the_crash_before_it() {
    let mut swarm = Swarm::new(2);
    swarm.deploy(
        "services: {web: {image: app, restart: always, deploy: {placement: {constraints: [node.role==worker]}}}}",
    );
    swarm.crash("web");
    swarm.rest();
    befall(&mut swarm, &[Fate::IsDrained]);
    let explained = explain_tasks(swarm.view(), &the_service(&swarm), swarm.now);
    assert!(explained.findings[explained.cause().unwrap()].says.contains("node2 is drained"), "{explained:?}");
}

#[test]
fn explain_calls_a_global_task_by_its_hostname() {
    let mut swarm = Swarm::new(1);
    swarm.deploy("services: {web: {image: app, restart: 'no', deploy: {mode: global}}}");
    end_a_task(&mut swarm, TaskState::Failed);
    let explained = explain_tasks(swarm.view(), &the_service(&swarm), swarm.now);
    assert!(explained.findings[0].says.starts_with("shop_web.node1 ended"), "{explained:?}");
}

#[test]
fn a_plan_that_only_clears_a_failure_says_so() {
    let good = "services: {web: {image: app}}";
    let mut swarm = Swarm::new(1);
    swarm.deploy(good);
    swarm.deploy("services: {web: {image: broken}}");
    assert_eq!(swarm.plan(good).others, ["The stack no longer shows the failure of revision 2."]);
}

#[test]
fn a_rollback_names_the_failed_job_that_it_leaves_out() {
    let compose = |image| json!({"services": {"job": {"image": image, "deploy": {"mode": "global-job"}}}}).to_string();
    let mut swarm = Swarm::new(1);
    swarm.deploy(&compose("app"));
    swarm.deploy(&compose("broken"));
    swarm.rest();
    let rollback = Intent::RollBackStack(StackRollback { stack: STACK.into(), ..StackRollback::default() });
    assert!(swarm.write(&rollback, false).warnings.concat().contains("leaves out shop_job"));
}

#[test]
fn a_global_migration_is_not_missed_on_a_node_that_was_away_during_its_deploy() {
    let web = json!({"image": "app", "depends_on": {"job": {"condition": "service_completed_successfully"}}});
    let mut swarm = Swarm::new(2);
    befall(&mut swarm, &[Fate::IsPaused]);
    swarm.deploy(
        &json!({"services": {"job": {"image": "app", "deploy": {"mode": "global-job"}}, "web": web}}).to_string(),
    );
    befall(&mut swarm, &[Fate::Returns]);
    let (view, job) = (swarm.view(), swarm.view().service_named("shop_job").unwrap());
    assert_eq!(Census::of(view, job), Census { running: 0, desired: 0, completed: 1, exited: 0, missing: 0 });
    assert!(explain_tasks(view, job, swarm.now).as_asked && is_healthy(view, job));
}

#[test]
fn explain_names_a_node_without_the_global_migration_until_its_advice_is_followed() {
    let compose = |run: &str| {
        let job = json!({"image": "app", "environment": {"RUN": run}, "deploy": {"mode": "global-job"}});
        let gates = json!({"job": {"condition": "service_completed_successfully"}});
        let web = json!({"image": "app", "depends_on": gates, "deploy": {"mode": "global"}});
        json!({"services": {"job": job, "web": web}}).to_string()
    };
    let warnings = |swarm: &Swarm| {
        explain(swarm.view(), swarm.view().service_named("shop_web").unwrap(), swarm.now).warnings.concat()
    };
    let mut swarm = Swarm::new(1);
    swarm.deploy(&compose("1"));
    assert_eq!(warnings(&swarm), "");
    swarm.join(2);
    swarm.rest();
    assert!(warnings(&swarm).contains("on node2, where its migration shop_job has not run"), "{}", warnings(&swarm));
    swarm.deploy(&compose("2"));
    assert_eq!(warnings(&swarm), "");
}

#[test]
fn a_plan_names_the_dead_node_that_will_fail_its_deploy_and_counts_no_rollback() {
    let compose = |image: &str| {
        let pinned = json!({"placement": {"constraints": ["node.hostname==node2"]}});
        let db = json!({"image": "db", "volumes": ["data:/data"], "deploy": pinned});
        let web = json!({"image": image, "restart": "always"});
        json!({"services": {"db": db, "web": web}, "volumes": {"data": {}}}).to_string()
    };
    let mut swarm = Swarm::new(2);
    swarm.deploy(&compose("app"));
    befall(&mut swarm, &[Fate::Dies]);
    let plans = swarm.plan(&compose("new")).services;
    assert!(plans[0].problems.concat().contains("node2 is down"), "{plans:?}");
    assert_eq!(plans[1].starts, ["node1"]);
    assert!(swarm.deploy(&compose("new")).failure().is_some());
}
