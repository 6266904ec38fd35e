//! Tests of the dispatcher: what each node is sent, when a node counts as down, and that a task is stopped only once no
//! host sends new connections to it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use skep_model::containers::secret::{Secret, SecretBytes};
use skep_model::networking::network::{Attachment, Network, NetworkSpec};
use skep_model::nodes::node::NodeState;
use skep_model::resource::Resource;
use skep_model::routing::certificate::{Certificate, Issuance, Issued, Signer};
use skep_model::routing::proxy::PURPOSE_LABEL;
use skep_model::services::service::{EndpointSpec, Mode, NetworkAttachmentConfig, PortConfig, ServiceSpec};
use skep_model::services::task::{FileTarget, Placement, SecretReference, TaskState, TaskStatus};
use skep_model::{Labels, Meta, NetworkId, NodeId, Timestamp};
use skep_store::{Batch, Change, Store};

use super::{
    Affected, Balancers, CHECK_PERIOD, Gossip, Liveness, LivenessTimeouts, PROBE_AFTER, PortProbe, assignments,
};
use crate::tests::{World, join, node_id, overlay, replicas};

fn publish(s: &mut ServiceSpec) {
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    s.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
}

#[test]
fn a_node_gets_its_own_tasks_and_secrets_and_all_endpoints() {
    let mut world = World::new(2);
    let secret = Secret {
        id: "sec".parse().unwrap(),
        meta: Meta::default(),
        name: "key".into(),
        labels: Labels::new(),
        data: SecretBytes(vec![1]),
        templating: None,
        version: None,
    };
    world.apply(vec![Change::CreateSecret(Box::new(secret))]);
    world.create("web", |s| {
        publish(s);
        let (secret_id, file) = ("sec".parse().unwrap(), FileTarget::default());
        s.task.container.secrets.push(SecretReference { secret_id, secret_name: "key".into(), file });
        s.task.placement = Some(Placement { constraints: vec!["node.hostname == n1".into()], ..Placement::default() });
    });
    world.create("quiet", |s| replicas(s, 2));
    world.settle();
    let view = world.view();
    let (one, two) = (assignments(view, &node_id("n1")), assignments(view, &node_id("n2")));
    assert_eq!((one.secrets.len(), two.secrets.len()), (1, 0));
    assert_eq!((one.endpoints.len(), two.endpoints.len()), (1, 1));
    assert_eq!((one.services.len(), two.services.len()), (1, 1), "what is not published is not their business");
    assert_eq!((one.networks.len(), two.nodes.len()), (1, 2));
    assert_eq!(one.tasks.len() + two.tasks.len(), 3);
    let mut patched = two.clone();
    patched.apply(two.diff(&one));
    assert_eq!(patched, one);
}

#[test]
fn a_node_gets_the_networks_of_its_attached_containers() {
    let mut world = World::new(2);
    world.apply(vec![crate::tests::overlay("back", "back", "10.9.0.0/24")]);
    world.settle();
    let attachment =
        Attachment { node_id: node_id("n1"), address: Some([10, 9, 0, 7].into()), names: vec!["a".into()] };
    let (network_id, container_id): (NetworkId, _) = ("back".parse().unwrap(), "aa".parse().unwrap());
    world.apply(vec![Change::AttachContainer { network_id: network_id.clone(), container_id, attachment }]);
    let told = |node: &str| assignments(world.view(), &node_id(node)).networks.get(&network_id).cloned();
    assert_eq!(told("n1").unwrap().attachments.len(), 1);
    assert_eq!(told("n2"), None);
}

