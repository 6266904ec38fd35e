//! A simulated container engine. Its containers take time to start and stop, can fail or exit by themselves, and
//! outlive the daemon.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_agent::pod::{Action, Order};
use skep_agent::slot::Found;
use skep_agent::task::{ContainerFacts, Effect, Exit, Observation, Started, TaskEvent};
use skep_model::{ServiceId, TaskId};
use skep_store::SlotKey;

use crate::HostId;
use crate::dice::Dice;
use crate::trace::Detail;
use crate::world::pods::Pod;
use crate::world::{Event, World};

/// Time after which a container that waits for a thaw looks again.
const THAW_AWAITED: Duration = Duration::from_millis(20);

/// End of the digest of an image whose containers fail at once.
pub(crate) const BROKEN_DIGEST: &str = "bad";

/// Service and slot of a task that must not run twice.
pub(crate) type Place = (ServiceId, SlotKey);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Created,
    Running,
    Exited(i64),
}

#[derive(Clone, Debug)]
pub(crate) struct Container {
    pub(crate) state: State,
    pub(crate) image: String,
    /// Number of the daemon's run that waits for the container's exit.
    watched_in: u64,
    /// Number of starts; must not exceed one, except in a pod.
    starts: u32,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Engine {
    pub(crate) containers: BTreeMap<TaskId, Container>,
    pub(crate) pods: BTreeMap<TaskId, Pod>,
    /// Names of the tasks, as the containers' labels have them.
    pub(crate) names: BTreeMap<TaskId, String>,
    /// Leases of the supervisor, which kills a container when its lease ends, by the host's time since boot
    /// (`supervisor/server/lease.rs`).
    leases: BTreeMap<TaskId, Lease>,
}

#[derive(Clone, Debug)]
struct Lease {
    until: Duration,
    place: Place,
}

impl Engine {
    pub(crate) fn running(&self) -> impl Iterator<Item = &TaskId> {
        self.containers.iter().filter(|(_, c)| c.state == State::Running).map(|(id, _)| id)
    }

    /// The containers that a new daemon finds.
    pub(crate) fn found(&self) -> Vec<Found> {
        let found = |(id, container): (&TaskId, &Container)| Found {
            task_id: id.clone(),
            task_name: self.names.get(id).cloned().unwrap_or_default(),
            is_running: container.state == State::Running,
        };
        self.containers.iter().map(found).collect()
    }

    /// Cuts the power: no container runs any more, but the disk keeps them.
    pub(crate) fn power_off(&mut self, mut ended: impl FnMut(&TaskId)) {
        self.leases.clear();
        self.pods.values_mut().for_each(Pod::power_off);
        for (id, container) in self.containers.iter_mut().filter(|(_, c)| c.state == State::Running) {
            ended(id);
            container.state = State::Exited(255);
        }
    }
}

/// Behaviour of an image's containers, by the image's name: `ok:1`, `flaky:1`…
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Temper {
    Steady,
    /// Fails after a while, every other time.
    Flaky,
    /// Fails at once.
    Broken,
    /// Exits successfully after a while.
    Short,
    /// The image does not exist.
    Missing,
    /// Ignores SIGTERM.
    Stubborn,
    /// Exits after a while: successfully or, during faults, with an error.
    Job,
    /// Exits successfully after a while, also after the faults have ended.
    Chore,
    /// Fails at once, also after the faults have ended.
    Doomed,
}

impl Temper {
    fn ends_in_a_calm(self) -> bool {
        matches!(self, Self::Job | Self::Chore | Self::Doomed)
    }
}

fn temper(image: &str) -> Temper {
    match image.split(':').next().unwrap_or_default() {
        "flaky" => Temper::Flaky,
        "broken" => Temper::Broken,
        "short" => Temper::Short,
        "missing" => Temper::Missing,
        "stubborn" => Temper::Stubborn,
        "job" => Temper::Job,
        "chore" => Temper::Chore,
        "doomed" => Temper::Doomed,
        _ if image.ends_with(BROKEN_DIGEST) => Temper::Broken,
        _ => Temper::Steady,
    }
}

fn takes(effect: &Effect, temper: Temper, dice: &mut Dice) -> Duration {
    match effect {
        Effect::Observe => dice.millis(1, 5),
        Effect::Pull => dice.millis(2, 250),
        Effect::Create => dice.millis(5, 40),
        Effect::Start => dice.millis(10, 80),
        Effect::Stop { grace, .. } if temper == Temper::Stubborn => *grace,
        Effect::Stop { .. } => dice.millis(2, 300),
        Effect::Kill | Effect::Remove | Effect::RemoveStray => dice.millis(2, 20),
        Effect::Pod(order) => match order.action {
            Action::Probe { after, .. } => after,
            Action::Stop { drain, grace } => takes(&Effect::Stop { drain, grace }, temper, dice),
            _ => dice.millis(2, 40),
        },
        Effect::Wait | Effect::Report(_) | Effect::Forget => Duration::ZERO,
    }
}

pub(crate) fn is_start(effect: &Effect) -> bool {
    matches!(effect, Effect::Start | Effect::Pod(Order { action: Action::Start, .. }))
}

fn ended(code: i64) -> TaskEvent {
    TaskEvent::Exited(Exit { code, cause: String::new() })
}

impl World {
    /// Starts an effect that the agent wants; [`World::engine_did`] finishes it.
    pub(crate) fn engine_begins(&mut self, host: HostId, task: TaskId, image: &str, effect: Effect) {
        let delay = takes(&effect, temper(image), &mut self.dice.engine);
        let life = self.hosts[host.0].life;
        let image = image.to_owned();
        self.after(delay, Event::Engine { host, life, task, image, effect });
    }

