//! Adapts a deploy to the database server that an image has, and finds the databases whose image it changes.

use skep_model::data::volume::database::{self, Database, mark_server};
use skep_model::data::volume::mounts::REPLICAS_LABEL;
use skep_model::deploys::stack::request::ServiceRequest;
use skep_model::deploys::stack::{Content, StackService};
use skep_model::path::clean;
use skep_model::services::extras::volumes::is_mounted;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::ContainerSpec;
use skep_store::Format;

use super::present::Present;
use crate::denied::Result;
use crate::facts::Facts;
use crate::kinds::storage::database_files::{ImageChange, found_image};
use crate::request::Request;

/// Makes the rules for databases apply to a server in an image of another name. `earlier` has the service's entries
/// whose pins may be kept.
pub(super) fn recognise(request: &Request<'_>, earlier: &[&StackService], container: &mut ContainerSpec) {
    if request.view.format() < Format::FIFTH {
        return;
    }
    let of_same_image = earlier.iter().map(|entry| &entry.spec.task.container).find(|old| old.image == container.image);
    match of_same_image.and_then(|old| old.extras.as_ref()).filter(|extras| !extras.database.is_empty()) {
        Some(marked) => container.extras.get_or_insert_default().database.clone_from(&marked.database),
        None => {
            let found = container.image.parse().ok().and_then(|image| found_image(request.facts, &image));
            found.into_iter().for_each(|found| mark_server(container, &found.database_variables));
        }
    }
}

/// Only the owner's own label lets two database servers write to one volume.
pub(super) fn end_assumed_sharing(requested: &ServiceRequest, spec: &mut ServiceSpec) {
    if requested.is_sharing_assumed && database::mounts(&spec.task.container).next().is_some() {
        spec.labels.remove(REPLICAS_LABEL);
    }
}

/// The official image of PostgreSQL 18 keeps its data elsewhere, and refuses the mount that all earlier files have. So
/// it is told to use that mount. `earlier` has the service's entries whose pins may be kept.
pub(super) fn keep_folder(facts: &Facts, earlier: &[&StackService], container: &mut ContainerSpec) {
    let Some((database, line)) = Database::of(container).and_then(|it| Some((it, it.line_for_usual_folder()?))) else {
        return;
    };
    let is_needed = match container.image.parse().ok().and_then(|image| found_image(facts, &image)) {
        Some(found) => database.leaves_usual_folder(&found.database_variables),
        None => earlier
            .iter()
            .map(|entry| &entry.spec.task.container)
            .any(|old| old.image == container.image && old.env.contains(&line)),
    };
    container.env.extend(is_needed.then_some(line));
}

/// Returns the image's `VOLUME`s that need a named volume. One around the mount of a database's data would stay empty,
/// but a service that has it keeps it.
pub(super) fn needed_volumes(
    earlier: &[&StackService],
    container: &ContainerSpec,
    mut paths: Vec<String>,
) -> Vec<String> {
    if let Some(database) = Database::of(container) {
        let has_had = |path: &str| earlier.iter().any(|entry| is_mounted(&entry.spec.task.container, &clean(path)));
        paths.retain(|path| !database.is_around_data(path) || has_had(path));
    }
    paths
}

pub(super) fn image_changes<'a>(
    request: &Request<'a>,
    present: &Present<'_>,
    content: &'a Content,
) -> Result<Vec<ImageChange<'a>>> {
    let changes = content.services.values().map(|entry| {
        let name = &entry.spec.name;
        let good = present.good.and_then(|good| good.content.services.get(name)).map(|good| &good.spec);
        ImageChange::of(request, present.last_spec(name), good, &entry.spec)
    });
    changes.filter_map(Result::transpose).collect()
}
