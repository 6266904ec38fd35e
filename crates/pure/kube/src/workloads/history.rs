//! The revision history of a workload: the pod templates that it has had. kubectl reads them as `ReplicaSets` or as
//! `ControllerRevisions`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::workload::{KeptTemplate, TemplateHistory};
use skep_model::resource::Resource;
use skep_model::services::task::TaskSpec;
use skep_store::View;

use super::cells::{column, number};
pub(super) use super::release::TEMPLATE_HASH;
use super::{orphans, release, service};
use crate::fields::Fields;
use crate::fields::Use::Refused;
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, names};

pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The label with the hash of a pod's template, outside Deployments.
pub(super) const REVISION_HASH: &str = "controller-revision-hash";
const DEFAULT_LIMIT: u64 = 10;
/// Limit of one workload's earlier templates. They are written together.
const MAX_BYTES: usize = 256 << 10;

/// Makes the object's template the newest revision, and returns that. A paused Deployment stays at the one that it has.
pub(super) fn record(write: &mut Write<'_>, object: &Value) -> KeptTemplate {
    let (view, name) = (write.view, write.name.to_string());
    let mut earlier = view.get::<TemplateHistory>(&name).map_or_else(Vec::new, |stored| stored.spec.templates.clone());
    if let Some(last) = earlier.last().filter(|_| object["spec"]["paused"].is_true()) {
        return last.clone();
    }
    let json = service::canonical(&object["spec"]["template"]).to_string();
    let hash = names::short_hash(&json);
    let revision = earlier.last().map_or(1, |last| last.revision + u64::from(last.hash != hash));
    let created_at = earlier.iter().find(|kept| kept.hash == hash).map_or(write.now, |kept| kept.created_at);
    earlier.retain(|kept| kept.hash != hash);
    let mut annotations = object["metadata"]["annotations"].text_map();
    annotations.retain(|key, _| key != LAST_APPLIED && key != REVISION);
    let present = KeptTemplate { revision, hash, json, annotations, created_at };

    let in_use = hashes_in_use(view, &write.name);
    let mut templates = vec![present.clone()];
    let mut bytes = 0;
    for (age, kept) in (1..).zip(earlier.into_iter().rev()) {
        bytes += kept.json.len() + kept.annotations.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        if bytes <= MAX_BYTES && (age <= limit(object) || in_use.contains(kept.hash.as_str())) {
            templates.push(kept);
        }
    }
    templates.reverse();
    write.put(&name, TemplateHistory { templates });
    present
}

fn limit(object: &Value) -> u64 {
    object["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(DEFAULT_LIMIT)
}

fn hashes_in_use<'a>(view: &'a View, name: &ObjectName) -> BTreeSet<&'a str> {
    let tasks = names::service_of(view, name).into_iter().flat_map(|service| view.tasks_of_service(&service.id));
    tasks.map(|task| hash_of(&task.spec)).collect()
}

/// Empty for a template that has no revision.
pub(super) fn hash_of(template: &TaskSpec) -> &str {
    let identity = template.pod.as_ref().and_then(|pod| pod.identity.as_ref());
    let label = identity.and_then(|identity| identity.labels.get(TEMPLATE_HASH).or(identity.labels.get(REVISION_HASH)));
    label.and_then(|label| label.rsplit('-').next()).unwrap_or("")
}

pub(super) fn template(kept: &KeptTemplate) -> Value {
    serde_json::from_str(&kept.json).unwrap_or(Value::Null)
}

/// Begins the object that a revision shows as. It keeps its uid when another workload takes it over.
pub(super) fn revision(plural: &str, first_uid: Option<&str>, owner: &Value, kept: &KeptTemplate, index: u64) -> Value {
    let name = format!("{}-{}", owner.name(), kept.hash);
    let seed = format!("{}/{}", first_uid.unwrap_or(owner["metadata"]["uid"].text()), kept.hash);
    let mut object = meta::derived(plural, owner.namespace(), &name, &seed, kept.created_at, index);
    orphans::set_owner(&mut object, owner);
    object["metadata"]["annotations"] = json!(kept.annotations);
    object
}

