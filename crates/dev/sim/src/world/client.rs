//! Simulated users: their requests to any manager, and the answers that they receive.

mod batches;

use std::collections::BTreeMap;
use std::time::Duration;

use skep_control::IdSource;
use skep_model::NodeId;
use skep_model::deploys::validate::STOP_AFTER_LABEL;
use skep_model::nodes::node::{Availability, Role};
use skep_model::services::service::{
    EndpointSpec, FailureAction, Mode, NetworkAttachmentConfig, PortConfig, ServiceSpec, UpdateConfig, UpdateOrder,
};
use skep_model::services::task::{RestartCondition, RestartPolicy};
use skep_store::{Batch, Refused, View};

use crate::HostId;
use crate::dice::Dice;
use crate::log::Failure;
use crate::node_ids::node_of;
use crate::trace::Detail;
use crate::world::backup_requests::BackupAction;
use crate::world::invariants::Evidence;
use crate::world::kubectl::Kubectl;
use crate::world::places::{Answer, Asked, CALL_DEADLINE};
use crate::world::stack_requests::StackAction;
use crate::world::storage::{MOST_SLOTS, give_storage};
use crate::world::volume_requests::VolumeAction;
use crate::world::{Asker, Event, World};

/// Deadline of a write, interval for looking for a leader, and time to wait for a leader that may be gone
/// (`Manager::settle`).
const WRITE_DEADLINE: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(20);
const GONE: Duration = Duration::from_millis(1_500);

/// A user's request, before it is turned into changes of existing objects.
#[derive(Clone, Debug)]
pub(crate) enum UserRequest {
    Create {
        name: String,
        spec: Box<ServiceSpec>,
    },
    Scale {
        name: String,
        replicas: u64,
    },
    Image {
        name: String,
        image: String,
    },
    Constrain {
        name: String,
        constraints: Vec<String>,
    },
    Rollback {
        name: String,
    },
    Remove {
        name: String,
    },
    Network {
        name: String,
    },
    RemoveNetwork {
        name: String,
    },
    Availability {
        host: HostId,
        availability: Availability,
    },
    /// Sets the node's label `zone`.
    Zone {
        host: HostId,
        zone: &'static str,
    },
    Role {
        host: HostId,
        role: Role,
    },
    /// `docker swarm leave` on this host.
    Leave {
        host: HostId,
    },
    /// A host's request to join as this node.
    Join {
        host: HostId,
        node_id: NodeId,
    },
    RemoveNode {
        host: HostId,
        force: bool,
    },
    /// The node that a host was before it joined again.
    RemoveFormerNode {
        node: NodeId,
    },
    Secret {
        name: String,
    },
    Volume {
        name: String,
        action: VolumeAction,
    },
    Backups(BackupAction),
    Stack(StackAction),
    Kubectl(Kubectl),
    Rotate,
    /// Sets a label that gives a service a route.
    Route {
        name: String,
        label: &'static str,
        value: String,
    },
    /// Sets or removes a label of automation.
    Label {
        name: String,
        label: &'static str,
        value: Option<&'static str>,
    },
    RunNow {
        name: String,
    },
    Promote {
        name: String,
    },
    /// Creates or replaces an API token.
    Token {
        name: String,
    },
    /// The leader's conversion, after the last host was upgraded.
    Convert,
    /// An attachment of a container, whose changes are decided already.
    Place,
}

#[derive(Clone, Debug)]
struct Request {
    requested: UserRequest,
    /// The batch, made from the first manager's view and then passed on unchanged.
    made: Option<(Batch, Option<Evidence>)>,
    asked: HostId,
    since: Duration,
    /// Number of attempts.
    attempt: u32,
    /// The attachment call that waits for this write, and its answer.
    call: Option<(Asked, Answer)>,
}

#[derive(Debug, Default)]
pub(crate) struct Client {
    requests: BTreeMap<u64, Request>,
    next: u64,
    pub(crate) acknowledged: u64,
}