#[test]
fn a_node_local_network_has_no_vip_and_uses_reported_addresses() {
    let mut world = World::new(2);
    let id: NetworkId = "wire".parse().unwrap();
    let spec = NetworkSpec { name: "wire".into(), driver: "macvlan".into(), ..NetworkSpec::default() };
    world.apply(vec![Change::CreateNetwork(Box::new(Network::new(id.clone(), spec)))]);
    let web = world.create("web", |s| {
        s.mode = Mode::Global;
        let target = "wire".to_owned();
        s.task.networks.push(NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() });
    });
    world.lead();
    assert_eq!(world.view().network(&id).unwrap().allocation, None);
    let none = world.view().service(&web).unwrap().endpoint.iter().flat_map(|e| &e.virtual_ips).next().cloned();
    assert_eq!(none, None);
    // Two nodes may give the same address, each on its own part of the network.
    for task in world.tasks(&web) {
        let addresses = [(id.clone(), [10, 46, 0, 2].into())].into();
        let status = TaskStatus { state: TaskState::Running, addresses, ..TaskStatus::default() };
        world.apply(vec![Change::SetTaskState { task_id: task.id.clone(), status }]);
    }
    for node in ["n1", "n2"] {
        let told = assignments(world.view(), &node_id(node));
        assert!(told.networks.contains_key(&id), "{node}");
        let there: Vec<_> = told.endpoints.iter().filter(|((on, _), _)| *on == id).map(|(_, e)| e).collect();
        assert_eq!(there.len(), 2, "{node}");
        assert!(there.iter().all(|e| e.serving && e.address == Ipv4Addr::new(10, 46, 0, 2)), "{there:?}");
    }
}

#[test]
fn a_tasks_change_affects_others_only_if_its_endpoint_changes() {
    let mut world = World::new(2);
    let quiet = world.create("quiet", |_| {});
    let web = world.create("web", publish);
    world.lead();
    let affected = |world: &World, service, state| {
        let task = &world.tasks(service)[0];
        let status = TaskStatus { state, ..TaskStatus::default() };
        let change = Change::SetTaskState { task_id: task.id.clone(), status };
        let mut store = Store::from(world.view().clone());
        let mut affected = Affected::default();
        let events = store.apply(999, 1, &Batch::new(world.now, vec![change])).unwrap();
        events.iter().for_each(|event| affected.note(event));
        (affected, task.node_id.clone().unwrap())
    };
    for state in [TaskState::Ready, TaskState::Running] {
        let (affected, node) = affected(&world, &quiet, state);
        assert_eq!(affected, Affected::Nodes([node].into()));
    }
    assert!(matches!(affected(&world, &web, TaskState::Ready).0, Affected::Nodes(_)));
    let (affected_by_start, node) = affected(&world, &web, TaskState::Running);
    assert_eq!(affected_by_start, Affected::EverybodySoon([node].into()));
    world.settle();
    assert_eq!(affected(&world, &web, TaskState::Failed).0, Affected::Everybody, "it took connections");
}

#[test]
fn nodes_that_can_wait_are_told_once() {
    let [one, other] = [node_id("n1"), node_id("n2")];
    let mut affected = Affected::EverybodySoon([one.clone()].into());
    assert!(affected.contains(&one) && !affected.contains(&other));
    affected = affected.rest();
    assert!(!affected.contains(&one));
    affected.hurry();
    assert!(affected.contains(&one) && affected.contains(&other));
    assert_eq!(affected.rest(), Affected::Nobody);
}

#[test]
fn traffic_labels_are_sent_to_all_nodes() {
    let mut world = World::new(2);
    let web = world.create("web", |s| {
        publish(s);
        s.labels.insert("com.docker.stack.namespace".into(), "shop".into());
        s.labels.insert("skep.network.allow-from".into(), "api".into());
    });
    world.settle();
    let told = |view: &skep_store::View| assignments(view, &node_id("n1")).services[&web].traffic.clone();
    let names = ["api".to_owned(), "shop_api".to_owned()];
    assert_eq!(told(world.view()).allow_from, Some(names.into()), "as in the stack's file, too");

    let mut spec = world.view().service(&web).unwrap().spec.clone();
    spec.labels.insert("skep.mesh.policy".into(), "local".into());
    let mut labels = Labels::new();
    labels.insert("skep.balance.weight".into(), "3".into());
    let node = world.view().node(&node_id("n2")).unwrap().spec.clone();
    let node = skep_model::nodes::node::NodeSpec { labels, ..node };
    for change in [
        Change::SetServiceSpec { service_id: web.clone(), spec: Box::new(spec) },
        Change::SetNodeSpec { node_id: node_id("n2"), spec: node },
    ] {
        let mut store = Store::from(world.view().clone());
        let mut affected = Affected::default();
        let events = store.apply(999, 1, &Batch::new(world.now, vec![change.clone()])).unwrap();
        events.iter().for_each(|event| affected.note(event));
        assert_eq!(affected, Affected::Everybody, "{change:?}");
        world.apply(vec![change]);
    }
    assert!(told(world.view()).local);
    assert_eq!(assignments(world.view(), &node_id("n1")).nodes[&node_id("n2")].weight, 3);
}

