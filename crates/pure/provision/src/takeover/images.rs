//! Chooses the images that `skep takeover` copies when it migrates hosts from Docker to skep. It refuses the migration
//! if a container would be left without its image.

use skep_model::containers::reference::Reference;

use super::types::{HostPlan, HostSurvey, Survey};
use crate::docker::{Container, Service, Whole};
use crate::host::Remarks;

/// Leaves out the placeholders that Docker lists for an image without a tag or a digest.
fn real_names(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).filter(|name| !name.starts_with("<none>")).collect()
}

fn image_of(service: &Service) -> &str {
    &service.spec.container().image
}

/// Whether a service with the image `wanted` runs the image that has this name.
fn means(wanted: &str, name: &str) -> bool {
    let (Ok(wanted), Ok(name)) = (wanted.parse::<Reference>(), name.parse::<Reference>()) else { return false };
    match (&wanted.digest, &name.digest) {
        (None, None) => wanted.name() == name.name() && wanted.tag_or_latest() == name.tag_or_latest(),
        (wanted, own) => wanted == own,
    }
}

/// Whether `wanted` is this id of an image, or its beginning.
fn is_id_of(wanted: &str, id: &str) -> bool {
    const SHORT_ID: usize = 12;
    let [wanted, id] = [wanted, id].map(|text| text.trim_start_matches("sha256:"));
    wanted.len() >= SHORT_ID && id.starts_with(wanted)
}

fn repository(name: &str) -> Option<String> {
    name.parse::<Reference>().ok().map(|name| name.name())
}

fn has_containerds_store(host: &HostSurvey) -> bool {
    host.info.driver_status.iter().any(|pair| *pair == ["driver-type", "io.containerd.snapshotter.v1"])
}

/// Takes the images in use, and those with a tag that no registry is known to have. The other tags are listed.
pub(super) fn choose(survey: &Survey, host: &HostSurvey, own: &mut HostPlan, remarks: &mut Remarks) {
    let users = Vec::from_iter(
        host.containers.iter().filter(|container| container.state.running || container.service_id().is_none()),
    );
    let is_named = |name: &&str| survey.services.iter().any(|service| means(image_of(service), name));
    let mut staying = Vec::new();
    for image in &host.images {
        let (tags, mut digests) = (real_names(&image.repo_tags), real_names(&image.repo_digests));
        // containerd's store gives local builds a digest too. Only the digests that services name are kept, or skep
        // would take a local build for a registry's image.
        if has_containerds_store(host) && !tags.is_empty() {
            digests.retain(is_named);
        }
        let is_only_here = |tag: &&str| digests.iter().all(|digest| repository(digest) != repository(tag));
        let is_used = users.iter().any(|container| container.image == image.id);
        if is_used || tags.iter().any(is_only_here) || tags.iter().chain(&digests).any(is_named) {
            own.bytes += u64::try_from(image.size).unwrap_or(0);
            let names = tags.into_iter().chain(digests).map(str::to_owned);
            own.images.insert(image.id.clone(), names.collect());
        } else {
            staying.extend(tags);
        }
    }
    if !staying.is_empty() {
        staying.sort_unstable();
        let (hostname, staying) = (&own.hostname, staying.join(", "));
        remarks.notes.push(format!("These unused images from registries stay behind on {hostname}: {staying}."));
    }
}

/// A container runs on without its image, but skep cannot make it again. Call it once the containers are chosen.
pub(super) fn refuse_lost(survey: &Survey, host: &HostSurvey, own: &HostPlan, remarks: &mut Remarks) {
    let hostname = &own.hostname;
    for (container, reason) in host.unreadable.iter().filter(|(container, _)| own.containers.contains(container)) {
        remarks.refusals.push(format!(
            "container {container} on {hostname}: skep could not make it again, because {reason}. Replace it, as \
             `docker compose up -d --force-recreate` does, or remove it. `docker export` saves its files"
        ));
    }
    for service in &survey.services {
        let is_its_task =
            |container: &&Whole<Container>| container.state.running && container.service_id() == Some(&service.id);
        let mut images = host.containers.iter().filter(is_its_task).map(|container| container.image.as_str());
        let Some(running) = images.find(|id| !id.is_empty()) else { continue };
        // The new task looks for the image by the service's name for it, whatever the old one runs.
        let wanted = image_of(service);
        if own.images.iter().any(|(id, names)| is_id_of(wanted, id) || names.iter().any(|name| means(wanted, name))) {
            continue;
        }
        let can_be_tagged = own.images.contains_key(running) && !wanted.contains('@');
        let tag = if can_be_tagged { format!(" or `docker tag {running} {wanted}`") } else { String::new() };
        remarks.refusals.push(format!(
            "service {} on {hostname}: Docker no longer has the image {wanted}, so no new task could start. Run \
             `docker pull {wanted}`{tag} there, or update the service",
            service.spec.name
        ));
    }
}
