//! Finds the services that use each volume. Also groups the volumes that must be on the same node because a task mounts
//! them together.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use skep_model::data::volume::mounts::{self, HomedMount, may_have_homes};
use skep_model::data::volume::{Home, Volume};
use skep_model::kubernetes::scheduling::TaintEffect;
use skep_model::nodes::node::{Availability, Node};
use skep_model::resource::Stored;
use skep_model::services::service::{Mode, Service};
use skep_model::services::task::{Task, TaskSpec, TaskState};
use skep_model::{NodeId, STACK_LABEL, ServiceId, TaskId};
use skep_store::View;

use super::record::report;
use super::{claims, replicas};
use crate::faults::Part;
use crate::fit::fits_service;

/// Limit of the replicas of a stopped service whose volumes count as used.
const MAX_STOPPED_SLOTS: u64 = 1_000;

/// A slot of a service that mounts a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub service_id: ServiceId,
    /// `None` if the service has no tasks.
    pub slot: Option<u64>,
}

/// A slot of a service, with the mounts of its present template.
pub(super) struct Use {
    pub(super) service: Arc<Service>,
    /// `None` if the service has no tasks.
    pub(super) slot: Option<u64>,
    /// The slot's tasks, also those that have ended.
    pub(super) tasks: Vec<Arc<Task>>,
    /// Sorted by name.
    pub(super) mounts: Vec<HomedMount>,
    /// The template of its Kubernetes pod, while that waits for a node.
    pub(super) waiting_pod: Option<Arc<TaskSpec>>,
}

impl Use {
    /// The slot's mounts of one volume.
    pub(super) fn mounts_of(&self, name: &str) -> &[HomedMount] {
        let from = &self.mounts[self.mounts.partition_point(|mount| mount.name.as_str() < name)..];
        &from[..from.partition_point(|mount| mount.name == name)]
    }
}

#[derive(Default)]
pub(super) struct Uses {
    all: Vec<Use>,
    /// Positions in `all`, by the volume's name.
    by_name: BTreeMap<String, Vec<usize>>,
    /// Positions in `all`, by service.
    by_service: BTreeMap<ServiceId, Range<usize>>,
    /// The group of each volume whose tasks follow its home.
    groups: BTreeMap<String, Arc<Members>>,
    /// The mounts of stopped services and of jobs between their runs, by the volume's name. They hold no data in place,
    /// but their labels count.
    idle: BTreeMap<String, Vec<(Arc<Service>, HomedMount)>>,
    jobs: BTreeSet<ServiceId>,
}

/// The volumes of a group, and the positions in [`Uses::all`] of the slots that decide where it can be.
struct Members {
    names: Arc<BTreeSet<String>>,
    positions: Vec<usize>,
}

/// Volumes that must be on one node, because slots mount several of them.
pub(super) struct Group<'a> {
    pub(super) names: Arc<BTreeSet<String>>,
    /// The slots that decide where the group can be. Services without tasks count only if there are no others.
    pub(super) uses: Vec<&'a Use>,
}

impl Uses {
    pub(super) fn of(view: &View) -> Arc<Self> {
        view.derived(Self::compute)
    }

