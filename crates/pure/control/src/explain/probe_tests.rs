//! Tests of how `explain` reports the results of probing tasks on their hosts, and past events such as rollbacks.

use std::time::Duration;

use skep_model::ServiceId;
use skep_model::monitoring::explain::{Build, Explanation, Listener, ProbedContainer, TaskProbeReport};
use skep_model::nodes::node::Availability;
use skep_model::services::service::{EndpointSpec, FailureAction, PortConfig, UpdateConfig, UpdateState, UpdateStatus};
use skep_model::services::task::{Mount, Placement};

use super::probes::{self, Answers};
use crate::tests::{World, replicas};

fn explain(world: &World, service: &ServiceId) -> Explanation {
    super::explain(world.view(), world.view().service(service).unwrap(), world.now)
}

fn cause(told: &Explanation) -> &str {
    told.cause().map_or("", |position| &told.findings[position].says)
}

fn build(id: &str, created: i64) -> Build {
    Build { id: format!("sha256:{id}"), architecture: "amd64".into(), created }
}

fn tcp(port: u16) -> Listener {
    Listener { port, ..Listener::default() }
}

type Answer = Result<(Build, Vec<Listener>), &'static str>;

/// Explains a service that publishes 8080:3000 and has a task on each of two nodes, which answer in turn.
fn probed(of_hosts: [Answer; 2], named: Option<Build>) -> Explanation {
    reached(of_hosts, named, &[true, true])
}

/// The same, with the answers to the manager's packets.
fn reached(of_hosts: [Answer; 2], named: Option<Build>, of_tasks: &[bool]) -> Explanation {
    let mut world = World::new(2);
    let id = world.create("web", |spec| {
        replicas(spec, 2);
        spec.task.container.image = "app".into();
        let port = PortConfig { published_port: 8080, target_port: 3000, ..PortConfig::default() };
        spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    });
    world.settle();
    let service = world.view().service(&id).unwrap();
    let mut answers = Answers { named, ..Answers::default() };
    answers.reach.from = "here".into();
    answers.reach.answers = probes::destinations(world.view(), service).into_iter().zip(of_tasks.to_vec()).collect();
    let requests = probes::requests(world.view(), service);
    assert_eq!(requests.len(), 2);
    for ((node, request), answer) in requests.into_iter().zip(of_hosts) {
        let report = answer.map(|(image, listeners)| TaskProbeReport {
            containers: vec![ProbedContainer { id: request.containers[0].clone(), image, listeners }],
        });
        answers.hosts.insert(node, report.map_err(str::to_owned));
    }
    let mut told = explain(&world, &id);
    probes::judge(world.view(), service, &answers, &mut told);
    assert_eq!(told.as_asked, told.findings.is_empty());
    told
}

fn listening(listener: Listener) -> Explanation {
    probed([(); 2].map(|()| Ok((build("a", 1), vec![listener]))), None)
}

#[test]
fn a_port_without_a_listener_is_named_with_the_open_ones() {
    assert_eq!(
        cause(&listening(tcp(80))),
        "Nothing listens on 3000 in web.1 and web.2, where the published port 8080 leads; the tasks listen on 80."
    );
    assert!(cause(&listening(Listener { is_udp: true, ..tcp(3000) })).ends_with("listen on 3000/udp."));
    assert!(cause(&listening(Listener { is_loopback: true, ..tcp(3000) })).contains("localhost (127.0.0.1) only"));
    let well = listening(tcp(3000));
    assert!(well.as_asked && well.checked.contains(&"listeners on port 3000 in 2 running tasks".into()), "{well:?}");
}

#[test]
fn a_task_that_packets_do_not_reach_is_named_and_one_that_was_not_tried_is_listed() {
    let with = |of_tasks| reached([(); 2].map(|()| Ok((build("a", 1), vec![tcp(3000)]))), None, of_tasks);
    assert!(with(&[true, true]).checked.contains(&"the network from here to 2 running tasks".into()));
    assert!(cause(&with(&[false, false])).starts_with("Requests that arrive on here do not reach web.1 and web.2 on "));
    let untried = with(&[]);
    assert!(untried.as_asked && untried.not_checked.contains(&"the network from here to web.1 and web.2".into()));
}

#[test]
fn a_host_without_an_answer_is_listed_as_not_checked() {
    let told = probed([Ok((build("a", 1), vec![tcp(3000)])), Err("its daemon is too old")], None);
    assert!(told.as_asked && told.not_checked[0].ends_with("on n2 (its daemon is too old)"), "{told:?}");
    assert!(told.checked.contains(&"listeners on port 3000 in 1 running task".into()), "{told:?}");
}