    pub(crate) fn engine_did(&mut self, host: HostId, life: u64, task: TaskId, image: String, effect: Effect) {
        let there = &self.hosts[host.0];
        let alive = there.life == life && there.daemon.is_some();
        // If the daemon died in between, the effect may have happened or not. It cannot happen once the next daemon
        // runs, because that waits for unfinished starts before it looks at the containers.
        let too_late = !alive && there.daemon.is_some();
        if !there.has_power || too_late || (!alive && self.dice.engine.percent(50)) {
            return;
        }
        if is_start(&effect) && self.is_held(&task) {
            return self.after(THAW_AWAITED, Event::Engine { host, life, task, image, effect });
        }
        let event = match self.hosts[host.0].engine.pods.contains_key(&task) {
            true => self.carry_out_in_pod(host, life, &task, &image, &effect),
            false => self.carry_out(host, life, &task, &image, &effect),
        };
        if let Some(event) = event
            && alive
        {
            let has_container =
                matches!(event, TaskEvent::Created(Ok(_)) | TaskEvent::Observed(Observation::Known { .. }));
            if has_container && self.storage.is_shared(&task) {
                self.task_event(host, &task, TaskEvent::HasSharedVolume);
            }
            self.task_event(host, &task, event);
        }
        self.send_facts(host, &task);
    }

    pub(crate) fn carry_out(
        &mut self,
        host: HostId,
        life: u64,
        task: &TaskId,
        image: &str,
        effect: &Effect,
    ) -> Option<TaskEvent> {
        let unlucky = !self.calm && self.dice.engine.percent(self.engine_trouble);
        let temper = temper(image);
        let containers = &mut self.hosts[host.0].engine.containers;
        match effect {
            Effect::Observe if unlucky => Some(TaskEvent::Observed(Observation::Unknown)),
            Effect::Observe => Some(TaskEvent::Observed(match containers.get(task) {
                None => Observation::Absent,
                Some(container) => Observation::Known {
                    container_id: task.to_string(),
                    state: match container.state {
                        State::Created => ContainerFacts::Created,
                        State::Running => ContainerFacts::Running {
                            pid: 1,
                            health: None,
                            host_ports: Vec::new(),
                            addresses: BTreeMap::new(),
                        },
                        State::Exited(code) => ContainerFacts::Exited(Exit { code, cause: String::new() }),
                    },
                },
            })),
            Effect::Pull if temper == Temper::Missing && !self.calm => {
                Some(TaskEvent::Pulled(Err(format!("No such image: {image}"))))
            }
            Effect::Pull if unlucky => Some(TaskEvent::Pulled(Err("the registry does not answer".into()))),
            Effect::Pull => Some(TaskEvent::Pulled(Ok(()))),
            Effect::Create if unlucky => Some(TaskEvent::Created(Err("the disk is full".into()))),
            Effect::Create => {
                if let Err(refused) = self.mount_volumes(host, task) {
                    return Some(TaskEvent::Created(Err(refused)));
                }
                let new = Container { state: State::Created, image: image.into(), watched_in: 0, starts: 0 };
                self.hosts[host.0].engine.containers.entry(task.clone()).or_insert(new);
                Some(TaskEvent::Created(Ok(task.to_string())))
            }
            Effect::Start if unlucky => Some(TaskEvent::Started(Err("the runtime failed".into()))),
            Effect::Start => Some(self.start(host, life, task, temper)),
            Effect::Wait => {
                let container = containers.get_mut(task)?;
                container.watched_in = life;
                match container.state {
                    State::Exited(code) => Some(ended(code)),
                    State::Created | State::Running => None,
                }
            }
            Effect::Stop { .. } | Effect::Kill if unlucky => Some(TaskEvent::StopFailed("busy".into())),
            Effect::Stop { .. } => {
                self.container_ends(host, task, if temper == Temper::Stubborn { 137 } else { 143 });
                None
            }
            Effect::Kill => {
                self.container_ends(host, task, 137);
                None
            }
            Effect::Remove | Effect::RemoveStray if unlucky => Some(TaskEvent::Removed(Err("busy".into()))),
            Effect::Remove | Effect::RemoveStray => {
                self.remove_container(host, task);
                Some(TaskEvent::Removed(Ok(())))
            }
            Effect::Pod(_) | Effect::Report(_) | Effect::Forget => None,
        }
    }