pub(crate) fn update_config(dice: &mut Dice) -> UpdateConfig {
    UpdateConfig {
        parallelism: dice.below(3) as u64,
        delay: dice.millis(0, 400),
        failure_action: *dice
            .pick(&[FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback])
            .unwrap_or(&FailureAction::Pause),
        monitor: Some(dice.millis(50, 600)),
        max_failure_ratio: 0.0,
        order: if dice.percent(50) { UpdateOrder::StopFirst } else { UpdateOrder::StartFirst },
    }
}

/// Returns a random image. Its name decides how its containers behave (see `engine`).
pub(crate) fn image(dice: &mut Dice) -> String {
    const TEMPERS: &[&str] = &["ok", "ok", "ok", "ok", "flaky", "short", "broken", "missing", "stubborn"];
    format!("{}:{}", dice.pick(TEMPERS).unwrap_or(&"ok"), dice.below(1000))
}

pub(crate) fn spec(name: &str, image: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.task.container.image = image.into();
    spec.task.container.stop_grace_period = Some(Duration::from_millis(500));
    let delay = Some(Duration::from_millis(200));
    spec.task.restart = Some(RestartPolicy { delay, ..RestartPolicy::default() });
    let monitor = Some(Duration::from_millis(300));
    spec.update = Some(UpdateConfig { monitor, ..UpdateConfig::default() });
    spec
}

fn random_spec(name: &str, view: &View, hosts: usize, dice: &mut Dice) -> ServiceSpec {
    let mut spec = spec(name, &image(dice));
    spec.mode = if dice.percent(20) { Mode::Global } else { Mode::Replicated { replicas: dice.below(5) as u64 } };
    spec.task.container.stop_grace_period = Some(dice.millis(100, 1_000));
    let condition = if dice.percent(80) { RestartCondition::Any } else { RestartCondition::OnFailure };
    let max_attempts = if dice.percent(20) { 1 + dice.below(3) as u64 } else { 0 };
    let delay = Some(if dice.percent(20) { Duration::ZERO } else { dice.millis(50, 1_500) });
    spec.task.restart = Some(RestartPolicy { condition, delay, max_attempts, ..RestartPolicy::default() });
    spec.update = Some(update_config(dice));
    spec.rollback = Some(update_config(dice));
    if dice.percent(40) {
        let published_port = if dice.percent(50) { 0 } else { 8_000 + dice.below(3) as u16 };
        let port = PortConfig { target_port: 80, published_port, ..PortConfig::default() };
        spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    }
    if dice.percent(15) && spec.mode != Mode::Global {
        spec.labels.insert(STOP_AFTER_LABEL.into(), "3s".into());
        // With start-first, an update would run two tasks for a while.
        for update in spec.update.iter_mut().chain(&mut spec.rollback) {
            update.order = UpdateOrder::StopFirst;
        }
    }
    if dice.percent(20) {
        job(&mut spec, dice);
    }
    if dice.percent(40) {
        give_storage(&mut spec, hosts, dice);
    }
    if dice.percent(25) {
        super::pods::make_pod(&mut spec);
    }
    let networks: Vec<_> = view.networks().filter(|n| !n.spec.ingress).collect();
    if let Some(network) = dice.pick(&networks).filter(|_| dice.clone().percent(60)) {
        let target = network.id.to_string();
        let (aliases, driver_options) = (Vec::new(), BTreeMap::new());
        spec.task.networks.push(NetworkAttachmentConfig { target, aliases, driver_options, address: None });
    }
    spec
}