#[test]
fn other_builds_are_reported_unless_they_are_for_other_architectures_or_older() {
    let runs = |image: Build| Ok((image, vec![tcp(3000)]));
    let mixed = probed([runs(build("a", 1)), runs(build("b", 2))], None);
    assert_eq!(cause(&mixed), "The tasks of web run 2 different builds of app: a on n1 and b on n2.");
    let arm = Build { architecture: "arm64".into(), ..build("b", 0) };
    assert!(probed([runs(build("a", 1)), runs(arm)], Some(build("a", 1))).as_asked);
    let alike = || [runs(build("b", 2)), runs(build("b", 2))];
    assert_eq!(cause(&probed(alike(), Some(build("c", 3)))), "web runs b, but app now means a newer build, c.");
    assert!(probed(alike(), Some(build("a", 1))).as_asked);
}

#[test]
fn a_rolled_back_update_is_reported_with_the_failure() {
    let mut world = World::new(2);
    world.exits.insert("bad".into(), 3);
    let web = world.create("web", |spec| {
        spec.update = Some(UpdateConfig { failure_action: FailureAction::Rollback, ..UpdateConfig::default() });
    });
    world.settle();
    world.update(&web, |spec| spec.task.container.image = "bad".into());
    world.pass(Duration::from_secs(60));
    let told = explain(&world, &web);
    assert!(!told.as_asked && cause(&told).starts_with("The last update of web was rolled back"), "{told:?}");
    assert!(cause(&told).ends_with("after web.1 had failed: task: non-zero exit (3)."), "{told:?}");
}

#[test]
fn a_rollback_is_not_blamed_on_a_failure_that_was_long_over() {
    let mut world = World::new(2);
    let web = world.create("web", |_| ());
    world.settle();
    world.update(&web, |spec| spec.task.container.image = "new".into());
    world.pass(Duration::from_mins(1));
    world.exit(&world.running(&web)[0].id, 3);
    world.pass(Duration::from_mins(10));
    let (state, message) = (UpdateState::RollbackStarted, "rollback of the stack".to_owned());
    let status = UpdateStatus { state, started_at: world.now, completed_at: None, message };
    world.apply(vec![skep_store::Change::RollbackService { service_id: web.clone(), status, automatic: true }]);
    world.pass(Duration::from_mins(1));
    let told = explain(&world, &web);
    assert!(cause(&told).contains("was rolled back") && !cause(&told).contains("had failed"), "{told:?}");
}

#[test]
fn a_rollback_on_request_is_no_fault() {
    let mut world = World::new(2);
    let web = world.create("web", |_| ());
    world.settle();
    world.update(&web, |spec| spec.task.container.image = "new".into());
    world.pass(Duration::from_mins(1));
    world.roll_back_service(&web);
    world.pass(Duration::from_mins(1));
    let told = explain(&world, &web);
    assert!(told.as_asked, "{told:?}");
}

#[test]
fn exit_code_0_is_not_called_a_failure() {
    let mut world = World::new(1);
    world.exits.insert("done".into(), 0);
    let migrate = world.create("migrate", |spec| spec.task.container.image = "done".into());
    world.pass(Duration::from_secs(7));
    let told = explain(&world, &migrate);
    assert!(cause(&told).contains("exit code 0") && !cause(&told).contains("failure"), "{told:?}");
    assert!(told.findings[0].advice.contains("--mode replicated-job"), "{told:?}");
}

#[test]
fn a_service_that_is_pinned_to_a_closed_node_keeps_its_constraints() {
    let mut world = World::new(2);
    world.availability("n2", Availability::Drain);
    let db = world.create("db", |spec| {
        spec.task.placement = Some(Placement { constraints: vec!["node.hostname==n2".into()], ..Placement::default() });
        let bind = skep_model::services::task::MountKind::Bind;
        spec.task.container.mounts =
            vec![Mount { kind: bind, source: "/srv".into(), target: "/data".into(), ..Mount::default() }];
    });
    world.settle();
    let told = explain(&world, &db);
    assert_eq!(cause(&told), "db.1 waits for a node: n2 is drained, and no other node satisfies `node.hostname==n2`.");
    assert!(told.findings[0].advice.contains("Keep the constraints"), "{told:?}");
}

#[test]
fn plain_http_on_port_443_is_reported() {
    let mut world = World::new(1);
    let web = world.create("web", |spec| {
        let labels = [
            ("traefik.enable", "true"),
            ("traefik.http.routers.web.rule", "Host(`a.test`)"),
            ("traefik.http.routers.web.entrypoints", "websecure"),
            ("traefik.http.routers.web.tls", "false"),
        ];
        spec.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let port = PortConfig { published_port: 8080, target_port: 80, ..PortConfig::default() };
        spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    });
    world.settle();
    let told = explain(&world, &web);
    assert!(cause(&told).contains("serves clear text on port 443"), "{told:?}");
}
