//! Fills the volumes of a new preview (a disposable copy of a stack) from the last backup of the production stack.

use std::collections::BTreeMap;

use skep_model::data::backup::{Restoration, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::data::volume::database::Database;
use skep_model::data::volume::mounts::HomedMount;
use skep_model::deploys::stack::plan::DataPlan;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::{Content, DataStep};
use skep_model::services::service::{Service, ServiceSpec};
use skep_store::{PreviewName, View};

use super::services::namesake;
use crate::kinds::recovery::restores::{in_place, isolated};
use crate::volume_use::written_mounts;

/// Each volume that has no data yet gets the backup of the one that production mounts at the same place.
pub(in crate::kinds::stacks) fn first_data(
    view: &View,
    preview: PreviewName<'_>,
    requested: &StackRequest,
    content: &Content,
    plan: &mut DataPlan,
) -> DataStep {
    let mut volumes = BTreeMap::new();
    let mut sentences = BTreeMap::new();
    for spec in content.services.values().map(|entry| &entry.spec).filter(|_| preview.rules.copies_backup) {
        let Some(original) = namesake(view, preview, spec) else { continue };
        let mut sources = written_mounts(view, original);
        for mount in written_mounts(view, &Service::new(original.id.clone(), spec.clone())) {
            let Some(position) = sources.iter().position(|source| source.target == mount.target) else { continue };
            let (source, name) = (sources.remove(position).name, mount.name.clone());
            let has_data = view.get::<Volume>(&name).is_some_and(|volume| volume.status.home.node().is_some());
            if has_data || (volumes.contains_key(&name) && spec.mode.is_job()) {
                continue;
            }
            let sentence = match restoration(view, &source, spec, mount) {
                Ok(restoration) => {
                    let moment = restoration.snapshot.moment.whole_seconds();
                    let private_files =
                        Some(requested.private_files_of_production.get(&source).cloned().unwrap_or_default());
                    volumes.insert(name.clone(), Restoration { private_files, ..restoration });
                    let keeps_password = Database::of(&spec.task.container).is_some_and(|it| !it.follows_passwords());
                    let passwords = if keeps_password { " Its users have production's passwords." } else { "" };
                    format!("{name} begins with a copy of the backup of {source} from {moment}.{passwords}")
                }
                Err(reason) => format!("{name} gets no copy of {source}: {reason}."),
            };
            sentences.insert(name, sentence);
        }
    }

    plan.changes.extend(sentences.into_values());
    if volumes.is_empty() { DataStep::Skip } else { DataStep::Restore(volumes) }
}

fn restoration(view: &View, source: &str, spec: &ServiceSpec, mount: HomedMount) -> Result<Restoration, String> {
    let last = view.backup_history(TargetSlot::First, source).and_then(|history| history.last_good.as_ref());
    let mut restoration = in_place(view, source, last.ok_or("it has no backup")?, "", None)?;
    restoration.folder = None;
    restoration.snapshot.details.labels = mount.labels;
    if let Some(loader) = &mut restoration.loader {
        loader.task = isolated(&spec.task, &loader.load.mount_point);
        // The command has the password of the server's own command line, which is another in a preview.
        let database = Database::of(&spec.task.container).filter(|_| Database::is_load_command(&loader.load.command));
        database.into_iter().for_each(|database| loader.load.command = database.load_command());
    }
    Ok(restoration)
}