/// Turns the service into a job, which completes.
fn job(spec: &mut ServiceSpec, dice: &mut Dice) {
    let (max_concurrent, total_completions) = (1 + dice.below(3) as u64, dice.below(6) as u64);
    spec.mode =
        if dice.percent(30) { Mode::GlobalJob } else { Mode::ReplicatedJob { max_concurrent, total_completions } };
    spec.task.container.image = format!("job:{}", dice.below(1000));
    spec.task.restart = spec.task.restart.map(|r| RestartPolicy { condition: RestartCondition::OnFailure, ..r });
    (spec.update, spec.rollback, spec.endpoint) = (None, None, None);
}

/// Returns a random request that a user could make in this state.
pub(crate) fn any_request(view: &View, hosts: usize, dice: &mut Dice) -> UserRequest {
    let names: Vec<String> = view.services().map(|s| s.spec.name.clone()).collect();
    let known = |dice: &mut Dice| dice.pick(&names).cloned().unwrap_or_else(|| "nothing".into());
    match dice.below(100) {
        0..30 => {
            let name = format!("s{}", dice.below(6));
            let spec = Box::new(random_spec(&name, view, hosts, dice));
            UserRequest::Create { name, spec }
        }
        30..50 => UserRequest::Scale { name: known(dice), replicas: dice.number() % (MOST_SLOTS + 1) },
        50..65 => UserRequest::Image { name: known(dice), image: image(dice) },
        65..70 => UserRequest::Rollback { name: known(dice) },
        70..78 => UserRequest::Remove { name: known(dice) },
        78..85 => UserRequest::Network { name: format!("net{}", dice.below(4)) },
        85..88 => UserRequest::RemoveNetwork { name: format!("net{}", dice.below(4)) },
        88..92 => {
            let choices = [Availability::Active, Availability::Active, Availability::Pause, Availability::Drain];
            let availability = *dice.pick(&choices).unwrap_or(&Availability::Active);
            UserRequest::Availability { host: HostId(dice.below(hosts)), availability }
        }
        92..95 => {
            let role = if dice.percent(60) { Role::Manager } else { Role::Worker };
            UserRequest::Role { host: HostId(dice.below(hosts)), role }
        }
        95 => UserRequest::Secret { name: format!("secret{}", dice.below(10)) },
        96 => UserRequest::Rotate,
        97 => UserRequest::Leave { host: HostId(dice.below(hosts)) },
        _ => UserRequest::RemoveNode { host: HostId(dice.below(hosts)), force: dice.percent(50) },
    }
}

impl World {
    /// Sends a user's request to a manager.
    pub(crate) fn requested(&mut self, host: HostId, requested: UserRequest) {
        if let UserRequest::Leave { host } = requested {
            return self.leave(host);
        }
        if let UserRequest::Create { spec, .. } = &requested {
            self.create_external_volumes(spec);
        }
        self.client.next += 1;
        let (number, since) = (self.client.next, self.now);
        self.client
            .requests
            .insert(number, Request { requested, made: None, asked: host, since, attempt: 0, call: None });
        self.try_again(number, 0);
    }

    pub(crate) fn ask_leader(&mut self, requested: UserRequest) {
        self.requested(self.leading_host().unwrap_or(HostId(0)), requested);
    }

    /// Writes the changes for an attachment call, which the leader has decided.
    pub(crate) fn settle_place(&mut self, host: HostId, batch: Batch, call: (Asked, Answer)) {
        self.client.next += 1;
        let (number, since) = (self.client.next, self.now);
        let batch = batch.named(skep_store::Request { id: number.into(), since: self.log.view(host).index() });
        let made = Some((batch, None));
        let request = Request { requested: UserRequest::Place, made, asked: host, since, attempt: 0, call: Some(call) };
        self.client.requests.insert(number, request);
        self.try_again(number, 0);
    }