#[test]
fn a_silent_node_is_down_after_the_timeout_and_later_for_a_new_leader() {
    let mut world = World::new(2);
    world.create("web", |s| replicas(s, 2));
    world.settle();
    let (timeout, grace) = (Duration::from_millis(500), Duration::from_secs(2));
    let mut liveness = Liveness::new(world.now, timeout, grace);
    let start = world.now;
    liveness.heard(&node_id("n1"), start);
    let (changes, next) = liveness.expire(world.view(), start);
    assert_eq!((changes.len(), next), (0, Some(start.plus(timeout))));
    let (changes, next) = liveness.expire(world.view(), start.plus(timeout));
    assert_eq!(next, Some(start.plus(grace)), "n2 has not found the new leader yet");
    assert!(matches!(&changes[..], [Change::SetNodeStatus { node_id: n1, status }]
        if *n1 == node_id("n1") && status.state == NodeState::Down && status.message == "heartbeat failure"));
    let (changes, _) = liveness.expire(world.view(), start.plus(grace));
    assert_eq!(changes.len(), 2);
}

const MS: fn(u64) -> Duration = Duration::from_millis;

fn timeouts() -> LivenessTimeouts {
    LivenessTimeouts {
        dead: MS(700),
        alone: MS(1000),
        late: MS(3000),
        slow: MS(10_000),
        restart: MS(30_000),
        grace: MS(5000),
    }
}

/// Three nodes that have been punctual so far. n2 and n3 are heard again and again.
struct Watch {
    world: World,
    liveness: Liveness,
    silent_since: Timestamp,
}

impl Watch {
    fn new() -> Self {
        let world = World::new(3);
        let mut liveness = Liveness::with(world.now, timeouts());
        let mut at = world.now;
        for _ in 0..50 {
            at = at.plus(MS(100));
            ["n1", "n2", "n3"].iter().for_each(|n| liveness.heard(&node_id(n), at));
        }
        Self { world, liveness, silent_since: at }
    }

    fn gossiped(&mut self, words: &[(&str, Gossip)]) -> &mut Self {
        let said = words.iter().map(|(n, word)| (node_id(n), *word)).collect();
        self.liveness.gossiped(&said, self.silent_since.plus(MS(600)));
        self
    }

    fn probed(&mut self, times: usize, probe: PortProbe) -> &mut Self {
        (0..times).for_each(|_| self.liveness.probed(&node_id("n1"), probe));
        self
    }

    /// Expects that n1 is declared down after this time of silence.
    #[track_caller]
    fn down_after(&mut self, expected: Duration) -> &mut Self {
        let mut down = |silent: Duration| {
            let now = self.silent_since.plus(silent);
            ["n2", "n3"].iter().for_each(|n| self.liveness.heard(&node_id(n), now));
            let (changes, _) = self.liveness.expire(self.world.view(), now);
            assert!(changes.len() <= 1, "{changes:?}");
            changes.iter().any(|c| matches!(c, Change::SetNodeStatus { node_id: n, .. } if *n == node_id("n1")))
        };
        assert!(!down(expected - MS(1)), "too early");
        assert!(down(expected), "not after {expected:?}");
        self
    }
}

const LOST: Gossip = Gossip::Lost { lasting: Duration::from_millis(100) };

#[test]
fn a_host_that_nobody_hears_is_soon_down() {
    let said = [("n1", LOST), ("n2", Gossip::Reached), ("n3", Gossip::Reached)];
    Watch::new().gossiped(&said).probed(4, PortProbe::Unanswered).down_after(MS(700));
    // One lost packet is no evidence.
    Watch::new().gossiped(&said).probed(3, PortProbe::Unanswered).down_after(MS(1000));
    Watch::new().gossiped(&said).probed(3, PortProbe::Unanswered).probed(1, PortProbe::Open).down_after(MS(10_000));
}