    fn compute(view: &View) -> Self {
        let mut uses = Self::default();
        for service in view.services().filter(|s| may_have_homes(&s.spec, &s.spec.task)) {
            let first = uses.all.len();
            uses.jobs.extend(is_job(view, service).then(|| service.id.clone()));
            let mut by_slot: BTreeMap<u64, Vec<Arc<Task>>> = BTreeMap::new();
            for (slot, task) in view.tasks_of_service(&service.id).filter_map(|task| Some((task.slot?, task))) {
                by_slot.entry(slot).or_default().push(task.clone());
            }
            for (slot, number) in slots(view, service) {
                let tasks = slot.and_then(|slot| by_slot.remove(&slot)).unwrap_or_default();
                let mut mounts = claims::resolve(view, &service.spec.task, mounts::of_slot(service, number));
                let waiting = waiting_pod(service, &tasks);
                // A rollout also makes pods of the earlier template, whose claims may need their first home.
                if let Some(task) = waiting.as_ref().filter(|task| !service.is_current(task)) {
                    let earlier = claims::resolve(view, &task.spec, mounts::of_task(service, task));
                    let home = |name: &str| view.get::<Volume>(name)?.status.home.node();
                    mounts.extend(earlier.into_iter().filter(|mount| home(&mount.name).is_none()));
                }
                mounts.retain(|mount| !is_barred(view, mount) && !replicas::write_apart(view, service, mount));
                mounts.sort_by(|a, b| a.name.cmp(&b.name));
                for of_one_volume in mounts.chunk_by(|a, b| a.name == b.name) {
                    uses.by_name.entry(of_one_volume[0].name.clone()).or_default().push(uses.all.len());
                }
                let waiting_pod = waiting.map(|task| task.spec.clone());
                uses.all.push(Use { service: service.clone(), slot, tasks, mounts, waiting_pod });
            }
            if first == uses.all.len() || view.service_stop(&service.id).is_some() {
                let of_slots = by_slot.into_keys().chain([0]).flat_map(|slot| mounts::of_slot(service, slot));
                let mounts = claims::resolve(view, &service.spec.task, of_slots.collect());
                for mount in mounts.into_iter().filter(|mount| !is_barred(view, mount)) {
                    uses.idle.entry(mount.name.clone()).or_default().push((service.clone(), mount));
                }
            }
            uses.by_service.insert(service.id.clone(), first..uses.all.len());
        }
        let mut groups = BTreeMap::new();
        for name in uses.by_name.keys() {
            if !groups.contains_key(name) && homed_volume(view, name).is_some() {
                let members = Arc::new(uses.members(view, name));
                groups.extend(members.names.iter().map(|name| (name.clone(), members.clone())));
            }
        }
        Self { groups, ..uses }
    }

    pub(super) fn is_job(&self, service: &ServiceId) -> bool {
        self.jobs.contains(service)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }

    pub(super) fn of_volume(&self, name: &str) -> impl Iterator<Item = &Use> + use<'_> {
        self.by_name.get(name).into_iter().flatten().map(|position| &self.all[*position])
    }

    /// All mounts of a volume, also those of jobs that do not run now.
    pub(super) fn mounts<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a Service, &'a HomedMount)> {
        let of_slots =
            self.of_volume(name).flat_map(|used| used.mounts_of(name).iter().map(|mount| (&*used.service, mount)));
        of_slots.chain(self.idle.get(name).into_iter().flatten().map(|(service, mount)| (&**service, mount)))
    }

    pub(super) fn of_service<'a>(&'a self, service: &'a ServiceId) -> impl Iterator<Item = &'a Use> {
        self.all[self.by_service.get(service).cloned().unwrap_or_default()].iter()
    }

    /// The part of a decision that is about one volume.
    pub(super) fn part(&self, name: &str) -> Part {
        let users = self.of_volume(name).map(|used| used.service.id.clone()).collect();
        Part::SomeVolumes { names: Arc::new([name.to_owned()].into()), users }
    }

    /// The group of one volume.
    pub(super) fn group(&self, view: &View, name: &str) -> Group<'_> {
        let members = self.groups.get(name).cloned().unwrap_or_else(|| Arc::new(self.members(view, name)));
        let uses = members.positions.iter().map(|position| &self.all[*position]).collect();
        Group { names: members.names.clone(), uses }
    }

    /// Finds a volume's group. It visits each slot once.
    fn members(&self, view: &View, name: &str) -> Members {
        let mut names = BTreeSet::from([name.to_owned()]);
        let mut visited = BTreeSet::new();
        let mut unvisited = vec![name];
        while let Some(name) = unvisited.pop() {
            for position in self.by_name.get(name).into_iter().flatten() {
                let used = &self.all[*position];
                if !visited.insert(*position) || !self.joins_its_volumes(used) {
                    continue;
                }
                for mount in &used.mounts {
                    if homed_volume(view, &mount.name).is_some() && names.insert(mount.name.clone()) {
                        unvisited.push(&mount.name);
                    }
                }
            }
        }
        let mut positions = Vec::from_iter(visited);
        let has_task = |position: &usize| self.all[*position].slot.is_some();
        if positions.iter().any(has_task) {
            positions.retain(has_task);
        }
        Members { names: Arc::new(names), positions }
    }

    /// A service without tasks keeps its volumes together only if no task has any of them. Otherwise it would tie
    /// running services to each other's constraints.
    fn joins_its_volumes(&self, used: &Use) -> bool {
        let has_tasks = |mount: &HomedMount| self.of_volume(&mount.name).any(|other| other.slot.is_some());
        used.slot.is_some() || !used.mounts.iter().any(has_tasks)
    }

    /// The groups of all volumes that have a home.
    pub(super) fn groups(&self, view: &View) -> Vec<Group<'_>> {
        let mut seen = BTreeSet::new();
        let mut groups = Vec::new();
        for volume in view.all::<Volume>().filter(|volume| volume.status.home.node().is_some()) {
            if !seen.contains(volume.name) {
                let group = self.group(view, volume.name);
                seen.extend(group.names.iter().cloned());
                groups.push(group);
            }
        }
        groups
    }
}

