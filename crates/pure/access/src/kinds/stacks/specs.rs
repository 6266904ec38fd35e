//! Checks and adjusts each service spec of a deploy or a rollback. The same rules apply whether the spec comes from a
//! Compose file or from an earlier deploy.

use skep_model::data::volume_owner::CONFINED_LABEL;
use skep_model::deploys::stack::StackService;
use skep_model::services::extras::keep_equivalent_template;
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::services::task::Mount;

use super::present::{Present, replicas};
use super::previews::services::{check_boundary, mark_volumes};
use crate::denied::Result;
use crate::kinds::workloads::rollback_choice;
use crate::kinds::workloads::services;
use crate::request::Request;

/// Checks the entry against the caller's role and the View, and keeps of the live service whatever means the same.
/// `base` is the service's entry in [`Present::base`].
pub(super) fn admit(
    request: &Request<'_>,
    present: &Present<'_>,
    base: Option<&StackService>,
    entry: &mut StackService,
) -> Result<()> {
    let spec = &mut entry.spec;
    let live = present.live_spec(&spec.name);
    // A stack that was taken down gets its file's number of replicas again, as under Compose.
    let scaled = base
        .filter(|base| base.declared_replicas == entry.declared_replicas && !present.view.is_taken_down(present.name));
    if let (Mode::Replicated { replicas: count }, Some(kept)) =
        (&mut spec.mode, scaled.and_then(|base| replicas(&base.spec)))
    {
        *count = kept;
    }
    services::name_host_networks(request, spec)?;
    services::resolve(request.view, spec)?;
    let preview = request.view.as_preview(present.name);
    if let Some(preview) = preview {
        mark_volumes(request.view, present.name, spec);
        check_boundary(request.view, preview, spec)?;
    }
    if let Some(live) = live {
        keep_running(spec, live);
    }
    request.authorize(|operator| {
        if preview.is_some() {
            return Ok(());
        }
        operator.confine_volumes(spec, live);
        operator.may_run(spec, live)?;
        if live.is_some() { Ok(()) } else { operator.may_name(&spec.name) }
    })?;
    services::check(request.view, spec)?;
    rollback_choice::record_chooser(request, spec, live);
    Ok(())
}

/// Takes the live template if the new one differs in nothing that is worth new tasks.
fn keep_running(spec: &mut ServiceSpec, live: &ServiceSpec) {
    spec.task.force_update = live.task.force_update;
    spec.version_before_templates = live.version_before_templates;
    // An operator's mount is confined and an admin's is not, though both deploy the same file.
    for (name, container) in spec.task.containers_mut() {
        let Some(earlier) = live.task.container_named(name) else { continue };
        for mount in &mut container.mounts {
            let is_same = |other: &&Mount| other.target == mount.target && unconfined(other) == unconfined(mount);
            if let Some(confined) = earlier.mounts.iter().find(is_same) {
                mount.clone_from(confined);
            }
        }
    }
    let credentials = std::mem::replace(&mut spec.task.container.pull_auth, live.task.container.pull_auth.clone());
    keep_equivalent_template(spec, live);
    spec.task.container.pull_auth = credentials;
}

fn unconfined(mount: &Mount) -> Mount {
    let mut mount = mount.clone();
    if let Some(volume) = &mut mount.volume {
        volume.labels.remove(CONFINED_LABEL);
    }
    mount
}
