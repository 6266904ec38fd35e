//! The pending write of one Kubernetes request. It collects everything that the request changes, so that all of it is
//! committed in one batch.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;
use skep_access::kubernetes::{Action, User};
use skep_access::{Intent, ObjectWrite};
use skep_control::{IdSource, SeededIds};
use skep_kubeapi::{Cause, Status};
use skep_model::Timestamp;
use skep_model::kubernetes::{Document, ObjectName};
use skep_model::resource::{Kind, Owner, Resource, ResourceKey};
use skep_model::services::service::ServiceSpec;
use skep_store::{Change, View};

use crate::json::Json;
use crate::{custom, documents};

/// Limit of a stored object's JSON. The data of a ConfigMap or Secret has a limit of its own.
const MAX_DOCUMENT_BYTES: usize = 512 << 10;
/// Limit of a CustomResourceDefinition. It leaves room in a batch.
const MAX_DEFINITION_BYTES: usize = 1400 << 10;

pub(crate) struct Write<'a> {
    pub(crate) view: &'a View,
    pub(crate) now: Timestamp,
    /// The object that is being compiled or removed.
    pub(crate) name: ObjectName,
    /// The grace period that a deletion asks for.
    pub(crate) grace_seconds: Option<u64>,
    /// True if a derived object is deleted that should show until its pods have ended.
    pub(crate) is_in_foreground: bool,
    /// True if an admin asks. False in the leader's chores, which may complete an operator's request.
    pub(crate) is_by_admin: bool,
    /// The request's kind, if a ClusterRoleBinding lets its user write that in every namespace.
    pub(crate) kind_of_controller: Option<&'static str>,
    pub(crate) warnings: Vec<String>,
    /// The status that the request stores with its object, or null for none. Without it, the stored one stays.
    pub(crate) status: Option<Value>,
    /// The objects that this write stores, packed. `None` removes one.
    pub(crate) objects: BTreeMap<ObjectName, Option<Value>>,
    pub(crate) follow_ups: VecDeque<FollowUp>,
    ids: SeededIds,
    resources: BTreeMap<ResourceKey, Resource>,
    /// By name. `None` removes one.
    services: BTreeMap<String, Option<ServiceSpec>>,
    changes: Vec<Change>,
    intents: Vec<Intent>,
    /// The parts that need an admin.
    pub(crate) privileges: Vec<String>,
}

/// Work on another object, which is done after the present one.
#[derive(PartialEq)]
pub(crate) enum FollowUp {
    Recompile(ObjectName),
    Create(Value),
    Delete(ObjectName),
    DeleteInForeground(ObjectName),
}

impl<'a> Write<'a> {
    pub(crate) fn new(view: &'a View, now: Timestamp, random: u128, name: ObjectName) -> Self {
        Self {
            view,
            now,
            name,
            grace_seconds: None,
            is_in_foreground: false,
            is_by_admin: false,
            kind_of_controller: None,
            warnings: Vec::new(),
            status: None,
            objects: BTreeMap::new(),
            follow_ups: VecDeque::new(),
            ids: SeededIds(random as u64),
            resources: BTreeMap::new(),
            services: BTreeMap::new(),
            changes: Vec::new(),
            intents: Vec::new(),
            privileges: Vec::new(),
        }
    }

    pub(crate) fn invalid(&self, field: impl AsRef<str>, why: impl AsRef<str>) -> Status {
        let (field, why) = (field.as_ref().to_owned(), why.as_ref());
        let cause = Cause { reason: "FieldValueInvalid", field, message: format!("Invalid value: {why}") };
        match custom::by_plural(self.view, &self.name.resource) {
            Some(resource) => Status::invalid(resource, &self.name.name, vec![cause]),
            None => Status::bad_request(why),
        }
    }

    pub(crate) fn forbidden(&self, why: impl AsRef<str>) -> Status {
        match custom::by_plural(self.view, &self.name.resource) {
            Some(resource) => Status::forbidden(resource, &self.name.name, why.as_ref()),
            None => Status::bad_request(why.as_ref()),
        }
    }