    /// Sends the request from the manager that received it, repeatedly if there is no outcome. All attempts have the
    /// same name, so that the request takes effect once.
    pub(crate) fn try_again(&mut self, number: u64, attempt: u32) {
        let now = self.now;
        let Some(request) = self.client.requests.get_mut(&number).filter(|r| r.attempt == attempt) else { return };
        let patience = if request.call.is_some() { CALL_DEADLINE } else { WRITE_DEADLINE };
        let late = now.saturating_sub(request.since) > patience;
        request.attempt += 1;
        let (host, attempt) = (request.asked, request.attempt);
        if late {
            return self.gave_up(number, "no answer in time");
        }
        self.after(GONE, Event::TryAgain { number, attempt });
        self.ask(number, host, 0);
    }

    fn soon_again(&mut self, number: u64) {
        if let Some(request) = self.client.requests.get(&number) {
            let attempt = request.attempt;
            self.after(LOOK_AGAIN, Event::TryAgain { number, attempt });
        }
    }

    pub(crate) fn ask(&mut self, number: u64, host: HostId, hops: u32) {
        if self.hosts[host.0].frozen_until > self.now {
            let until = self.hosts[host.0].frozen_until;
            return self.at(until, Event::Ask { number, host, hops });
        }
        if self.hosts[host.0].daemon.as_ref().is_none_or(|d| d.log_stopped) || !self.log.votes(host) {
            return if hops == 0 { self.gave_up(number, "nobody answers") } else { self.soon_again(number) };
        }
        let (view, at) = (self.log.view(host), self.hosts[host.0].clock(self.now));
        let Some(request) = self.client.requests.get(&number) else { return };
        if let UserRequest::Role { host: node, role: Role::Worker } = request.requested
            && request.made.is_none()
            && !self.may_demote(host, &view, node)
        {
            return self.gave_up(number, "it would cost the quorum");
        }
        let Some(request) = self.client.requests.get_mut(&number) else { return };
        if request.made.is_none() {
            let name = skep_store::Request { id: number.into(), since: view.index() };
            let made = if let UserRequest::Backups(action) = &request.requested {
                let batch = action.admit(&view, &self.volumes.targets, self.dice.client.next_id(), at);
                batch.map(|batch| (batch, None))
            } else if let UserRequest::Kubectl(command) = &request.requested {
                match command.admit(&view, self.dice.client.next_id(), at) {
                    Ok(batch) => Some((batch, None)),
                    Err(refusal) => return self.gave_up(number, &refusal),
                }
            } else if let UserRequest::Stack(action) = &request.requested {
                match action.admit(&view, number, self.dice.client.next_id(), at) {
                    Ok((batch, promise)) => {
                        self.watch.promised(number, promise);
                        Some((batch, None))
                    }
                    Err(refusal) => return self.gave_up(number, &refusal),
                }
            } else {
                let made = batches::make(&request.requested, number, &view, at, &mut self.dice.client);
                made.map(|(batch, evidence)| (batch, Some(evidence)))
            };
            request.made = made.map(|(batch, evidence)| (batch.named(name), evidence));
        }
        let Some((batch, _)) = request.made.clone() else { return self.gave_up(number, "there is no such thing") };
        let ticket = self.log.propose(host, None, batch);
        self.asked.insert(ticket, Asker::Client { number, hops });
    }

    /// Makes the check of `facade/nodes.rs`.
    fn may_demote(&self, asked: HostId, view: &View, host: HostId) -> bool {
        let Some(node) = node_of(view, host) else { return true };
        let Some(raft_id) = node.manager.as_ref().map(|m| m.raft_id) else { return true };
        let others = view.nodes().any(|n| n.id != node.id && n.spec.role == Role::Manager && n.manager.is_some());
        others && self.can_remove(asked, raft_id)
    }

