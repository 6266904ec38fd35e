//! Translates the Compose key `volumes_from`, by which a service gets the mounts of another service. Both then run on
//! the node that holds these volumes.

use skep_compose::Node;
use skep_model::data::volume::mounts::follows_homes;
use skep_model::deploys::stack::request::{ServiceRequest, VolumesFrom};
use skep_model::path::clean;
use skep_model::services::extras::volumes::is_mounted;
use skep_model::services::service::Mode;
use skep_model::services::task::MountKind;

use crate::input::{Input, Result, Service};
use crate::local;
use crate::values::scalar;

pub(crate) fn inherit(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<()> {
    let items = |index: usize| services[index].node.list("volumes_from");
    let mut waiting = Vec::new();
    for index in (0..services.len()).filter(|index| !items(*index).is_empty()) {
        let sources = items(index).iter().map(|item| Ok((item, find_source(input, services, item)?)));
        waiting.push((index, sources.collect::<Result<Vec<_>>>()?));
    }
    let mut copied_bytes = 0;
    // The loader has refused circles.
    while let Some(next) = waiting
        .iter()
        .position(|(_, sources)| sources.iter().all(|(_, source)| waiting.iter().all(|(other, _)| other != source)))
    {
        let (index, sources) = waiting.remove(next);
        // As in Docker, the service's own mounts win, and then those of the last source.
        for (item, source) in sources.into_iter().rev() {
            let source = services[source].requested.clone();
            copied_bytes += source.files.iter().map(|files| local::size(&files.archive)).sum::<usize>();
            local::check_total(input, item, copied_bytes)?;
            copy(input, item, source, &mut services[index].requested)?;
        }
    }
    Ok(())
}

fn find_source(input: &Input<'_>, services: &[Service<'_>], item: &Node) -> Result<usize> {
    let text = scalar(item);
    let (key, mode) = text.split_once(':').unwrap_or((&text, "rw"));
    let found = services.iter().position(|service| service.key == key).filter(|_| matches!(mode, "ro" | "rw"));
    found.ok_or_else(|| input.refuse(item, "volumes_from must name a service of this project, as NAME or NAME:ro"))
}

fn copy(input: &Input<'_>, item: &Node, source: ServiceRequest, requested: &mut ServiceRequest) -> Result<()> {
    let task_of =
        |requested: &ServiceRequest| requested.member_of.clone().unwrap_or_else(|| requested.spec.name.clone());
    // A service without replicas is the template of a sidecar.
    let is_in_same_task =
        task_of(&source) == task_of(requested) || requested.spec.mode == Mode::Replicated { replicas: 0 };
    if !is_in_same_task && follows_homes(&source.spec) != follows_homes(&requested.spec) {
        let reason = "only one of the two services has volumes on every node, so they would not see the same files";
        return Err(input.refuse(item, format!("{reason}: give both the same mode and skep.volume.scope")));
    }
    let from = VolumesFrom {
        service: source.spec.name.clone(),
        is_read_only: scalar(item).ends_with(":ro"),
        is_by_slot: is_in_same_task || !follows_homes(&source.spec),
    };
    if !from.is_by_slot && matches!(requested.spec.mode, Mode::Replicated { replicas: 2.. }) {
        crate::homes::assume_sharing(requested);
    }
    let is_free = |target: &str| {
        let target = clean(target);
        !is_mounted(&requested.spec.task.container, &target)
            && requested.files.iter().all(|files| clean(&files.target) != target)
    };
    let mounts = source.spec.task.mounts().filter(|mount| mount.kind != MountKind::Tmpfs && is_free(&mount.target));
    let mounts = Vec::from_iter(mounts.map(|mount| from.inherit(mount)));
    let files = Vec::from_iter(source.files.into_iter().filter(|files| is_free(&files.target)));
    requested.spec.task.container.mounts.extend(mounts);
    requested.files.extend(files);
    let indirect = source.volumes_from.into_iter().map(|further| VolumesFrom {
        is_read_only: further.is_read_only || from.is_read_only,
        is_by_slot: further.is_by_slot && from.is_by_slot,
        ..further
    });
    for source in std::iter::once(from.clone()).chain(indirect) {
        if requested.volumes_from.iter().all(|known| known.service != source.service) {
            requested.volumes_from.push(source);
        }
    }
    Ok(())
}