impl Group<'_> {
    /// The part of a decision that is about this group.
    pub(super) fn part(&self) -> Part {
        let users = self.uses.iter().map(|used| used.service.id.clone()).collect();
        Part::SomeVolumes { names: self.names.clone(), users }
    }

    /// The service of each slot. A service with two slots in the group comes twice.
    pub(super) fn services(&self) -> Vec<&Service> {
        self.uses.iter().map(|used| &*used.service).collect()
    }

    pub(super) fn slots(&self) -> Vec<(&Service, Option<u64>)> {
        self.uses.iter().map(|used| (&*used.service, used.slot)).collect()
    }

    /// Whether a node meets the constraints and platforms of all the group's services.
    pub(super) fn fits(&self) -> impl Fn(&Node) -> bool + use<> {
        let checks: Vec<_> = self.uses.iter().map(|used| fits_service(&used.service.spec)).collect();
        move |node| checks.iter().all(|fits| fits(node))
    }
}

/// Whether a node is not drained, and meets the constraints of all the group's services. A cordoned node keeps the
/// data of a Kubernetes pod only until that pod is replaced.
pub(super) fn can_keep(group: &Group<'_>) -> impl Fn(&Node) -> bool + use<> {
    let fits = group.fits();
    let waiting = Vec::from_iter(group.uses.iter().filter_map(|used| used.waiting_pod.clone()));
    move |node| {
        node.spec.availability != Availability::Drain
            && fits(node)
            && !waiting.iter().any(|pod| is_closed_to_pod(node, pod))
    }
}

fn waiting_pod(service: &Service, tasks: &[Arc<Task>]) -> Option<Arc<Task>> {
    service.spec.task.scheduling()?;
    tasks.iter().find(|task| task.is_wanted() && task.status.state < TaskState::Assigned).cloned()
}

/// Whether a cordon or a taint keeps a new Kubernetes pod off the node.
pub(super) fn is_closed_to_pod(node: &Node, template: &TaskSpec) -> bool {
    let is_cordoned = node.spec.availability == Availability::Pause;
    template.scheduling().is_some_and(|rules| is_cordoned || !rules.tolerates(node, TaintEffect::NoSchedule))
}

fn is_job(view: &View, service: &Service) -> bool {
    service.spec.mode.is_job() || view.is_scheduled(&service.spec)
}

/// The slots that have a task, each with the number in its volumes' names. A service without tasks has `None` for each
/// replica, and at least one. A job that has ended has none, so that its constraints no longer hold the data in place.
fn slots(view: &View, service: &Service) -> BTreeSet<(Option<u64>, u64)> {
    let is_job = is_job(view, service);
    let tasks = view.tasks_of_service(&service.id).filter(|t| if is_job { t.is_live() } else { t.is_wanted() });
    let slots: BTreeSet<_> = tasks.map(|task| (task.slot, task.slot.unwrap_or(1))).collect();
    if !slots.is_empty() || is_job {
        return slots;
    }
    let has_own_volumes = service.spec.task.mounts().any(|mount| mount.source.contains(".Task.Slot"));
    let replicas = match service.spec.mode {
        Mode::Replicated { replicas } if has_own_volumes && view.service_stop(&service.id).is_some() => replicas,
        _ => 1,
    };
    (1..=replicas.clamp(1, MAX_STOPPED_SLOTS)).map(|number| (None, number)).collect()
}