/// Calls `show` for each revision in the scope, with its workload and the log index of the history.
pub(super) fn list(
    view: &View,
    owners: &str,
    scope: Scope<'_>,
    show: &dyn Fn(&Value, &KeptTemplate, u64) -> Option<Value>,
) -> Vec<Value> {
    let mut objects = Vec::new();
    for service in orphans::services(view, owners, scope.namespace) {
        let name = names::workload_of(service);
        if scope.name.is_some_and(|asked| !asked.starts_with(&name.name)) {
            continue;
        }
        let Some(history) = view.get::<TemplateHistory>(&name.to_string()) else { continue };
        let Some(owner) = orphans::object_of(view, service) else { continue };
        let in_use = hashes_in_use(view, &name);
        let by_age = (0..).zip(history.spec.templates.iter().rev());
        let shown = by_age.filter(|(age, kept)| *age <= limit(&owner) || in_use.contains(kept.hash.as_str()));
        objects.extend(shown.filter_map(|(_, kept)| show(&owner, kept, history.meta.version)));
    }
    objects
}

/// Deletes the write's present object, which is a revision of a Deployment.
pub(super) fn delete_replica_set(write: &mut Write<'_>) -> Result<(), Status> {
    let (view, name) = (write.view, write.name.clone());
    let (deployment, hash) = name.name.rsplit_once('-').unwrap_or_default();
    let owner = ObjectName::new("deployments", &name.namespace, deployment);
    let found = names::service_of(view, &owner).zip(view.get::<TemplateHistory>(&owner.to_string()));
    let (service, history) = found.ok_or_else(|| Status::internal("the ReplicaSet has no Deployment"))?;
    let present = hash_of(&service.spec.task);
    if hash != present && !hashes_in_use(view, &owner).contains(hash) {
        let mut rest = history.spec.clone();
        rest.templates.retain(|kept| kept.hash != hash);
        write.change(view.put(Resource::new(history.name, rest).owned_by(history.owner.cloned())));
    } else if service.orphans().is_none() {
        return Err(write.forbidden(format!("the Deployment {deployment} uses it: change or delete that")));
    } else if hash != present {
        return Err(write.forbidden(format!("it goes together with {deployment}-{present}: delete that")));
    } else if write.is_in_foreground {
        return Err(write.forbidden("it is computed, and cannot wait for its pods: leave out --cascade=foreground"));
    } else {
        service::stop_members(write, service);
    }
    Ok(())
}

pub(crate) struct ControllerRevisions;

const COMPUTED: &str = "skep keeps the revisions of StatefulSets and DaemonSets itself";
const COLUMNS: &[Column] = &[
    column("Controller", |object, _| {
        let owner = &object["metadata"]["ownerReferences"][0];
        format!("{}.apps/{}", owner["kind"].text().to_lowercase(), owner["name"].text()).into()
    }),
    column("Revision", |object, _| number(&object["revision"])),
];

impl Kind for ControllerRevisions {
    fn resource(&self) -> &'static str {
        "controllerrevisions"
    }

    fn fields(&self) -> Fields {
        &[("data revision", Refused(COMPUTED))]
    }

    fn write(&self, write: &mut Write<'_>, _object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        Err(write.forbidden(COMPUTED))
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let show = |plural: &str, owner: &Value, kept: &KeptTemplate, index| {
            let first_uid = release::first_uid(view, &ObjectName::new(plural, owner.namespace(), owner.name()));
            let mut object = revision(self.resource(), first_uid, owner, kept, index);
            let mut template = template(kept);
            object["metadata"]["labels"] = template["metadata"]["labels"].clone();
            object["metadata"]["labels"][REVISION_HASH] = kept.hash.as_str().into();
            // `kubectl rollout undo` sends the data as a strategic patch.
            template["$patch"] = "replace".into();
            // kubectl compares these bytes with its own, whose keys are sorted.
            template.sort_all_objects();
            object["data"] = json!({"spec": {"template": template}});
            object["revision"] = kept.revision.into();
            Some(object)
        };
        ["statefulsets", "daemonsets"]
            .into_iter()
            .flat_map(|owners| list(view, owners, scope, &|owner, kept, index| show(owners, owner, kept, index)))
            .collect()
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }
}
