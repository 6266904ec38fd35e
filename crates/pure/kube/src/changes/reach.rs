//! Finds the Kubernetes objects of one kind that a write to the swarm's store may have changed. The input is the events
//! that the store emitted for the write.
//!
//! Listing too many objects only costs time, but listing too few makes a Kubernetes watch miss a change. So if this
//! module has no rule for an event or for a kind, all objects of the kind count as changed.
//!
//! One test checks the rules by comparing all objects before and after each write. With `CHECK_CHANGES=1`, every test
//! of this crate makes that check.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_control::pod_network::Services;
use skep_kubeapi::Resource;
use skep_model::ServiceId;
use skep_model::kubernetes::data_set::DataSet;
use skep_model::kubernetes::route_set::RouteSet;
use skep_model::kubernetes::workload::PodEdit;
use skep_model::kubernetes::{Document, ObjectName, WriteCount};
use skep_model::resource::{self, Owner};
use skep_model::services::task::Task;
use skep_store::{Event, Object, View};

use crate::json::Json;
use crate::kind::Scope;
use crate::{custom, names, read};

/// The kinds whose stored objects have no computed part. Custom kinds are such, too.
const ONLY_WRITTEN: &str = "clusterrolebindings configmaps controllerrevisions customresourcedefinitions endpoints \
    endpointslices events leases limitranges namespaces networkpolicies podtemplates rolebindings roles secrets \
    serviceaccounts";
/// The kinds that only a quota looks at, apart from their own.
const UNREAD: &str = "configmaps events leases podtemplates";
const WORKLOADS: &str =
    "controllerrevisions cronjobs daemonsets deployments jobs replicasets replicationcontrollers statefulsets";
/// The kinds that do not depend on tasks, beside those of [`ONLY_WRITTEN`] without a rule for tasks.
const WITHOUT_TASKS: &str = "clusterroles gatewayclasses ingressclasses nodes priorityclasses services storageclasses";
/// With more single objects than this, it is faster to list their namespaces.
const MAX_SINGLE: usize = 100;
/// A list counts as this many objects.
const COST_OF_LIST: usize = 30;

fn is_among(plural: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == plural)
}

fn has_no_status(plural: &str) -> bool {
    custom::is_custom(plural) || is_among(plural, ONLY_WRITTEN)
}

/// Whether only writes change the object, so that the store has its version.
pub(super) fn is_only_written(view: &View, resource: &Resource, object: &Value) -> bool {
    let plural = resource.stored_as();
    has_no_status(plural) && view.document(&ObjectName::new(plural, object.namespace(), object.name())).is_some()
}

#[derive(Default)]
pub(super) struct Reach {
    /// All objects that have a computed part.
    pub(super) is_everywhere: bool,
    /// Those of these namespaces.
    namespaces: BTreeSet<String>,
    /// Single objects by namespace and name, with those that are derived from an object of that name.
    names: BTreeSet<(String, String)>,
}

impl Reach {
    pub(super) fn of(resource: &Resource, views: &[View; 2], events: &[Event]) -> Self {
        let mut search =
            Search { plural: resource.stored_as(), views, reach: Self::default(), compares_services: false };
        events.iter().for_each(|event| search.event(event));
        if search.compares_services {
            search.resolved_services();
        }
        let mut reach = search.reach;
        if reach.names.len() > MAX_SINGLE && !has_no_status(search.plural) {
            reach.namespaces.extend(std::mem::take(&mut reach.names).into_iter().map(|(namespace, _)| namespace));
        }
        reach.is_everywhere |= !resource.is_namespaced && !reach.namespaces.is_empty();
        reach
    }

    pub(super) fn cost(&self) -> usize {
        self.names.len() + (self.namespaces.len() + usize::from(self.is_everywhere)) * COST_OF_LIST
    }

