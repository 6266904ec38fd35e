//! Detects when a deploy would upgrade a database server to a major version that cannot read the existing data files,
//! and plans the conversion of that data (ADR 0058).

use std::collections::BTreeMap;
use std::fmt::Display;

use skep_model::containers::container::HealthConfig;
use skep_model::containers::reference::Reference;
use skep_model::data::backup::policy::{CONSISTENCY_LABEL, DUMP, HOOK_LABEL};
use skep_model::data::backup::{Load, Loader, TargetSlot};
use skep_model::data::seed::SurveyQuery;
use skep_model::data::volume::database::{Database, UnsupportedStep, mark_server};
use skep_model::data::volume::mounts::HomedMount;
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::{Content, Conversion, DataStep, StackService};
use skep_model::nodes::disk::is_nearly_full;
use skep_model::services::service::{Mode, Service, ServiceSpec};
use skep_model::services::task::{ContainerSpec, Mount, MountKind};
use skep_model::{Labels, ServiceId};
use skep_store::{Format, View};

use super::present::Present;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, Facts, FoundImage, ImageQuery};
use crate::kinds::recovery::restores::{check_restorable, isolated};
use crate::kinds::storage::volume_facts::{home, survey};
use crate::request::Request;
use crate::volume_use::written_mounts;

/// A service whose image has another major version than the one that wrote its files.
struct Mismatch<'a> {
    spec: &'a ServiceSpec,
    database: Database<'a>,
    mount: HomedMount,
    of_files: u32,
    of_image: u32,
}

impl Mismatch<'_> {
    fn fact(&self) -> String {
        let Self { spec, database, mount, of_files, of_image } = self;
        let server = database.name();
        format!(
            "{} would run {server} {of_image}, which cannot read the files of {server} {of_files} in {}",
            spec.name, mount.name
        )
    }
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

fn major_of_image(facts: &Facts, container: &ContainerSpec) -> Result<Option<u32>> {
    let Some(database) = Database::of(container) else { return Ok(None) };
    Ok(database.major_of_image(variables_of_image(facts, container)?))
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

/// Returns the mount with the files of a database, if those exist.
fn data_of<'a>(view: &View, spec: &'a ServiceSpec) -> Option<(Database<'a>, HomedMount)> {
    let database = Database::of(&spec.task.container).filter(|_| !spec.mode.is_job())?;
    let target = &spec.task.container.mounts[database.data_mount()?].target;
    let id = view.service_named(&spec.name).map_or_else(|| ServiceId::from_bits(0), |live| live.id.clone());
    let mount = written_mounts(view, &Service::new(id, spec.clone())).into_iter().find(|it| it.target == *target)?;
    home(view, &mount.name).is_some().then_some((database, mount))
}

/// Reads the version from the files. Those in a host's folder, or on a node that is down, count as the live image's.
fn major_of_files(
    request: &Request<'_>,
    (database, mount): &(Database<'_>, HomedMount),
    live: Option<&ServiceSpec>,
    wanted: u32,
) -> Result<Option<u32>> {
    let live = live.and_then(|live| Some((live, data_of(request.view, live)?)));
    let live = live.filter(|(_, (_, earlier))| earlier.name == mount.name);
    let of_live = live.iter().flat_map(|(_, (database, _))| database.version_files());
    let query = SurveyQuery { paths: database.version_files().into_iter().chain(of_live).collect() };
    let found = if mount.folder.is_some() { None } else { survey(request, &mount.name, query.clone(), false)? };
    let Some(found) = found else {
        return live.map_or(Ok(None), |(live, _)| major_of_image(request.facts, &live.task.container));
    };
    let majors = Vec::from_iter(query.paths.iter().filter_map(|path| Database::major_in(*found.found.get(path)?)));
    // After `pg_upgrade`, both versions have a folder.
    Ok(if majors.contains(&wanted) { Some(wanted) } else { majors.into_iter().max() })
}

fn mismatches<'a>(request: &Request<'_>, present: &Present<'_>, content: &'a Content) -> Result<Vec<Mismatch<'a>>> {
    let mut all = Vec::new();
    for spec in content.services.values().map(|entry| &entry.spec) {
        let live = present.last_spec(&spec.name);
        let is_as_before = live.is_some_and(|live| live.task.container.image == spec.task.container.image);
        let Some(data) =
            data_of(request.view, spec).filter(|(database, _)| database.is_bound_to_major() && !is_as_before)
        else {
            continue;
        };
        let Some(of_image) = major_of_image(request.facts, &spec.task.container)? else { continue };
        if let Some(of_files) = major_of_files(request, &data, live, of_image)?.filter(|major| *major != of_image) {
            all.push(Mismatch { spec, database: data.0, mount: data.1, of_files, of_image });
        }
    }
    Ok(all)
}