    pub(crate) fn answered(&mut self, number: u64, host: HostId, hops: u32, outcome: Result<u64, Failure>) {
        let Some(asked) = self.client.requests.get(&number).map(|r| r.asked) else { return };
        match outcome {
            Ok(index) | Err(Failure::Refused(Refused::Repeated { index })) => {
                // The answer must reach the manager that the user asked.
                if !self.net.is_open(host, asked) || self.hosts[asked.0].daemon.is_none() {
                    return;
                }
                let Some(request) = self.client.requests.remove(&number) else { return };
                if let Some((call, answer)) = request.call {
                    return self.answer_call(asked, &call, answer);
                }
                self.client.acknowledged += 1;
                if let Some((_, Some(evidence))) = request.made {
                    self.tell(Detail::Step, format!("request {number} is acknowledged, entry {index}: {evidence:?}"));
                    self.watch.acknowledged(index, &evidence);
                }
                if let UserRequest::Join { host, node_id } = request.requested {
                    self.joined(asked, host, node_id);
                }
            }
            Err(Failure::NotLeader(Some(leader))) if hops == 0 && leader != host => {
                if !self.net.reaches(host, leader) || self.net.loses(host, leader, &mut self.dice.wire) {
                    return self.soon_again(number);
                }
                let delay = self.net.delay(host, leader, &mut self.dice.wire);
                self.after(delay, Event::Ask { number, host: leader, hops: hops + 1 });
            }
            Err(Failure::Refused(refused)) => {
                let call = self.client.requests.get(&number).and_then(|r| r.call.clone());
                self.gave_up(number, &refused.to_string());
                // Another container got the address meanwhile, or another manager leads.
                if let Some((call, _)) = call.filter(|_| refused.is_stale()) {
                    self.asked_for_place(asked, call);
                }
            }
            Err(_) => self.soon_again(number),
        }
    }

    fn gave_up(&mut self, number: u64, why: &str) {
        if let Some(request) = self.client.requests.remove(&number) {
            let what = words(&request.requested);
            self.tell(Detail::Story, format!("request {number} ({what}) fails: {why}"));
            if let UserRequest::Join { host, .. } = request.requested {
                self.join_again(host);
            }
        }
    }
}

pub(crate) fn words(requested: &UserRequest) -> String {
    match requested {
        UserRequest::Create { name, .. } => format!("create {name}"),
        UserRequest::Scale { name, replicas } => format!("scale {name} to {replicas}"),
        UserRequest::Image { name, image } => format!("update {name} to {image}"),
        UserRequest::Constrain { name, constraints } => format!("constrain {name} to {constraints:?}"),
        UserRequest::Zone { host, zone } => format!("{host} is in zone {zone}"),
        UserRequest::Volume { name, action } => action.words(name),
        UserRequest::Backups(action) => action.words(),
        UserRequest::Kubectl(command) => command.words(),
        UserRequest::Stack(action) => action.words(),
        UserRequest::Rollback { name } => format!("roll back {name}"),
        UserRequest::Remove { name } => format!("remove {name}"),
        UserRequest::Network { name } => format!("create network {name}"),
        UserRequest::RemoveNetwork { name } => format!("remove network {name}"),
        UserRequest::Availability { host, availability } => format!("{host} becomes {availability:?}"),
        UserRequest::Role { host, role } => format!("{host} shall be a {role:?}"),
        UserRequest::Leave { host } => format!("{host} leaves"),
        UserRequest::Join { host, .. } => format!("{host} joins"),
        UserRequest::RemoveNode { host, .. } => format!("remove {host}"),
        UserRequest::RemoveFormerNode { node } => format!("remove the node {node}"),
        UserRequest::Secret { name } => format!("create secret {name}"),
        UserRequest::Rotate => "rotate join tokens".into(),
        UserRequest::Route { name, label, value } => format!("give {name} the label {label}={value}"),
        UserRequest::Label { name, label, value } => format!("set the label {label} of {name} to {value:?}"),
        UserRequest::RunNow { name } => format!("run {name} now"),
        UserRequest::Promote { name } => format!("promote the canary of {name}"),
        UserRequest::Token { name } => format!("create {name}"),
        UserRequest::Convert => "convert the state".into(),
        UserRequest::Place => "a container's place".into(),
    }
}
