//! Finds out which database server an image has, and which version has written the files that it would get.

use skep_model::ServiceId;
use skep_model::containers::reference::Reference;
use skep_model::data::seed::SurveyQuery;
use skep_model::data::volume::database::{Database, mark_server};
use skep_model::data::volume::mounts::HomedMount;
use skep_model::deploys::stack::{Content, StackService};
use skep_model::path::clean;
use skep_model::services::extras::volumes::is_mounted;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::ContainerSpec;
use skep_store::{Format, View};

use super::present::Present;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, Facts, FoundImage, ImageQuery};
use crate::kinds::storage::volume_facts::{home, survey};
use crate::request::Request;
use crate::volume_use::written_mounts;

/// A database whose existing files would get another image.
pub(super) struct ImageChange<'a> {
    pub(super) spec: &'a ServiceSpec,
    pub(super) database: Database<'a>,
    pub(super) mount: HomedMount,
    /// Both have the form of an image's variables.
    pub(super) of_data: &'a [String],
    pub(super) of_image: &'a [String],
}

/// Returns the facts about a pinned image, if a lookup of this request has had it.
fn found_image<'a>(facts: &'a Facts, image: &Reference) -> Option<&'a FoundImage> {
    facts.images.iter().find_map(|(query, found)| {
        let found =
            found.as_ref().ok().filter(|_| query.image.path == image.path && query.image.domain == image.domain)?;
        let digest = query.image.digest.as_ref().or(found.digest.as_ref());
        let is_same = digest == image.digest.as_ref()
            && (digest.is_some() || query.image.tag_or_latest() == image.tag_or_latest());
        is_same.then_some(found)
    })
}

/// Asks the nodes and then the registry. Returns no variables if neither tells.
fn variables_of_image<'a>(facts: &'a Facts, container: &ContainerSpec) -> Result<&'a [String]> {
    let Ok(image) = container.image.parse() else { return Ok(&[]) };
    if let Some(found) = found_image(facts, &image) {
        return Ok(&found.database_variables);
    }
    let mut queries = [true, false].map(|is_on_nodes| ImageQuery { image: image.clone(), is_on_nodes }).into_iter();
    match queries.find(|query| !facts.images.contains_key(query)) {
        Some(query) => Err(Denied::Lacks(FactRequest::LookUpImages([(query, container.pull_auth.clone())].into()))),
        None => Ok(&[]),
    }
}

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

/// Returns the mount with the files of a database, if those exist.
pub(super) fn data_of<'a>(view: &View, spec: &'a ServiceSpec) -> Option<(Database<'a>, HomedMount)> {
    let database = Database::of(&spec.task.container).filter(|_| !spec.mode.is_job())?;
    let target = &spec.task.container.mounts[database.data_mount()?].target;
    let id = view.service_named(&spec.name).map_or_else(|| ServiceId::from_bits(0), |live| live.id.clone());
    let mount = written_mounts(view, &Service::new(id, spec.clone())).into_iter().find(|it| it.target == *target)?;
    home(view, &mount.name).is_some().then_some((database, mount))
}

pub(super) fn image_changes<'a>(
    request: &Request<'a>,
    present: &Present<'_>,
    content: &'a Content,
) -> Result<Vec<ImageChange<'a>>> {
    let mut all = Vec::new();
    for spec in content.services.values().map(|entry| &entry.spec) {
        let last = present.last_spec(&spec.name);
        if last.is_some_and(|last| last.task.container.image == spec.task.container.image) {
            continue;
        }
        let Some((database, mount)) = data_of(request.view, spec) else { continue };
        let of_image = variables_of_image(request.facts, &spec.task.container)?;
        if of_image.is_empty() {
            continue;
        }
        let mut change = ImageChange { spec, database, mount, of_data: &[], of_image };
        change.of_data = facts_of_data(request, present, &change)?;
        all.push(change);
    }
    Ok(all)
}

/// Reads the version from the files. Those that name none, or are in a host's folder or on a node that is down, count
/// as their last image's.
fn facts_of_data<'a>(request: &Request<'a>, present: &Present<'_>, change: &ImageChange<'_>) -> Result<&'a [String]> {
    let ImageChange { spec, database, mount, of_image, .. } = change;
    let last = present.last_spec(&spec.name).and_then(|last| Some((last, data_of(request.view, last)?)));
    let last = last.filter(|(_, (_, earlier))| earlier.name == mount.name);
    let mut folders = database.folders_in_volume();
    folders.extend(last.iter().flat_map(|(_, (database, _))| database.folders_in_volume()));
    let query = SurveyQuery { database_folders: folders.iter().cloned().collect(), ..SurveyQuery::default() };
    let found = if mount.folder.is_some() { None } else { survey(request, &mount.name, query, false)? };
    let files = found.and_then(|found| {
        database
            .choose_files(folders.iter().filter_map(|folder| found.versions.get(folder).map(Vec::as_slice)), of_image)
    });
    let Some((last, _)) = last else { return Ok(files.unwrap_or_default()) };
    let last_image = variables_of_image(request.facts, &last.task.container)?;
    Ok(match files {
        Some(files) => database.facts_of_data(files, last_image, has_run(present, last)),
        None if found.is_some_and(|found| found.written().next().is_none()) => &[],
        None => last_image,
    })
}

/// Whether the spec's image is known to have started: it runs, or its deploy has succeeded.
fn has_run(present: &Present<'_>, spec: &ServiceSpec) -> bool {
    let (view, image) = (present.view, &spec.task.container.image);
    let good = present.good.and_then(|good| good.content.services.get(&spec.name));
    let mut tasks = present.live.get(spec.name.as_str()).into_iter().flat_map(|live| view.tasks_of_service(&live.id));
    good.is_some_and(|good| good.spec.task.container.image == *image)
        || tasks.any(|task| view.is_up(task) && task.spec.container.image == *image)
}
