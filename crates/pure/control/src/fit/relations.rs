//! The affinity rules and scheduling priorities of all services. The service names in the rules are resolved to ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_model::deploys::automation::Policy;
use skep_model::deploys::automation::placement::{OUTSIDE, PlacementRules};
use skep_model::kubernetes::scheduling::{PriorityClass, SYSTEM_PRIORITIES};
use skep_model::services::service::Service;
use skep_model::services::task::{Task, TaskState};
use skep_model::{STACK_LABEL, ServiceId};
use skep_store::{Format, View};

/// It has only the services that have a rule or are named in one.
#[derive(Debug, Default)]
pub(crate) struct Relations(BTreeMap<ServiceId, Arc<Relation>>);

#[derive(Clone, Debug)]
pub(crate) struct Relation {
    pub(crate) service: ServiceId,
    pub(crate) rules: PlacementRules,
    never_evicts: bool,
    /// Its replicas all run on one host, so one moves to another although no label asks for that.
    pub(crate) is_on_one_host: bool,
    /// Services that must have a task on the node. `None` stands for one that does not exist.
    pub(crate) with: BTreeSet<Option<ServiceId>>,
    /// Services that have this one in their `with`.
    pub(crate) followers: BTreeSet<ServiceId>,
    /// Services that must have no task on the node, whichever of the two has the label.
    pub(crate) apart: BTreeSet<ServiceId>,
}

/// Finds a service that a label of `service` names. In a stack a plain name never leads outside, because operators may
/// write it.
pub(crate) fn named_service<'a>(view: &'a View, service: &Service, name: &str) -> Option<&'a Arc<Service>> {
    let find = |name: &str| view.find_service(name).ok().filter(|found| found.spec.name.eq_ignore_ascii_case(name));
    match (name.strip_prefix(OUTSIDE), service.spec.labels.get(STACK_LABEL)) {
        (Some(outside), _) => find(outside),
        (None, None) => find(name),
        (None, Some(stack)) => {
            let mut found = find(&format!("{stack}_{name}")).into_iter().chain(find(name));
            found.find(|other| other.spec.labels.get(STACK_LABEL) == Some(stack))
        }
    }
}

/// Finds a class by its name. The empty name has the default.
pub(super) fn priority_class(view: &View, name: &str) -> Option<PriorityClass> {
    if name.is_empty() {
        let mut classes = view.all::<PriorityClass>().map(|stored| *stored.spec);
        return Some(classes.find(|class| class.is_default).unwrap_or_default());
    }
    match SYSTEM_PRIORITIES.into_iter().find(|(system, _)| *system == name) {
        Some((_, value)) => Some(PriorityClass { value, ..PriorityClass::default() }),
        None => view.get::<PriorityClass>(name).map(|stored| *stored.spec),
    }
}

/// Whether a service of `skep deploy` has several replicas without data, and one host's failure would end them all.
fn is_on_one_host(view: &View, service: &Service) -> bool {
    let is_of_compose = service.spec.task.container.extras.as_ref().is_some_and(|extras| extras.resolves_own_names);
    if !is_of_compose || view.nodes().nth(1).is_none() || view.format() < Format::FOURTH {
        return false;
    }
    let mut nodes = view.tasks_of_service(&service.id).filter(|task| task.is_live()).map(|task| task.node_id.as_ref());
    let Some((first @ Some(_), second)) = nodes.next().zip(nodes.next()) else { return false };
    first == second
        && nodes.all(|node| node == first)
        && skep_model::services::overlap::overlap_obstacle(&service.spec).is_none()
}

impl Relations {
    pub(crate) fn of(view: &View) -> Arc<Self> {
        view.derived(Self::compute)
    }

    fn compute(view: &View) -> Self {
        let mut all = Self::default();
        for service in view.services() {
            let Ok(Some(rules)) = PlacementRules::read(&service.spec.labels) else { continue };
            let id = &service.id;
            for other in rules.apart.iter().filter_map(|name| named_service(view, service, name)) {
                all.edit(id).apart.insert(other.id.clone());
                all.edit(&other.id).apart.insert(id.clone());
            }
            for other in rules.with.iter().map(|name| named_service(view, service, name)) {
                match other.map(|other| &other.id) {
                    None => _ = all.edit(id).with.insert(None),
                    // In a circle one service must go first. The others then join it.
                    Some(other) if other == id || all.group_of(id).contains(other) => {}
                    Some(other) => {
                        all.edit(id).with.insert(Some(other.clone()));
                        all.edit(other).followers.insert(id.clone());
                    }
                }
            }
            all.edit(id).rules = rules;
        }
        for service in view.services() {
            let class = service.spec.task.scheduling().and_then(|rules| priority_class(view, &rules.priority_class));
            if let Some(class) = class.filter(|class| *class != PriorityClass::default()) {
                let relation = all.edit(&service.id);
                relation.rules.priority = class.value;
                relation.never_evicts = class.never_evicts;
            }
            if is_on_one_host(view, service) {
                all.edit(&service.id).is_on_one_host = true;
            }
        }
        all
    }

    fn edit(&mut self, id: &ServiceId) -> &mut Relation {
        Arc::make_mut(self.0.entry(id.clone()).or_insert_with(|| {
            let (with, followers, apart) = Default::default();
            Arc::new(Relation {
                service: id.clone(),
                rules: PlacementRules::default(),
                never_evicts: false,
                is_on_one_host: false,
                with,
                followers,
                apart,
            })
        }))
    }

    pub(crate) fn get(&self, service: &ServiceId) -> Option<&Arc<Relation>> {
        self.0.get(service)
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceId> {
        self.0.keys()
    }

    pub(crate) fn priority(&self, service: &ServiceId) -> i32 {
        self.get(service).map_or(0, |relation| relation.rules.priority)
    }

    /// Whether some service may have a lower priority than this one.
    pub(crate) fn may_evict(&self, service: &ServiceId) -> bool {
        let lowest = self.0.values().map(|relation| relation.rules.priority).fold(0, i32::min);
        self.priority(service) > lowest && self.get(service).is_none_or(|relation| !relation.never_evicts)
    }

    /// Returns the service's followers, their followers, and so on.
    pub(crate) fn group_of(&self, service: &ServiceId) -> BTreeSet<&ServiceId> {
        let mut group = BTreeSet::new();
        let mut unvisited = Vec::from_iter(self.get(service));
        while let Some(relation) = unvisited.pop() {
            unvisited.extend(relation.followers.iter().filter(|id| group.insert(*id)).filter_map(|id| self.get(id)));
        }
        group
    }
}

impl Relation {
    /// `tenants` has the service of each other task on a node.
    pub(crate) fn lacks_company(&self, tenants: &[ServiceId]) -> bool {
        self.with.iter().any(|other| other.as_ref().is_none_or(|other| !tenants.contains(other)))
    }

    pub(crate) fn has_wrong_company(&self, tenants: &[ServiceId]) -> bool {
        tenants.iter().any(|tenant| self.apart.contains(tenant))
    }

    /// Whether a running task's node breaks the rules. Another task of its own slot is no company.
    pub(crate) fn is_broken_by(&self, view: &View, task: &Task) -> bool {
        let neighbours = task.node_id.iter().flat_map(|node| view.tasks_of_node(node));
        let others = neighbours
            .filter(|other| other.is_live() && (&other.service_id, other.slot) != (&task.service_id, task.slot));
        let assigned = others.filter(|other| other.status.state >= TaskState::Assigned);
        let tenants = Vec::from_iter(assigned.map(|other| other.service_id.clone()));
        self.lacks_company(&tenants) || self.has_wrong_company(&tenants)
    }
}