/// Asks before a server gets a version that is not meant for its files. Those count as the live image's, which is a
/// guess, so the user has the last word.
fn confirm_unsupported_steps(
    request: &Request<'_>,
    present: &Present<'_>,
    content: &Content,
    is_confirmed: bool,
    effects: &mut DataPlan,
) -> Result<()> {
    for spec in content.services.values().map(|entry| &entry.spec) {
        let container = &spec.task.container;
        let Some(live) = present.last_spec(&spec.name).filter(|it| it.task.container.image != container.image) else {
            continue;
        };
        let Some(((database, mount), (_, of_live))) = data_of(request.view, spec).zip(data_of(request.view, live))
        else {
            continue;
        };
        if mount.name != of_live.name {
            continue;
        }
        let old = variables_of_image(request.facts, &live.task.container)?;
        let Some(step) = database.unsupported_step(old, variables_of_image(request.facts, container)?) else {
            continue;
        };
        let (fact, advice) = explain(&step, present.name, &spec.name, &mount.name);
        if !is_confirmed && !request.facts.is_plan {
            return Err(Denied::BadRequest(format!(
                "nothing was deployed, because {fact}.\n{advice}. `skep deploy --yes` tries it anyway"
            )));
        }
        effects.changes.push(format!("{fact}. {advice}."));
        effects.needs_confirmation = true;
    }
    Ok(())
}

/// Returns what is wrong with a step, and the way on.
fn explain(step: &UnsupportedStep, stack: &str, service: &str, volume: &str) -> (String, String) {
    let unreadable = |from: &dyn Display, to: &dyn Display| {
        format!("{service} would go from {from} to {to}, which is not made to read the files of {from} in {volume}")
    };
    match step {
        UnsupportedStep::Downgrade { from, to } => {
            (unreadable(from, to), format!("`skep rollback {stack} --with-data` returns to an earlier version's files"))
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
            format!("Keep an image with {from} library, or run `reindexdb --all` in {service} right after the deploy"),
        ),
    }
}

/// Returns the revision's work on the data, if a database needs any.
pub(super) fn plan(
    request: &Request<'_>,
    present: &Present<'_>,
    content: &Content,
    is_confirmed: bool,
    effects: &mut DataPlan,
) -> Result<Option<DataStep>> {
    confirm_unsupported_steps(request, present, content, is_confirmed, effects)?;
    let mut conversions = BTreeMap::new();
    for mismatch in mismatches(request, present, content)? {
        let refuse = |advice: String| {
            Denied::BadRequest(format!("nothing was deployed, because {}.\n{advice}", mismatch.fact()))
        };
        let conversion = conversion(request.view, present, &mismatch).map_err(refuse)?;
        request.authorize(|_| Err("a new major version of a database needs the role admin".to_owned()))?;
        if !is_confirmed && !request.facts.is_plan {
            return Err(refuse("`skep deploy --yes` moves the data to the new version".to_owned()));
        }
        let Mismatch { spec, database, mount, of_files, of_image } = mismatch;
        effects.changes.push(format!(
            "{} moves from {} {of_files} to {of_image}. It is closed to its clients while its data is dumped and loaded, \
             which needs room for a second copy of {}. Your edits of its postgresql.conf and pg_hba.conf start anew.",
            spec.name,
            database.name(),
            mount.name
        ));
        effects.changes.push(format!("`skep rollback {} --with-data` returns to {of_files}.", present.name));
        effects.needs_confirmation = true;
        conversions.insert(mount.name, conversion);
    }
    Ok((!conversions.is_empty()).then_some(DataStep::Convert(conversions)))
}