    /// An object may come more than once.
    pub(super) fn objects(&self, view: &View, resource: &'static Resource) -> Vec<Value> {
        let list = if has_no_status(resource.stored_as()) { read::derived } else { read::list };
        let listed = if self.is_everywhere {
            vec![None]
        } else {
            self.namespaces.iter().map(|name| Some(name.as_str())).collect()
        };
        let mut objects = Vec::from_iter(
            listed.into_iter().flat_map(|namespace| list(view, resource, Scope { namespace, name: None })),
        );
        for (namespace, name) in &self.names {
            let scope = Scope { namespace: Some(namespace), name: Some(name) };
            objects.extend(read::derived(view, resource, scope));
            objects.extend(read::stored(view, resource, scope));
        }
        objects
    }
}

struct Search<'a> {
    plural: &'a str,
    views: &'a [View; 2],
    reach: Reach,
    compares_services: bool,
}

impl Search<'_> {
    fn is(&self, list: &str) -> bool {
        is_among(self.plural, list)
    }

    fn is_of_endpoints(&self) -> bool {
        self.is("endpoints endpointslices")
    }

    fn event(&mut self, event: &Event) {
        match &event.object {
            Object::Resource(old, new) => new
                .iter()
                .chain(old)
                .take(1)
                .for_each(|resource| self.resource(resource, old.is_none() || new.is_none())),
            _ if custom::is_custom(self.plural) => {}
            Object::Task(old, new) => {
                [old, new].into_iter().flatten().for_each(|task| self.task(task));
                // A pod can stay in its Services after its deletion, and endpoints show that.
                if let (Some(old), Some(new)) = (old, new)
                    && old.desired_state != new.desired_state
                    && self.is_of_endpoints()
                {
                    self.reach.namespaces.extend(new.identity().map(|identity| identity.namespace.clone()));
                }
            }
            // A Docker service can bring a namespace, and can change the name under which another one shows.
            Object::Service(old, new)
                if [old, new].into_iter().flatten().all(|service| service.spec.workload.is_some()) =>
            {
                new.iter().chain(old).take(1).for_each(|service| self.service_with_tasks(&service.id));
            }
            _ => self.reach.is_everywhere = true,
        }
    }

    fn resource(&mut self, resource: &resource::Resource, comes_or_goes: bool) {
        let is_object = resource.of_kind::<Document>().is_some() || resource.of_kind::<DataSet>().is_some();
        match (&resource.owner, ObjectName::parse(&resource.name).filter(|_| is_object)) {
            // Locks are kept in their annotations. Other kinds see only the backends that they are compiled to.
            (_, Some(object)) if object.resource == "endpoints" && !self.is_of_endpoints() && !comes_or_goes => {}
            (_, Some(object)) => self.document(object, comes_or_goes),
            _ if resource.of_kind::<WriteCount>().is_some() || custom::is_custom(self.plural) => {}
            (None | Some(Owner::Service(_)), _) if resource.of_kind::<PodEdit>().is_some() => {
                let edited = resource.name.parse().ok();
                self.views.iter().filter_map(|view| view.task(edited.as_ref()?)).for_each(|task| self.task(task));
            }
            (Some(Owner::Service(id)), _) => self.workload(id),
            (Some(Owner::Resource(owner)), _) => match ObjectName::parse(&owner.name) {
                Some(object) => self.document(object, false),
                None => self.reach.is_everywhere = true,
            },
            _ => self.reach.is_everywhere = true,
        }
    }

    /// A stored object has changed, or what it was compiled to.
    fn document(&mut self, object: ObjectName, comes_or_goes: bool) {
        let changed = object.resource.as_str();
        let is_workload = changed == "pods" || is_among(changed, WORKLOADS);
        let key = (object.namespace.clone(), object.name.clone());
        if changed == self.plural {
            self.reach.names.insert(key.clone());
        }
        match changed {
            _ if custom::is_custom(self.plural) => {}
            _ if self.is("resourcequotas") => _ = self.reach.namespaces.insert(object.namespace),
            _ if custom::is_custom(changed) || is_among(changed, UNREAD) => {}
            _ if self.is_of_endpoints() && (changed == "services" || changed.starts_with("endpoint")) => {
                self.reach.names.insert(key);
                self.compares_services = true;
            }
            "namespaces" => self.reach.is_everywhere = true,
            _ if is_workload && (self.is(WORKLOADS) || self.is("pods events")) => {
                self.reach.names.insert(key);
                // A stored workload takes its name away from a Docker service.
                let is_namesake = |view: &View| {
                    view.services()
                        .any(|service| service.spec.workload.is_none() && names::workload_of(service) == object)
                };
                self.reach.is_everywhere |= comes_or_goes && self.views.iter().any(is_namesake);
            }
            "services" | "persistentvolumeclaims" | "endpoints" | "endpointslices" if self.is("events") => {
                self.reach.is_everywhere = true
            }
            _ if self.is("events") && self.is_part_of_routes(&object.to_string()) => self.reach.is_everywhere = true,
            _ if has_no_status(self.plural) || self.is(WORKLOADS) || self.is("pods nodes") => {}
            "secrets" if self.is(WITHOUT_TASKS) => {}
            _ => self.reach.is_everywhere = true,
        }
    }

    fn is_part_of_routes(&self, object: &str) -> bool {
        let mut sets = self.views.iter().flat_map(|view| view.all::<RouteSet>());
        sets.any(|set| set.name == object || set.spec.files.iter().any(|(_, secret)| secret == object))
    }

    fn service_with_tasks(&mut self, id: &ServiceId) {
        self.workload(id);
        self.views.iter().flat_map(|view| view.tasks_of_service(id)).for_each(|task| self.pod(task));
        // A workload's ports on the hosts can keep a load balancer from its own.
        self.reach.is_everywhere |= self.is("services");
    }

    fn task(&mut self, task: &Task) {
        self.workload(&task.service_id);
        self.pod(task);
    }

    fn pod(&mut self, task: &Task) {
        if self.is("pods events") {
            // A task that does not show can still decide which other one shows under its name.
            let own = task.identity().map(|identity| identity.namespace.clone()).zip(task.pod_name());
            self.reach.names.extend(own.or_else(|| self.views.iter().find_map(|view| names::pod_of(view, task))));
        } else if let Some(identity) = task.identity().filter(|_| !self.is(WORKLOADS)) {
            self.around_pods(&identity.namespace);
        }
    }

    fn workload(&mut self, id: &ServiceId) {
        let Some(service) = self.views.iter().find_map(|view| view.service(id)) else { return };
        let ObjectName { resource, namespace, name } = names::workload_of(service);
        if resource == "pods" && self.is("replicasets replicationcontrollers") {
            let workloads = self.views[1].services().filter_map(|other| other.spec.workload.as_ref());
            let adopters =
                workloads.filter(|set| set.object.namespace == namespace && set.adopted_pods.contains(&name));
            self.reach.names.extend(adopters.map(|set| (namespace.clone(), set.object.name.clone())));
        }
        if self.is(WORKLOADS) && service.spec.workload.is_none() {
            self.reach.names.insert((namespace.clone(), format!("{name}-{:.8}", id.as_str())));
        }
        if self.is(WORKLOADS) || self.is("pods events") {
            self.reach.names.insert((namespace, name));
        } else {
            self.around_pods(&namespace);
        }
    }

    /// Pods have changed, and the kind is neither theirs nor that of a workload.
    fn around_pods(&mut self, namespace: &str) {
        if self.is_of_endpoints() {
            self.compares_services = true;
        } else if !has_no_status(self.plural) && !self.is(WITHOUT_TASKS) {
            self.reach.namespaces.insert(namespace.to_owned());
        }
    }

    fn resolved_services(&mut self) {
        let [old, new] = self.views.each_ref().map(Services::of);
        let changed = old.0.keys().chain(new.0.keys()).filter(|key| old.0.get(*key) != new.0.get(*key));
        let changed = changed.filter_map(|key| key.split_once('/'));
        self.reach.names.extend(changed.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())));
    }
}