    /// Extends a lease. An answer that arrives late never shortens one.
    pub(crate) fn lease(&mut self, host: HostId, task: TaskId, place: Place, until: Duration) {
        let new = Lease { until: Duration::ZERO, place };
        let lease = self.hosts[host.0].engine.leases.entry(task.clone()).or_insert(new);
        if until > lease.until {
            lease.until = until;
            let at = self.hosts[host.0].boot_shows(until);
            self.at(at, Event::LeaseEnds { host, task });
        }
    }

    fn lease_is_over(&self, host: HostId, task: &TaskId) -> bool {
        let there = &self.hosts[host.0];
        there.engine.leases.get(task).is_some_and(|lease| lease.until <= there.since_boot(self.now))
    }

    /// Kills a container at the end of its lease, as the supervisor does, whether or not there is a daemon.
    pub(crate) fn lease_ends(&mut self, host: HostId, task: &TaskId) {
        let runs = self.hosts[host.0].engine.containers.get(task).is_some_and(|c| c.state == State::Running);
        if runs && self.lease_is_over(host, task) {
            let name = self.names.task(task);
            self.tell(Detail::Story, format!("{host}: nobody answers, and {name} is killed"));
            self.container_ends(host, task, 137);
        }
    }

    fn start(&mut self, host: HostId, life: u64, task: &TaskId, temper: Temper) -> TaskEvent {
        let name = self.names.task(task);
        if self.lease_is_over(host, task) {
            return TaskEvent::Started(Err("this host has not been in touch with a manager for too long".into()));
        }
        if let Err(refused) = self.mount_volumes(host, task).and_then(|()| self.check_seals(host, task)) {
            return TaskEvent::Started(Err(refused));
        }
        let is_pod = self.hosts[host.0].engine.pods.contains_key(task);
        let Some(container) = self.hosts[host.0].engine.containers.get_mut(task) else {
            return TaskEvent::Started(Err("No such container".into()));
        };
        container.starts += 1;
        if container.starts > 1 && !is_pod {
            self.violation.get_or_insert_with(|| format!("the container of {name} was started twice"));
        }
        container.state = State::Running;
        container.watched_in = life;
        if let Some(lease) = self.hosts[host.0].engine.leases.get(task)
            && let Err(violation) = self.watch.started(&lease.place, task, host)
        {
            self.violated(violation);
        }
        self.begins_to_write(task);
        self.write_volumes(task);
        let ends = match temper {
            Temper::Flaky if self.dice.engine.percent(50) => Some((self.dice.engine.millis(300, 6_000), 1)),
            Temper::Broken | Temper::Doomed => Some((self.dice.engine.millis(1, 50), 1)),
            Temper::Chore => Some((self.dice.engine.millis(200, 1_000), 0)),
            Temper::Short => Some((self.dice.engine.millis(500, 3_000), 0)),
            Temper::Job => {
                let fails = self.dice.engine.percent(30) && !self.calm;
                Some((self.dice.engine.millis(300, 3_000), i64::from(fails)))
            }
            Temper::Steady | Temper::Flaky | Temper::Missing | Temper::Stubborn => None,
        };
        if let Some((after, code)) = ends.filter(|_| !self.calm || temper.ends_in_a_calm()) {
            self.after(after, Event::ContainerEnds { host, task: task.clone(), code });
        }
        TaskEvent::Started(Ok(Started { pid: 1, ..Started::default() }))
    }

    /// Ends a container by itself. After the faults have ended, only some do that.
    pub(crate) fn container_due(&mut self, host: HostId, task: &TaskId, code: i64) {
        if self.is_held(task) {
            return self.after(THAW_AWAITED, Event::ContainerEnds { host, task: task.clone(), code });
        }
        let containers = &self.hosts[host.0].engine.containers;
        if !self.calm || containers.get(task).is_some_and(|container| temper(&container.image).ends_in_a_calm()) {
            self.container_ends(host, task, code);
        }
    }

    pub(crate) fn container_ends(&mut self, host: HostId, task: &TaskId, code: i64) {
        let there = &mut self.hosts[host.0];
        let life = there.life;
        let Some(container) = there.engine.containers.get_mut(task).filter(|c| c.state == State::Running) else {
            return;
        };
        container.state = State::Exited(code);
        self.watch.ended(task);
        let (watched, image) = (container.watched_in == life, container.image.clone());
        self.break_freezes(task);
        self.write_volumes(task);
        if self.trace_on {
            let name = self.names.task(task);
            self.tell(Detail::Step, format!("{host}: container of {name} ({image}) exited with {code}"));
        }
        if self.hosts[host.0].engine.pods.contains_key(task) {
            self.main_ended(host, task, code);
        } else if watched && self.hosts[host.0].daemon.is_some() {
            self.task_event(host, task, ended(code));
        }
    }

    /// Removes a container that no task needs.
    pub(crate) fn remove_container(&mut self, host: HostId, task: &TaskId) {
        if self.hosts[host.0].engine.running().any(|running| running == task) {
            self.break_freezes(task);
            self.write_volumes(task);
        }
        self.hosts[host.0].engine.containers.remove(task);
        self.hosts[host.0].engine.leases.remove(task);
        self.hosts[host.0].engine.pods.remove(task);
    }
}