#[test]
fn nodes_are_checked_often_only_once_one_is_silent() {
    let mut watch = Watch::new();
    let (heard, view) = (watch.silent_since, watch.world.view().clone());
    assert_eq!(watch.liveness.look_at(&view, None, heard), Some(heard.plus(PROBE_AFTER)));
    let later = heard.plus(MS(300));
    ["n2", "n3"].iter().for_each(|n| watch.liveness.heard(&node_id(n), later));
    assert_eq!(watch.liveness.look_at(&view, None, later), Some(heard.plus(PROBE_AFTER)), "n1 is due first");
    assert_eq!(watch.liveness.look_at(&view, Some(&node_id("n1")), later), Some(later.plus(PROBE_AFTER)));
    let looked = heard.plus(PROBE_AFTER);
    assert_eq!(watch.liveness.look_at(&view, None, looked), Some(looked.plus(CHECK_PERIOD)));
}

#[test]
fn a_host_that_somebody_reaches_gets_more_time() {
    // The node's link to the leader is broken, but peers reach it.
    let reached = [("n1", Gossip::Reached), ("n2", Gossip::Reached)];
    Watch::new().gossiped(&reached).probed(9, PortProbe::Unanswered).down_after(MS(10_000));
    // The node's daemon is paused: nobody reaches it, but the kernel answers.
    let lost = [("n1", LOST), ("n2", Gossip::Reached)];
    Watch::new().gossiped(&lost).probed(9, PortProbe::Open).down_after(MS(10_000));
    // Then the host is switched off.
    Watch::new().gossiped(&lost).probed(9, PortProbe::Open).probed(4, PortProbe::Unanswered).down_after(MS(700));
    // The node's daemon is gone, and may be restarted.
    Watch::new().gossiped(&lost).probed(9, PortProbe::Refused).down_after(MS(3000));
}

#[test]
fn a_daemon_that_was_stopped_in_order_is_not_called_a_heartbeat_failure() {
    let mut watch = Watch::new();
    watch.liveness.restarts(&node_id("n1"), watch.silent_since);
    let (changes, _) = watch.liveness.expire(watch.world.view(), watch.silent_since.plus(MS(30_000)));
    let has_reason = |change: &Change| {
        matches!(change, Change::SetNodeStatus { node_id: id, status }
            if *id == node_id("n1") && status.message == "its daemon was stopped and has not come back")
    };
    assert!(changes.iter().any(has_reason), "{changes:?}");
}

#[test]
fn a_daemon_that_restarts_in_order_gets_time_unless_its_host_dies() {
    let lost = [("n1", LOST), ("n2", Gossip::Reached)];
    let restarting = || {
        let mut watch = Watch::new();
        watch.liveness.restarts(&node_id("n1"), watch.silent_since);
        watch.gossiped(&lost);
        watch
    };
    restarting().down_after(MS(30_000));
    restarting().probed(9, PortProbe::Refused).down_after(MS(30_000));
    restarting().probed(9, PortProbe::Refused).probed(4, PortProbe::Unanswered).down_after(MS(700));
    // After its return the usual timeouts apply.
    let mut back = restarting();
    back.liveness.heard(&node_id("n1"), back.silent_since);
    back.probed(9, PortProbe::Refused).down_after(MS(3000));
}

#[test]
fn without_gossip_only_the_heartbeat_decides_and_later() {
    Watch::new().down_after(MS(1000));
    Watch::new().probed(9, PortProbe::Unanswered).down_after(MS(1000));
    // The leader reaches no node, so it may be cut off itself, or gossip may be blocked.
    let nobody = [("n1", LOST), ("n2", LOST), ("n3", LOST)];
    Watch::new().gossiped(&nobody).probed(9, PortProbe::Unanswered).down_after(MS(1000));
    // Gossip that lost the node while its heartbeats kept coming is wrong about it.
    let wrong = [("n1", Gossip::Lost { lasting: MS(3000) }), ("n2", Gossip::Reached)];
    Watch::new().gossiped(&wrong).probed(9, PortProbe::Unanswered).down_after(MS(1000));
    // A node that was late before gets more time, within limits.
    for (late, allowed) in [(600, 1800), (2000, 3000)] {
        let mut watch = Watch::new();
        watch.silent_since = watch.silent_since.plus(MS(late));
        watch.liveness.heard(&node_id("n1"), watch.silent_since);
        watch.down_after(MS(allowed));
    }
}

