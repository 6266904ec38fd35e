//! Looks up a kind of object by its name, among the built-in kinds and the kinds that `CustomResourceDefinitions` add.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use skep_kubeapi::custom::{self, Definition};
use skep_kubeapi::discovery::{self, CustomKinds};
use skep_kubeapi::{Resource, catalog};
use skep_model::Meta;
use skep_store::View;

use crate::documents;
use crate::json::Json;

pub(crate) const DEFINITIONS: &str = "customresourcedefinitions";
/// Stands for the plural of any custom kind in `Kind::resource`.
pub(crate) const OBJECTS: &str = "custom objects";

/// By name, each with the metadata of the document that it was read from.
struct Definitions(BTreeMap<String, (Meta, Arc<Definition>)>);

impl Definitions {
    fn of(view: &View, earlier: Option<&Self>) -> Self {
        let read = view.documents(DEFINITIONS, None).into_iter().filter_map(|stored| {
            let name = stored.name.rsplit('/').next()?;
            let definition = match earlier.and_then(|earlier| earlier.0.get(name)) {
                Some((meta, known)) if *meta == stored.meta => known.clone(),
                _ if built_in(name).is_some() => return None,
                _ => Arc::new(Definition::of(&documents::parse(stored.spec)?)),
            };
            Some((name.to_owned(), (stored.meta, definition)))
        });
        Self(read.collect())
    }
}

/// Custom objects are stored under the name of their definition, which has a dot.
pub(crate) fn is_custom(stored_as: &str) -> bool {
    stored_as.contains('.')
}

/// The kind that skep has in place of the definition with this name.
pub(crate) fn built_in(definition: &str) -> Option<&'static Resource> {
    let named = definition.split_once('.')?;
    catalog::ALL.iter().find(|resource| (resource.plural, resource.group) == named)
}

pub(crate) fn definition(view: &View, name: &str) -> Option<Arc<Definition>> {
    if !is_custom(name) {
        return None;
    }
    Some(view.revised(Definitions::of).0.get(name)?.1.clone())
}

pub(crate) fn served(view: &View) -> Vec<&'static Resource> {
    let definitions = view.revised(Definitions::of);
    let versions = definitions.0.values().flat_map(|(_, definition)| &definition.versions);
    versions.filter(|version| version.is_served).map(|version| version.resource).collect()
}

pub(crate) fn find(view: &View, group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
    catalog::find(group, version, plural).or_else(|| {
        let definition = definition(view, &format!("{plural}.{group}"))?;
        definition
            .version(version)
            .filter(|found| found.is_served && found.resource.group == group)
            .map(|found| found.resource)
    })
}

/// Finds the stored version by `Resource::stored_as`.
pub(crate) fn by_plural(view: &View, plural: &str) -> Option<&'static Resource> {
    catalog::by_plural(plural).or_else(|| Some(definition(view, plural)?.storage()?.resource))
}

/// A custom kind is also found by a version that its definition no longer has.
pub(crate) fn by_kind(view: &View, api_version: &str, kind: &str) -> Option<&'static Resource> {
    catalog::by_kind(api_version, kind).or_else(|| {
        let (group, _) = api_version.split_once('/')?;
        let versions = Vec::from_iter(
            served(view).into_iter().filter(|resource| (resource.group, resource.kind) == (group, kind)),
        );
        versions.iter().find(|resource| resource.api_version() == api_version).or(versions.first()).copied()
    })
}

/// Shows the defaults that a schema has got since the objects were stored.
pub(crate) fn add_defaults(view: &View, resource: &Resource, objects: &mut [Value]) {
    if let Some(version) = definition(view, resource.stored_as()).as_deref().and_then(Definition::storage) {
        objects.iter_mut().for_each(|object| custom::add_defaults(&version.schema, object));
    }
}

/// Returns the content type and the body of a document of discovery or OpenAPI.
pub fn discover(view: &View, path: &str, accept: &str) -> Option<(&'static str, Vec<u8>)> {
    let schema_of = |resource: &Resource| {
        let name = format!("{}.{}", resource.plural, resource.group);
        let stored = documents::get(view, DEFINITIONS, "", &name).unwrap_or_default();
        let version = stored["spec"]["versions"].items().iter().find(|version| version["name"] == resource.version);
        version.map_or(Value::Null, |version| version["schema"]["openAPIV3Schema"].clone())
    };
    discovery::answer(path, accept, CustomKinds { resources: served(view), schema_of: &schema_of })
}