    pub(crate) fn warn(&mut self, text: impl Into<String>) {
        let text = text.into();
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
        }
    }

    /// Has admission control refuse the write unless an admin makes it. `what` is like `the node port 30080`.
    pub(crate) fn needs_admin(&mut self, what: impl Into<String>) {
        self.privileges.push(what.into());
    }

    /// Ports and domains are shared by all namespaces, so a right in one of them is not enough to take one.
    pub(crate) fn may_publish(&self) -> bool {
        // An Ingress can bring its Certificate.
        let covers =
            |kind: &str| kind == self.name.resource || (kind == "ingresses" && self.name.resource == "certificates");
        self.kind_of_controller.is_some_and(covers)
    }

    pub(crate) fn needs_right_to_publish(&mut self, what: impl Into<String>) {
        if !self.may_publish() {
            self.needs_admin(format!(
                "{} (a ClusterRoleBinding that grants {} also allows this)",
                what.into(),
                self.name.resource
            ));
        }
    }

    /// For names and addresses. It is no secret.
    pub(crate) fn random(&mut self) -> u128 {
        self.ids.next_id()
    }

    /// Stores a resource that the present object owns. One that exists keeps its status.
    pub(crate) fn put<K: Kind>(&mut self, name: &str, spec: K) {
        let status = self.view.get::<K>(name).map_or_else(K::Status::default, |stored| stored.status.clone());
        let owner = Owner::Resource(ResourceKey::of::<Document>(&self.name.to_string()));
        let resource = Resource::with_status(name, spec, status).owned_by(Some(owner));
        self.resources.insert(resource.key(), resource);
    }

    pub(crate) fn change(&mut self, change: Change) {
        match change {
            Change::Put(resource) => _ = self.resources.insert(resource.key(), *resource),
            repeated if self.changes.contains(&repeated) => {}
            other => self.changes.push(other),
        }
    }

    pub(crate) fn put_service(&mut self, spec: ServiceSpec) {
        self.services.insert(spec.name.clone(), Some(spec));
    }

    /// The service that this write stores for a workload, if it stores one.
    pub(crate) fn compiled(&self, service: &str) -> Option<&ServiceSpec> {
        self.services.get(service)?.as_ref()
    }

    pub(crate) fn remove_service(&mut self, name: impl Into<String>) {
        self.services.insert(name.into(), None);
    }

    /// Returns the spec of a service as this write leaves it.
    pub(crate) fn service(&self, name: &str) -> Option<&ServiceSpec> {
        match self.services.get(name) {
            Some(pending) => pending.as_ref(),
            None => self.view.service_named(name).map(|service| &service.spec),
        }
    }

    pub(crate) fn intent(&mut self, intent: Intent) {
        self.intents.push(intent);
    }

    /// Returns a stored object as this write leaves it. The present object counts only once it is compiled.
    pub(crate) fn document(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        let pending = self.objects.get(&ObjectName::new(plural, namespace, name));
        pending.cloned().unwrap_or_else(|| documents::get(self.view, plural, namespace, name))
    }

    pub(crate) fn documents(&self, plural: &str, namespace: Option<&str>) -> Vec<Value> {
        let mut found = documents::list(self.view, plural, namespace);
        found.retain(|object| !self.objects.contains_key(&ObjectName::new(plural, object.namespace(), object.name())));
        let is_wanted =
            |name: &ObjectName| name.resource == plural && namespace.is_none_or(|wanted| wanted == name.namespace);
        found.extend(self.objects.iter().filter(|(name, _)| is_wanted(name)).filter_map(|(_, object)| object.clone()));
        found
    }

    /// Compiles another stored object again, because it names the present one. Does nothing if there is none.
    pub(crate) fn recompile(&mut self, name: ObjectName) {
        self.follow_up(FollowUp::Recompile(name));
    }

    /// Creates another stored object, unless it exists.
    pub(crate) fn create(&mut self, object: Value) {
        self.follow_up(FollowUp::Create(object));
    }

    pub(crate) fn delete(&mut self, name: ObjectName) {
        self.follow_up(FollowUp::Delete(name));
    }

    pub(crate) fn follow_up(&mut self, work: FollowUp) {
        if !self.follow_ups.contains(&work) {
            self.follow_ups.push_back(work);
        }
    }

    /// Returns `None` if all is as asked for.
    pub(crate) fn into_intent(self, user: User, action: Action) -> Result<Option<Intent>, Status> {
        let view = self.view;
        // An owner is stored before what it owns, and removed after it.
        let (mut changes, mut removals) = (Vec::new(), Vec::new());
        for (name, object) in &self.objects {
            let stored = view.document(name).and_then(|stored| documents::parse(stored.spec));
            match object {
                _ if *object == stored => {}
                Some(object) => changes.push(view.put(Resource::new(&name.to_string(), within_limits(name, object)?))),
                None => removals.extend(view.delete::<Document>(&name.to_string())),
            }
        }
        for (key, resource) in self.resources {
            if view.resource(&key).is_none_or(|stored| stored.body != resource.body || stored.owner != resource.owner) {
                changes.push(view.put(resource));
            }
        }
        changes.extend(self.changes);
        let mut services = Vec::new();
        for (name, spec) in self.services {
            match (spec, view.find_service(&name)) {
                (Some(spec), _) => services.push(spec),
                (None, Ok(service)) => changes.push(Change::RemoveService { service_id: service.id.clone() }),
                (None, Err(_)) => {}
            }
        }
        changes.extend(removals);

        let (intents, privileges) = (self.intents, self.privileges);
        let has_work = !(changes.is_empty() && services.is_empty() && intents.is_empty());
        let write = ObjectWrite { user, action, seen_index: view.index(), services, changes, intents, privileges };
        Ok(has_work.then(|| Intent::WriteObjects(Box::new(write))))
    }
}

fn within_limits(name: &ObjectName, object: &Value) -> Result<Document, Status> {
    let document = documents::of(object);
    let is_definition = name.resource == custom::DEFINITIONS;
    let limit = if is_definition { MAX_DEFINITION_BYTES } else { MAX_DOCUMENT_BYTES };
    if document.json.0.len() > limit {
        let has_keys = matches!(object["kind"].as_str(), Some("ConfigMap" | "Secret"));
        let way_out = if has_keys {
            "split it, since it has too many keys"
        } else if is_definition {
            "leave out its descriptions"
        } else {
            "move its data to a ConfigMap"
        };
        let text = format!("{name} is larger than {} KiB: {way_out}", limit >> 10);
        return Err(Status::new(413, "RequestEntityTooLarge", text));
    }
    documents::parse(&document).ok_or_else(|| Status::bad_request(format!("{name} is nested too deeply")))?;
    Ok(document)
}