#[test]
fn a_new_leader_declares_only_nodes_that_gossip_lost_down_at_once() {
    let mut world = World::new(3);
    world.create("web", |s| replicas(s, 3));
    world.settle();
    let start = world.now;
    let down = |liveness: &Liveness, after| {
        let (changes, _) = liveness.expire(world.view(), start.plus(after));
        changes
            .iter()
            .filter_map(|c| if let Change::SetNodeStatus { node_id, .. } = c { Some(node_id.clone()) } else { None })
            .collect::<Vec<NodeId>>()
    };
    let mut liveness = Liveness::with(start, timeouts());
    // n1 led before and died, n2 is looking for this leader, and of n3 nothing is known.
    let said = [("n1", Gossip::Lost { lasting: MS(900) }), ("n2", Gossip::Reached)];
    liveness.gossiped(&said.map(|(n, word)| (node_id(n), word)).into(), start);
    (0..4).for_each(|_| liveness.probed(&node_id("n1"), PortProbe::Unanswered));
    assert_eq!(down(&liveness, MS(699)), []);
    assert_eq!(down(&liveness, MS(700)), [node_id("n1")]);
    assert_eq!(down(&liveness, MS(4999)), [node_id("n1")]);
    assert_eq!(down(&liveness, MS(5000)), [node_id("n1"), node_id("n3")]);
}

/// Three hosts with a session each, and the last message to each.
struct Told {
    balancers: Balancers,
    sequence: BTreeMap<NodeId, u64>,
}

impl Told {
    fn new(world: &World) -> Self {
        let mut told = Self { balancers: Balancers::default(), sequence: BTreeMap::new() };
        for node in ["n1", "n2", "n3"] {
            told.open(node);
        }
        told.tell(world);
        told
    }

    fn open(&mut self, node: &str) {
        self.balancers.opened(node_id(node));
        self.sequence.insert(node_id(node), 0);
    }

    fn tell(&mut self, world: &World) {
        for (node, sequence) in &mut self.sequence {
            let mut set = assignments(world.view(), node);
            set.left = self.balancers.left(world.view(), &set);
            *sequence += 1;
            self.balancers.told(node, *sequence, &set);
        }
    }

    fn says(&mut self, node: &str) -> &mut Self {
        let sequence = self.sequence[&node_id(node)];
        self.balancers.applied(&node_id(node), sequence);
        self
    }

    /// Number of the node's tasks that may get their stop signal.
    fn left(&self, world: &World, node: &str) -> usize {
        self.balancers.left(world.view(), &assignments(world.view(), &node_id(node))).len()
    }
}

/// A published service with tasks on n1 and n2, which all hosts know. Then the task on n1 should stop.
fn stopping_on_n1() -> (World, Told) {
    let mut world = World::new(3);
    let web = world.create("web", |s| {
        publish(s);
        replicas(s, 3);
    });
    world.settle();
    let mut told = Told::new(&world);
    told.says("n1").says("n2").says("n3");
    let task = world.tasks(&web).into_iter().find(|t| t.node_id == Some(node_id("n1"))).unwrap();
    world.apply(vec![Change::SetTaskDesired { task_id: task.id.clone(), desired_state: TaskState::Shutdown }]);
    (world, told)
}

#[test]
fn a_task_may_stop_once_all_hosts_send_it_no_connections() {
    let (world, mut told) = stopping_on_n1();
    assert_eq!(told.left(&world, "n1"), 0, "nobody was told yet");
    told.tell(&world);
    told.says("n1").says("n3");
    assert_eq!((told.left(&world, "n1"), told.balancers.due(world.view()).len()), (0, 0), "n2 has not said so");
    told.says("n2");
    assert_eq!(told.balancers.due(world.view()), [node_id("n1")].into());
    assert_eq!(told.left(&world, "n1"), 1);
    told.tell(&world);
    assert!(told.balancers.due(world.view()).is_empty(), "it knows");
}

