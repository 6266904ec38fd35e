//! Detects when a deploy would upgrade a database server to a major version that cannot read the existing data files,
//! and plans the conversion of that data (ADR 0058).

use std::collections::BTreeMap;

use skep_model::Labels;
use skep_model::containers::container::HealthConfig;
use skep_model::data::backup::policy::{CONSISTENCY_LABEL, DUMP, HOOK_LABEL};
use skep_model::data::backup::{Load, Loader, TargetSlot};
use skep_model::data::volume::database::{Database, UpgradeNeed};
use skep_model::data::volume::mounts::HomedMount;
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::{Content, Conversion, DataStep};
use skep_model::nodes::disk::{Mark, is_nearly_full};
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::{Mount, MountKind};
use skep_model::size::format_bytes;
use skep_store::{Format, View};

use super::database_facts::image_changes;
use super::present::Present;
use super::unsupported_steps;
use crate::denied::{Denied, Result};
use crate::facts::FactRequest;
use crate::kinds::recovery::restores::{check_restorable, isolated};
use crate::kinds::storage::database_files::{ImageChange, data_of};
use crate::kinds::storage::volume_facts::{home, hostname};
use crate::request::Request;

/// A service whose image has another major version than the one that wrote its files.
struct Mismatch<'a> {
    spec: &'a ServiceSpec,
    database: Database<'a>,
    mount: HomedMount,
    of_files: u32,
    of_image: u32,
    /// Says that the image cannot read the files.
    fact: String,
}

impl<'a> Mismatch<'a> {
    fn of(change: ImageChange<'a>) -> Option<Self> {
        let (of_files, of_image) = change.other_major()?;
        let fact = change.says_other_major((of_files, of_image));
        let ImageChange { spec, database, mount, .. } = change;
        Some(Self { spec, database, mount, of_files, of_image, fact })
    }

    fn refusal(&self, advice: &str) -> Denied {
        Denied::BadRequest(format!("nothing was deployed, because {}.\n{advice}", self.fact))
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
    let mut conversions = BTreeMap::new();
    for change in image_changes(request, present, content)? {
        unsupported_steps::confirm(request, present.name, &change, is_confirmed, effects)?;
        let Some(mismatch) = Mismatch::of(change) else { continue };
        let mut conversion =
            conversion(request.view, present, &mismatch).map_err(|advice| mismatch.refusal(&advice))?;
        request.authorize(|_| Err("a new major version of a database needs the role admin".to_owned()))?;
        conversion.needs = examine(request, &mismatch)?;
        if !is_confirmed && !request.facts.is_plan {
            return Err(mismatch.refusal("`skep deploy --yes` moves the data to the new version"));
        }
        let Mismatch { spec, database, mount, of_files, of_image, .. } = mismatch;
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
    for change in image_changes(request, present, content)? {
        unsupported_steps::check_rollback(present.name, &change)?;
        if let Some(mismatch) = Mismatch::of(change) {
            return Err(Denied::BadRequest(format!(
                "nothing was rolled back, because {}.\nAdd --with-data to return to the data from before the upgrade, \
                 or deploy that image to take the present data along",
                mismatch.fact
            )));
        }
    }
    Ok(())
}

/// Asks the running server what the move needs, and refuses it if the disk lacks the room.
fn examine(request: &Request<'_>, mismatch: &Mismatch<'_>) -> Result<Vec<UpgradeNeed>> {
    let service = &mismatch.spec.name;
    let Some(home) = home(request.view, &mismatch.mount.name) else { return Ok(Vec::new()) };
    let Some(answer) = request.facts.examinations.get(service) else {
        return Err(Denied::Lacks(FactRequest::ExamineDatabase { service: service.clone(), home: home.clone() }));
    };
    let examination = answer.as_ref().map_err(|reason| {
        mismatch.refusal(&format!(
            "Version {0} must dump the data, but does not answer: {reason}. Deploy version {0} first, or see `skep explain \
             {service}`",
            mismatch.of_files
        ))
    })?;
    let (space, bytes) = (examination.space(), examination.needed_bytes());
    match space.shortfall(Mark::NearlyFull, bytes) {
        0 => Ok(examination.needs()),
        lacking => Err(mismatch.refusal(&format!(
            "The dump and a second copy of the data need about {}, but {} has {space}. Free {} there: see \
             `skep node df`",
            format_bytes(bytes),
            hostname(request.view, home),
            format_bytes(lacking)
        ))),
    }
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
    if view.format() < Format::FIFTH {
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
    let loader = Loader { task: isolated(&spec.task, &mount.target), load };
    Ok(Conversion { offline: offline(&live.spec), loader, needs: Vec::new() })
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
