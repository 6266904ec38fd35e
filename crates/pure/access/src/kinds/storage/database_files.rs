//! Finds out which version of a database server has written the files that a new image would get.

use std::fmt::Display;

use skep_model::ServiceId;
use skep_model::containers::reference::Reference;
use skep_model::data::seed::SurveyQuery;
use skep_model::data::volume::database::{Database, UnsupportedStep};
use skep_model::data::volume::mounts::HomedMount;
use skep_model::services::service::{Service, ServiceSpec};
use skep_model::services::task::ContainerSpec;
use skep_store::View;

use super::volume_facts::{home, survey};
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, Facts, FoundImage, ImageQuery};
use crate::request::Request;
use crate::volume_use::written_mounts;

/// A database whose existing files would get another image.
pub(in crate::kinds) struct ImageChange<'a> {
    pub(in crate::kinds) spec: &'a ServiceSpec,
    pub(in crate::kinds) database: Database<'a>,
    pub(in crate::kinds) mount: HomedMount,
    /// Both have the form of an image's variables.
    pub(in crate::kinds) of_data: &'a [String],
    pub(in crate::kinds) of_image: &'a [String],
    /// The server that has run on these files, if it is of another kind, as PostgreSQL is to MariaDB.
    other_server: Option<&'static str>,
}

/// Returns the facts about a pinned image, if a lookup of this request has had it.
pub(in crate::kinds) fn found_image<'a>(facts: &'a Facts, image: &Reference) -> Option<&'a FoundImage> {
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
    for query in [true, false].map(|is_on_nodes| ImageQuery { image: image.clone(), is_on_nodes }) {
        match facts.images.get(&query) {
            // The answer may have a digest although the spec names only a tag.
            Some(Ok(found)) => return Ok(&found.database_variables),
            Some(Err(_)) => {}
            None => {
                return Err(Denied::Lacks(FactRequest::LookUpImages([(query, container.pull_auth.clone())].into())));
            }
        }
    }
    Ok(&[])
}

/// Returns the mount with the files of a database, if those exist.
pub(in crate::kinds) fn data_of<'a>(view: &View, spec: &'a ServiceSpec) -> Option<(Database<'a>, HomedMount)> {
    let database = Database::of(&spec.task.container).filter(|_| !spec.mode.is_job())?;
    let target = &spec.task.container.mounts[database.data_mount()?].target;
    let id = view.service_named(&spec.name).map_or_else(|| ServiceId::from_bits(0), |live| live.id.clone());
    let mount = written_mounts(view, &Service::new(id, spec.clone())).into_iter().find(|it| it.target == *target)?;
    home(view, &mount.name).is_some().then_some((database, mount))
}

impl<'a> ImageChange<'a> {
    /// `last` is the service's spec before the write, and `good` that of its last deploy that has succeeded.
    pub(in crate::kinds) fn of(
        request: &Request<'a>,
        last: Option<&ServiceSpec>,
        good: Option<&ServiceSpec>,
        spec: &'a ServiceSpec,
    ) -> Result<Option<Self>> {
        if last.is_some_and(|last| last.task.container.image == spec.task.container.image) {
            return Ok(None);
        }
        let Some((database, mount)) = data_of(request.view, spec) else { return Ok(None) };
        let of_image = variables_of_image(request.facts, &spec.task.container)?;
        if of_image.is_empty() {
            return Ok(None);
        }
        let earlier = last.filter(|last| has_run(request.view, last, good)).and_then(|it| data_of(request.view, it));
        let has_same_folder = |(earlier, its_mount): &(Database<'_>, HomedMount)| {
            its_mount.name == mount.name && earlier.folders_in_volume().first() == database.folders_in_volume().first()
        };
        let other_server =
            earlier.filter(has_same_folder).map(|(earlier, _)| earlier.name()).filter(|name| *name != database.name());
        let change = Self { spec, database, mount, of_data: &[], of_image, other_server };
        let of_data = change.facts_of_data(request, last, good)?;
        Ok(Some(Self { of_data, ..change }))
    }