#[test]
fn confirmations_of_earlier_messages_do_not_count() {
    let (world, mut told) = stopping_on_n1();
    let before = told.sequence[&node_id("n2")];
    told.tell(&world);
    told.says("n1").says("n3");
    told.balancers.applied(&node_id("n2"), before);
    assert_eq!(told.left(&world, "n1"), 0);
    told.says("n2");
    // One more message does not change that.
    told.tell(&world);
    assert_eq!(told.left(&world, "n1"), 1);
}

#[test]
fn a_returning_host_is_waited_for_and_a_down_host_is_not() {
    let (mut world, mut told) = stopping_on_n1();
    told.tell(&world);
    told.says("n1").says("n2").says("n3");
    told.open("n2");
    assert_eq!(told.left(&world, "n1"), 0, "what n2 does is not known");
    told.tell(&world);
    assert_eq!(told.left(&world, "n1"), 0);
    told.says("n2");
    assert_eq!(told.left(&world, "n1"), 1);
    // A new leader has heard from no host.
    let mut next = Told { balancers: Balancers::default(), sequence: BTreeMap::new() };
    next.open("n1");
    next.open("n2");
    next.tell(&world);
    next.says("n1").says("n2");
    assert_eq!(next.left(&world, "n1"), 0, "n3 is silent");
    world.kill("n3");
    assert_eq!(next.left(&world, "n1"), 1);
}

#[test]
fn a_removed_services_tasks_do_not_wait_for_clients() {
    let (mut world, told) = stopping_on_n1();
    let web = world.view().services().next().unwrap().id.clone();
    world.apply(vec![Change::RemoveService { service_id: web }]);
    assert_eq!(told.left(&world, "n1"), 1);
}

#[test]
fn proxies_get_addresses_and_only_the_keys_that_they_need() {
    let mut world = World::new(2);
    let certificate = |name: &str, issuer: &str| {
        let issued = Some(Issued { issuer: issuer.into(), bundle: String::new() });
        Resource::with_status(name, Certificate::default(), Issuance { issued, failure: None })
    };
    let signer = Resource::new("local", Signer { key: String::new() });
    let resources = [certificate("*.api.skep", "east-west"), certificate("api.test", "local"), signer];
    world.apply(vec![overlay("net", "net", "10.9.0.0/24"), Change::Migrate]);
    world.apply(resources.map(|resource| world.view().put(resource)).into());
    let api = world.create("api", |s| {
        join(s, "net");
        s.task.placement = Some(Placement { constraints: vec!["node.hostname == n1".into()], ..Placement::default() });
    });
    for (label, expected) in [
        ("skep.east-west", ["1 identity", "1 "]),
        ("skep.http", ["1 identity issued", "1 issued"]),
        ("other", ["0 ", "0 "]),
    ] {
        world.update(&api, |s| s.labels = [(label.into(), "80".into())].into());
        world.settle();
        let told = ["n1", "n2"].map(node_id).map(|node| {
            let set = assignments(world.view(), &node);
            format!(
                "{} {}",
                set.nodes[&node].proxy_addresses.len(),
                Vec::from_iter(std::collections::BTreeSet::from_iter(
                    set.secrets.values().map(|secret| &*secret.labels[PURPOSE_LABEL])
                ))
                .join(" ")
            )
        });
        assert_eq!(told, expected, "{label}");
    }
}

#[test]
fn the_proxy_stays_off_beside_any_service_on_its_ports_until_it_is_asked_for() {
    let mut world = World::new(1);
    let port = PortConfig { target_port: 443, published_port: 443, ..PortConfig::default() };
    world.create("edge", |s| s.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() }));
    for (name, label, owner) in [("old", "traefik.http.routers.a.rule", Some("edge")), ("new", "skep.http", None)] {
        world.create(name, |s| s.labels = [(label.into(), "a".into())].into());
        assert_eq!(assignments(world.view(), &node_id("n1")).proxy_ports[&80].as_deref(), owner);
    }
}