/// Refuses a rollback that would leave a database on files that it cannot read.
pub(super) fn check_rollback(request: &Request<'_>, present: &Present<'_>, content: &Content) -> Result<()> {
    let Some(mismatch) = mismatches(request, present, content)?.into_iter().next() else { return Ok(()) };
    Err(Denied::BadRequest(format!(
        "nothing was rolled back, because {}.\nAdd --with-data to return to the data from before the upgrade, or deploy \
         that image to take the present data along",
        mismatch.fact()
    )))
}

/// The error says what the user must do first.
fn conversion(view: &View, present: &Present<'_>, mismatch: &Mismatch<'_>) -> std::result::Result<Conversion, String> {
    let Mismatch { spec, database, mount, of_files, .. } = mismatch;
    if let Some(good) = present.good.filter(|_| view.is_taken_down(present.name)) {
        return Err(format!(
            "Version {of_files} must dump the data, so start it first: skep rollback {} {}",
            present.name, good.number
        ));
    }
    let live = present.live.get(spec.name.as_str()).filter(|live| !view.is_stopped(&live.id));
    let live = live.filter(|live| data_of(view, &live.spec).is_some_and(|(_, old)| old.name == mount.name));
    let live =
        live.ok_or_else(|| format!("Run it with an image of version {of_files} first, which must dump the data"))?;
    if live.spec.mode != (Mode::Replicated { replicas: 1 }) {
        return Err("skep moves the data only of a database with one replica".to_owned());
    }
    if view.format() < Format::FOURTH {
        return Err("skep moves the data once all managers run this release: upgrade the swarm first".to_owned());
    }
    if view.is_rehearsal() {
        return Err(crate::REHEARSAL.to_owned());
    }
    if view.backup_target(TargetSlot::First).is_none()
        && !crate::LocalSnapshots::of(view, present.name).taken.contains(&mount.name)
    {
        return Err(format!(
            "skep moves the data by a snapshot of {}, but its host lacks the room or its backups are off. Free some \
             space, or set a place for backups with `skep backup target set URL`",
            mount.name
        ));
    }
    if let Some(full) = view.nodes().find(|node| home(view, &mount.name) == Some(&node.id) && is_nearly_full(node)) {
        return Err(format!(
            "That needs room for a second copy of the data, but the disk of {} is nearly full: see `skep node df`",
            full.description.hostname
        ));
    }
    check_restorable(view, &mount.name)?;
    let own = spec.task.container.mounts.iter().find(|own| own.target == mount.target);
    let subpath = own.and_then(|own| Some(own.volume.as_ref()?.subpath.clone())).unwrap_or_default();
    let load = Load { mount_point: mount.target.clone(), subpath, command: database.load_command() };
    Ok(Conversion { offline: offline(&live.spec), loader: Loader { task: isolated(&spec.task, &mount.target), load } })
}

/// The database's service without any way in, and with skep's own dump as its backup.
fn offline(live: &ServiceSpec) -> ServiceSpec {
    let without_method =
        |labels: &mut Labels| labels.retain(|key, _| !key.starts_with(HOOK_LABEL) && key != CONSISTENCY_LABEL);
    let mut spec = ServiceSpec { endpoint: None, networks: Vec::new(), ..live.clone() };
    spec.labels.retain(|key, _| !["traefik.", "skep.http", "skep.check"].iter().any(|start| key.starts_with(start)));
    without_method(&mut spec.labels);
    spec.labels.insert(CONSISTENCY_LABEL.to_owned(), DUMP.to_owned());
    (spec.task.networks, spec.task.pod) = (Vec::new(), None);

    let container = &mut spec.task.container;
    let test = Database::of(container).map(|it| vec!["CMD-SHELL".to_owned(), it.ready_command()]).unwrap_or_default();
    container.healthcheck = Some(HealthConfig { test, ..HealthConfig::default() });
    let extras = container.extras.get_or_insert_default();
    (extras.no_network, extras.patient_start) = (true, true);
    extras.mac_address.clear();
    for mount in &mut container.mounts {
        mount.volume.iter_mut().for_each(|options| without_method(&mut options.labels));
        // Another service may reach the server by its socket.
        if mount.target.trim_end_matches('/').ends_with("/run/postgresql") {
            *mount = Mount { kind: MountKind::Volume, target: mount.target.clone(), ..Mount::default() };
        }
    }
    spec
}