/// Whether an operator's mount names a volume of another stack. Its host rejects the task, and its service must not be
/// able to move the data.
fn is_barred(view: &View, mount: &HomedMount) -> bool {
    let Some(volume) = view.get::<Volume>(&mount.name) else { return false };
    let on_disk = volume.status.home.node().and_then(|home| report(view, home)?.volumes.get(&mount.name));
    let stack = on_disk.map(|found| &found.stack).or(volume.spec.labels.get(STACK_LABEL));
    mount.is_barred_from(stack.map_or("", String::as_str))
}

/// The record of a volume whose tasks follow its home.
fn homed_volume<'a>(view: &'a View, name: &str) -> Option<Stored<'a, Volume>> {
    view.get::<Volume>(name).filter(|volume| volume.status.home != Home::EveryHost)
}

/// The volumes whose homes a task follows, by the task's own template.
pub(super) fn volumes_of<'a>(view: &'a View, task: &Task) -> Vec<Stored<'a, Volume>> {
    let service = view.service(&task.service_id).filter(|_| task.spec.mounts().next().is_some());
    let Some(service) = service else { return Vec::new() };
    let mut mounts = claims::resolve(view, &task.spec, mounts::of_task(service, task));
    mounts.retain(|mount| !replicas::is_exempt(view, service, task, mount));
    let names: BTreeSet<String> = mounts.into_iter().map(|mount| mount.name).collect();
    names.iter().filter_map(|name| homed_volume(view, name)).collect()
}

/// Whether a task follows the home of this volume.
pub(crate) fn follows_volume(view: &View, task: &Task, name: &str) -> bool {
    volumes_of(view, task).iter().any(|volume| volume.name == name)
}

/// A node's tasks that follow a volume, by the volume's name.
type TasksByVolume = BTreeMap<String, Vec<TaskId>>;

/// Filled for each node when it is first asked for.
#[derive(Default)]
struct Followers(Mutex<BTreeMap<NodeId, TasksByVolume>>);

/// The node's tasks that mount the volume, also those that have ended.
pub(super) fn tasks_on<'a>(view: &'a View, node: &'a NodeId, name: &'a str) -> impl Iterator<Item = &'a Task> {
    let find = || {
        let mut found = TasksByVolume::new();
        for task in view.tasks_of_node(node) {
            for volume in volumes_of(view, task) {
                found.entry(volume.name.to_owned()).or_default().push(task.id.clone());
            }
        }
        found
    };
    let followers = view.derived(|_| Followers::default());
    let mut by_node = followers.0.lock().unwrap_or_else(PoisonError::into_inner);
    let ids = by_node.entry(node.clone()).or_insert_with(find).get(name).cloned().unwrap_or_default();
    ids.into_iter().filter_map(|id| view.task(&id).map(|task| &**task))
}

/// The slots that mount each volume, by the volume's name.
pub fn users(view: &View) -> BTreeMap<String, Vec<User>> {
    let uses = Uses::of(view);
    let user = |used: &Use| User { service_id: used.service.id.clone(), slot: used.slot };
    uses.names().map(|name| (name.clone(), uses.of_volume(name).map(user).collect())).collect()
}

/// Pods on different nodes may be the copies of a database. A new pod that mounts the claims of both moves neither.
pub(super) fn reason_to_stay_apart(group: &Group<'_>) -> Option<&'static str> {
    let tasks = group.uses.iter().flat_map(|slot| &slot.tasks);
    let pods =
        tasks.filter(|task| task.identity().is_some() && task.is_live() && task.status.state == TaskState::Running);
    let nodes = BTreeSet::from_iter(pods.map(|pod| &pod.node_id));
    (nodes.len() > 1).then_some("pods on different nodes use these claims: mount each in a pod of its own")
}
