//! `CustomResourceDefinitions` and their objects. skep only validates and stores them. A Kubernetes operator that the
//! user runs acts on them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_kubeapi::custom::unchecked_rules;
use skep_kubeapi::{Resource, Status, catalog};
use skep_store::View;

use crate::custom::{self, DEFINITIONS};
use crate::fields::{ANY_FIELD, Fields, Use};
use crate::json::Json;
use crate::kind::{Kind, Scope};
use crate::write::Write;
use crate::{meta, namespaces};

const MAX_DEFINITIONS: usize = 500;
/// Number of unchecked rules that the warnings name.
const MAX_NAMED_RULES: usize = 20;
/// The built-in kinds of this group show a definition. The other groups have charts with theirs as templates, and Helm
/// installs no template whose object exists.
const DEFINED_GROUP: &str = "cert-manager.io";

pub(crate) struct Definitions;
pub(crate) struct Objects;

impl Kind for Definitions {
    fn resource(&self) -> &'static str {
        DEFINITIONS
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.group spec.names spec.scope spec.versions spec.conversion", Use::Done),
            (
                "spec.preserveUnknownFields",
                Use::Only(&["false"], "use x-kubernetes-preserve-unknown-fields in the schema"),
            ),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        // The derived definition returns when this one is deleted, and kubectl tells them apart by their uids.
        if old.is_some() && write.view.document(&write.name).is_none() {
            object["metadata"]["uid"] = meta::uid(&write.random().to_string()).into();
        }
        let (name, spec) = (object.name(), &object["spec"]);
        if old.is_some_and(|old| old["spec"] == *spec) {
            return Ok(());
        }
        if old.is_none() && write.view.document_count(DEFINITIONS, "") >= MAX_DEFINITIONS {
            return Err(write.forbidden(format!("a swarm has at most {MAX_DEFINITIONS} definitions: delete some")));
        }
        if let Some(own) = custom::built_in(name) {
            let what = own.refusal.unwrap_or("skep carries out this kind itself, and needs no operator for it");
            write.warn(format!("the definition {name} has no effect: {what}"));
            return Ok(());
        }
        let versions = spec["versions"].items();
        if spec["conversion"]["strategy"] == "Webhook" && versions.len() > 1 {
            return Err(write.invalid(
                "spec.conversion.strategy",
                "skep calls no conversion webhooks: keep only the storage version, or use the strategy None",
            ));
        }
        let api_version = format!("{}/{}", spec["group"].text(), spec["versions"][0]["name"].text());
        if let Some(other) = custom::by_kind(write.view, &api_version, spec["names"]["kind"].text())
            .filter(|other| other.stored_as() != name)
        {
            return Err(write.invalid("spec.names.kind", format!("{} has this kind already", other.stored_as())));
        }
        let mut rules =
            Vec::from_iter(versions.iter().flat_map(|version| unchecked_rules(&version["schema"]["openAPIV3Schema"])));
        rules.sort();
        rules.dedup();
        rules.iter().take(MAX_NAMED_RULES).for_each(|rule| write.warn(format!("{name}: skep does not check {rule}")));
        if rules.len() > MAX_NAMED_RULES {
            write.warn(format!("{name}: skep does not check {} more such rules", rules.len() - MAX_NAMED_RULES));
        }
        Ok(())
    }

    /// The sweep deletes the objects of a terminating definition.
    fn is_in_use(&self, view: &View, object: &Value) -> bool {
        !view.documents(object.name(), None).is_empty()
    }

    fn add_status(&self, _view: &View, object: &mut Value) -> u64 {
        let (metadata, spec) = (&object["metadata"], &object["spec"]);
        let all = [
            ("NamesAccepted", "NoConflicts", "creationTimestamp"),
            ("Established", "InitialNamesAccepted", "creationTimestamp"),
            ("Terminating", "InstanceDeletionInProgress", "deletionTimestamp"),
        ];
        let conditions = Value::from_iter(all.into_iter().filter_map(|(name, reason, since)| {
            Some(json!({"type": name, "status": "True", "reason": reason, "lastTransitionTime": metadata.get(since)?}))
        }));
        let stored = spec["versions"].items().iter().filter(|version| version["storage"].is_true());
        let stored = Value::from_iter(stored.map(|version| version["name"].text()));
        object["status"] = json!({"conditions": conditions, "acceptedNames": spec["names"], "storedVersions": stored});
        0
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for resource in catalog::ALL.iter().filter(|resource| resource.group == DEFINED_GROUP) {
            let name = format!("{}.{}", resource.plural, resource.group);
            if resource.refusal.is_none() && scope.has("", &name) {
                kinds.entry(name).or_default().push(resource);
            }
        }
        let (created, index) = namespaces::origin(view, "");
        let shown = kinds.iter().map(|(name, versions)| {
            let mut object = meta::derived(DEFINITIONS, "", name, name, created, index);
            object["metadata"]["generation"] = 1.into();
            object["spec"] = built_in_spec(versions);
            self.add_status(view, &mut object);
            object
        });
        shown.collect()
    }

    fn stores_edits(&self) -> bool {
        true
    }

    fn comes_back(&self, _object: &Value) -> bool {
        true
    }
}

/// Describes a kind by its versions, of which the first is stored.
fn built_in_spec(versions: &[&Resource]) -> Value {
    let Some(stored) = versions.first() else { return Value::Null };
    let versions = Value::from_iter(versions.iter().map(|resource| {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        json!({"name": resource.version, "served": true, "storage": resource == stored, "schema": schema})
    }));
    let (kind, singular) = (stored.kind, stored.kind.to_lowercase());
    let names = json!({"kind": kind, "listKind": stored.list_kind(), "plural": stored.plural, "singular": singular});
    let scope = if stored.is_namespaced { "Namespaced" } else { "Cluster" };
    json!({"group": stored.group, "names": names, "scope": scope, "versions": versions})
}

impl Kind for Objects {
    fn resource(&self) -> &'static str {
        custom::OBJECTS
    }

    fn fields(&self) -> Fields {
        &[(ANY_FIELD, Use::Done)]
    }

    fn write(&self, write: &mut Write<'_>, _object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let definition =
            write.view.document(&skep_model::kubernetes::ObjectName::new(DEFINITIONS, "", &write.name.resource));
        if old.is_none() && definition.is_none_or(|stored| stored.spec.is_terminating) {
            return Err(write.forbidden("create not allowed while custom resource definition is terminating"));
        }
        Ok(())
    }
}