    /// Reads the version from the files. Those that name none, or are in a host's folder or on a node that is down,
    /// count as their last image's.
    fn facts_of_data(
        &self,
        request: &Request<'a>,
        last: Option<&ServiceSpec>,
        good: Option<&ServiceSpec>,
    ) -> Result<&'a [String]> {
        let Self { database, mount, of_image, .. } = self;
        let last = last.and_then(|last| Some((last, data_of(request.view, last)?)));
        let last = last.filter(|(_, (_, earlier))| earlier.name == mount.name);
        let mut folders = database.folders_in_volume();
        folders.extend(last.iter().flat_map(|(_, (database, _))| database.folders_in_volume()));
        let query = SurveyQuery { database_folders: folders.iter().cloned().collect(), ..SurveyQuery::default() };
        let found = if mount.folder.is_some() { None } else { survey(request, &mount.name, query, false)? };
        let files = found.and_then(|found| {
            let versions = folders.iter().filter_map(|folder| found.versions.get(folder).map(Vec::as_slice));
            database.choose_files(versions, of_image)
        });
        let Some((last, _)) = last else { return Ok(files.unwrap_or_default()) };
        let last_image = variables_of_image(request.facts, &last.task.container)?;
        Ok(match files {
            Some(files) => database.facts_of_data(files, last_image, has_run(request.view, last, good)),
            None if found.is_some_and(|found| found.written().next().is_none()) => &[],
            None => last_image,
        })
    }

    /// Returns the major versions of the files and of the image, if they differ and the server reads only its own.
    pub(in crate::kinds) fn other_major(&self) -> Option<(u32, u32)> {
        let (of_files, of_image) = self.database.major_in(self.of_data).zip(self.database.major_in(self.of_image))?;
        (self.database.is_bound_to_major() && of_files != of_image).then_some((of_files, of_image))
    }

    pub(in crate::kinds) fn says_other_major(&self, (of_files, of_image): (u32, u32)) -> String {
        let (service, server, volume) = (&self.spec.name, self.database.name(), &self.mount.name);
        format!(
            "{service} would run {server} {of_image}, which cannot read the files of {server} {of_files} in {volume}"
        )
    }

    pub(in crate::kinds) fn unsupported_step(&self) -> Option<UnsupportedStep> {
        match self.other_server {
            Some(from) => {
                Some(UnsupportedStep::OtherProduct { from: from.to_owned(), to: self.database.name().to_owned() })
            }
            None => self.database.unsupported_step(self.of_data, self.of_image),
        }
    }

    /// Returns what is wrong with a step, and the way on. `stack` is the stack that `skep deploy` manages, if any.
    pub(in crate::kinds) fn explain(&self, step: &UnsupportedStep, stack: Option<&str>) -> (String, String) {
        let (service, volume) = (&self.spec.name, &self.mount.name);
        let unreadable = |from: &dyn Display, to: &dyn Display| {
            format!("{service} would go from {from} to {to}, which is not made to read the files of {from} in {volume}")
        };
        match step {
            UnsupportedStep::Downgrade { from, to } => {
                let advice = match stack {
                    Some(stack) => format!("`skep rollback {stack} --with-data` returns to an earlier version's files"),
                    None => format!("`skep volume history {volume}` lists the earlier states of those files"),
                };
                (unreadable(from, to), advice)
            }
            UnsupportedStep::Skip { from, to, next, duty } => {
                (unreadable(from, to), format!("Upgrade it to version {next} first{duty}"))
            }
            UnsupportedStep::OtherProduct { from, to } => {
                (unreadable(from, to), "Give the new server a new volume, and export the data into it".to_owned())
            }
            UnsupportedStep::OtherLibrary { from, to } => (
                format!(
                    "{service} would go from {from} C library to {to}, which sorts text in another order, so that the \
                     indexes in {volume} would miss rows"
                ),
                format!("Keep an image with {from} library, or run `reindexdb --all` in {service} right afterwards"),
            ),
        }
    }
}

/// Whether the spec's image is known to have started: it runs, or its deploy has succeeded.
fn has_run(view: &View, spec: &ServiceSpec, good: Option<&ServiceSpec>) -> bool {
    let image = &spec.task.container.image;
    let mut tasks = view.service_named(&spec.name).into_iter().flat_map(|live| view.tasks_of_service(&live.id));
    good.is_some_and(|good| good.task.container.image == *image)
        || tasks.any(|task| view.is_up(task) && task.spec.container.image == *image)
}
