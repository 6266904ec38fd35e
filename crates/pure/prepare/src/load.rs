//! Loads a bundle with what the swarm knows about its stack.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_compose::Problem;
use skep_model::SecretId;
use skep_model::containers::secret::SecretBytes;
use skep_model::data::volume::{HostVolumes, Volume};
use skep_model::deploys::stack::Revision;
use skep_model::deploys::stack::commit::SourceCommit;
use skep_store::View;
use skep_translate::{Bundle, Translation};

/// Loads a bundle that has its stack's variables. The things that it lacks come from the revision `base`.
pub fn load(
    view: &View,
    mut bundle: Bundle,
    base: Option<&Revision>,
    monitor: Option<Duration>,
) -> Result<Translation, Problem> {
    if let Some(revision) = base {
        let is_edited = !bundle.files.is_empty() || !bundle.left_out.is_empty();
        let edited = |commit: SourceCommit| SourceCommit { has_changes: commit.has_changes || is_edited, ..commit };
        bundle.commit = bundle.commit.or(revision.commit().map(edited));
        complete(view, &mut bundle, revision)?;
    }
    translate(view, bundle, monitor)
}

/// Adds the files of a revision. A secret whose version was removed has the value that is in use.
pub(crate) fn complete(view: &View, bundle: &mut Bundle, revision: &Revision) -> Result<(), Problem> {
    let secret = |id: &SecretId| -> Option<SecretBytes> {
        let containers = revision.content.services.values().flat_map(|entry| entry.spec.task.containers());
        let name = &containers.flat_map(|container| &container.secrets).find(|used| used.secret_id == *id)?.secret_name;
        Some(view.secret(id).or(view.secret_versions(name).first().copied())?.data.clone())
    };
    bundle.complete_from(revision, &secret, &|id| view.config(id).map(|config| config.data.clone()))
}

pub(crate) fn translate(view: &View, mut bundle: Bundle, monitor: Option<Duration>) -> Result<Translation, Problem> {
    let stack = bundle.name.clone();
    bundle.earlier_source = view.current_files(&stack).map(|revision| revision.source.clone());
    let last_good = view.last_good(&stack).map_or(0, |revision| revision.number);
    bundle.set_history(volume_names(view), &view.revisions(&stack), last_good);
    let preview = view.as_preview(&stack);
    bundle.preview = preview.map(|preview| preview.identity());
    if bundle.is_preview && preview.is_none() {
        return Err(Problem::new(format!("{stack} was not deployed, because previews have been switched off")));
    }
    let mut translation = skep_translate::translate(&bundle, monitor)?;
    if let Some(preview) = preview {
        translation.requested.private_files_of_production =
            skep_translate::private_files_in_volumes(&view.revisions(preview.production));
    }
    Ok(translation)
}

/// Returns the volumes that have a home, or that some node has.
fn volume_names(view: &View) -> BTreeSet<String> {
    let homed = view.all::<Volume>().filter(|volume| volume.status.home.node().is_some());
    let reported = view.all::<HostVolumes>().flat_map(|report| report.spec.volumes.keys().cloned());
    homed.map(|volume| volume.name.to_owned()).chain(reported).collect()
}
